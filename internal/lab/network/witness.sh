#!/bin/sh
# Builds the image of the lab's witness, an independent BGP daemon that shows the received rules.
# The image contains only this machine's BIRD (Debian package bird2) and its libraries, so no
# registry is needed.
set -eu
bird=$(command -v bird) || {
	echo 'witness: there is no bird here; install the Debian package bird2' >&2
	exit 1
}
# The flag -h replaces symbolic links with the files that they point to.
ldd "$bird" | grep -o '/[^ ]*' | sort -u | tar -chf - -T - "$bird" 2>/dev/null | docker import - tidegate-witness:latest
