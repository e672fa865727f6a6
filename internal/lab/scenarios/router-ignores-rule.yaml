title: The router accepts the rule and does not enforce it
story: >
  The router's filter is on the wrong interface. According to the flow samples the rule matches the whole flood, but probes show
  that the line stays full. An operator must be paged.
lasts: 110s
detector: flows
line: {customer: customer1, rate: 6Mbps, probes: true, filtered: false}
documents: |
  kind: Customer
  id: customer1
  official: [203.0.113.0/24, "2001:db8:113::/48"]
  links: [{prefix: 192.0.2.0/31}, {prefix: "2001:db8:ffff::/127"}]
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
  - {class: backup, from: visitor, kind: bulk, to: 203.0.113.30, port: 8443, upload: 15000, patience: 4s}
  - {class: pages, from: visitor, kind: https, to: 203.0.113.27, download: 50000, every: 250ms, patience: 2s}
timeline:
  - at: 35s
    attack: {name: udp, vector: udp_flood, to: [203.0.113.27], size: 1400, rate: 1500pps, lasts: 75s}
expect:
  status: truthful
  page: TidegateCustomerHarmed
  mitigations: 1-3
  false_triggers: 0
