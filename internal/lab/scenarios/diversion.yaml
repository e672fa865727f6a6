title: A prefix is diverted to an outside scrubbing centre
story: >
  A flood on all of 203.0.113.0/24 fills the link from the provider. An operator diverts the prefix: edge1 announces it to the
  scrubbing centre, the provider routes it there, and the clean traffic returns over a separate link. Unplugging that link shows
  which path the traffic takes, both now and after the withdrawal. The other contracted prefix has meanwhile gained a link, so its
  diversion is refused.
lasts: 30s
detector: none
transit: upstream edge1
documents: |
  kind: Upstream
  name: transit-beside-centre
  asn: 64510
  routers: [{router: edge1-transit, neighbour: 192.0.2.64, interface: eth1}]
  capacity: 8Mbps
  tag: "65001:9001"
  communities: ["64510:666"]
  ---
  kind: Router
  name: edge1-transit
  address: 10.250.0.14
  port: 1179
  asn: 65001
  families: [ipv4]
  carries: upstream
  discard_ipv4: 192.0.2.127
  max_prefix: 100
  ---
  kind: Upstream
  name: centre
  asn: 64520
  routers: [{router: edge1-divert, neighbour: 10.250.0.51, interface: eth6}]
  capacity: 100Mbps
  tag: "65001:9100"
  diverts: [203.0.113.0/24, 198.51.100.0/24]
  ---
  kind: Router
  name: edge1-divert
  address: 10.250.0.15
  port: 1179
  asn: 65001
  families: [ipv4]
  carries: upstream
  discard_ipv4: 192.0.2.127
  max_prefix: 100
wanted:
  - {class: victim, from: visitor, kind: dns, to: 203.0.113.10}
  - {class: other-dns, from: visitor, kind: dns, to: 198.51.100.201}
timeline:
  - at: 1s
    attack: {name: flood, vector: udp_flood, to: [203.0.113.0/24], size: 1200, rate: 2kpps, lasts: 19s}
  - at: 5s
    call:
      name: circuit-is-full
      who: the provider
      says: Your circuit is full, and we cannot filter this flood. Can you divert 203.0.113.0/24 to your scrubbing centre?
      expect: start
      on: 203.0.113.10
      upstream: centre
      within: 2s
  - at: 10s
    apply:
      reason: a new link for customer 2, numbered from its own prefix
      documents: |
        kind: Customer
        id: customer2
        official: [198.51.100.0/24, "2001:db8:100::/48"]
        links:
          - {prefix: 192.0.2.2/31, pe: edge2, interface: eth2, block: links}
          - {prefix: "2001:db8:ffff::2/127", pe: edge2, interface: eth2, block: links}
          - {prefix: 198.51.100.4/30, pe: edge2, interface: eth2}
  - at: 13s
    call:
      name: divert-the-neighbour
      who: a colleague
      says: Customer 2 may be next. Shall we divert 198.51.100.0/24 too?
      expect: nothing
      on: 198.51.100.0/24
      upstream: centre
      tried: true
      within: 2s
  - at: 16s
    fault: {cut: centre edge1, lasts: 3s}
  - at: 21s
    call:
      name: flood-is-over
      who: the scrubbing centre
      says: The flood on 203.0.113.0/24 has ended. You can take the prefix back.
      expect: withdraw
      on: 203.0.113.10
      within: 2s
  - at: 25s
    fault: {cut: centre edge1, lasts: 4s}
expect:
  recover: 8s
  shut: {from: 9s, until: 16s}
  arrives:
    - {class: victim, most: 80%, from: 2s, until: 5s}
    - {class: victim, least: 99%, from: 9s, until: 15s}
    - {class: web, least: 99%, from: 9s, until: 15s}
    - {class: victim, most: 0%, from: 17s, until: 18500ms} # The diverted traffic depends on the return path.
    - {class: victim, least: 99%, from: 25s, until: 29s} # After the withdrawal, it does not.
  blackholes: 0
  covered_links: 0
  mitigations: 1
  false_triggers: 0
