#!/bin/sh
# Runs after the deb or rpm is installed or upgraded. It does not restart any service.
set -e

if ! getent passwd tidegate >/dev/null; then
	useradd --system --user-group --home-dir /var/lib/tidegate --no-create-home --shell /usr/sbin/nologin \
		--comment "tidegate" tidegate
fi
# Existing directories keep their owner and mode.
[ -d /etc/tidegate ] || install -d -m 0750 -o root -g tidegate /etc/tidegate
# A node records here that it has peers. The directory must exist before the service starts.
[ -d /etc/tidegate/peers ] || install -d -m 0750 -o tidegate -g tidegate /etc/tidegate/peers || true
[ -d /var/lib/tidegate ] || install -d -m 0750 -o tidegate -g tidegate /var/lib/tidegate

running=
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
	if systemctl --quiet is-active tidegate.service tidegate-speaker.service; then running=yes; fi
fi

if [ -n "$running" ]; then
	cat <<'TEXT'
tidegate: nothing was restarted; this node still runs the version before. On one node after the other, the leader last:
  tidegate check -c /etc/tidegate/node.yaml     # first change what it names
  systemctl restart tidegate tidegate-speaker   # routers keep the rules
  systemctl try-restart tidegate-flows          # baselines are kept
  tidegate cluster status                       # go on when all nodes serve
TEXT
elif [ -e /etc/tidegate/node.yaml ]; then
	cat <<'TEXT'
tidegate: this node has a configuration and does not run. To start it now and at every boot:
  systemctl enable --now tidegate
TEXT
elif [ -e /etc/tidegate/enforce.yaml ]; then
	cat <<'TEXT'
tidegate: nothing was restarted. To run this version on the router:
  tidegate check -c /etc/tidegate/enforce.yaml   # first change what it names
  systemctl restart tidegate-enforce             # the kernel keeps filtering
TEXT
else
	cat <<'TEXT'
tidegate: this node has no configuration yet. To write it, and to start the node now and at every boot:
  tidegate init                     # for several nodes on one of them only: it prints how the others get their files
  systemctl enable --now tidegate
To detect attacks in your routers' flows, add --exporter PREFIX to init, then:
  systemctl enable --now tidegate-flows
TEXT
fi
