attacks:
- source: fnm
  attack_id: '1'
  customer: uni-a
  vector: gre_flood
  targets:
  - 203.0.113.9/32
  bits_per_second: 1.234e+09
  through_bits_per_second: 1.234e+09
  first_reported: '2026-11-23T03:03:05Z'
  state: open
  why_code: no_policy
  why: no policy takes vector gre_flood
  mitigations: []
  detectors: []
  start_commands: []
  signatures: []
  attack_ids: []
  transits: []
  status: needs_you
- customer: uni-a
  vector: udp_flood
  targets:
  - 203.0.113.10/32
  - 203.0.113.11/32
  bits_per_second: 4.2e+10
  through_bits_per_second: 4.2e+09
  first_reported: '2026-11-23T02:04:05Z'
  state: open
  mitigation: M7
  why_code: gets_through
  why: M7 lets 10 % through
  mitigations: []
  detectors: []
  start_commands: []
  signatures: []
  attack_ids: []
  transits: []
  status: needs_you
- customer: uni-b
  link: 100.64.0.0/30
  targets:
  - 100.64.0.2/32
  state: open
  why: 100.64.0.2/32 lies in a link
  mitigations: []
  detectors: []
  start_commands: []
  signatures: []
  attack_ids: []
  transits: []
  status: needs_you
- customer: uni-b
  vector: dns_amplification
  targets:
  - 198.51.100.0/28
  bits_per_second: 2.0e+06
  state: awaiting
  mitigation: M9
  mitigations: []
  detectors: []
  start_commands: []
  signatures: []
  attack_ids: []
  transits: []
  status: needs_you
- customer: uni-b
  vector: dns_amplification
  targets:
  - 198.51.100.9/32
  bits_per_second: 2.0e+06
  through_bits_per_second: 2000
  state: held
  mitigation: M8
  mitigations: []
  detectors: []
  start_commands: []
  signatures: []
  attack_ids: []
  transits: []
  status: checking
total: 6
total_open: 3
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
