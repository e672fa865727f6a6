# Defines the deb and rpm packages. .ci/release sets VERSION, ARCH and BUILT, the directory that
# holds the built files.
name: tidegate
version: ${VERSION}
arch: ${ARCH}
section: net
maintainer: The tidegate authors <tidegate@users.noreply.github.com>
vendor: tidegate
homepage: https://github.com/tidegate/tidegate
license: Apache-2.0
description: |
  DDoS mitigation controller
  tidegate announces BGP FlowSpec rules against attacks on customers to the
  edge routers of a network, and never acts on protected addresses.
  Three nodes replicate every decision, and all of them announce it.

contents:
  - {src: "${BUILT}/bin/tidegate", dst: /usr/bin/tidegate, expand: true, file_info: {mode: 0755}}
  - {src: cmd/packaging/tidegate.service, dst: /usr/lib/systemd/system/tidegate.service, file_info: {mode: 0644}}
  - {src: cmd/packaging/tidegate-speaker.service, dst: /usr/lib/systemd/system/tidegate-speaker.service, file_info: {mode: 0644}}
  - {src: cmd/packaging/tidegate-import.service, dst: /usr/lib/systemd/system/tidegate-import.service, file_info: {mode: 0644}}
  - {src: cmd/packaging/tidegate-import.timer, dst: /usr/lib/systemd/system/tidegate-import.timer, file_info: {mode: 0644}}
  - {src: cmd/packaging/tidegate-flows.service, dst: /usr/lib/systemd/system/tidegate-flows.service, file_info: {mode: 0644}}
  - {src: cmd/packaging/tidegate-enforce.service, dst: /usr/lib/systemd/system/tidegate-enforce.service, file_info: {mode: 0644}}
  - {src: cmd/packaging/needrestart.conf, dst: /etc/needrestart/conf.d/tidegate.conf, type: config, file_info: {mode: 0644}, packager: deb}
  - {src: "${BUILT}/share", dst: /usr/share, type: tree, expand: true}
  - {src: "${BUILT}/share/zsh/site-functions/_tidegate", dst: /usr/share/zsh/vendor-completions/_tidegate, expand: true, packager: deb}

scripts:
  postinstall: cmd/packaging/postinstall.sh
  preremove: cmd/packaging/preremove.sh
  postremove: cmd/packaging/postremove.sh

# systemd before version 244 lacks RestartKillSignal, so restarting the speaker would withdraw the
# rules.
overrides:
  deb: {depends: [passwd], recommends: [ca-certificates]}
  rpm: {depends: [shadow-utils], conflicts: [systemd < 244]}
deb:
  breaks: [systemd (<< 244)]
rpm:
  buildhost: localhost # A fixed name keeps the package reproducible.
