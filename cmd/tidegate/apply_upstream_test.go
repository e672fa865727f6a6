package main

import (
	"strings"
	"testing"
)

const transitDocuments = `kind: Router
name: edge1-upstream
address: 127.0.0.31
asn: 65001
carries: upstream
discard_ipv4: 192.0.2.1
max_prefix: 100
---
kind: Upstream
name: transit-a
asn: AS64510
routers: [{router: edge1-upstream, neighbour: 198.51.100.1}]
capacity: 100G
tag: 65001:9001
communities: [blackhole, 64510:1:666]
classes: [{name: ntp, protocol: udp, source_ports: [123], tag: 65001:9002, communities: [64510:59]}]
---
kind: Policy
name: floods
ladder:
  - action: {discard: true}
  - {action: {upstream: transit-a/ntp}, after: 10s}
  - {action: {upstream: [transit-a]}, after: 20s}
`

// TestUpstreamDocumentCanBePlannedAppliedAndExported runs apply, plan and the document commands on
// an Upstream document, and checks their output. It then checks that applying the exported
// documents changes nothing.
func TestUpstreamDocumentCanBePlannedAppliedAndExported(t *testing.T) {
	s := newShell(t)
	for _, row := range []struct {
		name, stdin, args string
		code              int
		want              string
	}{
		// The rows run in order. Exit code 2 is a usage error.
		{"apply", transitDocuments, "apply -f -", 0, "3 documents added"},
		{"plan warns about IPv6", transitDocuments, "plan -f -", 0, "upstream transit-a does not help against attacks on IPv6"},
		{"plan with a changed capacity", strings.Replace(transitDocuments, "100G", "10G", 1), "plan -f -", 0, "capacity: 100Gbps -> 10Gbps"},
		{"get", "", "document get Upstream/transit-a", 0, "capacity: 100Gbps tag: 65001:9001 communities: - 65535:666 - 64510:1:666 classes: - name: ntp"},
		{"list", "", "document list --kind Upstream", 0, "Upstream transit-a AS 64510, 100Gbps, through edge1-upstream"},
		{"delete an upstream that a policy uses", "", "document delete Upstream/transit-a --reason x", 2, `there is no upstream "transit-a"`},
		{"remove its router", "", "document delete Router/edge1-upstream --reason x", 2, `there is no router "edge1-upstream"`},
	} {
		t.Run(row.name, func(t *testing.T) {
			code, stdout, stderr := s.run(s.pki.Admin, row.stdin, strings.Fields(row.args)...)
			if text := strings.Join(strings.Fields(stdout+" "+stderr), " "); code != row.code || !strings.Contains(text, row.want) {
				t.Errorf("exit code %d, want %d and %q in: %s", code, row.code, row.want, text)
			}
		})
	}
	_, export, _ := s.run(s.pki.Admin, "", "document", "list", "-o", "yaml")
	if code, stdout, stderr := s.run(s.pki.Admin, export, "apply", "-f", "-", "--prune"); code != 0 || !strings.Contains(stdout, "0 changed, 0 removed") || !strings.Contains(export, "kind: Upstream") {
		t.Errorf("applying the export: exit code %d, want 0 with nothing changed or removed: %s%s\nexport, want an Upstream in it:\n%s", code, stdout, stderr, export)
	}
}
