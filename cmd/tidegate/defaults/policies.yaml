# tidegate's default policies. They cover every vector and start with the mildest action.
# Use them as a starting point, and adapt them to your network:
#
#   tidegate policy defaults > defaults.yaml
#   tidegate apply -f defaults.yaml
#
# They are ordinary documents. Once you have applied them, upgrades do not change them.
#
# Settings that these policies share
#
# priority   Negative, so that your own policies (priority 0 by default) are evaluated first.
# precision  The first three policies use the detector's measurements, regardless of the vector.
#            The others handle less precise signals. To only observe a vector, write your own
#            policy for it.
# rates      Set a capacity for each customer. With capacity_share, the rate limit is then computed
#            from the capacity, baseline, packet size and number of routers, and later rate limits
#            and discards are skipped (docs/reference/policies.md). Without a capacity, the rates
#            below apply on each router; they suit a 1Gbps line. A mitigation's rules share its
#            rate. The limits are byte rates, because not every router supports packet rates.
# ladder     Escalation steps. A mitigation escalates only while the attack is still reported. No
#            step discards traffic that a customer may want; a person decides about that.
# match_on   The hints that attacks rarely change and detectors rarely get wrong. If the confidence
#            is at least trust_hints, all hints are used.
# quiet      The hold-down time is five minutes, because pulsing attacks pause for a minute or two,
#            and each pulse doubles it, up to forty minutes. The built-in detector withdraws a
#            discard earlier if it is wide, or matches legitimate flows.
# relax      De-escalate one step at a time, and keep each step for another hold-down time.
# lifetime   A mitigation ends at most one hour after the last report, even if the detector has
#            failed. A FastNetMon ban keeps its rule until the unban, up to the safeguards'
#            max_lifetime.
# max_…      Each policy may have 2,000 active mitigations. Once half of this limit, or of a
#            router's rule limit, is used, adjacent targets are aggregated into a covering prefix.
#            max_mitigations in the safeguards and in a customer's document limits all policies
#            together, and source_share limits the share that one detector may use.
#
# Options that depend on your network, and are not included
#
# - Scrubber: requires a Scrubber document (docs/guide/providers.md#divert-traffic-to-a-scrubber).
#   `tidegate policy defaults --scrubber dc1` adds a policy for floods that no rule can separate
#   from legitimate traffic. A scrubber can also be a later step of a ladder:
#       - action: {scrubber: dc1}
#         after: 15m
#         min_confidence: 0.8
# - Blackhole: requires a router with carries: rtbh. It takes the attacked address offline, so use
#   it only as the last step of a ladder, if attacks saturate your transit circuits:
#       - action: {rtbh: true}
#         after: 30m
#         min_confidence: 0.9
#         mode: approve            # requires approval by a second person
# - Provider blackhole: only the provider can drop a flood before it reaches your transit circuit.
#   With an Upstream document (docs/reference/configuration.md), the last step of a ladder can
#   request this. The step applies only while that circuit is saturated:
#       - action: {upstream: transit-a}
#         after: 10s
# - min_rate and min_packets: not set, because your detector already has thresholds. Set them to
#   leave small attacks to the customer:
#       min_rate: 500Mbps
# - groups: not set, so every router receives the rules.

# Discards signatures that, according to the detector's measurements, match at most 5 % of every
# legitimate service. `tidegate flows --detect` sends such signatures.
kind: Policy
name: default-signature
priority: -30
require: clean_signature
when: 'signal.confidence == 0.0 || attack.confidence >= 0.5'
action: {discard: true}
quiet: 5m
lifetime: 1h
max_mitigations: 2000
---
# Applies if the customer's line is congested and no clean signature exists. The detector proposes a
# discard or a rate limit that drops some legitimate traffic, but less than the congestion does. Set
# `mode: approve` to require an operator's approval.
kind: Policy
name: default-proposal
priority: -35
require: proposal
min_confidence: 0.6
quiet: 5m                   # for rate limits; a proposed discard ends 15 seconds after the attack
lifetime: 1h
max_mitigations: 2000
---
# Discards traffic if a confident detector reports packet lengths, source ports or a few sources
# that common services do not use, such as SYN packets without options.
kind: Policy
name: default-hints
priority: -45
require: distinct_hints
min_confidence: 0.8
action: {discard: true}
quiet: 5m
lifetime: 1h
max_mitigations: 2000
---
# Responses from services that are not normally used over the Internet. Neither the customer nor its
# resolvers requested them, so they are discarded immediately. A second rule matches non-initial UDP
# fragments, which have no ports but carry most of the bytes, because the responses are large. That
# rule also drops legitimate UDP fragments to the target.
kind: Policy
name: default-reflection
priority: -40                # before default-hints, so that a wrong hint cannot narrow the match
vectors:
  - memcached_amplification
  - ssdp_amplification
  - cldap_amplification
  - chargen_amplification
  - snmp_amplification
  - qotd_amplification
  - tftp_amplification      # partial: errors come from port 69, data from any port (RFC 1350 section 4)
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
match_on: [none]            # the source port identifies the attack, and the other fields vary
action: {discard: true}
quiet: 5m
lifetime: 1h
max_matches: 4
max_mitigations: 2000
---
# Responses that the target may have requested: DNS for a resolver or a NAT, NTP for any host, and
# RDP for remote workers. The rate limit protects the customer's line, and also affects legitimate
# responses. They are never discarded, because that would end the service for as long as the attack
# lasts.
kind: Policy
name: default-reflection-of-wanted
priority: -50
vectors: [dns_amplification, ntp_amplification, rdp_amplification]
match_on: [none]
trust_hints: 0.8
capacity_share: 2%
action: {rate: 50Mbps}
quiet: 5m
lifetime: 1h
max_matches: 8
max_mitigations: 2000
---
# UDP floods that are not tied to a known service. If the signal has destination ports, other UDP
# traffic (QUIC, DNS, VPNs) is unaffected. Otherwise all UDP to the target is rate-limited. It is
# never discarded, because that would cut the target off from its name servers.
kind: Policy
name: default-udp
priority: -50
vectors: [udp_flood]
match_on: [destination_ports]
trust_hints: 0.8
capacity_share: 2%
ladder:
  - action: {rate: 100Mbps}
  - action: {rate: 20Mbps}
    after: 5m
quiet: 5m
relax: auto
lifetime: 1h
max_matches: 8
max_mitigations: 2000
---
# SYN floods, and SYN-ACKs that servers reflect to a spoofed address. Both are small packets: 10Mbps
# is 20,000 packets per second. They are never discarded, because that would block all new
# connections to or from the target. SYN cookies on the target handle the remaining traffic.
# Established connections are unaffected.
kind: Policy
name: default-handshake
priority: -50
vectors: [syn_flood, tcp_amplification]
match_on: [destination_ports]
trust_hints: 0.8
capacity_share: 2%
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
# ACK floods, and TCP floods that the detector cannot classify further. These packets look like
# those of established connections, so they are only rate-limited. A discard would break all
# connections to the target.
kind: Policy
name: default-tcp
priority: -50
vectors: [ack_flood, tcp_flood]
match_on: [destination_ports]
trust_hints: 0.8
capacity_share: 2%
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
# TCP RST floods. The customer needs few legitimate resets, so the limit is low. Without any, it
# could detect closed connections only by timeout.
kind: Policy
name: default-rst
priority: -50
vectors: [rst_flood]
match_on: [destination_ports]
trust_hints: 0.8
capacity_share: 0.5%
action: {rate: 5Mbps}
quiet: 5m
lifetime: 1h
max_matches: 8
max_mitigations: 2000
---
# ICMP floods. Path MTU discovery and neighbour discovery are always exempt: type 3 in IPv4, and
# types 1-4 and 133-137 in IPv6. Ping and traceroute to the target are affected.
kind: Policy
name: default-icmp
priority: -50
vectors: [icmp_flood]
match_on: [none]
trust_hints: 0.8
capacity_share: 0.5%
action: {rate: 5Mbps}
quiet: 5m
lifetime: 1h
max_matches: 8
max_mitigations: 2000
---
# Fragment floods, restricted to the signal's protocol if it has one. The rules also affect
# legitimate fragments, such as those of large DNS responses and of tunnels with a smaller MTU.
kind: Policy
name: default-fragments
priority: -50
vectors: [fragment_flood]
match_on: [protocols]
trust_hints: 0.8
capacity_share: 2%
action: {rate: 50Mbps}
quiet: 5m
lifetime: 1h
max_matches: 8
max_mitigations: 2000
---
# GRE and ESP also carry the customer's own tunnels. To exempt the tunnel endpoints from all rules,
# declare them as a ProtectedBlock with purpose customer-edge. Other addresses get a rate limit.
# They never get a discard, which would end every tunnel to the target.
kind: Policy
name: default-tunnels
priority: -50
vectors: [gre_flood, esp_flood]
match_on: [none]
trust_hints: 0.8
capacity_share: 2%
action: {rate: 50Mbps}
quiet: 5m
lifetime: 1h
max_mitigations: 2000
---
# Carpet bombing: attacks on many addresses at once. The rate limit is shared by all targets, and
# applies to the signal's protocols and source ports. There is no discard, because it would take a
# whole network offline, most of which is not under attack at any given moment.
kind: Policy
name: default-carpet
priority: -50
vectors: [carpet_bombing]
when: 'signal.protocols.size() > 0'
match_on: [protocols, source_ports]
trust_hints: 0.8
capacity_share: 2%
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
# Carpet bombing without a protocol in the signal is only observed, because the rule would match
# every packet to the network. Investigate, and mitigate manually.
kind: Policy
name: default-carpet-of-anything
priority: -60
mode: observe
vectors: [carpet_bombing]
action: {rate: 500Mbps}
---
# Attacks that the detector cannot classify, but reports with a protocol and a confidence of at
# least 0.7.
kind: Policy
name: default-unknown
priority: -50
vectors: [unknown]
min_confidence: 0.7
match_on: [protocols, destination_ports]
trust_hints: 0.8
capacity_share: 2%
action: {rate: 100Mbps}
quiet: 5m
lifetime: 1h
max_matches: 8
max_mitigations: 2000
---
# All other unclassified attacks are only observed. `tidegate mitigation preview` shows the effect
# that a rule would have.
kind: Policy
name: default-unknown-and-unsure
priority: -60
mode: observe
vectors: [unknown]
action: {rate: 100Mbps}
