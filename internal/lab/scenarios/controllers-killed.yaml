title: All controllers are killed
story: >
  No controller is left to announce the rules. The routers keep them during the graceful restart time, the controllers return
  after three seconds, and no attack packet gets through in between.
lasts: 18s
detector: threshold
timeline:
  - at: 2s
    attack: {name: flood, vector: dns_amplification, to: [203.0.113.10], rate: 3kpps, lasts: 15s}
  - at: 6s
    fault: {kill: controllers, lasts: 3s}
expect:
  effect: 2500ms
  shut: {from: 6s, until: 16s}
  loss: {web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 1
  false_triggers: 0
