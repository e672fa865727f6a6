- name: rules, however they are written
  signals:
    - {source: flowmon, vector: dns_amplification, targets: [203.0.113.9/32], bits_per_second: 2e9, confidence: 0.9}
  expect:
    verdict: mitigated
    code: mitigated
    text: flowmon reports
    policy: reflected
    rules:
      - dst 203.0.113.9/32 proto 17 frag is-fragment => discard
      - dst 203.0.113.9/32 proto udp sport 53 => discard
- name: the end of the attack
  signals:
    - {vector: dns_amplification, targets: [203.0.113.9/32]}
    - {kind: end, after: 90s}
  expect: {verdict: ended, code: attack_over}
- name: the lifetime passes
  signals:
    - {vector: dns_amplification, targets: [203.0.113.9/32]}
    - {kind: end, after: 11m}
  expect: {verdict: ended, text: already over}
- name: a link is never acted on
  signals:
    - {vector: dns_amplification, targets: [203.0.113.5/32]}
  expect: {verdict: refused, code: target_protected}
- name: no rules
  signals:
    - {vector: syn_flood, targets: [203.0.113.9/32]}
  expect: {verdict: observed, rules: []}
- name: everything is otherwise
  signals:
    - {vector: dns_amplification, targets: [203.0.113.9/32]}
  expect: {verdict: refused, code: x, text: no such words, policy: other, step: 2, rules: [dst 203.0.113.9/32 => discard]}
- name: an attack that outlasts a step
  signals:
    - {vector: ntp_amplification, targets: [203.0.113.9/32]}
    - {vector: ntp_amplification, targets: [203.0.113.9/32], kind: update, after: 1m}
    - {vector: ntp_amplification, targets: [203.0.113.9/32], kind: update, after: 1m}
  expect:
    step: 2
    rules:
      - dst 203.0.113.9/32 proto udp sport 123 => discard
      - dst 203.0.113.9/32 proto udp frag is-fragment => discard
- name: one that is not reported any more
  signals:
    - {vector: ntp_amplification, targets: [203.0.113.9/32]}
    - {kind: end, after: 4m}
  expect: {code: attack_over, step: 1}
- name: one that is reported is renewed
  signals:
    - {vector: ntp_amplification, targets: [203.0.113.9/32]}
    - {vector: ntp_amplification, targets: [203.0.113.9/32], kind: update, after: 6m}
    - {vector: ntp_amplification, targets: [203.0.113.9/32], kind: update, after: 6m}
  expect: {code: repetition}
- name: an attack that pulses does not climb
  signals:
    - {vector: ntp_amplification, targets: [203.0.113.9/32]}
    - {kind: end, after: 110s}
    - {vector: ntp_amplification, targets: [203.0.113.9/32], attack_id: b, after: 1m}
  expect: {code: revived, step: 1}
