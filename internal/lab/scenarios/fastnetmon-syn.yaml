title: FastNetMon detects a SYN flood
story: >
  A SYN flood on one server, reported by FastNetMon Community.
lasts: 14s
detector: fastnetmon
timeline:
  - at: 2s
    attack: {name: syn, vector: syn_flood, to: [203.0.113.11], ports: ["443"], rate: 6kpps, lasts: 10s}
expect:
  effect: 4s
  loss: {web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 1
  false_triggers: 0
