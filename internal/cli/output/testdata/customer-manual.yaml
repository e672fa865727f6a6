document:
  kind: Customer
  id: uni-a
  official:
  - 203.0.113.0/24
  links: []
  contacts: []
  tags: []
  max_rules: 40
  mitigation: manual
  manual_vectors:
  - syn_flood
  services: []
  self_service: []
  ports: []
read:
  index: 21
  age: 0s
  node: n1
