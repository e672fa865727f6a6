# Controller n1 of the lab. Its certificate, data and socket are in directories that are bound beside this file.
node: n1
data_dir: data
api: 10.250.0.1:7400
http: 10.250.0.1:7401
rest: {listen: "10.250.0.1:7480"}
tls: {ca: tls/ca.pem, cert: tls/cert.pem, key: tls/key.pem}
bgp: {asn: 65001, router_id: 10.250.0.1, local_address: 10.250.0.1}
cluster:
  name: tidegate
  raft: 10.250.0.1:7500
  timing: lan
  members:
    - {id: n1, raft: "10.250.0.1:7500", api: "10.250.0.1:7400"}
    - {id: n2, raft: "10.250.0.2:7500", api: "10.250.0.2:7400"}
    - {id: n3, raft: "10.250.0.3:7500", api: "10.250.0.3:7400"}
