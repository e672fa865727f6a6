rules:
- rule: dst 203.0.113.8/29 proto udp sport 53 => rate 10Mbps
  mitigations:
  - M17
  - M18
  customer: uni-a
  med: 4294967274
  expires: '2026-11-23T03:12:05Z'
  sessions:
  - node: n1
    router: edge1
    state: sent
  - node: n2
    router: edge1
    state: sent
  - node: n3
    router: edge1
    state: unknown
  - node: n1
    router: edge2
    state: over_budget
    detail: 2400 of 2400 rules used
  router_evidence: unknown
  kind: flowspec
  actions:
  - rate 10Mbps
  evidence: []
  kept_off: []
  summaries: []
  match: dst 203.0.113.8/29 proto udp sport 53
- rule: dst 203.0.113.0/30 proto udp sport 53 => rate 10Mbps
  mitigations:
  - M17
  customer: uni-a
  med: 4294967274
  expires: '2026-11-23T03:12:05Z'
  sessions: []
  router_evidence: unknown
  kind: flowspec
  actions:
  - rate 10Mbps
  evidence: []
  kept_off: []
  summaries: []
  match: dst 203.0.113.0/30 proto udp sport 53
- rule: dst 203.0.113.77/32 => rtbh
  mitigations:
  - M19
  customer: uni-a
  med: 4294967270
  expires: '2026-11-23T03:12:05Z'
  sessions:
  - node: n1
    router: edge1-bh
    state: sent
  router_evidence: unknown
  kind: rtbh
  actions:
  - rtbh
  evidence: []
  kept_off: []
  summaries: []
  match: dst 203.0.113.77/32
silent:
- node: n3
  since: '2026-11-23T03:03:05Z'
  detail: connection refused
read:
  index: 21
  age: 0s
  node: n1
still_carried: []
reflectors: []
