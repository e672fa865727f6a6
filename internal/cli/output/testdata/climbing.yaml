mitigation:
  id: M17
  customer: uni-a
  origin: policy
  policy: reflected
  vector: dns_amplification
  targets:
  - 203.0.113.0/24
  action:
    discard: true
  rules:
  - dst 203.0.113.0/30 proto udp sport 53 => rate 10Mbps
  pieces:
  - 203.0.113.0/30
  - 203.0.113.8/29
  exempt:
  - prefix: 203.0.113.4/30
    kind: link
    name: uni-a
  - prefix: 224.0.0.0/4
    kind: built-in
  unprotected:
  - 203.0.113.128/25
  rounded: true
  notes:
  - 'fragments after the first carry no ports: this leaks them, and that is worth a longer line than fits on most of the terminals'
  groups: []
  lifetime: 10m
  created: '2026-11-23T03:02:05Z'
  expires: '2026-11-23T03:12:05Z'
  by: detector/flowmon
  reason_code: mitigated
  reason: 'policy reflected: flowmon reports dns_amplification'
  causes:
  - source: flowmon
    attack_id: a-1
    since: '2026-11-23T03:03:05Z'
  phase: active
  changed: 21
  routers:
  - edge1
  - edge2
  rate_per_rule: 10Mbps
  rate_total: 40Mbps
  overridden: []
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
  step: 2
  step_since: '2026-11-23T03:03:05Z'
  next_step: '2026-11-23T03:07:05Z'
  next: 3
  blocked_code: no_router
  blocked: 'step 3 (rtbh): no router takes IPv4 blackhole routes'
  history:
  - at: '2026-11-23T03:02:05Z'
    what: started
    by: detector/flowmon
    code: mitigated
    text: step 1 of 3, rate 60Mbps
  - at: '2026-11-23T03:03:05Z'
    index: 21
    what: escalated
    by: member/n1
    code: escalated
    text: 'step 2 of 3, discard instead of rate 60Mbps: the attack is still reported 1m after the step before began (confidence 0.7)'
  - at: '2026-11-23T03:04:04Z'
    index: 22
    what: step-refused
    by: member/n1
    code: no_router
    text: 'step 3 (rtbh): no router takes IPv4 blackhole routes'
  prices:
  - profile: iosxr-ncs5500
    unit: TCAM entries
    rule_entries:
    - 1
    - 8
    entries: 9
    routers:
    - router: edge1
      rules: 12
      rules_stop: 2400
      entries: 90
      entries_stop: 3276
  - rule_entries: []
    routers:
    - router: edge2
      rules: 12
      rules_stop: 800
  spared: []
  near_misses:
  - policy: gold
    why: customer uni-a has none of the tags gold
  offline: []
  matches: []
  rate_shares: []
read:
  index: 21
  age: 0s
  node: n1
evidence: []
