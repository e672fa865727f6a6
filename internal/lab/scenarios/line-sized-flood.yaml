title: A flood no larger than the line starves TCP
story: >
  TCP backs off under the flood, so the samples hardly show an overload. The customer's transfers still stall.
lasts: 72s
detector: flows
line: {customer: customer1, rate: 10Mbps}
documents: |
  kind: Customer
  id: customer1
  name: Customer 1, whose office leaves through NAT on the link
  official: [203.0.113.0/24, "2001:db8:113::/48"]
  links:
    - {prefix: 192.0.2.0/31, pe: edge1, interface: eth2, block: links}
    - {prefix: "2001:db8:ffff::/127", pe: edge1, interface: eth2, block: links}
  contacts: [noc@customer1.example]
  capacity: 10Mbps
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
  - {class: backup, from: visitor, kind: bulk, to: 203.0.113.30, port: 8443, upload: 30000, patience: 4s}
  - {class: pages, from: visitor, kind: https, to: 203.0.113.25, sources: [100.64.0.0/10], download: 50000, every: 250ms, patience: 2s}
timeline:
  - at: 40s
    attack: {name: udp, vector: udp_flood, to: [203.0.113.25], size: 1200, rate: 1010pps, lasts: 32s}
expect:
  arrives:
    - {class: backup, least: 90%, from: 55s, until: 68s}
    - {class: pages, least: 90%, from: 55s, until: 68s}
  mitigations: 1-3
  false_triggers: 0
