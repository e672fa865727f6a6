title: The leader hangs in the middle of the attack
story: >
  The leader's process freezes, but its connections stay open. Its rules stay on the routers, and a new leader mitigates a second
  attack. When the old leader resumes, it learns that it has been replaced.
lasts: 17s
detector: threshold
timeline:
  - at: 2s
    attack: {name: flood, vector: dns_amplification, to: [203.0.113.10], rate: 3kpps, lasts: 14s}
  - at: 5s
    fault: {pause: leader, lasts: 7s}
  - at: 6s
    attack: {name: second, vector: ntp_amplification, to: [203.0.113.14], rate: 2kpps, lasts: 10s}
expect:
  effect: 5s
  shut: {attack: flood, from: 5s, until: 16s}
  loss: {web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 2
  false_triggers: 0
