# The second transit circuit of "demo --keep", with the one customer behind it. The demo fills in the
# address and the port of the provider's router.
kind: Customer
id: college-d
name: College D
official: [198.18.0.0/24]
links:
  - {prefix: 198.51.100.6/31, pe: pe2, interface: xe-0/0/9, block: links-1, state: in-use}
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
