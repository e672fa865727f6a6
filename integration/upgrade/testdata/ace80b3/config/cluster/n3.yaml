node: n3
data_dir: n3/data
api: 127.0.0.3:7400
http: 127.0.0.3:7401
tls: {ca: n3/tls/ca.pem, cert: n3/tls/cert.pem, key: n3/tls/key.pem}
bgp: {asn: 65001, router_id: 127.0.0.3, local_address: 127.0.0.3}
cluster:
  name: tutorial
  raft: 127.0.0.3:7500
  members:
    - {id: n1, raft: "127.0.0.1:7500", api: "127.0.0.1:7400"}
    - {id: n2, raft: "127.0.0.2:7500", api: "127.0.0.2:7400"}
    - {id: n3, raft: "127.0.0.3:7500", api: "127.0.0.3:7400"}
