title: A faulty detector reports every host
story: >
  After an update, a detector reports every host that it sees. The damage is limited: the policy starts three mitigations per hour
  and refuses the rest, and signals for link addresses are always refused.
lasts: 9s
detector: none
documents: |
  kind: Policy
  name: bounded
  priority: 90
  vectors: [dns_amplification, ntp_amplification, memcached_amplification, ssdp_amplification, cldap_amplification]
  action: {discard: true}
  lifetime: 5m
  max_per_hour: 3
timeline:
  - at: 1s
    signal: {name: one, vector: ntp_amplification, to: [203.0.113.31], want: mitigated}
  - at: 1200ms
    signal: {name: two, vector: ntp_amplification, to: [203.0.113.32], want: mitigated}
  - at: 1400ms
    signal: {name: three, vector: ntp_amplification, to: [198.51.100.33], want: mitigated}
  - at: 1600ms
    signal: {name: four, vector: ntp_amplification, to: [203.0.113.34], want: start_rate}
  - at: 1800ms
    signal: {name: the-link, vector: ntp_amplification, to: [192.0.2.1], want: target_protected}
  - at: 2s
    signal: {name: nobody, vector: ntp_amplification, to: [8.8.8.8], want: target_not_official}
expect:
  loss: {web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 3
  false_triggers: 3
