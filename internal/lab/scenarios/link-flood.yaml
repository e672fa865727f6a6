title: A flood on a link address fills the transit circuit
story: >
  DNS amplification hits 192.0.2.1, on which the office of customer 1 uses NAT, at twice the capacity of the link from the provider.
  The provider accepts FlowSpec and blackholes, but neither may cover a link. The cluster opens one incident for the circuit. The
  drill sends the provider the one request for that circuit, and the provider loads it unchanged. Everybody recovers while the
  flood continues, and the office still gets its own DNS responses.
lasts: 70s
detector: flows
transit: upstream edge1
documents: |
  kind: Upstream
  name: transit-filtering
  asn: 64510
  routers: [{router: edge1-transit, neighbour: 192.0.2.64, interface: eth1}]
  capacity: 10Mbps
  tag: "65001:9001"
  communities: ["64510:666"]
  flowspec: [transit-flowspec]
  merge_rules: true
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
  kind: Router
  name: transit-flowspec
  provider: true
  address: 10.250.0.30
  port: 1179
  asn: 64510
  group: edge
  validation: disabled-by-import-policy
  profile: generic
  accept_untested: true
  max_prefix: 25
  ---
  kind: Policy
  name: signature
  priority: 30
  require: clean_signature
  action: {discard: true}
  lifetime: 10m
  quiet: 5m
wanted:
  - {class: office-dns, side: link, from: office, kind: dns, to: 198.19.0.2}
  - {class: other-dns, from: visitor, kind: dns, to: 198.51.100.201}
timeline:
  - at: 40s
    attack: {name: on-link, vector: dns_amplification, to: [192.0.2.1], size: 1400, rate: 2kpps, lasts: 30s, answered: false}
  - at: 55s
    request: {upstream: transit-filtering}
expect:
  recover: 20s
  shut: {from: 60s, until: 70s}
  arrives:
    - {class: other-dns, most: 80%, from: 45s, until: 55s} # Nothing helps before the request.
    - {class: other-dns, least: 99%, from: 60s, until: 69s}
    - {class: office, least: 100%, from: 60s, until: 69s}
    - {class: office-dns, least: 100%, from: 60s, until: 69s}
  covered_links: 0
  circuit_incidents: 1
  mitigations: 0
  false_triggers: 0
