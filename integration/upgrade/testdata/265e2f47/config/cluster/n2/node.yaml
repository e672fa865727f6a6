# Written by tidegate init. "tidegate check" looks at it, docs/reference/configuration.md lists what else it may have.
node: n2
data_dir: data
api: "127.97.7.2:7400" # for people, detectors and the other nodes
http: "127.97.7.2:7401" # metrics and readiness, without a certificate
tls: {ca: tls/ca.pem, cert: tls/cert.pem, key: tls/key.pem}
desk: {listen: "127.97.7.2:7443"} # web UI
flows: {collector: {url: "https://127.97.7.2:7490"}}
probes: {enabled: true} # echo requests to customers' links
bgp: {asn: 65001, router_id: 127.97.7.2, local_address: "127.97.7.2"}
cluster:
  name: tidegate
  raft: "127.97.7.2:7500" # for the other nodes
  members:
    - {id: n1, raft: "127.97.7.1:7500", api: "127.97.7.1:7400"}
    - {id: n2, raft: "127.97.7.2:7500", api: "127.97.7.2:7400"}
    - {id: n3, raft: "127.97.7.3:7500", api: "127.97.7.3:7400"}
