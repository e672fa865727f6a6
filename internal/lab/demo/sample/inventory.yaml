# A small operator: one university with a school inside its address space, a laboratory, the links that attach
# them, and the other prefixes that no rule may match.
kind: Customer
id: uni-a
name: University A
official: [203.0.113.0/24, 2001:db8:a::/48]
links:
  # Inside the official prefix: the university numbered the link from its own space, and sends all its traffic from it.
  - {prefix: 203.0.113.4/30, pe: pe1, interface: xe-0/0/1}
  - {prefix: 198.51.100.0/31, pe: pe2, interface: xe-0/0/7, block: links-1}
  - {prefix: "2001:db8:a:ffff::/127", pe: pe1, interface: xe-0/0/1}
contacts: [noc@uni-a.example]
capacity: 1Gbps
---
kind: Customer
id: school-b
name: School B
within: uni-a
official: [203.0.113.64/27]
links:
  - {prefix: 198.51.100.2/31, pe: pe1, interface: xe-0/0/2, block: links-1}
contacts: [it@school-b.example]
---
kind: Customer
id: lab-c
name: Laboratory C
official: [192.0.2.0/25, 2001:db8:c::/48]
links:
  - {prefix: 198.51.100.4/31, pe: pe2, interface: xe-0/0/8, block: links-1}
contacts: ["+49 30 5550100"]
---
kind: ProtectedBlock
name: links-1
purpose: link-block
prefixes: [198.51.100.0/24]
note: links of all customers
---
kind: ProtectedBlock
name: core
purpose: infrastructure
prefixes: [192.0.2.128/25, "2001:db8:ffff::/48"]
note: routers, management
---
kind: Policy
name: signature
priority: 30
require: clean_signature
action: {discard: true}
lifetime: 10m
---
kind: Policy
name: reflected
priority: 20
vectors: [dns_amplification, ntp_amplification, memcached_amplification, ssdp_amplification, cldap_amplification]
action: {discard: true}
lifetime: 10m
---
kind: Policy
name: carpet
priority: 10
vectors: [carpet_bombing, udp_flood]
action: {rate: 60Mbps}
lifetime: 10m
