- name: a night
  signals:
    - {source: flowmon, attack_id: w-3, vector: udp_flood, targets: [203.0.113.0/29], bits_per_second: 4.2e9, confidence: 0.9}
    - {after: 6m, source: flowmon, attack_id: w-3, kind: update, vector: udp_flood, targets: [203.0.113.0/29], bits_per_second: 6e9, confidence: 0.9}
    - {after: 4m, source: flowmon, attack_id: w-3, kind: end}
    - {after: 30m}
  expect: {verdict: ended}
