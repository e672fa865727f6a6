mitigation:
  id: M16
  customer: uni-a
  origin: operator
  policy: reflected
  vector: dns_amplification
  targets:
  - 203.0.113.0/24
  action:
    rate: 20Mbps
  rules:
  - dst 203.0.113.0/30 proto udp sport 53 => rate 10Mbps
  - dst 203.0.113.8/29 proto udp sport 53 => rate 10Mbps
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
  by: operator/alice
  reason_code: started
  reason: DNS flood, ticket 4711
  causes:
  - source: flowmon
    attack_id: a-1
    since: '2026-11-23T03:03:05Z'
  phase: over
  end: withdrawn
  ended_at: '2026-11-23T02:04:05Z'
  ended_by: operator/bob
  end_note: false alarm
  changed: 21
  routers: []
  rate_per_rule: 10Mbps
  overridden: []
  ladder: []
  history: []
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
  near_misses: []
  offline: []
  matches: []
  rate_shares:
  - match: dst 203.0.113.0/30 proto udp sport 53
    rate: 10Mbps
  - match: dst 203.0.113.8/29 proto udp sport 53
    rate: 10Mbps
read:
  index: 21
  age: 0s
  node: n1
evidence: []
