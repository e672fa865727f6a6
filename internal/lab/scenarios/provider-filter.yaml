title: A carpet bomb fills the transit circuit, and the provider filters it
story: >
  Spoofed UDP hits every address of 203.0.113.0/24, at three times the capacity of the link from the provider. The victim's own
  line is not full, and a blackhole is no option for a whole prefix. The detector attributes the full circuit to the victim, and
  the provider gets the derived rule by FlowSpec. The victim and its neighbour both recover while the flood continues.
lasts: 72s
detector: flows
transit: upstream edge1
documents: |
  kind: Upstream
  name: transit
  asn: 64510
  routers: [{router: edge1-transit, neighbour: 192.0.2.64, interface: eth1}]
  capacity: 10Mbps
  tag: "65001:9001"
  communities: ["64510:666"]
  flowspec: [transit-flowspec]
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
  max_prefix: 10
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
  name: signature
  priority: 30
  require: clean_signature
  ladder:
    - action: {discard: true}
    - action: {upstream: transit}
      after: 1s
  lifetime: 10m
  ---
  kind: Policy
  name: proposal
  priority: 29
  require: proposal
  min_confidence: 0.6
  lifetime: 10m
wanted:
  - {class: victim, from: visitor, kind: tcp, to: 203.0.113.10}
  - {class: other-web, from: visitor, kind: tcp, to: 198.51.100.200}
  - {class: other-dns, from: visitor, kind: dns, to: 198.51.100.201}
timeline:
  - at: 40s
    attack: {name: carpet, vector: udp_flood, to: [203.0.113.0/24], size: 1200, rate: 3kpps, lasts: 32s}
expect:
  recover: 20s
  arrives:
    - {class: victim, least: 99%, from: 60s, until: 70s}
    - {class: other-web, least: 99%, from: 60s, until: 70s}
    - {class: other-dns, least: 99%, from: 60s, until: 70s}
  mitigations: 1-4
  false_triggers: 0
