title: The leader's disk is full
story: >
  The leader can no longer write its log when the second attack starts. It steps down within seconds, a new leader mitigates the
  attack, and the existing rules stay announced.
lasts: 24s
detector: threshold
timeline:
  - at: 2s
    attack: {name: flood, vector: dns_amplification, to: [203.0.113.10], rate: 3kpps, lasts: 21s}
  - at: 6s
    fault: {fill_disk: leader, lasts: 16s}
  - at: 8s
    attack: {name: second, vector: ntp_amplification, to: [203.0.113.14], rate: 2kpps, lasts: 15s}
expect:
  effect: 12s
  shut: {attack: flood, from: 6s, until: 23s}
  loss: {web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 2
  false_triggers: 0
