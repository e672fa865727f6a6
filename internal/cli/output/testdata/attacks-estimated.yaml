attacks:
- customer: uni-a
  vector: memcached_amplification
  targets:
  - 203.0.113.9/32
  bits_per_second: 1.5e+09
  first_reported: '2026-11-23T03:01:35Z'
  state: open
  mitigation: M11
  why_code: gets_through
  why: M11 lets 60 % through (estimate), mostly SYN flood
  effect:
    as_of: '2026-11-23T03:04:05Z'
    attack_bits_per_second: 9.12e+09
    matched_share: 0.4
    passed_share: 0.6
    legitimate_lost_share: 0
    service_lost_share: 0
    harmed_by: M12
  hit: true
  estimated: true
  passed_share: 0.6
  mitigations: []
  detectors: []
  start_commands: []
  signatures: []
  attack_ids: []
  transits: []
  status: needs_you
- customer: uni-a
  vector: memcached_amplification
  targets:
  - 203.0.113.53/32
  bits_per_second: 1.5e+09
  first_reported: '2026-11-23T03:01:35Z'
  state: held
  mitigation: M12
  why_code: harms
  why: M12 drops 98 % of legitimate udp/53 replies (estimate)
  effect:
    as_of: '2026-11-23T03:04:05Z'
    attack_bits_per_second: 9.12e+09
    matched_share: 0.99
    passed_share: 0.01
    legitimate_lost_share: 0.49
    service: udp/53 replies
    service_lost_share: 0.98
    harms: true
    harmed_by: M12
  hit: true
  estimated: true
  passed_share: 0.01
  mitigations: []
  detectors: []
  start_commands: []
  signatures: []
  attack_ids: []
  transits: []
  status: needs_you
- customer: polytechnic-institute
  vector: memcached_amplification
  targets:
  - 2001:db8:1234::53/128
  bits_per_second: 1.5e+09
  first_reported: '2026-11-23T03:01:35Z'
  state: held
  mitigation: M13
  why_code: held
  effect:
    as_of: '2026-11-23T03:04:05Z'
    attack_bits_per_second: 9.12e+09
    matched_share: 1
    passed_share: 0
    legitimate_lost_share: 0
    service_lost_share: 0
    harmed_by: M12
  estimated: true
  passed_share: 0
  mitigations: []
  detectors: []
  start_commands: []
  signatures: []
  attack_ids: []
  transits: []
  status: checking
- customer: uni-b
  vector: memcached_amplification
  targets:
  - 198.51.100.1/32
  bits_per_second: 1.5e+09
  first_reported: '2026-11-23T03:01:35Z'
  state: unproven
  mitigation: M14
  why_code: no_evidence
  effect:
    unknown: an exporter is silent
    as_of: '2026-11-23T03:04:05Z'
  mitigations: []
  detectors: []
  start_commands: []
  signatures: []
  attack_ids: []
  transits: []
  status: checking
total: 4
total_open: 1
as_of: '2026-11-23T03:04:05Z'
total_hit: 2
unreported:
- mitigation: M3
  customer: uni-b
  targets:
  - 198.51.100.7/32
  effect:
    as_of: '2026-11-23T03:04:05Z'
    attack_bits_per_second: 9.12e+09
    matched_share: 1
    passed_share: 0
    legitimate_lost_share: 0
    service_lost_share: 0
    harmed_by: M12
recorded: []
harmed: []
incidents: []
missing: []
circuits: []
