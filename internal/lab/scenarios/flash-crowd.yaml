title: A flash crowd overloads the line
story: >
  Before a deadline, visitors upload at 1.7 times the line's capacity, using BBR, which hardly backs off on loss. There is no
  attack. A rate limit may protect the other services, but no discard rule is allowed, and small uploads must still finish.
lasts: 90s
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
  - {class: uploads, from: visitor, kind: https, to: 203.0.113.25, sources: [100.64.0.0/10], congestion: bbr, upload: 300000, every: 140ms, patience: 10s, start: 40s}
  - {class: forms, from: visitor, kind: https, to: 203.0.113.25, sources: [100.64.0.0/10], congestion: bbr, upload: 3000, every: 250ms, patience: 10s, start: 40s}
expect:
  arrives:
    - {class: forms, least: 40%, from: 65s, until: 80s}
    - {class: backup, least: 60%, from: 65s, until: 80s}
  discards: 0
