title: The leader is killed in the middle of the attack
story: >
  Every node announces every rule, so the loss of one node removes no rule. No attack packet may get through in the five seconds
  after the kill, and the new leader must mitigate a second attack.
lasts: 16s
detector: threshold
timeline:
  - at: 2s
    attack: {name: flood, vector: dns_amplification, to: [203.0.113.10], rate: 4kpps, lasts: 13s}
  - at: 6s
    fault: {kill: leader, lasts: 9s}
  - at: 11500ms
    attack: {name: second, vector: ntp_amplification, to: [203.0.113.14], rate: 2kpps, lasts: 4s}
expect:
  effect: 4s
  shut: {from: 6s, until: 11s}
  loss: {web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 2
  false_triggers: 0
