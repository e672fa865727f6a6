title: Probes over IPv6 show a full line of unknown capacity
story: >
  The inventory states no capacity, and the flood is far below what tidegate would assume. Echo requests to the IPv6 link show the congestion.
lasts: 66s
detector: flows
line: {customer: customer1, rate: 10Mbps, probes: true}
documents: |
  kind: Customer
  id: customer1
  official: [203.0.113.0/24, "2001:db8:113::/48"]
  links: [{prefix: 192.0.2.0/31}, {prefix: "2001:db8:ffff::/127"}]
  probe: "2001:db8:ffff::1" # the IPv4 link is not probed
  ---
  kind: Policy
  name: signature
  priority: 30
  require: clean_signature
  action: {discard: true}
  lifetime: 10m
  ---
  kind: Policy
  name: proposal
  priority: 29
  require: proposal
  min_confidence: 0.6
  lifetime: 10m
wanted:
  - {class: backup, from: visitor, kind: bulk, to: "2001:db8:113::10", port: 8443, upload: 30000, patience: 4s}
  - {class: pages, from: visitor, kind: https, to: "2001:db8:113::10", download: 50000, every: 250ms, patience: 2s}
timeline:
  - at: 35s
    attack: {name: udp, vector: udp_flood, to: ["2001:db8:113::10"], size: 1200, rate: 2kpps, lasts: 31s}
expect:
  status: truthful
  arrives:
    - {class: backup, least: 90%, from: 50s, until: 62s}
    - {class: pages, least: 90%, from: 50s, until: 62s}
  mitigations: 1-3
  false_triggers: 0
