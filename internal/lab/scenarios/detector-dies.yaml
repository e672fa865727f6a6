title: The detector dies, and an operator sees the attack
story: >
  No detector reports the attack. A customer calls, and the operator starts a manual mitigation.
lasts: 12s
detector: threshold
timeline:
  - at: 1s
    fault: {kill: detector}
  - at: 2s
    attack: {name: flood, vector: ntp_amplification, to: [203.0.113.15], rate: 3kpps, lasts: 9s}
  - at: 4s
    call:
      name: we-are-slow
      who: customer 1
      says: Our server 203.0.113.15 is hardly reachable, and we see a lot of NTP.
      expect: start
      on: 203.0.113.15
      match: proto udp sport 123
      within: 3s
expect:
  shut: {from: 8s, until: 11s}
  loss: {web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 1
  false_triggers: 0
