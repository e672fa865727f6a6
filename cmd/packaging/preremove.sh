#!/bin/sh
# Runs before the package is removed or upgraded. dpkg passes "remove" or "upgrade", and rpm passes
# the number of versions that remain installed.
set -e

case $1 in
remove | 0)
	if [ -d /run/systemd/system ]; then
		# The speaker withdraws its rules from the routers.
		systemctl disable --now tidegate-import.timer tidegate-flows.service tidegate.service tidegate-speaker.service tidegate-enforce.service
	fi
	;;
esac
