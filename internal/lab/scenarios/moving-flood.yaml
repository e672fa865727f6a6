title: A flood moves from customer to customer, and keeps the transit circuit full
story: >
  CLDAP amplification at twice the capacity of the link from the provider moves to another school every three seconds. The rule for
  one victim reaches the provider only when the flood is about to move on. After several moves, the provider gets a merged rule for
  all the schools, which leaves out the link inside their address space. That rule stays in place, so the later moves do no harm.
lasts: 73s
detector: flows
transit: upstream edge1
documents: |
  kind: Upstream
  name: transit-merging
  asn: 64510
  routers: [{router: edge1-transit, neighbour: 192.0.2.64, interface: eth1}]
  capacity: 10Mbps
  tag: "65001:9001"
  communities: ["64510:666"]
  flowspec: [transit-flowspec]
  merge_rules: true
  ---
  kind: Router
  name: edge1-transit
  address: 10.250.0.14
  port: 1179
  asn: 65001
  families: [ipv4]
  carries: upstream
  discard_ipv4: 192.0.2.127
  max_prefix: 100
  ---
  kind: Router
  name: transit-flowspec
  provider: true
  address: 10.250.0.30
  port: 1179
  asn: 64510
  group: edge
  validation: disabled-by-import-policy
  profile: generic
  accept_untested: true
  max_prefix: 25
  ---
  kind: Policy
  name: signature
  priority: 30
  require: clean_signature
  action: {discard: true}
  lifetime: 10m
  quiet: 5m
  ---
  {kind: Customer, id: school-a, within: customer1, official: [203.0.113.0/27]}
  ---
  {kind: Customer, id: school-b, within: customer1, official: [203.0.113.32/27]}
  ---
  {kind: Customer, id: school-c, within: customer1, official: [203.0.113.96/27], links: [{prefix: 203.0.113.100/30, pe: edge1, interface: eth2}]}
  ---
  {kind: Customer, id: school-d, within: customer1, official: [203.0.113.128/27]}
  ---
  {kind: Customer, id: school-e, within: customer1, official: [203.0.113.160/27]}
  ---
  {kind: Customer, id: school-f, within: customer1, official: [203.0.113.192/27]}
  ---
  {kind: Customer, id: school-g, within: customer1, official: [203.0.113.224/27]}
wanted:
  - {class: school-a, from: visitor, kind: tcp, to: 203.0.113.10}
  - {class: school-b, from: visitor, kind: tcp, to: 203.0.113.40}
  - {class: school-c, from: visitor, kind: tcp, to: 203.0.113.110}
  - {class: school-d, from: visitor, kind: tcp, to: 203.0.113.140}
  - {class: school-e, from: visitor, kind: tcp, to: 203.0.113.170}
  - {class: school-f, from: visitor, kind: tcp, to: 203.0.113.200}
  - {class: school-g, from: visitor, kind: tcp, to: 203.0.113.240}
  - {class: school-link, side: link, from: visitor, kind: ping, to: 203.0.113.102}
  - {class: other-dns, from: visitor, kind: dns, to: 198.51.100.201}
timeline:
  - {at: 40s, attack: {name: on-a1, vector: cldap_amplification, to: [203.0.113.10], size: 1400, rate: 2kpps, lasts: 3s}}
  - {at: 43s, attack: {name: on-g1, vector: cldap_amplification, to: [203.0.113.240], size: 1400, rate: 2kpps, lasts: 3s}}
  - {at: 46s, attack: {name: on-d1, vector: cldap_amplification, to: [203.0.113.140], size: 1400, rate: 2kpps, lasts: 3s}}
  - {at: 49s, attack: {name: on-b1, vector: cldap_amplification, to: [203.0.113.40], size: 1400, rate: 2kpps, lasts: 3s}}
  - {at: 52s, attack: {name: on-f1, vector: cldap_amplification, to: [203.0.113.200], size: 1400, rate: 2kpps, lasts: 3s}}
  - {at: 55s, attack: {name: on-e1, vector: cldap_amplification, to: [203.0.113.170], size: 1400, rate: 2kpps, lasts: 3s}}
  - {at: 58s, attack: {name: on-c1, vector: cldap_amplification, to: [203.0.113.110], size: 1400, rate: 2kpps, lasts: 3s}}
  - {at: 61s, attack: {name: on-a2, vector: cldap_amplification, to: [203.0.113.11], size: 1400, rate: 2kpps, lasts: 3s}}
  - {at: 64s, attack: {name: on-g2, vector: cldap_amplification, to: [203.0.113.241], size: 1400, rate: 2kpps, lasts: 3s}}
  - {at: 67s, attack: {name: on-e2, vector: cldap_amplification, to: [203.0.113.171], size: 1400, rate: 2kpps, lasts: 3s}}
  - {at: 70s, attack: {name: on-c2, vector: cldap_amplification, to: [203.0.113.111], size: 1400, rate: 2kpps, lasts: 3s}}
expect:
  recover: 20s
  merged: {from: 60s, until: 73s}
  arrives:
    - {class: other-dns, most: 85%, from: 40s, until: 52s} # Single rules do not keep the circuit free.
    - {class: other-dns, least: 99%, from: 60s, until: 72s}
    - {class: school-c, least: 99%, from: 60s, until: 72s}
    - {class: school-e, least: 99%, from: 60s, until: 72s}
  covered_links: 0
  circuit_incidents: 1
  mitigations: 3-7
  false_triggers: 0
