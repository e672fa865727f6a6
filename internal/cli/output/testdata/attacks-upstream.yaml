attacks:
- customer: uni-a
  vector: udp_flood
  targets:
  - 203.0.113.9/32
  first_reported: '2026-11-23T03:03:05Z'
  state: unproven
  mitigation: M7
  why_code: part
  why: M7 asks ix to discard it, and ix discards a part only
  mitigations: []
  detectors: []
  start_commands: []
  signatures: []
  attack_ids: []
  transits: []
  status: checking
total: 1
as_of: '2026-11-23T03:04:05Z'
read:
  index: 21
  age: 0s
  node: n1
unreported: []
recorded: []
harmed: []
incidents: []
missing: []
circuits: []
