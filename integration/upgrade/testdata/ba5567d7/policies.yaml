# Default policies of tidegate: an answer for every vector, mild first, to begin with and to change.
#
#   tidegate policy defaults > defaults.yaml
#   tidegate apply -f defaults.yaml
#
# They are documents like any others: applied they are yours, and no later version changes them.
#
# What holds for all of them
#
# priority   Below 0, so that each policy of your own, whose priority is 0 if it states none, is asked first.
# rates      What is left of the attack, on each router: with ten edge routers ten times as much reaches the customer. They
#            are chosen for customers of 1 Gbit/s and more; divide them for smaller ones. A rate is shared by the rules of a
#            mitigation (an amplification has two, one of them for fragments). Bytes and not packets are limited, since not
#            every router can limit packets (docs/reference/profiles.md).
# ladder     A rate limit costs the least if the detector was wrong. The next step comes only while the attack is still
#            reported, and a discard of what looks like wanted traffic asks for a confidence. A signal that states none has 0:
#            with a detector that never states one such a step is never taken, so lower min_confidence if you trust it.
# match_on   Of the signal's hints only those that attacks seldom change and detectors seldom get wrong. Sources are never used:
#            they are spoofed. Where a narrower rule would miss the attack, `none`.
# quiet      Five minutes: attacks that pulse have pauses of a minute or two, and a rule costs nothing while nobody attacks.
#            Each pulse doubles it, up to forty minutes.
# relax      Down the ladder step by step, each step for another quiet time.
# lifetime   One hour after the last report at the latest, also if the detector has died. A detector that reports an attack once
#            only (FastNetMon) needs a lifetime as long as attacks last.
# max_…      2,000 mitigations of a policy at once. From half of them on, or of the rules that a router may have, neighbours are
#            answered by the prefix around them. max_mitigations of the safeguards and of a customer bound all policies together,
#            and source_share what one detector may fill.
#
# What is not in them, because it is yours to say
#
# - a redirect into a scrubbing VRF: it needs your route target. Add it as the last step of a ladder:
#       - action: {redirect: "65001:666"}
#         after: 15m
#         min_confidence: 0.8
# - a blackhole: it needs a router with carries: rtbh, and it gives the attacker what he wanted, for one address. Where
#   your own links fill up it is the lesser evil, as the last step of a ladder:
#       - action: {rtbh: true}
#         after: 30m
#         min_confidence: 0.9
#         mode: approve            # a second person approves it
# - help from a provider: only it can keep a flood off the link to you. With an Upstream document (docs/reference/configuration.md)
#   the last step of a ladder asks it, and only while that link is full:
#       - action: {upstream: transit-a}
#         after: 10s
# - min_rate and min_packets: your detector has thresholds already. With them small attacks are left to the customer:
#       min_rate: 500Mbps
# - groups: without them every router receives the rules.

# Answers from services that nobody uses over the Internet. Neither the customer nor its resolvers have asked for them, so
# they are discarded at once. The second rule of each takes UDP fragments after the first, which have no ports: they are
# most of the bytes, since the answers are long. Fragments of wanted UDP to the target go with them.
kind: Policy
name: default-reflection
priority: -50
vectors:
  - memcached_amplification
  - ssdp_amplification
  - cldap_amplification
  - chargen_amplification
  - snmp_amplification
  - qotd_amplification
  - tftp_amplification      # leaks: data comes from any port, errors from 69 (RFC 1350 section 4)
  - portmap_amplification
  - netbios_amplification
  - slp_amplification
  - ripv1_amplification
  - mssql_amplification
  - arms_amplification
  - ws_discovery_amplification
  - mdns_amplification
  - coap_amplification
  - ubiquiti_amplification
  - plex_amplification
  - dhcpdiscover_amplification
match_on: [none]            # the port of the service says enough, and attacks change the rest
action: {discard: true}
quiet: 5m
lifetime: 1h
max_matches: 4
max_mitigations: 2000
---
# Answers that the target may have asked for: of name servers to a resolver or a NAT, of time servers to anybody, of remote
# desktops to those who work there. A rate first; what wanted answers there are suffer with it. The discard spares the
# customer's link when the attack goes on, and by then its resolvers should ask from elsewhere.
kind: Policy
name: default-reflection-of-wanted
priority: -50
vectors: [dns_amplification, ntp_amplification, rdp_amplification]
match_on: [none]
ladder:
  - action: {rate: 50Mbps}
  - action: {discard: true}
    after: 5m
    min_confidence: 0.5
quiet: 5m
relax: auto
lifetime: 1h
max_matches: 4
max_mitigations: 2000
---
# UDP without a service to blame. The destination ports of the signal spare everything else over UDP (QUIC, DNS, VPNs); a
# signal without them limits all UDP to the target. A discard of UDP cuts the target off its name servers: late, and only if
# the detector is sure.
kind: Policy
name: default-udp
priority: -50
vectors: [udp_flood]
match_on: [destination_ports]
ladder:
  - action: {rate: 100Mbps}
  - action: {rate: 20Mbps}
    after: 5m
  - action: {discard: true}
    after: 15m
    min_confidence: 0.8
quiet: 5m
relax: auto
lifetime: 1h
max_matches: 8
max_mitigations: 2000
---
# SYNs, and SYN-ACKs that servers send to a spoofed address. Both are small: 10 Mbit/s are 20,000 a second. They are never
# discarded, as nobody could open a connection to the target, or from it: SYN cookies on the target do the rest. What is
# established goes on.
kind: Policy
name: default-handshake
priority: -50
vectors: [syn_flood, tcp_amplification]
match_on: [destination_ports]
ladder:
  - action: {rate: 10Mbps}
  - action: {rate: 3Mbps}
    after: 10m
quiet: 5m
relax: auto
lifetime: 1h
max_matches: 8
max_mitigations: 2000
---
# ACKs, and TCP of which the detector cannot say more. Every packet of an open connection looks the same, so that only a rate
# makes sense: a discard would cut all connections to the target, which is what the attacker wants.
kind: Policy
name: default-tcp
priority: -50
vectors: [ack_flood, tcp_flood]
match_on: [destination_ports]
ladder:
  - action: {rate: 200Mbps}
  - action: {rate: 50Mbps}
    after: 10m
quiet: 5m
relax: auto
lifetime: 1h
max_matches: 8
max_mitigations: 2000
---
# Resets. The customer's connections end with a few of them; without any it learns by time-outs that a connection is gone.
kind: Policy
name: default-rst
priority: -50
vectors: [rst_flood]
match_on: [destination_ports]
ladder:
  - action: {rate: 5Mbps}
  - action: {discard: true}
    after: 10m
    min_confidence: 0.5
quiet: 5m
relax: auto
lifetime: 1h
max_matches: 8
max_mitigations: 2000
---
# ICMP. Path MTU discovery and neighbour discovery pass whatever is done: type 3 in IPv4, types 1-4 and 133-137 in IPv6. Ping
# and traceroute to the target suffer.
kind: Policy
name: default-icmp
priority: -50
vectors: [icmp_flood]
match_on: [none]
ladder:
  - action: {rate: 5Mbps}
  - action: {discard: true}
    after: 10m
    min_confidence: 0.5
quiet: 5m
relax: auto
lifetime: 1h
max_matches: 4
max_mitigations: 2000
---
# Fragments, of the protocol of the signal if it names one. Long answers of DNS and tunnels over a smaller MTU are fragmented
# as well.
kind: Policy
name: default-fragments
priority: -50
vectors: [fragment_flood]
match_on: [protocols]
ladder:
  - action: {rate: 50Mbps}
  - action: {discard: true}
    after: 10m
    min_confidence: 0.7
quiet: 5m
relax: auto
lifetime: 1h
max_matches: 4
max_mitigations: 2000
---
# GRE and ESP carry the customer's own tunnels. Declare their ends as a ProtectedBlock with purpose customer-edge: then no rule
# touches them. For other addresses a rate is enough, and a discard if the detector is sure.
kind: Policy
name: default-tunnels
priority: -50
vectors: [gre_flood, esp_flood]
match_on: [none]
ladder:
  - action: {rate: 50Mbps}
  - action: {discard: true}
    after: 15m
    min_confidence: 0.8
quiet: 5m
relax: auto
lifetime: 1h
max_mitigations: 2000
---
# Many addresses at once. The rate is for all of them together, of the protocols and source ports of the signal. Never a
# discard: it would take a whole network off, of which the most is not attacked at this moment.
kind: Policy
name: default-carpet
priority: -50
vectors: [carpet_bombing]
when: 'signal.protocols.size() > 0'
match_on: [protocols, source_ports]
ladder:
  - action: {rate: 500Mbps}
  - action: {rate: 100Mbps}
    after: 10m
quiet: 5m
relax: auto
lifetime: 1h
max_matches: 8
max_mitigations: 2000
---
# A carpet of which the detector says no protocol: the rule would take every packet to a network. Look, and act by hand.
kind: Policy
name: default-carpet-of-anything
priority: -60
mode: observe
vectors: [carpet_bombing]
action: {rate: 500Mbps}
---
# An attack that the detector has no name for, but a protocol and a fair confidence.
kind: Policy
name: default-unknown
priority: -50
vectors: [unknown]
min_confidence: 0.7
match_on: [protocols, destination_ports]
action: {rate: 100Mbps}
quiet: 5m
lifetime: 1h
max_matches: 8
max_mitigations: 2000
---
# What is left of it is only said: `tidegate mitigation preview` shows what a rule would do.
kind: Policy
name: default-unknown-and-unsure
priority: -60
mode: observe
vectors: [unknown]
action: {rate: 100Mbps}
