# Whom the lab's cluster defends, and what it may never touch.
kind: Customer
id: customer1
name: Customer 1, whose office leaves through NAT on the link
official: [203.0.113.0/24, "2001:db8:113::/48"]
links:
  - {prefix: 192.0.2.0/31, pe: edge1, interface: eth2, block: links}
  - {prefix: "2001:db8:ffff::/127", pe: edge1, interface: eth2, block: links}
contacts: [noc@customer1.example]
---
kind: Customer
id: customer2
name: Customer 2, who uses the link as a link only
official: [198.51.100.0/24, "2001:db8:100::/48"]
links:
  - {prefix: 192.0.2.2/31, pe: edge2, interface: eth2, block: links}
  - {prefix: "2001:db8:ffff::2/127", pe: edge2, interface: eth2, block: links}
contacts: [noc@customer2.example]
---
kind: ProtectedBlock
name: links
purpose: link-block
prefixes: [192.0.2.0/26, "2001:db8:ffff::/48"]
note: links of all customers
---
kind: ProtectedBlock
name: core
purpose: infrastructure
prefixes: [192.0.2.64/26, "2001:db8:fffe::/48", 10.250.0.0/24]
note: links to the upstream, and the management network
