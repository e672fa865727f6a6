# Runs a cluster of three nodes in containers, with the configuration files of the lab's controllers.
#
#   make images
#   tidegate lab prepare internal/lab/network/tidegate.clab.yml     (writes certificates to internal/lab/network/clab-tidegate)
#   docker compose -f internal/lab/network/compose.yml up -d
#
# docs/contributing/lab.md describes the next steps. TIDEGATE_LAB names the directory that holds
# the certificates and data.
x-node: &node
  image: tidegate:latest
  restart: unless-stopped
  read_only: true
  # A node binds no privileged port and does not configure the network. DAC_OVERRIDE lets it access
  # the mounted files, whichever user owns them.
  cap_drop: [ALL]
  cap_add: [DAC_OVERRIDE]
  security_opt: ["no-new-privileges:true"]
  command: serve --config /lab/node.yaml
  stop_grace_period: 30s

services:
  n1:
    <<: *node
    networks: {cluster: {ipv4_address: 10.250.0.1}}
    ports: ["127.0.0.1:17401:7400"]
    volumes:
      - ./nodes/n1.yaml:/lab/node.yaml:ro
      - ${TIDEGATE_LAB:-./clab-tidegate}/n1/tls:/lab/tls:ro
      - ${TIDEGATE_LAB:-./clab-tidegate}/n1/data:/lab/data
  n2:
    <<: *node
    networks: {cluster: {ipv4_address: 10.250.0.2}}
    ports: ["127.0.0.1:17402:7400"]
    volumes:
      - ./nodes/n2.yaml:/lab/node.yaml:ro
      - ${TIDEGATE_LAB:-./clab-tidegate}/n2/tls:/lab/tls:ro
      - ${TIDEGATE_LAB:-./clab-tidegate}/n2/data:/lab/data
  n3:
    <<: *node
    networks: {cluster: {ipv4_address: 10.250.0.3}}
    ports: ["127.0.0.1:17403:7400"]
    volumes:
      - ./nodes/n3.yaml:/lab/node.yaml:ro
      - ${TIDEGATE_LAB:-./clab-tidegate}/n3/tls:/lab/tls:ro
      - ${TIDEGATE_LAB:-./clab-tidegate}/n3/data:/lab/data

networks:
  cluster:
    ipam:
      config: [{subnet: 10.250.0.0/24, gateway: 10.250.0.254}]
