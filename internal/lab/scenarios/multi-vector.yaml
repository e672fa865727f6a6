title: Three vectors on the same host
story: >
  The attacker adds vectors while the mitigation is active: first NTP reflection, then a SYN flood, then CLDAP reflection. All
  three target one address and continue together.
lasts: 14s
detector: threshold
timeline:
  - at: 2s
    attack: {name: ntp, vector: ntp_amplification, to: [203.0.113.12], rate: 2kpps, lasts: 11s}
  - at: 5s
    attack: {name: syn, vector: syn_flood, to: [203.0.113.12], ports: ["443"], rate: 2kpps, lasts: 8s}
  - at: 8s
    attack: {name: cldap, vector: cldap_amplification, to: [203.0.113.12], rate: 2kpps, lasts: 5s}
expect:
  effect: 3s
  loss: {web: 1%, dns: 1%, office: 0%, link: 0%}
  false_triggers: 0
