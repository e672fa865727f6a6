rules:
- rule: dst 203.0.113.7/32 => discard
  mitigations:
  - M1
  customer: uni-a
  sessions:
  - node: n1
    router: edge1
    state: sent
  - node: n1
    router: rr1
    state: sent
  - node: n2
    router: rr1
    state: sent
  kind: flowspec
  actions:
  - discard
  evidence: []
  kept_off: []
  summaries: []
  match: dst 203.0.113.7/32
silent: []
read:
  index: 21
  age: 0s
  node: n1
still_carried: []
reflectors:
- router: rr1
  clients: 20
