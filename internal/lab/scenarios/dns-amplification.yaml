title: DNS amplification against one host
story: >
  The attacker queries name servers all over the world with the spoofed source 203.0.113.10, which receives their large,
  fragmented responses. Other traffic must be unaffected: the web server at the same address, the customer's other hosts, and the
  office behind its link address.
lasts: 10s
detector: threshold
wanted:
  - {class: same-host, from: visitor, kind: tcp, to: 203.0.113.10}
timeline:
  - at: 2s
    attack: {name: flood, vector: dns_amplification, to: [203.0.113.10], rate: 4kpps, lasts: 7s}
expect:
  detect: 2s
  decide: 100ms
  effect: 2500ms
  answer: 300ms
  loss: {same-host: 1%, web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 1
  false_triggers: 0
