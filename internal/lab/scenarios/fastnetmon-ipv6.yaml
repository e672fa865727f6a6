title: FastNetMon detects a flood over IPv6
story: >
  The same attack as in ipv6, detected by FastNetMon Community.
lasts: 14s
detector: fastnetmon
timeline:
  - at: 2s
    attack: {name: flood, vector: ntp_amplification, to: ["2001:db8:113::66"], rate: 6kpps, lasts: 10s}
expect:
  effect: 4s
  loss: {web: 1%, web6: 1%, office: 0%, link: 0%, link6: 0%}
  mitigations: 1-2
  false_triggers: 0
