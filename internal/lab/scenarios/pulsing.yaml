title: A pulsing attack
story: >
  The attack sends pulses of 1.5 seconds with pauses between them. A rule that ended with each pulse would return too late for the
  next one, so the policy's hold-down time keeps it in place.
lasts: 13s
detector: threshold
timeline:
  - at: 2s
    attack: {name: pulses, vector: dns_amplification, to: [203.0.113.13], rate: 4kpps, lasts: 10s, pulse: {on: 1500ms, off: 1s}}
expect:
  effect: 3500ms
  shut: {from: 7s, until: 12s}
  loss: {web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 1
  false_triggers: 0
