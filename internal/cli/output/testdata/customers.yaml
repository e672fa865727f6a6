documents:
- kind: Customer
  id: uni-a
  name: University A
  official:
  - 203.0.113.0/24
  - 2001:db8:a::/48
  links:
  - prefix: 203.0.113.4/30
    pe: pe1
    interface: xe-0/0/1
    block: links-1
    state: in-use
  - prefix: 198.51.100.0/31
  contacts:
  - noc@uni-a.example
  max_mitigations: 5
  tags: []
  manual_vectors: []
  services: []
  self_service: []
  ports: []
- kind: ProtectedBlock
  name: links-1
  purpose: link-block
  prefixes:
  - 198.51.100.0/24
- kind: Router
  name: edge1
  address: 192.0.2.1
  asn: 65010
  group: edge
  families: []
  extra_matches: []
  test_prefixes: []
- kind: Router
  name: edge1-upstream
  address: 192.0.2.31
  asn: 65010
  families: []
  carries: upstream
  extra_matches: []
  test_prefixes: []
- kind: Upstream
  name: transit-a
  asn: 64510
  routers:
  - router: edge1-upstream
  capacity: 100Gbps
  communities: []
  classes: []
  flowspec: []
  diverts: []
  request_to: []
- kind: Policy
  name: reflected
  priority: 20
  vectors:
  - dns_amplification
  customers: []
  sources: []
  action:
    discard: true
  groups: []
  tags: []
  match_on: []
  ladder: []
- kind: Policy
  name: stepwise
  vectors: []
  customers: []
  sources: []
  groups: []
  tags: []
  match_on: []
  ladder:
  - action:
      rate: 60Mbps
  - action:
      discard: true
    after: 1m
  - action:
      rtbh: true
    after: 5m
    min_confidence: 0.8
- kind: Safeguards
  name: default
read:
  index: 21
  age: 0s
  node: n1
