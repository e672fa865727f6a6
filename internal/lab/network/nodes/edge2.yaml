# Edge router edge2 of the lab: rules act on what comes in from the upstream, and never on customers' own traffic.
listen: 10.250.0.12:179
asn: 65010
router_id: 10.250.0.12
interfaces: [eth1]
socket: data/edge.sock
report:
  servers: ["10.250.0.1:7400", "10.250.0.2:7400", "10.250.0.3:7400"]
  tls_dir: tls
