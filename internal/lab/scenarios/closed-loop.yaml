title: tidegate detects two floods in sFlow and keeps the victim online
story: >
  The edge routers export samples, and no external detector sends a signal. The floods target the ports on which the victim serves
  web and DNS clients, so a rule on protocol and port would take it offline.
lasts: 56s
detector: flows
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
wanted:
  - {class: victim-web, from: visitor, kind: tcp, to: 203.0.113.25}
  - {class: victim-dns, from: visitor, kind: dns, to: 203.0.113.25}
timeline:
  - at: 35s
    attack: {name: udp, vector: udp_flood, to: [203.0.113.25], ports: [53], size: 700, rate: 3kpps, lasts: 20s}
  - at: 35s
    attack: {name: syn, vector: syn_flood, to: [203.0.113.25], ports: [80], size: 300, rate: 3kpps, lasts: 20s}
expect:
  effect: 10s
  shut: {from: 47s, until: 55s}
  loss: {victim-web: 1%, victim-dns: 1%, web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 1-3
  false_triggers: 0
