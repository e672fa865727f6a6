title: The limit on mitigations is reached
story: >
  The safeguards allow two mitigations at once, and two old ones are still active when the real attack starts. Its mitigation is
  refused, so the operator is called and withdraws one that is no longer needed.
lasts: 14s
detector: threshold
documents: |
  kind: Safeguards
  name: default
  max_mitigations: 2
timeline:
  - at: 500ms
    signal: {name: old-one, vector: ntp_amplification, to: [198.51.100.41], want: mitigated}
  - at: 700ms
    signal: {name: old-two, vector: ntp_amplification, to: [198.51.100.42], want: mitigated}
  - at: 2s
    attack: {name: flood, vector: dns_amplification, to: [203.0.113.10], rate: 3kpps, lasts: 11s}
  - at: 5s
    call:
      name: make-room
      who: the NOC
      says: 203.0.113.10 is flooded and has no mitigation, but 198.51.100.41 has been quiet since yesterday.
      expect: withdraw
      on: 198.51.100.41
      within: 3s
expect:
  effect: 8s
  loss: {web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 3
  false_triggers: 2
