summary:
  attack:
    attack_id: flows-203.0.113.10-1795402800-4f2a
    customer: uni-a
    customer_name: University A
    vector: udp_flood
    targets:
    - 203.0.113.10/32
    first_reported: '2026-11-23T03:02:35Z'
    why: the traffic may be legitimate
    explanation: 2.2Gbps of UDP comes from 900 sources. The customer had none before.
    inbound_bits_per_second: 2.0e+09
    peak_bits_per_second: 2.2e+09
    mitigations: []
    detectors: []
    doubtful: true
    proposal:
      matches:
      - proto udp dport 4500
      limit_bits_per_second: 9.0e+07
      delivered_with: 0.93
      delivered_without: 0.4
      legitimate_share: 0.07
      shares: []
    start_commands:
    - tidegate mitigation start --target 203.0.113.10/32 --match 'proto udp dport 4500' --rate 45Mbps --reason 'prepared rule'
    prepared:
      targets: []
      action:
        rate: 45Mbps
      groups: []
    signatures: []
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
