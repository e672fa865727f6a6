kind: Router
name: edge1
address: 10.250.0.11
asn: 65010
group: edge
families: [ipv4, ipv6]
validation: disabled-by-import-policy
profile: linux-edge-pbr
accept_untested: true
max_prefix: 3000
---
kind: Router
name: edge2
address: 10.250.0.12
asn: 65010
group: edge
families: [ipv4, ipv6]
validation: disabled-by-import-policy
profile: linux-edge-pbr
accept_untested: true
max_prefix: 3000
---
# Hears the same rules and enforces none.
kind: Router
name: witness
address: 10.250.0.13
asn: 65020
group: edge
families: [ipv4, ipv6]
validation: disabled-by-import-policy
profile: bird
max_prefix: 3000
