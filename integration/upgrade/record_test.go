package upgrade

import (
	"bytes"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/policy"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

var recordFrom = flag.String("record", "", "record the fixtures of the selected tests with the programs `DIR`/COMMIT/tidegate")

// record runs recorder with the build's program if the flag -record is set.
func (b build) record(t *testing.T, recorder func(t *testing.T, b build, program string)) {
	t.Helper()
	if *recordFrom != "" {
		recorder(t, b, filepath.Join(*recordFrom, b.commit, "tidegate"))
	}
}

func (b build) write(t *testing.T, data []byte, name ...string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(b.path(name...)), 0o755))
	must(t, os.WriteFile(b.path(name...), data, 0o644))
}

func (b build) writeLines(t *testing.T, lines []string, name ...string) {
	t.Helper()
	if len(lines) == 0 {
		t.Fatalf("nothing to record in %s", b.path(name...))
	}
	b.write(t, []byte(strings.Join(lines, "\n")+"\n"), name...)
}

// writeNode stores the backup and the data directory of a node that has ended, without its private
// keys.
func (b build) writeNode(t *testing.T, n *node, folder string) {
	t.Helper()
	backup, err := os.ReadFile(filepath.Join(n.dir, "backup"))
	must(t, err)
	b.write(t, backup, folder, "backup")
	must(t, runInDir(t.Context(), ".", "tar", "-czf", b.path(folder, "data.tgz"), "-C", n.dir,
		"--exclude=pki", "--owner=0", "--group=0", "data"))
}

// sourceFile returns a file of the build's commit.
func (b build) sourceFile(t *testing.T, path string) []byte {
	t.Helper()
	text, err := exec.CommandContext(t.Context(), "git", "show", b.commit+":"+path).Output()
	must(t, err)
	return text
}

const baseInventory = `kind: Customer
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

// level8Inventory adds the documents and fields of the levels 4 to 8 to baseInventory.
const level8Inventory = `---
kind: Customer
id: lab-c
official: [100.64.0.0/24]
capacity: 1Gbps
packet_capacity: 500kpps
connection_capacity: 20000
circuit: {name: ring, capacity: 6Gbps}
ports: [{sflow: 127.0.0.11, interface: "519"}]
probe: off
detection: {mode: mitigate}
---
{kind: Network, name: backbone, aggregates: [100.64.0.0/16], mitigate_unassigned: true}
---
{kind: Profile, name: old-linecards, base: junos-mx, without: [fragment, mark], max_rules: 500}
---
{kind: Scrubber, name: dc1, ipv4: {route_target: "65001:666"}, capacity: 40Gbps, health_check: {url: "tcp://127.0.0.14:1790"}}
---
kind: Router
name: transit-flowspec
provider: true
address: 127.0.0.12
port: 1790
asn: 64510
group: edge
validation: disabled-by-import-policy
profile: generic
accept_untested: true
max_prefix: 25
---
kind: Router
name: edge1-divert
address: 127.0.0.13
port: 1790
asn: 65001
carries: upstream
discard_ipv4: 192.0.2.66
max_prefix: 100
---
kind: Upstream
name: transit
asn: 64510
capacity: 10Gbps
routers: [{router: edge1, interface: xe-0/0/0}]
flowspec: [transit-flowspec]
merge_rules: true
---
{kind: Upstream, name: peering, capacity: 10Gbps, routers: [{router: edge1, interface: xe-0/0/3}]}
---
kind: Upstream
name: centre
asn: 64520
routers: [{router: edge1-divert, neighbour: 192.0.2.17, interface: xe-0/0/2}]
capacity: 10Gbps
tag: 65001:9100
diverts: [100.64.0.0/24]
`

// level8Commands add the records of the levels 4 to 8. They run before the cluster is frozen, and
// each begins with its role.
var level8Commands = []string{
	"operator mitigation start --target 100.64.0.7 --upstream centre --reason diversion",
	"admin approval approve M7 --reason agreed",
	"admin mitigation exception add --target 100.64.0.9 --source 192.0.2.0/28 --max-rate 1Gbps --end 6h --reason transfer",
	"admin detector observe school-b --reason trial",
}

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

// recordData records the node and the speaker's file at the top of the build's fixtures.
func recordData(t *testing.T, b build, program string) {
	n := &node{t: t, dir: t.TempDir()}
	documents := baseInventory
	if b.level >= 7 {
		documents = strings.Replace(documents, "name: University A\n", "name: University A\nprobe: 203.0.113.9\n", 1)
	}
	if b.level >= 8 {
		documents += level8Inventory
	}
	n.writeFile("inventory.yaml", []byte(documents))
	n.writeFile("vrps.json", []byte(`{"roas": [{"asn": 65001, "prefix": "100.64.0.0/24", "maxLength": 24}]}`))
	for i, list := range fixtureCommands {
		n = startNode(t, program, n.dir, "supervised")
		for _, command := range list {
			args := slices.Clone(command[1:])
			if b.level >= 3 && slices.Contains(args, "extend") {
				args = append(args, "--shorten")
			}
			if b.level >= 8 && args[0] == "apply" {
				args = append(args, "--vrps", "vrps.json")
			}
			if b.level >= 8 && slices.Contains(args, "freeze") {
				for _, added := range level8Commands {
					words := strings.Fields(added)
					n.runCLI(program, words[0], words[1:]...)
				}
			}
			n.runCLI(program, command[0], args...) // Some commands are meant to be refused, or to await approval.
		}
		if i == 0 { // Run "cluster recover" only because it ends by writing a snapshot.
			n.stop()
			n.runCLI(program, "admin", "cluster", "recover", "--config", "node.yaml", "--reason", "to have a snapshot", "--confirm", "n1")
		}
	}
	// The speaker writes its file shortly after it receives the rules, and removes it on a clean
	// shutdown.
	n.await("all routes in the speaker's file", func() bool {
		var set speakerv1.Kept
		data, err := os.ReadFile(filepath.Join(n.dir, "data", "speaker-set"))
		b.write(t, data, "speaker-set")
		return err == nil && proto.Unmarshal(data, &set) == nil && len(set.GetRoutes()) == len(b.announced())
	})
	n.runCLI(program, "admin", "speaker", "withdraw-all", "--config", "node.yaml", "--reason", "rules hurt")
	n.stop()
	b.writeNode(t, n, ".")
}

const overlapInventory = `{kind: Customer, id: uni-a, official: [203.0.113.0/24]}
---
{kind: Policy, name: limit, vectors: [udp_flood], action: {rate: 8Mbps}}
---
{kind: Policy, name: discard, vectors: [icmp_flood], action: {discard: true}}
---
{kind: Router, name: edge1, address: 127.0.0.11, port: 1790, asn: 65010, group: edge,
 validation: disabled-by-import-policy, profile: bird, max_prefix: 100}
`

// overlapCommands start the mitigations M1 to M6, which overlap in pairs.
var overlapCommands = [][]string{
	{"admin", "apply", "-f", "inventory.yaml"},
	{"operator", "mitigation", "start", "--target", "203.0.113.7", "--match", "proto udp", "--rate", "8Mbps", "--reason", "flood"},
	{"operator", "mitigation", "start", "--target", "203.0.113.0/25", "--match", "src 198.51.100.200/32", "--discard", "--reason", "scanner"},
	{"operator", "mitigation", "start", "--target", "203.0.113.200", "--match", "proto udp", "--rate", "1Gbps", "--reason", "DNS"},
	{"detector", "signal", "send", "--attack", "a", "--target", "203.0.113.200", "--vector", "udp_flood"},
	{"operator", "mitigation", "start", "--target", "203.0.113.201", "--match", "proto icmp", "--rate", "100Mbps", "--reason", "ping"},
	{"detector", "signal", "send", "--attack", "b", "--target", "203.0.113.201", "--vector", "icmp_flood"},
	{"admin", "cluster", "backup", "backup"},
}

// recordOverlap records a killed node with overlapping mitigations, and its rules.
func recordOverlap(t *testing.T, b build, program string) {
	n := startNode(t, program, t.TempDir(), "in-process")
	n.writeFile("inventory.yaml", []byte(overlapInventory))
	for _, command := range overlapCommands {
		if code, out := n.runCLI(program, command[0], command[1:]...); code != 0 {
			t.Fatalf("%q: exit code %d, want 0: %s", command, code, out)
		}
	}
	b.writeLines(t, n.rules(program), "overlap", "rules.txt")
	n.kill()
	b.writeNode(t, n, "overlap")
}

// recordJournal records the leader of a three-node cluster with the first two mitigations of
// overlapCommands, after all nodes were killed.
func recordJournal(t *testing.T, b build, program string) {
	first := &node{t: t, dir: t.TempDir(), api: b.initAddress(1) + ":7400"}
	first.mustRunCLI(program, "admin", b.initCommand()+b.initMembers())
	nodes := map[string]*node{}
	for i, dir := range []string{".", "n2", "n3"} {
		n := &node{t: t, dir: filepath.Join(first.dir, dir), http: b.initAddress(i+1) + ":7401"}
		config, err := os.ReadFile(filepath.Join(n.dir, "node.yaml"))
		must(t, err)
		n.writeFile("node.yaml", append(config, "speaker: {process: in-process}\n"...))
		n.start(program, "serve", "--config", "node.yaml")
		nodes[fmt.Sprint("n", i+1)] = n
	}
	for _, n := range nodes {
		n.awaitStatusOK("/readyz")
	}
	first.writeFile("inventory.yaml", []byte(overlapInventory))
	for _, command := range append(slices.Clone(overlapCommands[:3]), []string{"admin", "cluster", "backup", "backup"}) {
		if code, out := first.runCLI(program, "admin", slices.Concat(command[1:], []string{"--tls-dir", "admin"})...); code != 0 {
			t.Fatalf("%q: exit code %d, want 0: %s", command, code, out)
		}
	}
	for _, n := range nodes {
		n.kill()
	}
	file, err := os.ReadFile(filepath.Join(first.dir, "backup"))
	must(t, err)
	backup, err := controller.ReadBackup(bytes.NewReader(file))
	must(t, err)
	leader := nodes[backup.Node]
	leader.writeFile("backup", file)
	b.writeNode(t, leader, "journal")
}

// initCommand returns the command that creates the build's first node, with all options that the
// build has.
func (b build) initCommand() string {
	command := "init --dir . --name n1 --asn 65001 --address " + b.initAddress(1)
	for level, option := range map[policy.Level]string{4: " --exporter 127.0.0.1", 5: " --observe", 7: " --probes"} {
		if b.level >= level {
			command += option
		}
	}
	return command
}

// initMembers returns the options that add two nodes to initCommand.
func (b build) initMembers() string {
	return fmt.Sprintf(" --member n2=%s --member n3=%s", b.initAddress(2), b.initAddress(3))
}

// recordPolicies records the build's default policies and tutorial inventory, and the rules that it
// announces with them.
func recordPolicies(t *testing.T, b build, program string) {
	tutorial := "docs/tutorial.md"
	if b.level >= 7 {
		tutorial = "docs/contributing/tutorial.md"
	}
	documents := regexp.MustCompile(`(?s)cat > inventory.yaml <<END\n(.*?)END\n`).FindSubmatch(b.sourceFile(t, tutorial))
	b.write(t, documents[1], "tutorial.yaml")
	b.write(t, (&node{t: t}).mustRunCLI(program, "admin", "policy defaults"), "policies.yaml")
	b.writeLines(t, rulesForSignals(t, b, program), "rules.txt")
}

// recordConfig records the files that "tidegate init" writes for a single node and for a cluster,
// without certificates. The first build has no such command, so its files come from its tutorial.
func recordConfig(t *testing.T, b build, program string) {
	if b.level == 2 {
		text := regexp.MustCompile(`(?s)cat > n\$i.yaml <<END\n(.*?)END\n`).FindSubmatch(b.sourceFile(t, "docs/tutorial.md"))[1]
		for _, i := range []string{"1", "2", "3"} {
			b.write(t, bytes.ReplaceAll(text, []byte("$i"), []byte(i)), "config", "cluster", "n"+i+".yaml")
		}
		return
	}
	for folder, command := range map[string]string{"single": b.initCommand(), "cluster": b.initCommand() + b.initMembers()} {
		n := &node{t: t, dir: t.TempDir()}
		n.mustRunCLI(program, "admin", command)
		b.copyFiles(t, n.dir, filepath.Join("config", folder), ".yaml", ".env")
	}
}

// copyFiles copies the files with the given extensions from dir to a folder of the fixtures.
func (b build) copyFiles(t *testing.T, dir, folder string, extensions ...string) {
	t.Helper()
	files := os.DirFS(dir)
	must(t, fs.WalkDir(files, ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !slices.Contains(extensions, filepath.Ext(path)) {
			return err
		}
		data, err := fs.ReadFile(files, path)
		b.write(t, data, folder, path)
		return err
	}))
}

// recordFastNetMon records the state that the build stores for a ban by FastNetMon, and the end
// signals that this state calls for.
func recordFastNetMon(t *testing.T, b build, program string) {
	n := startNode(t, program, t.TempDir(), "in-process")
	n.writeFile("inventory.yaml", []byte(overlapInventory))
	n.mustRunCLI(program, "admin", "apply -f inventory.yaml")
	for _, action := range []string{"ban", "attack_details"} {
		n.stdin = lastRelease.sourceFile(t, "internal/detect/fastnetmon/testdata/dns-"+action+".txt")
		n.runCLI(program, "detector", "signal", "fastnetmon", "--state-dir", "state", "203.0.113.10", "incoming", "430", action)
	}
	b.copyFiles(t, filepath.Join(n.dir, "state"), "fastnetmon/state", ".json")
	var ends []string
	state := b.read(t, "fastnetmon", "state", "203.0.113.10.json")
	for _, m := range regexp.MustCompile(`"id": ?"([^"]+)",\s*"seq": ?(\d+)`).FindAllSubmatch(state, -1) {
		seq, err := strconv.Atoi(string(m[2]))
		must(t, err)
		ends = append(ends, fmt.Sprintf("%s %d", m[1], seq+1))
	}
	slices.Sort(ends)
	b.writeLines(t, slices.Compact(ends), "fastnetmon", "ends.txt")
}

// recordProtection records a node with the build's default policies after its collector has
// mitigated floods, and the names of those floods.
func recordProtection(t *testing.T, b build, program string) {
	n := startNode(t, program, t.TempDir(), "in-process")
	n.writeFile("inventory.yaml", append(victimInventory(), n.mustRunCLI(program, "admin", "policy defaults")...))
	n.mustRunCLI(program, "admin", "apply -f inventory.yaml")
	c := n.startCollector(program)
	c.export(learning, 0, nil)
	b.writeLines(t, c.mitigatedFloods(n, 0), "floods", "mitigated.txt")
	c.stop()
	n.mustRunCLI(program, "admin", "cluster backup backup")
	n.stop()
	b.writeNode(t, n, "floods")
}
