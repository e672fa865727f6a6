title: A carpet bomb over a whole prefix
story: >
  A DNS reflection flood is spread over every address of 203.0.113.128/28, at a low rate per address. Single hosts are mitigated
  first. Then one mitigation for the prefix replaces those, and it matches only DNS responses.
lasts: 12s
detector: threshold
timeline:
  - at: 2s
    attack: {name: carpet, vector: dns_amplification, to: [203.0.113.128/28], rate: 8kpps, lasts: 9s}
expect:
  effect: 3s
  loss: {web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 1-16
  false_triggers: 0
