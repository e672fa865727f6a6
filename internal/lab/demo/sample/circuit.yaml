# The documents that "demo --keep" adds: a customer whose rules an operator must start, and a second
# transit circuit with the one customer behind it.
kind: Customer
id: clinic-e
name: Clinic E
official: [198.18.1.0/24]
contacts: [it@clinic-e.example]
capacity: 500Mbps
detection: {mode: observe}
---
kind: Customer
id: college-d
name: College D
official: [198.18.0.0/24]
links:
  - {prefix: 198.51.100.6/31, pe: pe2, interface: xe-0/0/9, block: links-1}
contacts: [noc@college-d.example]
---
kind: Router
name: transit-b-flowspec
provider: true
address: 127.0.0.2 # The demo replaces this with the address of its simulated provider.
asn: 64510
group: edge
validation: disabled-by-import-policy
profile: gobgp
max_prefix: 25
---
kind: Upstream
name: transit-b
asn: 64510
capacity: 40Gbps
routers: [{router: edge1, interface: "2"}]
flowspec: [transit-b-flowspec]
