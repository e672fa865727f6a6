title: A flood fills the transit circuit
story: >
  The link from the provider to edge1 carries 8 Mbit/s, and the flood on 203.0.113.10 is several times that. Both customers lose
  packets. Discarding the flood at the edge router does not help, because the flood still crosses the link. So the next step asks
  the provider to blackhole that one address, which goes offline while all others recover. When the provider reports that the
  flood has ended, the mitigation is withdrawn, and the address is reachable again.
lasts: 22s
detector: threshold
transit: upstream edge1
documents: |
  kind: Upstream
  name: transit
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
  kind: Policy
  name: reflected-over-transit
  priority: 30
  vectors: [dns_amplification]
  match_on: [none]
  ladder:
    - action: {discard: true}
    - action: {upstream: transit}
      after: 1s
  lifetime: 10m
  quiet: 20s
wanted:
  - {class: same-host, from: visitor, kind: tcp, to: 203.0.113.10}
  - {class: other-web, from: visitor, kind: tcp, to: 198.51.100.200}
  - {class: other-dns, from: visitor, kind: dns, to: 198.51.100.201}
timeline:
  - at: 2s
    attack: {name: flood, vector: dns_amplification, to: [203.0.113.10], rate: 3kpps, lasts: 11s}
  - at: 15s
    call:
      name: flood-is-over
      who: the provider
      says: We have seen no flood on 203.0.113.10 for two seconds. Shall we deliver to it again?
      expect: withdraw
      on: 203.0.113.10
      within: 2s
expect:
  recover: 10s
  effect: 4s
  arrives:
    - {class: same-host, most: 0%, from: 12s, until: 15s}
    - {class: same-host, least: 99%, from: 18s, until: 21s}
  mitigations: 1
  false_triggers: 0
