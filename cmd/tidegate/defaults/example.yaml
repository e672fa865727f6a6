# Example inventory for the test cases of the default policies: a customer with a link inside its
# official prefixes, a customer with a capacity, and one router.
kind: Customer
id: example
name: Example customer
official: [203.0.113.0/24, "2001:db8:a::/48"]
links:
  - {prefix: 203.0.113.4/30, pe: pe1, interface: xe-0/0/1}
---
kind: Customer
id: example-1g
name: Example customer with a capacity
official: [198.18.0.0/24]
capacity: 1Gbps
---
kind: Router
name: edge1
address: 192.0.2.11
asn: 64500
group: edge
families: [ipv4, ipv6]
validation: disabled-by-import-policy
profile: frr
max_prefix: 3000
