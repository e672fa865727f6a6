title: A scrubber takes over, fails and comes back
story: >
  A SYN flood hits a web server, a declared service of customer 1. The rate limit costs visitors their connections too, so the next
  step diverts the address to the scrubber, which returns clean traffic to edge1. Then the scrubber loses power. After three failed health
  checks the rate limit is back, and other traffic to the address recovers. When the scrubber is healthy again, it takes over again.
lasts: 30s
detector: threshold
documents: |
  kind: Scrubber
  name: lab
  ipv4: {next_hop: 192.0.2.71}
  capacity: 1Gbps
  health_check: {url: "tcp://10.250.0.50:8080", interval: 1s, hold_down: 1s}
  ---
  kind: Customer
  id: customer1
  official: [203.0.113.0/24, "2001:db8:113::/48"]
  links:
    - {prefix: 192.0.2.0/31, pe: edge1, interface: eth2, block: links}
    - {prefix: "2001:db8:ffff::/127", pe: edge1, interface: eth2, block: links}
  services: [{prefixes: [203.0.113.10/32], protocol: tcp}]
  ---
  kind: Policy
  name: scrub-syn
  priority: 30
  vectors: [syn_flood]
  match_on: [none]
  ladder:
    - action: {rate: 10kbps}
    - action: {scrubber: lab}
      after: 1s
  lifetime: 10m
  quiet: 20s
wanted:
  - {class: victim-web, from: visitor, kind: tcp, to: 203.0.113.10}
  - {class: victim-dns, from: visitor, kind: dns, to: 203.0.113.10}
timeline:
  - at: 1s
    attack: {name: flood, vector: syn_flood, to: [203.0.113.10], rate: 3kpps, lasts: 28s}
  - at: 10s
    fault: {cut: scrubber edge1, lasts: 9s}
  - at: 10s
    fault: {cut: scrubber mgmt, lasts: 9s}
expect:
  effect: 3s
  arrives:
    - {class: victim-web, least: 99%, from: 7s, until: 9500ms}
    - {class: victim-dns, most: 0%, from: 10500ms, until: 12s}
    - {class: victim-dns, least: 99%, from: 16500ms, until: 19s}
    - {class: victim-web, most: 50%, from: 16500ms, until: 19s}
    - {class: victim-web, least: 99%, from: 25s, until: 28s}
  loss: {web: 0%, dns: 0%}
  mitigations: 1
  false_triggers: 0
