# One node, its speaker and its collector from the release image. docs/guide/install.md#run-in-containers explains the steps.
# The file .env beside this one sets ADDRESS (this machine's IPv4 address) and EXPORTERS (the routers, separated by commas).

x-image: &image
  image: ${TIDEGATE_IMAGE:-tidegate:0.1.0}
  # Routers and collectors identify each other by address, which NAT would change.
  network_mode: host
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-daemon: &daemon
  <<: *image
  restart: unless-stopped
  stop_grace_period: 30s
  volumes:
    - ./config:/etc/tidegate:ro
    # The node records here that it has peers, which must outlast the loss of the volume.
    - ./config/peers:/etc/tidegate/peers
    - data:/var/lib/tidegate
  # Empty file systems hide the keys of the certificate authority and of the admin.
  tmpfs: [/etc/tidegate/pki, /etc/tidegate/admin]

services:
  # The speaker has its own container, so that it keeps the rules on the routers while the node restarts.
  speaker:
    <<: *daemon
    command: [speaker, run, --config, /etc/tidegate/node.yaml]
    # SIGTERM would withdraw the rules at every upgrade. Routers with graceful restart keep those of a killed speaker for a minute.
    stop_signal: SIGKILL

  node:
    <<: *daemon
    depends_on: [speaker]
    command: [serve, --config, /etc/tidegate/node.yaml, --external-speaker]

  collector:
    <<: *daemon
    depends_on: [node]
    command:
      - flows
      - --detect
      - --observe
      - --until-live
      - --listen=${ADDRESS:?set it in .env}:2055,${ADDRESS}:4739,${ADDRESS}:6343
      - --from=${EXPORTERS:?set it in .env}
      - --server=${ADDRESS}:7400
      - --tls-dir=/etc/tidegate/detector
      - --answer-tls=/etc/tidegate/tls

  # The command line, as admin: docker compose run --rm cli cluster status
  cli:
    <<: *image
    profiles: [cli]
    working_dir: /files
    volumes:
      - ./config:/etc/tidegate
      - data:/var/lib/tidegate
      - .:/files:ro
      - ./out:/out

volumes:
  data:
