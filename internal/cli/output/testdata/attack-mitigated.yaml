summary:
  attack:
    attack_id: flows-203.0.113.10-1795402800-4f2a
    customer: uni-a
    customer_name: University A
    vector: udp_flood
    targets:
    - 203.0.113.10/32
    first_reported: '2026-11-23T03:02:35Z'
    mitigation: M17
    why: M17 lets 2 % through
    explanation: 2.2Gbps of UDP comes from 900 sources. The customer had none before.
    effect:
      attack_bits_per_second: 2.0e+09
      service: udp/53 replies
      service_lost_share: 0.04
    estimated: true
    inbound_bits_per_second: 2.0e+09
    passed_share: 0.02
    peak_bits_per_second: 2.2e+09
    mitigations:
    - M16
    - M17
    detectors: []
    doubtful: true
    start_commands: []
    signatures: []
    incident: I20261123-030235-4f2a9c07
    attack_ids: []
    transits: []
    status: protected
    assessment:
      sentence: 'The customer is online: M17 lets 2 % through.'
      evidence: The line is clear (measured by probes).
  traffic:
    start: '2026-11-23T03:02:05Z'
    step: 10s
    points:
    - arrives: 3.0e+08
      through: 3.0e+08
    - arrives: 3.0e+08
      through: 3.0e+08
    - arrives: 3.0e+08
      through: 3.0e+08
    - arrives: 1.2e+09
      through: 1.2e+09
    - arrives: 2.4e+09
      through: 2.4e+09
    - arrives: 2.5e+09
      through: 2.5e+09
    - arrives: 2.5e+09
      through: 2.5e+09
    - arrives: 2.3e+09
      through: 2.3e+09
    - arrives: 2.3e+09
    - arrives: 2.3e+09
      through: 3.4e+08
  usual_bits_per_second: 3.0e+08
  capacity_bits_per_second: 1.0e+09
  actions: []
  composition: []
  services: []
  missing: []
earlier: []
missing: []
