summary:
  attack:
    attack_id: flows-203.0.113.10-1795402800-4f2a
    customer: uni-a
    customer_name: University A
    vector: ntp_amplification
    targets:
    - 203.0.113.10/32
    first_reported: '2026-11-23T03:02:35Z'
    why: 'observe mode: it would have been mitigated with 1 rule: policy default-signature: flows reports ntp_amplification on 203.0.113.10 of customer uni-a (2Gbps, 502kpps, confidence 0.95) [NTP answers, 2Gbps from 722 sampled sources; usually none. Nobody asks for such traffic. It is new.]'
    explanation: NTP answers, 2Gbps from 722 sampled sources; usually none. Nobody asks for such traffic. It is new.
    inbound_bits_per_second: 2.0e+09
    peak_bits_per_second: 2.2e+09
    mitigations: []
    detectors: []
    doubtful: true
    start_commands: []
    prepared:
      targets: []
      action:
        discard: true
      groups: []
    signatures:
    - proto udp sport 123 len 468
    signature_effect:
      attack_share: 1
      legitimate_share: 0
    incident: I20261123-030235-4f2a9c07
    attack_ids: []
    transits: []
    status: needs_you
    assessment:
      sentence: 'The customer is harmed: its line is congested.'
      evidence: The line is congested (measured by probes); probe loss 55 %.
      action: start_rule
      advice: 'Start the prepared rule: tidegate attack show 203.0.113.10/32'
      command: tidegate attack show 203.0.113.10/32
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
  usual_bits_per_second: 3.0e+08
  capacity_bits_per_second: 1.0e+09
  actions: []
  composition: []
  services: []
  missing: []
earlier: []
missing: []
