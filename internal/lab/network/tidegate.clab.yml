# The topology for tidegate's drills: a cluster, two edge routers, two customers, and an upstream
# with an attacker and a legitimate visitor.
#
#   sudo tidegate lab up internal/lab/network/tidegate.clab.yml      in network namespaces, with nothing else installed
#   containerlab deploy -t internal/lab/network/tidegate.clab.yml    in containers, after make images and tidegate lab prepare
#
# See docs/contributing/lab.md for details. Each node's eth0 is in the management network.
# Customer traffic uses these links:
#
#   attacker ──┐          ┌── edge1 ── customer1 ── office   203.0.113.0/24, link 192.0.2.0/31 (NAT of the office)
#              ├ upstream ┤     │
#   visitor ───┘          └── edge2 ── customer2             198.51.100.0/24, link 192.0.2.2/31
#
# The upstream routes 198.51.100.128/25 to edge1, which forwards it to edge2, so that the link from
# the upstream to edge1 carries traffic for both customers.
# A second path from the upstream to edge1 leads through the scrubbing centre.
# Both edge routers mirror the traffic from the upstream to the detector, before any rule applies.
name: tidegate

mgmt:
  network: tidegate
  ipv4-subnet: 10.250.0.0/24
  ipv4-gw: 10.250.0.254

topology:
  defaults:
    kind: linux
  kinds:
    linux: # Not under defaults, so that a router of another kind can replace edge1 without these settings.
      image: tidegate:latest
      image-pull-policy: Never
      restart-policy: "no"
      privileged: false
      cap-add: [NET_ADMIN, NET_RAW]
      entrypoint: /tidegate
      cmd: lab wait
      sysctls:
        net.ipv4.ip_forward: 1
        net.ipv4.conf.all.rp_filter: 0
        net.ipv4.conf.default.rp_filter: 0
        net.ipv6.conf.all.disable_ipv6: 0
        net.ipv6.conf.default.disable_ipv6: 0
        net.ipv6.conf.all.forwarding: 1
        net.ipv6.conf.default.accept_dad: 0 # Skip duplicate address detection, so that addresses work immediately.

  nodes:
    n1:
      mgmt-ipv4: 10.250.0.1
      cmd: serve --config /lab/node.yaml
      labels: {tidegate-identity: member/n1}
      binds: ["nodes/n1.yaml:/lab/node.yaml:ro", "__clabNodeDir__/tls:/lab/tls:ro", "__clabNodeDir__/data:/lab/data"]
      ports: ["127.0.0.1:17401:7400"]
    n2:
      mgmt-ipv4: 10.250.0.2
      cmd: serve --config /lab/node.yaml
      labels: {tidegate-identity: member/n2}
      binds: ["nodes/n2.yaml:/lab/node.yaml:ro", "__clabNodeDir__/tls:/lab/tls:ro", "__clabNodeDir__/data:/lab/data"]
      ports: ["127.0.0.1:17402:7400"]
    n3:
      mgmt-ipv4: 10.250.0.3
      cmd: serve --config /lab/node.yaml
      labels: {tidegate-identity: member/n3}
      binds: ["nodes/n3.yaml:/lab/node.yaml:ro", "__clabNodeDir__/tls:/lab/tls:ro", "__clabNodeDir__/data:/lab/data"]
      ports: ["127.0.0.1:17403:7400"]

    # edge1 uses 10.250.0.14 for the routes that it propagates to the upstream (scenario link-full),
    # and 10.250.0.15 for those to the scrubbing centre (scenario diversion).
    edge1:
      mgmt-ipv4: 10.250.0.11
      cmd: lab edge --config /lab/edge.yaml
      labels: {tidegate-identity: router/edge1}
      binds: ["nodes/edge1.yaml:/lab/edge.yaml:ro", "__clabNodeDir__/tls:/lab/tls:ro", "__clabNodeDir__/data:/lab/data"]
      exec:
        - >-
          /tidegate lab net eth1=192.0.2.65/31 eth1=2001:db8:fffe::1/127 eth2=192.0.2.0/31 eth2=2001:db8:ffff::/127
          eth4=192.0.2.68/31 eth5=192.0.2.70/31 eth6=192.0.2.74/31 eth0=10.250.0.14/24 eth0=10.250.0.15/24
          --route 0.0.0.0/0=192.0.2.64 --route ::/0=2001:db8:fffe::
          --route 203.0.113.0/24=192.0.2.1 --route 2001:db8:113::/48=2001:db8:ffff::1 --route 198.51.100.0/24=192.0.2.69
          --mirror eth1=eth3
    edge2:
      mgmt-ipv4: 10.250.0.12
      cmd: lab edge --config /lab/edge.yaml
      labels: {tidegate-identity: router/edge2}
      binds: ["nodes/edge2.yaml:/lab/edge.yaml:ro", "__clabNodeDir__/tls:/lab/tls:ro", "__clabNodeDir__/data:/lab/data"]
      exec:
        - >-
          /tidegate lab net eth1=192.0.2.67/31 eth1=2001:db8:fffe::3/127 eth2=192.0.2.2/31 eth2=2001:db8:ffff::2/127 eth4=192.0.2.69/31
          --route 0.0.0.0/0=192.0.2.66 --route ::/0=2001:db8:fffe::2
          --route 198.51.100.0/24=192.0.2.3 --route 2001:db8:100::/48=2001:db8:ffff::3
          --mirror eth1=eth3

    # The witness runs BIRD, an independent BGP implementation, and receives the same routes as the
    # edge routers.
    witness:
      mgmt-ipv4: 10.250.0.13
      image: tidegate-witness:latest
      entrypoint: bird
      cmd: -f -c /lab/witness.conf -s /lab/data/bird.ctl
      binds: ["nodes/witness.conf:/lab/witness.conf:ro", "__clabNodeDir__/data:/lab/data"]

    # The detector receives the mirrored traffic of edge1 on eth1, and that of edge2 on eth2.
    detector:
      mgmt-ipv4: 10.250.0.20
      labels: {tidegate-identity: detector/flowmon}
      binds: ["__clabNodeDir__/tls:/lab/tls:ro"]

    # This node simulates a scrubber. Its reverse path filter drops the packets from every source
    # except the visitor. The remaining traffic returns to eth5 of edge1, where no rules apply.
    scrubber:
      mgmt-ipv4: 10.250.0.50
      cmd: lab wait --health 10.250.0.50:8080
      sysctls: {net.ipv4.conf.all.rp_filter: 1}
      exec:
        - /tidegate lab net eth1=192.0.2.71/31 --route 198.19.0.2/32=192.0.2.70 --route 203.0.113.0/24=192.0.2.70

    # This node simulates an outside scrubbing centre, and cleans traffic as the scrubber does. It gets
    # none until it announces a prefix to the upstream. The clean traffic returns to eth6 of edge1.
    centre:
      mgmt-ipv4: 10.250.0.51
      sysctls: {net.ipv4.conf.all.rp_filter: 1}
      exec:
        - >-
          /tidegate lab net eth1=192.0.2.73/31 eth2=192.0.2.75/31
          --route 198.19.0.2/32=192.0.2.72 --route 203.0.113.0/24=192.0.2.74 --route 198.51.100.0/24=192.0.2.74

    upstream:
      mgmt-ipv4: 10.250.0.30
      exec:
        - >-
          /tidegate lab net eth1=192.0.2.64/31 eth1=2001:db8:fffe::/127 eth2=192.0.2.66/31 eth2=2001:db8:fffe::2/127
          eth3=198.18.0.1/24 eth3=2001:db8:bad::1/64 eth4=198.19.0.1/24 eth4=2001:db8:900d::1/64 eth6=192.0.2.72/31
          --route 203.0.113.0/24=192.0.2.65 --route 192.0.2.0/31=192.0.2.65
          --route 2001:db8:113::/48=2001:db8:fffe::1 --route 2001:db8:ffff::/127=2001:db8:fffe::1
          --route 198.51.100.0/24=192.0.2.67 --route 198.51.100.128/25=192.0.2.65 --route 192.0.2.2/31=192.0.2.67
          --route 2001:db8:100::/48=2001:db8:fffe::3 --route 2001:db8:ffff::2/127=2001:db8:fffe::3
          --route 100.64.0.0/10=198.19.0.2
    attacker:
      mgmt-ipv4: 10.250.0.31
      exec:
        - /tidegate lab net eth1=198.18.0.2/24 eth1=2001:db8:bad::2/64 --route 0.0.0.0/0=198.18.0.1 --route ::/0=2001:db8:bad::1
    # The visitor also owns all of 100.64.0.0/10, to simulate flash crowds.
    visitor:
      mgmt-ipv4: 10.250.0.32
      exec:
        - /tidegate lab net eth1=198.19.0.2/24 eth1=2001:db8:900d::2/64 --route 0.0.0.0/0=198.19.0.1 --route ::/0=2001:db8:900d::1 --route 100.64.0.0/10=local

    # customer1 answers at every address of its official prefixes. It translates the office's traffic
    # to its link address (NAT), so a rule for that address would cut the office off.
    customer1:
      mgmt-ipv4: 10.250.0.41
      exec:
        - >-
          /tidegate lab net eth1=192.0.2.1/31 eth1=2001:db8:ffff::1/127 eth2=172.16.0.1/24
          lo=203.0.113.10/24 lo=2001:db8:113::10/128 --route 2001:db8:113::/48=local
          --route 0.0.0.0/0=192.0.2.0 --route ::/0=2001:db8:ffff:: --nat eth1
    office:
      mgmt-ipv4: 10.250.0.43
      exec:
        - /tidegate lab net eth1=172.16.0.2/24 --route 0.0.0.0/0=172.16.0.1
    # customer2 has no NAT on its link address.
    customer2:
      mgmt-ipv4: 10.250.0.42
      exec:
        - >-
          /tidegate lab net eth1=192.0.2.3/31 eth1=2001:db8:ffff::3/127
          lo=198.51.100.10/24 lo=2001:db8:100::10/128 --route 2001:db8:100::/48=local
          --route 0.0.0.0/0=192.0.2.2 --route ::/0=2001:db8:ffff::2

  links:
    - endpoints: ["edge1:eth1", "upstream:eth1"]
    - endpoints: ["edge2:eth1", "upstream:eth2"]
    - endpoints: ["edge1:eth2", "customer1:eth1"]
    - endpoints: ["edge2:eth2", "customer2:eth1"]
    - endpoints: ["edge1:eth3", "detector:eth1"]
    - endpoints: ["edge2:eth3", "detector:eth2"]
    - endpoints: ["upstream:eth3", "attacker:eth1"]
    - endpoints: ["upstream:eth4", "visitor:eth1"]
    - endpoints: ["customer1:eth2", "office:eth1"]
    - endpoints: ["edge1:eth4", "edge2:eth4"]
    - endpoints: ["edge1:eth5", "scrubber:eth1"]
    - endpoints: ["upstream:eth6", "centre:eth1"]
    - endpoints: ["centre:eth2", "edge1:eth6"]
