kind: Customer
id: uni-a
name: University A
official: [203.0.113.0/24]
links:
  - {prefix: 203.0.113.4/30, pe: pe1, interface: xe-0/0/1, state: in-use}
contacts: [noc@uni-a.example]
---
kind: Router
name: edge1
address: 127.0.0.11
port: 1790
asn: 65010
group: edge
validation: disabled-by-import-policy
profile: frr
max_prefix: 3000
---
kind: Policy
name: reflected
vectors: [dns_amplification, ntp_amplification]
action: {discard: true}
lifetime: 10m
