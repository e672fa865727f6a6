title: A SYN flood on a web server
story: >
  Spoofed sources send SYNs to one server and never complete the handshake. Connections to other servers, to another port of the
  same server, and from the office must be unaffected. The drill also shows the cost of the mitigation: no client can connect to
  the attacked port.
lasts: 10s
detector: threshold
wanted:
  - {class: attacked-port, from: visitor, kind: tcp, to: 203.0.113.11, port: 443}
  - {class: other-port, from: visitor, kind: tcp, to: 203.0.113.11, port: 80}
timeline:
  - at: 2s
    attack: {name: syn, vector: syn_flood, to: [203.0.113.11], ports: ["443"], rate: 4kpps, lasts: 7s}
expect:
  effect: 2500ms
  loss: {attacked-port: 85%, other-port: 1%, web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 1
  false_triggers: 0
