mitigation:
  id: M17
  customer: uni-a
  origin: policy
  policy: reflected
  vector: dns_amplification
  targets:
  - 203.0.113.0/24
  action:
    upstream: transit-a,transit-b
  rules: []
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
  expires: '2026-11-23T04:33:05Z'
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
      upstream: transit-a,transit-b
  step_since: '2026-11-23T03:03:05Z'
  next_step: '2026-11-23T03:03:05Z'
  next: 1
  history: []
  held_until: '2026-11-23T03:08:05Z'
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
  offline:
  - 203.0.113.9/32
  matches: []
  rate_shares: []
read:
  index: 21
  age: 0s
  node: n1
evidence: []
