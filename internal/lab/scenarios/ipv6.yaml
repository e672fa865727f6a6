title: A flood over IPv6
story: >
  A flood over IPv6 hits a host of customer 1. The customer's link also has an IPv6 address, which is protected like the IPv4 one.
lasts: 10s
detector: threshold
timeline:
  - at: 2s
    attack: {name: flood, vector: ntp_amplification, to: ["2001:db8:113::66"], rate: 4kpps, lasts: 7s}
expect:
  effect: 2500ms
  loss: {web: 1%, web6: 1%, office: 0%, link: 0%, link6: 0%}
  mitigations: 1
  false_triggers: 0
