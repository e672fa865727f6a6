title: An edge router restarts during the attack
story: >
  The BGP process on the edge router of customer 1 is killed and restarts two seconds later. It starts without rules, so the
  attack gets through until the nodes have announced them again. That must happen within three seconds, with no operator action.
lasts: 16s
detector: threshold
timeline:
  - at: 2s
    attack: {name: flood, vector: dns_amplification, to: [203.0.113.10], rate: 3kpps, lasts: 13s}
  - at: 5s
    fault: {kill: edge1, lasts: 2s}
expect:
  effect: 8s
  shut: {from: 10s, until: 15s}
  loss: {web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 1
  false_triggers: 0
