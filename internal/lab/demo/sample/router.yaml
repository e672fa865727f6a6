# The edge router of the demo. It uses the loopback address; the demo fills in the port.
kind: Router
name: edge1
address: 127.0.0.1
port: 179
asn: 65010
group: edge
families: [ipv4, ipv6]
validation: disabled-by-import-policy
profile: gobgp
max_prefix: 3000
