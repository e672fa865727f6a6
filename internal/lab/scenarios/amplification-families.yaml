title: Four amplification attacks at once
story: >
  NTP, memcached, SSDP and CLDAP reflection floods hit four hosts of two customers. Each is identified by its source port and gets
  its own mitigation.
lasts: 12s
detector: threshold
timeline:
  - at: 2s
    attack: {name: ntp, vector: ntp_amplification, to: [203.0.113.21], rate: 1500pps, lasts: 9s}
  - at: 2500ms
    attack: {name: memcached, vector: memcached_amplification, to: [203.0.113.22], rate: 1500pps, lasts: 8s}
  - at: 3s
    attack: {name: ssdp, vector: ssdp_amplification, to: [198.51.100.23], rate: 1500pps, lasts: 8s}
  - at: 3500ms
    attack: {name: cldap, vector: cldap_amplification, to: [198.51.100.24], rate: 1500pps, lasts: 7s}
expect:
  effect: 3s
  loss: {web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 4
  false_triggers: 0
