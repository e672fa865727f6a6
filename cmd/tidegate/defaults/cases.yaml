# Test cases for the default policies, for each vector in IPv4 and IPv6. To run them:
#
#   tidegate policy defaults --example > example.yaml
#   tidegate policy defaults --cases > cases.yaml
#   tidegate policy test -f cases.yaml --inventory example.yaml --inventory defaults.yaml
#
# Add your own cases, and run them before you apply a changed policy.

# Reflection attacks: the rules match the service's source port and non-initial fragments.

- name: memcached_amplification, IPv4
  signals:
    - {vector: memcached_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 11211 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: memcached_amplification, IPv6
  signals:
    - {vector: memcached_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 11211 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: ssdp_amplification, IPv4
  signals:
    - {vector: ssdp_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 1900 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: ssdp_amplification, IPv6
  signals:
    - {vector: ssdp_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 1900 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: cldap_amplification, IPv4
  signals:
    - {vector: cldap_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 389 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: cldap_amplification, IPv6
  signals:
    - {vector: cldap_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 389 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: chargen_amplification, IPv4
  signals:
    - {vector: chargen_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 19 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: chargen_amplification, IPv6
  signals:
    - {vector: chargen_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 19 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: snmp_amplification, IPv4
  signals:
    - {vector: snmp_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 161 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: snmp_amplification, IPv6
  signals:
    - {vector: snmp_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 161 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: qotd_amplification, IPv4
  signals:
    - {vector: qotd_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 17 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: qotd_amplification, IPv6
  signals:
    - {vector: qotd_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 17 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: tftp_amplification, IPv4
  signals:
    - {vector: tftp_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 69 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: tftp_amplification, IPv6
  signals:
    - {vector: tftp_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 69 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: portmap_amplification, IPv4
  signals:
    - {vector: portmap_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 111 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: portmap_amplification, IPv6
  signals:
    - {vector: portmap_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 111 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: netbios_amplification, IPv4
  signals:
    - {vector: netbios_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 137 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: netbios_amplification, IPv6
  signals:
    - {vector: netbios_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 137 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: slp_amplification, IPv4
  signals:
    - {vector: slp_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 427 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: slp_amplification, IPv6
  signals:
    - {vector: slp_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 427 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: ripv1_amplification, IPv4
  signals:
    - {vector: ripv1_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 520 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: ripv1_amplification, IPv6
  signals:
    - {vector: ripv1_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 520 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: mssql_amplification, IPv4
  signals:
    - {vector: mssql_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 1434 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: mssql_amplification, IPv6
  signals:
    - {vector: mssql_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 1434 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: arms_amplification, IPv4
  signals:
    - {vector: arms_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 3283 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: arms_amplification, IPv6
  signals:
    - {vector: arms_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 3283 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: ws_discovery_amplification, IPv4
  signals:
    - {vector: ws_discovery_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 3702 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: ws_discovery_amplification, IPv6
  signals:
    - {vector: ws_discovery_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 3702 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: mdns_amplification, IPv4
  signals:
    - {vector: mdns_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 5353 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: mdns_amplification, IPv6
  signals:
    - {vector: mdns_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 5353 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: coap_amplification, IPv4
  signals:
    - {vector: coap_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 5683 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: coap_amplification, IPv6
  signals:
    - {vector: coap_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 5683 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: ubiquiti_amplification, IPv4
  signals:
    - {vector: ubiquiti_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 10001 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: ubiquiti_amplification, IPv6
  signals:
    - {vector: ubiquiti_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 10001 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: plex_amplification, IPv4
  signals:
    - {vector: plex_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 32410|32414 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: plex_amplification, IPv6
  signals:
    - {vector: plex_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 32410|32414 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: dhcpdiscover_amplification, IPv4
  signals:
    - {vector: dhcpdiscover_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 203.0.113.10/32 proto udp sport 37810 => discard
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => discard
- name: dhcpdiscover_amplification, IPv6
  signals:
    - {vector: dhcpdiscover_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 37810 => discard
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => discard
- name: dns_amplification, IPv4
  signals:
    - {vector: dns_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection-of-wanted
    rules:
      - dst 203.0.113.10/32 proto udp sport 53 => rate 25Mbps
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => rate 25Mbps
- name: dns_amplification, IPv6
  signals:
    - {vector: dns_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection-of-wanted
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 53 => rate 25Mbps
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => rate 25Mbps
- name: ntp_amplification, IPv4
  signals:
    - {vector: ntp_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection-of-wanted
    rules:
      - dst 203.0.113.10/32 proto udp sport 123 => rate 25Mbps
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => rate 25Mbps
- name: ntp_amplification, IPv6
  signals:
    - {vector: ntp_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection-of-wanted
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 123 => rate 25Mbps
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => rate 25Mbps
- name: rdp_amplification, IPv4
  signals:
    - {vector: rdp_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-reflection-of-wanted
    rules:
      - dst 203.0.113.10/32 proto udp sport 3389 => rate 25Mbps
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => rate 25Mbps
- name: rdp_amplification, IPv6
  signals:
    - {vector: rdp_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-reflection-of-wanted
    rules:
      - dst 2001:db8:a::10/128 proto udp sport 3389 => rate 25Mbps
      - dst 2001:db8:a::10/128 proto udp frag any:is-fragment => rate 25Mbps

# Floods.

- name: udp_flood, IPv4
  signals:
    - {vector: udp_flood, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-udp
    step: 1
    rules:
      - dst 203.0.113.10/32 proto udp => rate 100Mbps
- name: udp_flood, IPv6
  signals:
    - {vector: udp_flood, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-udp
    step: 1
    rules:
      - dst 2001:db8:a::10/128 proto udp => rate 100Mbps
- name: syn_flood, IPv4
  signals:
    - {vector: syn_flood, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-handshake
    step: 1
    rules:
      - dst 203.0.113.10/32 proto tcp tcp-flags syn&!ack => rate 10Mbps
- name: syn_flood, IPv6
  signals:
    - {vector: syn_flood, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-handshake
    step: 1
    rules:
      - dst 2001:db8:a::10/128 proto tcp tcp-flags syn&!ack => rate 10Mbps
- name: tcp_amplification, IPv4
  signals:
    - {vector: tcp_amplification, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-handshake
    step: 1
    rules:
      - dst 203.0.113.10/32 proto tcp tcp-flags syn+ack => rate 10Mbps
- name: tcp_amplification, IPv6
  signals:
    - {vector: tcp_amplification, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-handshake
    step: 1
    rules:
      - dst 2001:db8:a::10/128 proto tcp tcp-flags syn+ack => rate 10Mbps
- name: ack_flood, IPv4
  signals:
    - {vector: ack_flood, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-tcp
    step: 1
    rules:
      - dst 203.0.113.10/32 proto tcp tcp-flags ack&!any:syn+rst => rate 200Mbps
- name: ack_flood, IPv6
  signals:
    - {vector: ack_flood, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-tcp
    step: 1
    rules:
      - dst 2001:db8:a::10/128 proto tcp tcp-flags ack&!any:syn+rst => rate 200Mbps
- name: tcp_flood, IPv4
  signals:
    - {vector: tcp_flood, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-tcp
    step: 1
    rules:
      - dst 203.0.113.10/32 proto tcp => rate 200Mbps
- name: tcp_flood, IPv6
  signals:
    - {vector: tcp_flood, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-tcp
    step: 1
    rules:
      - dst 2001:db8:a::10/128 proto tcp => rate 200Mbps
- name: rst_flood, IPv4
  signals:
    - {vector: rst_flood, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-rst
    rules:
      - dst 203.0.113.10/32 proto tcp tcp-flags rst => rate 5Mbps
- name: rst_flood, IPv6
  signals:
    - {vector: rst_flood, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-rst
    rules:
      - dst 2001:db8:a::10/128 proto tcp tcp-flags rst => rate 5Mbps
- name: icmp_flood, IPv4
  signals:
    - {vector: icmp_flood, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-icmp
    rules:
      - dst 203.0.113.10/32 proto icmp icmp-type <=2|>=4 => rate 2500kbps
      - dst 203.0.113.10/32 proto icmp frag any:is-fragment => rate 2500kbps
- name: icmp_flood, IPv6
  signals:
    - {vector: icmp_flood, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-icmp
    rules:
      - dst 2001:db8:a::10/128 proto icmpv6 icmp-type 0|5-132|>=138 => rate 2500kbps
      - dst 2001:db8:a::10/128 proto icmpv6 frag any:is-fragment => rate 2500kbps
- name: fragment_flood, IPv4
  signals:
    - {vector: fragment_flood, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-fragments
    rules:
      - dst 203.0.113.10/32 frag any:is-fragment+first-fragment => rate 50Mbps
- name: fragment_flood, IPv6
  signals:
    - {vector: fragment_flood, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-fragments
    rules:
      - dst 2001:db8:a::10/128 frag any:is-fragment+first-fragment => rate 50Mbps
- name: gre_flood, IPv4
  signals:
    - {vector: gre_flood, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-tunnels
    rules:
      - dst 203.0.113.10/32 proto gre => rate 50Mbps
- name: gre_flood, IPv6
  signals:
    - {vector: gre_flood, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-tunnels
    rules:
      - dst 2001:db8:a::10/128 proto gre => rate 50Mbps
- name: esp_flood, IPv4
  signals:
    - {vector: esp_flood, targets: ['203.0.113.10/32']}
  expect:
    verdict: mitigated
    policy: default-tunnels
    rules:
      - dst 203.0.113.10/32 proto esp => rate 50Mbps
- name: esp_flood, IPv6
  signals:
    - {vector: esp_flood, targets: ['2001:db8:a::10/128']}
  expect:
    verdict: mitigated
    policy: default-tunnels
    rules:
      - dst 2001:db8:a::10/128 proto esp => rate 50Mbps
- name: carpet_bombing, IPv4
  signals:
    - {vector: carpet_bombing, targets: ['203.0.113.128/25'], protocols: [17], source_ports: [{low: 53}]}
  expect:
    verdict: mitigated
    policy: default-carpet
    step: 1
    rules:
      - dst 203.0.113.128/25 proto udp sport 53 => rate 500Mbps
- name: carpet_bombing of anything, IPv4
  signals:
    - {vector: carpet_bombing, targets: ['203.0.113.128/25']}
  expect:
    verdict: observed
    code: policy_observes
    text: would have been mitigated with 1 rule
    rules: []
- name: carpet_bombing, IPv6
  signals:
    - {vector: carpet_bombing, targets: ['2001:db8:a:1::/64'], protocols: [17], source_ports: [{low: 53}]}
  expect:
    verdict: mitigated
    policy: default-carpet
    step: 1
    rules:
      - dst 2001:db8:a:1::/64 proto udp sport 53 => rate 500Mbps
- name: carpet_bombing of anything, IPv6
  signals:
    - {vector: carpet_bombing, targets: ['2001:db8:a:1::/64']}
  expect:
    verdict: observed
    code: policy_observes
    text: would have been mitigated with 1 rule
    rules: []
- name: unknown with a protocol, IPv4
  signals:
    - {vector: unknown, targets: ['203.0.113.10/32'], protocols: [132], confidence: 0.8}
  expect:
    verdict: mitigated
    policy: default-unknown
    rules:
      - dst 203.0.113.10/32 proto sctp => rate 100Mbps
- name: unknown and unsure, IPv4
  signals:
    - {vector: unknown, targets: ['203.0.113.10/32'], protocols: [132]}
  expect:
    verdict: observed
    code: policy_observes
    rules: []
- name: unknown without a protocol, IPv4
  signals:
    - {vector: unknown, targets: ['203.0.113.10/32'], confidence: 0.9}
  expect: {verdict: refused, code: too_vague}
- name: unknown with a protocol, IPv6
  signals:
    - {vector: unknown, targets: ['2001:db8:a::10/128'], protocols: [132], confidence: 0.8}
  expect:
    verdict: mitigated
    policy: default-unknown
    rules:
      - dst 2001:db8:a::10/128 proto sctp => rate 100Mbps
- name: unknown and unsure, IPv6
  signals:
    - {vector: unknown, targets: ['2001:db8:a::10/128'], protocols: [132]}
  expect:
    verdict: observed
    code: policy_observes
    rules: []
- name: unknown without a protocol, IPv6
  signals:
    - {vector: unknown, targets: ['2001:db8:a::10/128'], confidence: 0.9}
  expect: {verdict: refused, code: too_vague}

# Signal hints that narrow the match.

- name: the ports of a UDP flood spare other UDP
  signals:
    - {vector: udp_flood, targets: [203.0.113.10/32], destination_ports: [{low: 27015}], source_prefixes: [198.51.100.0/24]}
  expect:
    verdict: mitigated
    rules:
      - dst 203.0.113.10/32 proto udp dport 27015 => rate 100Mbps
- name: the ports of a SYN flood
  signals:
    - {vector: syn_flood, targets: [203.0.113.10/32], destination_ports: [{low: 443}]}
  expect:
    verdict: mitigated
    rules:
      - dst 203.0.113.10/32 proto tcp dport 443 tcp-flags syn&!ack => rate 10Mbps
- name: an amplification is the same to every port
  signals:
    - {vector: dns_amplification, targets: [203.0.113.10/32], destination_ports: [{low: 80}], packet_lengths: [{low: 1000, high: 1500}]}
  expect:
    verdict: mitigated
    rules:
      - dst 203.0.113.10/32 proto udp sport 53 => rate 25Mbps
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => rate 25Mbps
- name: fragments of one protocol
  signals:
    - {vector: fragment_flood, targets: [203.0.113.10/32], protocols: [17]}
  expect:
    verdict: mitigated
    rules:
      - dst 203.0.113.10/32 proto udp frag any:is-fragment+first-fragment => rate 50Mbps
- name: too many ports are refused and not widened
  signals:
    - {vector: udp_flood, targets: [203.0.113.10/32], destination_ports: [{low: 1000}, {low: 1002}, {low: 1004}, {low: 1006}, {low: 1008}, {low: 1010}, {low: 1012}, {low: 1014}, {low: 1016}, {low: 1018}, {low: 1020}, {low: 1022}, {low: 1024}, {low: 1026}, {low: 1028}, {low: 1030}, {low: 1032}, {low: 1034}, {low: 1036}, {low: 1038}, {low: 1040}, {low: 1042}, {low: 1044}, {low: 1046}, {low: 1048}, {low: 1050}, {low: 1052}, {low: 1054}, {low: 1056}, {low: 1058}, {low: 1060}, {low: 1062}, {low: 1064}, {low: 1066}, {low: 1068}, {low: 1070}, {low: 1072}, {low: 1074}, {low: 1076}, {low: 1078}, {low: 1080}, {low: 1082}, {low: 1084}, {low: 1086}, {low: 1088}]}
  expect: {verdict: refused, code: too_many_variants}

# Addresses that are exempt from mitigation.

- name: a link is never acted on
  signals:
    - {vector: dns_amplification, targets: [203.0.113.5/32]}
  expect: {verdict: refused, code: target_protected}
- name: a carpet goes around the link
  signals:
    - {vector: carpet_bombing, targets: [203.0.113.0/29], protocols: [17]}
  expect:
    verdict: mitigated
    rules:
      - dst 203.0.113.0/30 proto udp => rate 500Mbps
- name: space of nobody
  signals:
    - {vector: dns_amplification, targets: [192.0.2.1/32]}
  expect: {verdict: refused, code: target_not_official}

# Escalation, pulsing attacks and attack ends. A step that is due also needs a signal from the last
# 90 seconds.

- name: DNS responses are never discarded
  signals:
    - {vector: dns_amplification, targets: [203.0.113.10/32], confidence: 0.9}
    - {vector: dns_amplification, targets: [203.0.113.10/32], confidence: 0.9, kind: update, after: 20m}
  expect:
    verdict: merged
    policy: default-reflection-of-wanted
    rules:
      - dst 203.0.113.10/32 proto udp sport 53 => rate 25Mbps
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => rate 25Mbps
- name: tunnels are never discarded
  signals:
    - {vector: esp_flood, targets: [203.0.113.10/32], confidence: 1}
    - {vector: esp_flood, targets: [203.0.113.10/32], confidence: 1, kind: update, after: 20m}
  expect:
    verdict: merged
    rules:
      - dst 203.0.113.10/32 proto esp => rate 50Mbps
- name: a detector that falls silent stays at the first rate
  signals:
    - {vector: udp_flood, targets: [203.0.113.10/32], confidence: 0.9}
    - {kind: end, after: 20m}
  expect: {verdict: ended, step: 1}
- name: UDP as a whole is never discarded
  signals:
    - {vector: udp_flood, targets: [203.0.113.10/32], confidence: 0.9}
    - {vector: udp_flood, targets: [203.0.113.10/32], confidence: 0.9, kind: update, after: 5m}
    - {vector: udp_flood, targets: [203.0.113.10/32], confidence: 0.9, kind: update, after: 10m}
  expect:
    verdict: merged
    step: 2
    rules:
      - dst 203.0.113.10/32 proto udp => rate 20Mbps
- name: SYNs are never discarded
  signals:
    - {vector: syn_flood, targets: [203.0.113.10/32], confidence: 1}
    - {vector: syn_flood, targets: [203.0.113.10/32], confidence: 1, kind: update, after: 10m}
    - {vector: syn_flood, targets: [203.0.113.10/32], confidence: 1, kind: update, after: 10m}
    - {vector: syn_flood, targets: [203.0.113.10/32], confidence: 1, kind: update, after: 10m}
  expect:
    verdict: merged
    step: 2
    rules:
      - dst 203.0.113.10/32 proto tcp tcp-flags syn&!ack => rate 3Mbps
- name: ACKs are never discarded
  signals:
    - {vector: ack_flood, targets: [203.0.113.10/32], confidence: 1}
    - {vector: ack_flood, targets: [203.0.113.10/32], confidence: 1, kind: update, after: 10m}
    - {vector: ack_flood, targets: [203.0.113.10/32], confidence: 1, kind: update, after: 10m}
    - {vector: ack_flood, targets: [203.0.113.10/32], confidence: 1, kind: update, after: 10m}
  expect:
    verdict: merged
    step: 2
    rules:
      - dst 203.0.113.10/32 proto tcp tcp-flags ack&!any:syn+rst => rate 50Mbps
- name: after the attack the rules stay for five minutes
  signals:
    - {vector: memcached_amplification, targets: [203.0.113.10/32]}
    - {kind: end, after: 20m}
  expect: {verdict: ended, code: attack_over, text: hold-down time of 5m}
- name: an attack that comes back within them is the same one
  signals:
    - {vector: memcached_amplification, targets: [203.0.113.10/32]}
    - {kind: end, after: 20m}
    - {vector: memcached_amplification, targets: [203.0.113.10/32], attack_id: again, after: 4m}
  expect: {verdict: merged, code: revived}
- name: and later another one
  signals:
    - {vector: memcached_amplification, targets: [203.0.113.10/32]}
    - {kind: end, after: 20m}
    - {vector: memcached_amplification, targets: [203.0.113.10/32], attack_id: again, after: 6m}
  expect: {verdict: mitigated, code: mitigated}
- name: the second pause may be longer
  signals:
    - {vector: memcached_amplification, targets: [203.0.113.10/32]}
    - {kind: end, after: 1m}
    - {vector: memcached_amplification, targets: [203.0.113.10/32], attack_id: b, after: 4m}
    - {attack_id: b, kind: end, seq: 9, after: 1m}
    - {vector: memcached_amplification, targets: [203.0.113.10/32], attack_id: c, after: 9m}
  expect: {verdict: merged, code: revived}

# Signatures.

- name: clean signatures are discarded
  signals:
    - {targets: ['198.18.0.10/32'], vector: unknown, explanation: two vectors, signatures: [{match: "proto udp sport 7000", legitimate_share: 0}, {match: "proto tcp tcp-flags fin&!ack", legitimate_share: 0}]}
  expect:
    verdict: mitigated
    text: two vectors
    rules:
      - dst 198.18.0.10/32 proto udp sport 7000 => discard
      - dst 198.18.0.10/32 proto tcp tcp-flags fin&!ack => discard
- name: a signature that starts to hit a service is only limited
  signals:
    - {targets: ['198.18.0.10/32'], vector: udp_flood, signatures: [{match: "proto udp len 900", legitimate_share: 0}]}
    - {targets: ['198.18.0.10/32'], vector: udp_flood, signatures: [{match: "proto udp len 900", legitimate_share: 60%}]}
  expect:
    verdict: mitigated
    rules:
      - dst 198.18.0.10/32 proto udp len 900 => rate 500Mbps
- name: a signature without figures is not clean
  signals:
    - {targets: ['198.18.0.10/32'], vector: tcp_flood, confidence: 1, signatures: [{match: proto tcp}]}
  expect:
    verdict: mitigated
    rules:
      - dst 198.18.0.10/32 proto tcp => rate 500Mbps
- name: a signature spares path MTU discovery
  signals:
    - {targets: ['198.18.0.10/32'], vector: icmp_flood, signatures: [{match: "proto icmp", legitimate_share: 0}]}
  expect:
    verdict: mitigated
    rules:
      - dst 198.18.0.10/32 proto icmp icmp-type 0-2|4-255 => discard
      - dst 198.18.0.10/32 proto icmp icmp-type 3 icmp-code 0-3|5-15 => discard
      - dst 198.18.0.10/32 proto icmp frag any:is-fragment => discard
- name: a signature goes around the link
  signals:
    - {targets: ['203.0.113.0/29'], vector: carpet_bombing, signatures: [{match: "proto gre", legitimate_share: 0}]}
  expect:
    verdict: mitigated
    rules:
      - dst 203.0.113.0/30 proto gre => discard
- name: a signature cannot name a link as its source
  signals:
    - {targets: ['198.18.0.10/32'], vector: udp_flood, signatures: [{match: "src 203.0.113.5/32 proto udp", legitimate_share: 0}]}
  expect:
    verdict: refused
    code: source_protected
- name: an inseparable attack calls a person
  signals:
    - {targets: ['198.18.0.10/32'], vector: udp_flood, inseparable: true}
  expect:
    verdict: observed
    code: no_safe_rule
- name: a proposal that delivers more is announced
  signals:
    - targets: ['198.18.0.10/32']
      vector: ack_flood
      confidence: 0.7
      inseparable: true
      proposal: {matches: ["proto tcp dport 443"], limit_bits_per_second: 300000000, delivered_with: 0.9, delivered_without: 0.2}
  expect:
    verdict: mitigated
    rules:
      - dst 198.18.0.10/32 proto tcp dport 443 => rate 300Mbps
- name: doubtful traffic gets no rule
  signals:
    - targets: ['198.18.0.10/32']
      vector: esp_flood
      confidence: 0.3
      inseparable: true
      doubtful: true
      proposal: {matches: ["proto esp"]}
  expect:
    verdict: observed
    code: doubtful

# Correct, wrong and stale hints from a confident detector.

- name: SYNs without options are discarded
  signals:
    - {targets: ['198.18.0.10/32'], vector: syn_flood, confidence: 1, packet_lengths: [40]}
  expect:
    verdict: mitigated
    rules:
      - dst 198.18.0.10/32 proto tcp tcp-flags syn&!ack len 40 => discard
- name: SYNs of the usual length are not
  signals:
    - {targets: ['198.18.0.10/32'], vector: syn_flood, confidence: 1, packet_lengths: [60]}
  expect:
    verdict: observed
    code: no_safe_rule
- name: the usual length is longer in IPv6
  signals:
    - {targets: ['2001:db8:a::10/128'], vector: syn_flood, confidence: 1, packet_lengths: [80]}
  expect:
    verdict: observed
    code: no_safe_rule
- name: a flood of ordinary queries is not discarded
  signals:
    - {targets: ['198.18.0.10/32'], vector: udp_flood, confidence: 1, destination_ports: [53], packet_lengths: [70], bits_per_second: 1.2G}
  expect:
    verdict: observed
    code: no_safe_rule
- name: fragmented answers are discarded and short ones pass
  signals:
    - {targets: ['198.18.0.10/32'], vector: dns_amplification, confidence: 1, packet_lengths: [100-900, 1500]}
  expect:
    verdict: mitigated
    rules:
      - dst 198.18.0.10/32 proto udp sport 53 len 1500 => discard
      - dst 198.18.0.10/32 proto udp frag any:is-fragment => discard
- name: a stale hint is replaced
  signals:
    - {targets: ['198.18.0.10/32'], vector: udp_flood, confidence: 1, packet_lengths: [700]}
    - {targets: ['198.18.0.10/32'], vector: udp_flood, confidence: 1, packet_lengths: [800]}
  expect:
    verdict: mitigated
    rules:
      - dst 198.18.0.10/32 proto udp len 800 => discard
- name: a retracted hint ends the discard
  signals:
    - {targets: ['203.0.113.10/32'], vector: udp_flood, confidence: 1, packet_lengths: [700]}
    - {targets: ['203.0.113.10/32'], vector: udp_flood, confidence: 0.5, packet_lengths: [700]}
  expect:
    verdict: mitigated
    rules:
      - dst 203.0.113.10/32 proto udp => rate 100Mbps
- name: a hint that contradicts the vector is dropped
  signals:
    - {targets: ['198.18.0.10/32'], vector: ntp_amplification, confidence: 1, source_ports: [53]}
  expect:
    verdict: mitigated
    text: fallback
    rules:
      - dst 198.18.0.10/32 proto udp sport 123 => rate 10Mbps
      - dst 198.18.0.10/32 proto udp frag any:is-fragment => rate 10Mbps
- name: a spoofed link address as a source is dropped
  signals:
    - {targets: ['198.18.0.10/32'], vector: udp_flood, confidence: 1, source_prefixes: [203.0.113.5/32]}
  expect:
    verdict: mitigated
    text: fallback
    rules:
      - dst 198.18.0.10/32 proto udp => rate 500Mbps
- name: a wrong length does not narrow a reflection
  signals:
    - {targets: ['198.18.0.10/32'], vector: ssdp_amplification, confidence: 1, packet_lengths: [99]}
  expect:
    verdict: mitigated
    rules:
      - dst 198.18.0.10/32 proto udp sport 1900 => discard
      - dst 198.18.0.10/32 proto udp frag any:is-fragment => discard

# Hints from flow records.

- name: port 0 stands for fragments
  signals:
    - {targets: ['203.0.113.10/32'], vector: udp_flood, source_ports: [0], destination_ports: [0]}
  expect:
    verdict: mitigated
    rules:
      - dst 203.0.113.10/32 proto udp dport 0 => rate 50Mbps
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => rate 50Mbps
- name: port 0 beside another port
  signals:
    - {targets: ['203.0.113.10/32'], vector: carpet_bombing, protocols: [17], source_ports: [0, 53]}
  expect:
    verdict: mitigated
    rules:
      - dst 203.0.113.10/32 proto udp sport 0|53 => rate 250Mbps
      - dst 203.0.113.10/32 proto udp frag any:is-fragment => rate 250Mbps
- name: ICMP to an IPv6 target is ICMPv6, and has no ports
  signals:
    - {targets: ['2001:db8:a::10/128'], vector: unknown, confidence: 0.7, protocols: [1], destination_ports: [2048]}
  expect:
    verdict: mitigated
    text: ignored
    rules:
      - dst 2001:db8:a::10/128 proto icmpv6 icmp-type 0|5-132|138-255 => rate 50Mbps
      - dst 2001:db8:a::10/128 proto icmpv6 frag any:is-fragment => rate 50Mbps

# Capacity and baseline.

- name: traffic that fits is not cut
  signals:
    - {targets: ['198.18.0.10/32'], vector: tcp_flood, bits_per_second: 700M}
  expect:
    verdict: mitigated
    rules:
      - dst 198.18.0.10/32 proto tcp => rate 950Mbps
- name: the limit leaves room for the baseline
  signals:
    - {targets: ['198.18.0.10/32'], vector: udp_flood, bits_per_second: 2G, baseline_bits_per_second: 300M}
  expect:
    verdict: mitigated
    rules:
      - dst 198.18.0.10/32 proto udp => rate 700Mbps
- name: small packets fill the circuit sooner
  signals:
    - {targets: ['198.18.0.10/32'], vector: tcp_flood, bits_per_second: 320M, packets_per_second: 1M}
  expect:
    verdict: mitigated
    rules:
      - dst 198.18.0.10/32 proto tcp => rate 452Mbps
- name: the limit neither flaps nor tightens with time
  signals:
    - {targets: ['198.18.0.10/32'], vector: udp_flood, bits_per_second: 4G}
    - {targets: ['198.18.0.10/32'], vector: udp_flood, bits_per_second: 5G, after: 6m}
  expect:
    verdict: merged
    rules:
      - dst 198.18.0.10/32 proto udp => rate 800Mbps
- name: a much larger attack lowers the limit
  signals:
    - {targets: ['198.18.0.10/32'], vector: udp_flood, bits_per_second: 4G}
    - {targets: ['198.18.0.10/32'], vector: udp_flood, bits_per_second: 14G}
  expect:
    verdict: mitigated
    rules:
      - dst 198.18.0.10/32 proto udp => rate 300Mbps
- name: without a capacity the limit stays above the baseline
  signals:
    - {targets: ['203.0.113.10/32'], vector: tcp_flood, baseline_bits_per_second: 3G}
  expect:
    verdict: mitigated
    rules:
      - dst 203.0.113.10/32 proto tcp => rate 6Gbps
