document:
  kind: Customer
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
read:
  index: 21
  age: 0s
  node: n1
