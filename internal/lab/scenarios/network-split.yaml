title: The management network is partitioned
story: >
  First the leader and a router lose contact, then the leader is cut off from the management network entirely. The router keeps
  the rules that the other controllers announce, and the new leader mitigates the second attack.
lasts: 18s
detector: threshold
timeline:
  - at: 2s
    attack: {name: flood, vector: dns_amplification, to: [203.0.113.10], rate: 3kpps, lasts: 15s}
  - at: 4s
    fault: {partition: leader edge1, lasts: 10s}
  - at: 6s
    fault: {cut: leader mgmt, lasts: 7s}
  - at: 7s
    attack: {name: second, vector: ntp_amplification, to: [203.0.113.14], rate: 2kpps, lasts: 10s}
expect:
  effect: 5s
  shut: {attack: flood, from: 4s, until: 17s}
  loss: {web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 2
  false_triggers: 0
