title: The detector raises a false alarm, and the customer calls
story: >
  A detector mistakes the responses to a busy resolver for an attack. The customer calls because names no longer resolve. The
  operator must find the mitigation by its address and withdraw it within seconds.
lasts: 10s
detector: none
wanted:
  - {class: resolver, from: visitor, vector: dns_amplification, to: [203.0.113.53], rate: 100pps}
timeline:
  - at: 2s
    signal: {name: wrong, vector: dns_amplification, to: [203.0.113.53], want: mitigated}
  - at: 3s
    call:
      name: names-are-gone
      who: customer 1
      says: Our resolver 203.0.113.53 stopped getting responses a minute ago.
      expect: withdraw
      on: 203.0.113.53
      within: 3s
expect:
  loss: {resolver: 40%, web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 1
  false_triggers: 1
