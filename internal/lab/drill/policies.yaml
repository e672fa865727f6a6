# The policies of the lab. They discard, so that a drill can measure the time until an attack is fully blocked; tidegate's
# default policies start with a rate limit instead. A scenario may add its own policies with a higher priority.
kind: Policy
name: reflected
priority: 20
vectors:
  - dns_amplification
  - ntp_amplification
  - memcached_amplification
  - ssdp_amplification
  - cldap_amplification
  - chargen_amplification
  - snmp_amplification
match_on: [none]
action: {discard: true}
lifetime: 10m
quiet: 20s
aggregate: {min_targets: 8, min_share: 25}
---
kind: Policy
name: floods
priority: 10
vectors: [syn_flood, ack_flood, rst_flood, tcp_flood, udp_flood, icmp_flood, fragment_flood, gre_flood]
match_on: [protocols, destination_ports]
action: {discard: true}
lifetime: 10m
quiet: 20s
---
kind: Policy
name: carpets
priority: 10
vectors: [carpet_bombing]
when: 'signal.protocols.size() > 0'
match_on: [protocols, source_ports, destination_ports]
action: {discard: true}
lifetime: 10m
quiet: 20s
