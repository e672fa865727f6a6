title: FastNetMon detects DNS amplification
story: >
  The same attack as in dns-amplification, detected by FastNetMon Community, which averages over one second before it calls
  tidegate.
lasts: 14s
detector: fastnetmon
timeline:
  - at: 2s
    attack: {name: flood, vector: dns_amplification, to: [203.0.113.10], rate: 6kpps, lasts: 10s}
expect:
  effect: 4s
  loss: {web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 1-2
  false_triggers: 0
