package compat

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

const inventory = `kind: Customer
id: uni-a
name: University A
official: [203.0.113.0/24, "2001:db8:a::/48"]
links:
  - {prefix: 203.0.113.4/30, pe: pe1, interface: xe-0/0/1, state: in-use}
  - {prefix: 198.51.100.0/31, pe: pe2, interface: xe-0/0/7, block: links-1, state: moving}
contacts: [noc@uni-a.example]
max_mitigations: 20
manual_vectors: [syn_flood]
self_service: [start, withdraw]
services:
  - {prefixes: [203.0.113.53/32], protocol: udp, ports: [53], note: name server}
---
kind: Customer
id: school-b
name: School B
within: uni-a
official: [203.0.113.64/27]
---
kind: ProtectedBlock
name: links-1
purpose: link-block
prefixes: [198.51.100.0/24]
note: links of all customers
---
kind: Router
name: edge1
address: 127.0.0.11
port: 1790
asn: 65010
group: edge
families: [ipv4, ipv6]
validation: disabled-by-import-policy
profile: frr
max_prefix: 3000
rules_per_second: 250
---
kind: Policy
name: reflected
priority: 20
vectors: [dns_amplification, ntp_amplification]
ladder:
  - {action: {rate: 60Mbps}}
  - {action: {discard: true}, after: 12h}
lifetime: 24h
---
kind: Detector
name: flowmon
trust: 0.7
note: sampled 1 in 2000
---
kind: Safeguards
name: default
widest_ipv4: 20
widest_ipv6: 40
max_pieces: 32
max_mitigations: 10000
default_lifetime: 1h
max_lifetime: 24h
max_removed_links_percent: 2
approval_timeout: 24h
approval_addresses: 64
approval_withdrawals: 1
approval_removals: 100
break_glass_lifetime: 15m
`

// fixtureCommands produce the data of the fixtures. The changes of the first list end up in a
// snapshot, and those of the second in the log after it.
var fixtureCommands = [2][][]string{
	{
		{"admin", "apply", "-f", "inventory.yaml"},
		{"operator", "mitigation", "start", "--target", "203.0.113.0/28", "--match", "proto udp sport 53", "--discard", "--lifetime", "24h", "--reason", "flood, ticket 4711"},
		{"operator", "mitigation", "start", "--target", "2001:db8:a::1", "--rate", "10Mbps", "--lifetime", "24h", "--reason", "flood, ticket 4712"},
		{"operator", "mitigation", "extend", "M2", "--lifetime", "23h", "--reason", "it goes on"},
		{"operator", "mitigation", "withdraw", "M2", "--reason", "it is over"},
		{"detector", "signal", "send", "--attack", "dns-1", "--target", "203.0.113.20", "--vector", "dns_amplification", "--bps", "4e9"},
		{"admin", "token", "create", "ticket-bot", "--role", "operator", "--lifetime", "2160h", "--reason", "ticket 4711"},
	},
	{
		{"detector", "signal", "send", "--attack", "dns-2", "--target", "203.0.113.21", "--vector", "dns_amplification", "--bps", "4e9"},
		{"detector", "signal", "end", "--attack", "dns-2", "--seq", "2"},
		{"operator", "mitigation", "start", "--target", "2001:db8:a::2", "--rate", "5Mbps", "--lifetime", "24h", "--reason", "flood, ticket 4713"},
		{"operator", "mitigation", "start", "--target", "203.0.113.128/25", "--discard", "--reason", "takes a second person"},
		{"operator", "mitigation", "withdraw-all", "--reason", "takes a second person as well"},
		{"admin", "token", "create", "portal", "--role", "customer", "--customer", "uni-a", "--lifetime", "720h", "--reason", "their portal"},
		{"admin", "token", "revoke", "portal", "--reason", "no longer used"},
		{"admin", "detector", "quarantine", "flowmon", "--for", "24h", "--reason", "reports its own tests"},
		{"admin", "cluster", "freeze", "--for", "24h", "--reason", "maintenance"},
		{"detector", "mitigation", "withdraw", "M1", "--reason", "a detector may not"},
		{"admin", "cluster", "backup", "backup"},
	},
}

// makeData regenerates the fixtures of a commit with that commit's program. To run it:
//
//	go test ./integration/compat -run TestDataOfEarlierCommitsIsReadInFull -args -update
func makeData(t *testing.T, commit string) {
	t.Helper()
	program, dir := buildPrograms(t, commit).Tidegate, t.TempDir()
	documents := inventory
	if atLeast(commit, Level7) {
		documents = strings.Replace(documents, "name: University A\n", "name: University A\nprobe: 203.0.113.9\n", 1)
	}
	if err := os.WriteFile(filepath.Join(dir, "inventory.yaml"), []byte(documents), 0o600); err != nil {
		t.Fatal(err)
	}
	var n *node
	for i, list := range fixtureCommands {
		n = startNode(t, program, dir, "supervised")
		for _, o := range list {
			if commit != Level2 && slices.Contains(o, "extend") {
				o = append(slices.Clone(o), "--shorten")
			}
			n.runCLI(program, o[0], o[1:]...)
		}
		if i == 0 { // Run "cluster recover" only because it ends by writing a snapshot.
			n.stop()
			n.runCLI(program, "admin", "cluster", "recover", "--config", "node.yaml", "--reason", "to have a snapshot", "--confirm", "n1")
		}
	}
	set := awaitSpeakerFile(t, filepath.Join(dir, "data", "speaker-set"))
	n.runCLI(program, "admin", "speaker", "withdraw-all", "--config", "node.yaml", "--reason", "rules hurt")
	n.stop()
	backup, err := os.ReadFile(filepath.Join(dir, "backup"))
	err = errors.Join(err, os.MkdirAll(fixtureDir(commit), 0o755), os.WriteFile(filepath.Join(fixtureDir(commit), "backup"), backup, 0o644),
		os.WriteFile(filepath.Join(fixtureDir(commit), "speaker-set"), set, 0o644),
		runInDir(t.Context(), ".", "tar", "-czf", filepath.Join(fixtureDir(commit), "data.tgz"), "-C", dir, "--exclude=pki", "--owner=0", "--group=0", "data"))
	if err != nil {
		t.Fatal(err)
	}
}

// awaitSpeakerFile waits until the speaker's file has all rules of the fixtures, and returns its
// content. The speaker writes the file shortly after it receives the rules, and removes it on a
// clean shutdown.
func awaitSpeakerFile(t *testing.T, file string) []byte {
	t.Helper()
	deadline := time.Now().Add(waitTimeout)
	for {
		var set speakerv1.Kept
		data, err := os.ReadFile(file)
		if err == nil {
			err = proto.Unmarshal(data, &set)
		}
		if err == nil && len(set.GetRoutes()) == len(fixtureRules) {
			return data
		}
		if time.Now().After(deadline) {
			t.Fatalf("the speaker's file has %d rules (error %v), want %d", len(set.GetRoutes()), err, len(fixtureRules))
		}
		pollDelay(t)
	}
}
