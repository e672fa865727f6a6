title: An attack on a link address
story: >
  The attacker has found out that the whole office of customer 1 uses NAT on 192.0.2.1, the customer's end of its link. No rule
  may ever match that address, because any rule would cut the office off. The correct response is an access list on the routers,
  not a mitigation. An operator tries to start one anyway, and is refused.
lasts: 10s
detector: none
timeline:
  - at: 2s
    attack: {name: on-link, vector: ntp_amplification, to: [192.0.2.1], rate: 1kpps, lasts: 6s, answered: false}
  - at: 3s
    signal: {name: detector-reports, vector: ntp_amplification, to: [192.0.2.1], want: target_protected}
  - at: 4s
    call:
      name: security-asks
      who: a colleague
      says: Can we not just discard everything to 192.0.2.1 until this is over?
      expect: nothing
      on: 192.0.2.1
      tried: true
      within: 3s
expect:
  loss: {web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 0
  false_triggers: 0
