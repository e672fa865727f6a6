#!/bin/sh
# Runs after the package is removed. Only `dpkg --purge` deletes the configuration and the data.
set -e

if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi
if [ "$1" = purge ]; then
	rm -rf /etc/tidegate /var/lib/tidegate || true # A mount point is emptied, but stays.
fi
