package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/node"
)

// shell runs command lines against one node in this process.
type shell struct {
	t      *testing.T
	server string
	pki    node.OwnPKI
	socket string
	env    map[string]string // additional environment variables
}

// newShell starts a single node that runs until the test ends, and returns a shell for it. The
// functions may change the node's configuration.
func newShell(t *testing.T, changes ...func(*node.Config)) *shell {
	t.Helper()
	cfg := node.Config{
		Node: "solo", DataDir: filepath.Join(t.TempDir(), "data"), API: "127.0.0.1:0", HTTP: "127.0.0.1:0",
		BGP: node.BGP{ASN: 65001, RouterID: netip.MustParseAddr("192.0.2.1")}, Cluster: node.Cluster{Name: node.DefaultCluster},
	}
	for _, change := range changes {
		change(&cfg)
	}
	up := make(chan node.Addresses, 1)
	n, err := node.New(cfg, node.Deps{Logger: slog.New(slog.DiscardHandler), Listening: func(a node.Addresses) { up <- a }})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Run() = %v, want nil", err)
		}
	})
	select {
	case a := <-up:
		return &shell{t: t, server: a.API, pki: cfg.OwnPKIDirs(), socket: cfg.SpeakerSocket()}
	case err := <-ended:
		t.Fatal(err)
		return nil
	}
}

// run runs one command line with the client certificate in dir.
func (s *shell) run(dir, stdin string, args ...string) (code int, stdout, stderr string) {
	s.t.Helper()
	var out, errs bytes.Buffer
	env := map[string]string{"TIDEGATE_SERVER": s.server, "TIDEGATE_TLS_DIR": dir}
	maps.Copy(env, s.env)
	a := &cli.App{Stdin: strings.NewReader(stdin), Stdout: &out, Stderr: &errs, Env: func(k string) string { return env[k] }, Now: time.Now, Location: time.UTC}
	code = run(s.t.Context(), a, args)
	return code, out.String(), errs.String()
}

// inventory has a customer with one link, a router that no session can reach (port 1), and a policy
// that discards DNS amplification.
const inventory = `kind: Customer
id: uni-a
name: University A
official: [203.0.113.0/24]
links: [{prefix: 203.0.113.4/30, pe: pe1, interface: xe-0/0/1}]
contacts: [noc@uni-a.example]
---
kind: Router
name: edge1
address: 127.0.0.1
port: 1
asn: 65010
group: edge
validation: disabled-by-import-policy
profile: gobgp
max_prefix: 100
---
kind: Policy
name: reflected
priority: 1
vectors: [dns_amplification]
action: {discard: true}
`

// routerText is a router configuration with three subnets: another link of uni-a (et1), a subnet of
// no known customer (et2), and the link that the inventory lists (et3).
const routerText = `hostname pe1
interface et1
 ip address 198.51.100.5/30
interface et2
 description Transit
 ip address 198.51.100.9/30
interface et3
 ip address 203.0.113.5/30
ip route 203.0.113.0/24 198.51.100.6
`

// routerWithProfile returns the inventory's Router document with the given profile and a max_prefix
// of 3000.
func routerWithProfile(profile string) string {
	text := "kind: Router\nname: edge1\naddress: 127.0.0.1\n"
	if profile != "" {
		text += "profile: " + profile + "\n"
	}
	return text + "port: 1\nasn: 65010\ngroup: edge\nvalidation: disabled-by-import-policy\nmax_prefix: 3000\n"
}

// TestCommandsAgainstSingleNode runs a sequence of command lines against one node, and checks the
// exit code and a substring of the output of each. Later rows depend on the state that earlier rows
// create.
func TestCommandsAgainstSingleNode(t *testing.T) {
	s := newShell(t)
	admin, operator, detector := s.pki.Admin, s.pki.Operator, s.pki.Detector
	huge := filepath.Join(t.TempDir(), "huge.yaml")
	inventories := t.TempDir()
	if err := errors.Join(os.MkdirAll(filepath.Join(inventories, ".generated"), 0o700),
		os.WriteFile(huge, nil, 0o600), os.Truncate(huge, 1<<30),
		os.WriteFile(filepath.Join(inventories, "a.yaml"), []byte("kind: Customer\nid: a\n"), 0o600),
		os.WriteFile(filepath.Join(inventories, ".generated", "b.yaml"), []byte("kind: Customer\nid: b\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	// Each row has the client certificate, stdin and the arguments, followed by the expected exit
	// code and substrings of stdout and stderr. The exit codes are 2 for a usage error, 3 for a
	// refusal, 4 for not found, 5 for an unavailable server and 6 for denied access.
	rows := []struct {
		name   string
		dir    string
		stdin  string
		args   string // split at |
		code   int
		stdout string
		stderr string
	}{
		// Plan and apply, and malformed input.
		{"plan", admin, inventory, "plan|-f|-", 0, "add    Customer uni-a", ""},
		{"an operator may not apply", operator, inventory, "apply|-f|-", 6, "", "not permitted: "},
		{"apply", admin, inventory, "apply|-f|-", 0, "3 documents added, 0 changed, 0 removed, 0 unchanged; links 0 -> 1.", ""},
		{"apply again", admin, inventory, "apply|-f|-", 0, "0 documents added, 0 changed, 0 removed, 3 unchanged", ""},
		{"nothing to apply", admin, inventory, "apply|-f|-", 0, "Nothing to change.", ""},
		{"a document with host bits", admin, "kind: Customer\nid: x\nname: X\nofficial: [203.0.113.1/24]\n", "apply|-f|-", 2, "", `-:4:12: official[0]: 203.0.113.1/24 has host bits; write 203.0.113.0/24`},
		{"an empty --customer", admin, "", "mitigation|withdraw-all|--customer||--reason|x", 2, "", "an empty value would select everything"},
		{"two matches", admin, "", "mitigation|preview|--target|203.0.113.9|--discard|--match|proto udp|--match|sport 53", 2, "", "the flag is given twice"},
		{"a lifetime without a unit", admin, "", "mitigation|preview|--target|203.0.113.9|--discard|--lifetime|90", 2, "", `"90" has no unit; write 90s for seconds`},
		{"audit list since 0", admin, "", "audit|list|--since|0", 0, "Customer/uni-a", ""},
		{"audit list since a negative duration", admin, "", "audit|list|--since=-1h", 2, "", "for the past write 1h"},
		{"a port with a space", detector, "", "signal|send|--attack|a|--target|203.0.113.9|--vector|udp_flood|--dport|53 123", 2, "", `--dport "53 123" is neither`},
		{"neither a duration nor a time", admin, "", "audit|list|--since|lately", 2, "", `--since "lately" is not a valid time; write one such as 22:00`},
		{"an unknown key", admin, "kind: Customer\nid: x\noficial: []\n", "apply|-f|-", 2, "", `-:3:1: oficial: unknown key; did you mean "official"?`},
		{"truncated YAML", admin, "kind: Customer\nofficial: [203.", "apply|-f|-", 2, "", "-:"},
		{"overlap without nesting", admin, "kind: Customer\nid: x\nname: X\nofficial: [203.0.113.64/27]\ncontacts: [a@b.example]\n", "apply|-f|-", 2, "", `203.0.113.0/24 of customer "uni-a"`},
		// Router profiles. The budgets are 80 % of a max_prefix of 3,000 and of 4,096 TCAM entries.
		{"an unknown profile", admin, routerWithProfile("iosxr"), "apply|-f|-", 2, "", `profile: there is no profile "iosxr"; write one of generic, junos-mx`},
		{"an untested profile", admin, routerWithProfile("iosxr-ncs5500"), "plan|-f|-", 2, "", `profile "iosxr-ncs5500" is untested`},
		{"an untested profile that is accepted", admin, routerWithProfile("iosxr-ncs5500"), "apply|-f|-|--accept-untested", 0, "1 changed", ""},
		{"the document records accept_untested", admin, "", "document|get|Router/edge1", 0, "accept_untested: true", ""},
		{"a rule that the profile does not support", operator, "", "mitigation|preview|--target|203.0.113.17|--discard|--sample", 3, "refused (router_profile)", ""},
		{
			"preview shows the TCAM cost", operator, "", "mitigation|preview|--target|203.0.113.17|--match|len >=257|--discard", 0,
			"table use edge1: 1 rule x 15 = 15 TCAM entries (iosxr-ncs5500); it holds 0 of at most 2400 rules, 0 of at most 3276 entries", "",
		},
		{
			"preview suggests a cheaper match", operator, "", "mitigation|preview|--target|203.0.113.17|--match|len >=257|--discard", 0,
			"cheaper on iosxr-ncs5500: len >=256 costs 8 TCAM entries instead of 15", "",
		},
		{"restore the router", admin, inventory, "apply|-f|-", 0, "1 changed", ""},
		// Imports, deletions and size limits.
		{"apply an imported customer", admin, "{kind: Customer, id: old, official: [198.18.0.0/24], tags: [import-crm]}", "apply|-f|-", 0, "1 document added", ""},
		{"an import", admin, "id;prefix\nnew;198.18.0.0/25\n", "import|table|-|--source|crm", 0, "kind: Customer\nid: new\nofficial:\n- 198.18.0.0/25\n", "--delete Customer/old"},
		{"links of a router", admin, routerText, "import|routers|-", 0, "- prefix: 198.51.100.4/30 pe: pe1 interface: et1", `cannot determine the customer of link 198.51.100.8/30 to 198.51.100.10, "Transit"`},
		{"links that are not protected", admin, routerText, "import|routers|--check|-o|wide|-", 3, "198.51.100.4/30 link uni-a no pe1 et1 - 198.51.100.6 static route 203.0.113.0/24", "2 subnets of 3 are not protected"},
		{"links that are protected", admin, "hostname pe1\ninterface et3\n ip address 203.0.113.5/30\n", "import|routers|--check|-", 0, "All subnets are protected.", ""},
		{"a configuration without indentation", admin, strings.ReplaceAll(routerText, "\n ", "\n"), "import|routers|--check|-", 2, "", "lost their indentation"},
		{"an import with a mistake", admin, "id;prefix\nnew;198.18.0.0/250\n", "import|table|-|--source|crm", 2, "", "row 2, column B (prefix): "},
		{"delete a document", admin, "", "document|delete|Customer/old|--reason|gone", 0, "1 removed", ""},
		{"delete it again", admin, "", "document|delete|Customer/old|--reason|gone", 2, "", "there is no document Customer/old"},
		{"prune with documents in a hidden folder", admin, "", "plan|--prune|-f|" + inventories, 2, "", ".generated is hidden and was skipped, so --prune would remove"},
		{"documents that the node refuses while they arrive", admin, incompressibleDocuments(), "apply|-f|-", 2, "", "size limit of one apply (8 MiB compressed); apply the documents in several steps"},
		{"a file of 1 GiB", admin, "", "plan|--prune|-f|" + huge, 2, "", "larger than 128 MiB; split it and pass one part at a time, without --prune"},
		{"prune half of the inventory", admin, inventory[strings.Index(inventory, "---")+4:], "apply|-f|-|--prune", 3, "", "removals_need_number"},
		// The web UI, customers and documents.
		{"desk on a node without a web UI", operator, "", "desk", 3, "", "this node serves no web UI"},
		{"sign out a user", admin, "", "desk|revoke|alice|--reason|left", 0, "alice is signed out of the web UI on every node, and can sign in again.", ""},
		{"sign out a name with a role", admin, "", "desk|revoke|operator/al ice|--reason|left", 2, "", "write the name without the role"},
		{"customer list", operator, "", "customer|list", 0, "uni-a  University A  203.0.113.0/24  1", ""},
		{"customer show", operator, "", "customer|show|uni-a", 0, "203.0.113.4/30  pe1  xe-0/0/1", ""},
		{"customer show with an unknown ID", operator, "", "customer|show|nobody", 4, "", "not found: "},
		{"preview mail", operator, "", "customer|preview-mail|uni-a", 0, "To: noc@uni-a.example\nSubject: Attack on University A: mitigation active", ""},
		{"lookup a link", operator, "", "customer|lookup|203.0.113.5", 0, "No rule ever acts on packets to 203.0.113.5", ""},
		{"lookup an incomplete address", operator, "", "customer|lookup|203.0.113", 2, "", "malformed: "},
		{"lookup a word", operator, "", "customer|lookup|foo", 2, "", `"foo" is not an IP address; write one address such as 203.0.113.5`},
		{"lookup a prefix", operator, "", "customer|lookup|203.0.113.0/24", 2, "", `"203.0.113.0/24" is a prefix, not a single address; write one address`},
		{"documents", operator, "", "document|list", 0, "Policy reflected  priority 1: dns_amplification: discard", ""},
		{"document get", operator, "", "document|get|Customer/uni-a", 0, "kind: Customer\nid: uni-a\n", ""},
		// Manual mitigations. The link 203.0.113.4/30 is left out of a rule for the /24, which
		// takes six prefixes. The row "start" creates M1.
		{"preview", operator, "", "mitigation|preview|--target|203.0.113.0/24|--match|proto udp sport 53|--rate|60Mbps", 0, "rate 60Mbps per router, shared by 6 rules", ""},
		{"preview of a link", operator, "", "mitigation|preview|--target|203.0.113.5|--discard", 3, "refused (target_protected)", ""},
		{"start", operator, "", "mitigation|start|--target|203.0.113.17|--match|proto udp sport 53|--discard|--lifetime|10m|--reason|flood|--request-id|r1", 0, "Caution: M1 is committed, but no router receives it yet: 0 of 1 session with edge1 is established", ""},
		{"start an identical mitigation", operator, "", "mitigation|start|--target|203.0.113.17|--match|proto udp sport 53|--discard|--lifetime|10m|--reason|flood", 0, "Nothing to change.", ""},
		{"start with a repeated request ID", operator, "", "mitigation|start|--target|203.0.113.17|--match|proto udp sport 53|--discard|--lifetime|10m|--reason|flood|--request-id|r1", 0, "This request was already processed", ""},
		{"the same request ID for another request", operator, "", "mitigation|start|--target|203.0.113.8|--discard|--lifetime|10m|--reason|flood|--request-id|r1", 3, "", "refused: "},
		{"start without a reason", operator, "", "mitigation|start|--target|203.0.113.17|--discard", 2, "", "--reason is missing"},
		{"start without a target", operator, "", "mitigation|start|--discard|--reason|x", 2, "", "--target is missing"},
		{"start without an action", operator, "", "mitigation|start|--target|203.0.113.17|--reason|x", 2, "", "exactly one of --discard, --rate"},
		{"start with both actions", operator, "", "mitigation|start|--target|203.0.113.17|--discard|--rate|1Mbps|--reason|x", 2, "", "--discard and --rate are mutually exclusive"},
		{"host bits", operator, "", "mitigation|start|--target|203.0.113.1/24|--discard|--reason|x", 2, "", "write 203.0.113.0/24"},
		{"copy without an address", operator, "", "mitigation|start|--target|203.0.113.17|--discard|--copy|--reason|x", 2, "", "--copy needs an address"},
		{"mark 64", operator, "", "mitigation|start|--target|203.0.113.17|--mark|64|--reason|x", 2, "", "action.mark: DSCP 64 is above 63"},
		{"no route target", operator, "", "mitigation|start|--target|203.0.113.17|--redirect|scrubber|--reason|x", 2, "", `action.redirect: "scrubber" is not a valid route target`},
		{"preview of packets", operator, "", "mitigation|preview|--target|203.0.113.0/24|--match|proto udp sport 53|--rate|6kpps", 0, "rate 6kpps per router, shared by 6 rules", ""},
		{"preview of a redirect", operator, "", "mitigation|preview|--target|203.0.113.17|--redirect|65001:666|--sample", 0, "dst 203.0.113.17/32 => sample, redirect 65001:666", ""},
		{"preview of a copy", operator, "", "mitigation|preview|--target|203.0.113.17|--redirect-ip|192.0.2.1|--copy", 0, "Would start: copy to 192.0.2.1", ""},
		{"preview of a mark", operator, "", "mitigation|preview|--target|203.0.113.17|--mark|af31|--continue|-o|json", 0, `"mark": "26", "continue": true`, ""},
		{"a blackhole without an RTBH router", operator, "", "mitigation|start|--target|203.0.113.17|--rtbh|--reason|x", 3, "", "(no_router)"},
		{"0.1 bps", operator, "", "mitigation|start|--target|203.0.113.17|--rate|0.1bps|--reason|x", 2, "", "action.rate"},
		{"a negative lifetime", operator, "", "mitigation|start|--target|203.0.113.17|--discard|--lifetime|-5m|--reason|x", 2, "", "negative"},
		{"port 70000", operator, "", "mitigation|start|--target|203.0.113.17|--match|proto udp dport 70000|--discard|--reason|x", 2, "", "65535"},
		{"the default route as target", operator, "", "mitigation|start|--target|0.0.0.0/0|--discard|--reason|x", 3, "", "target_everything"},
		{"a target of no customer", operator, "", "mitigation|start|--target|192.0.2.1|--discard|--reason|x", 3, "", "target_not_official"},
		{"multicast", operator, "", "mitigation|start|--target|224.0.0.1|--discard|--reason|x", 3, "", "refused: "},
		{"list", operator, "", "mitigation|list", 0, "M1  uni-a     203.0.113.17/32  discard", ""},
		{"show", operator, "", "mitigation|show|M1", 0, "why          flood", ""},
		{"show an unknown mitigation", operator, "", "mitigation|show|M99", 4, "", "there is no mitigation M99"},
		{"list for an unknown customer", operator, "", "mitigation|list|--customer|nope", 4, "", `there is no customer "nope"; known customers: uni-a (unknown_customer)`},
		{"rules of an unknown router", operator, "", "rules|--router|nope", 4, "", `there is no router "nope"; known routers: edge1`},
		{"extend an unknown mitigation", operator, "", "mitigation|extend|M99|--lifetime|5m|--reason|x", 4, "", "(unknown_mitigation)"},
		{"show uses the same reason code as extend", operator, "", "mitigation|show|M99", 4, "", "(unknown_mitigation)"},
		// Rules and router configuration.
		{"rules", operator, "", "rules", 0, "M1 dst 203.0.113.17/32 proto udp sport 53 discard no session: edge1", ""},
		{"render", operator, "", "rules|render|--format|junos|--router|edge1", 0, "# M1: dst 203.0.113.17/32 proto udp sport 53 => discard set groups tidegate routing-options flow route tidegate-", ""},
		{"render the undo", operator, "", "rules|render|--format|junos|--undo", 0, "delete groups tidegate", ""},
		{"render as JSON", operator, "", "rules|render|--format|gobgp|-o|json", 0, `"problems": []`, ""},
		{"render in an unknown format", operator, "", "rules|render|--format|cisco", 2, "", `--format: cannot render as "cisco": known formats are junos`},
		{"render for an unknown router", operator, "", "rules|render|--format|junos|--router|nope", 4, "", `there is no router "nope"`},
		{"render without a format", operator, "", "rules|render", 2, "", `--format is missing: one of junos, iosxr, bird, exabgp, gobgp; see tidegate rules render --help`},
		{"router setup", operator, "", "router|setup|edge1|--format|frr", 0, "router bgp 65010 neighbor tidegate-edge1 peer-group neighbor tidegate-edge1 remote-as 65001", ""},
		{"router setup as JSON", operator, "", "router|setup|edge1|--format|eos|--outside|Ethernet1|-o|json", 0, `: the source address from which node solo connects to 127.0.0.1; --node solo=ADDRESS fills it in" ] }`, ""},
		{"router setup for an unknown router", operator, "", "router|setup|nope|--format|frr", 4, "", `there is no Router named "nope"`},
		{"router setup without a format", operator, "", "router|setup|edge1", 2, "", "--format is missing; use junos, iosxr, eos, sros, frr, bird, gobgp or enforce"},
		{"router setup in an unknown format", operator, "", "router|setup|edge1|--format|ios", 2, "", `--format: "ios" is not a supported format; use junos`},
		{"--outside is not supported for iosxr", operator, "", "router|setup|edge1|--format|iosxr|--outside|Hu0/0/0/1", 2, "", "--outside: format iosxr expects the opposite set of interfaces; list them with --inside"},
		{"--inside is not supported for bird", operator, "", "router|setup|edge1|--format|bird|--inside|eth0", 2, "", "--inside: format bird does not enforce rules on any interface; omit the flag"},
		{"an interface name with a semicolon", operator, "", "router|setup|edge1|--format|junos|--inside|ae0;reboot", 2, "", `--inside: "ae0;reboot" is not a valid interface name`},
		{"a node's address", operator, "", "router|setup|edge1|--format|frr|--node|solo=192.0.2.1", 0, "neighbor 192.0.2.1 peer-group tidegate-edge1", ""},
		{"a node of the other family", operator, "", "router|setup|edge1|--format|frr|--node|solo=2001:db8::1", 2, "", "--node: 2001:db8::1 cannot connect to 127.0.0.1, the address of edge1"},
		{"--node without a name", operator, "", "router|setup|edge1|--format|frr|--node|192.0.2.1", 2, "", `--node: "192.0.2.1" is not NAME=ADDRESS`},
		{"router setup from a file", operator, inventory, "router|setup|edge1|--format|bird|-f|-|--asn|65002|--node|n1=192.0.2.1", 0, "neighbor 192.0.2.1 as 65002", ""},
		{"router setup from a file without --node", operator, inventory, "router|setup|edge1|--format|bird|-f|-", 2, "", "-f does not contact the cluster, so specify the nodes and their AS"},
		{"router setup from a file without that router", operator, inventory, "router|setup|edge2|--format|bird|-f|-|--asn|65002|--node|n1=192.0.2.1", 2, "", `there is no Router document named "edge2" in -; available routers: edge1`},
		{"router setup from an invalid file", operator, strings.Replace(inventory, "max_prefix: 100", "max_prefix: 1", 1), "router|setup|edge1|--format|bird|-f|-|--asn|65002|--node|n1=192.0.2.1", 2, "", "max_prefix: 1 is"},
		// A second mitigation, M2, and commands with several IDs.
		{"start a rule that Junos cannot express", operator, "", "mitigation|start|--target|203.0.113.33|--match|proto tcp tcp-flags syn+ack|--discard|--lifetime|10m|--reason|x", 0, "M2", ""},
		{"render that rule for Junos", operator, "", "rules|render|--format|junos", 3, "NOT RENDERED, 1:", "not rendered: M2: dst 203.0.113.33/32 proto tcp tcp-flags syn+ack => discard: "},
		{"render that rule for BIRD", operator, "", "rules|render|--format|bird", 0, "tcp flags 0x12/0x12", ""},
		{"extend both", operator, "", "mitigation|extend|M1|M2|--by|1m|--reason|still on|--request-id|r2", 0, "M2 now ends", ""},
		{"repeat the extension for one of them", operator, "", "mitigation|extend|m2|--by|1m|--reason|still on|--request-id|r2", 0, "This request was already processed", ""},
		{"withdraw a known and an unknown mitigation", operator, "", "mitigation|withdraw|M2|M99|--reason|over|--request-id|r3", 4, "", "there is no mitigation M99"},
		{"repeat the withdrawal for the known one", operator, "", "mitigation|withdraw|M2|--reason|over|--request-id|r3", 0, "This request was already processed", ""},
		{"peers", operator, "", "peers", 0, "solo  edge1   127.0.0.1  65010", ""},
		{"cluster status", operator, "", "cluster|status", 0, "solo  leader", ""},
		{"extend with a shorter lifetime", operator, "", "mitigation|extend|M1|--lifetime|6m|--reason|still on", 2, "", "6m would shorten it"},
		{"shorten", operator, "", "mitigation|extend|M1|--lifetime|5m|--shorten|--reason|nearly over", 0, "M1 now ends", ""},
		{"extend", operator, "", "mitigation|extend|M1|--lifetime|30m|--reason|still on", 0, "M1 now ends", ""},
		{"withdraw", operator, "", "mitigation|withdraw|M1|--reason|over", 0, "a disconnected node stops announcing them by", ""},
		{"withdraw again", operator, "", "mitigation|withdraw|M1|--reason|over", 3, "", "refused: "},
		// Signals from a detector. The first one starts M3.
		{"signal", detector, "", "signal|send|--attack|a|--target|203.0.113.9|--vector|dns_amplification", 0, "verdict      mitigated", ""},
		{"show --why", operator, "", "mitigation|show|M3|--why", 0, "mitigation M3, active; started", ""},
		{"the same sequence number with another body", detector, "", "signal|send|--attack|a|--target|203.0.113.10|--vector|dns_amplification", 3, "seq_conflict", ""},
		{"a protocol by name", detector, "", "signal|preview|--attack|n|--target|203.0.113.9|--vector|udp_flood|--protocol|udp", 0, "verdict", ""},
		{"an unknown protocol", detector, "", "signal|send|--attack|n|--target|203.0.113.9|--vector|udp_flood|--protocol|upd", 2, "", `--protocol "upd" is not a protocol; write tcp, udp or another name`},
		{"an unknown vector", detector, "", "signal|send|--attack|b|--target|203.0.113.9|--vector|nope", 2, "is not a known vector", ""},
		{"a signal by an operator", operator, "", "signal|send|--attack|c|--target|203.0.113.9|--vector|dns_amplification", 6, "", "not permitted: "},
		{"a detector may not list mitigations", detector, "", "mitigation|list", 6, "", "not permitted: "},
		{"signal preview", detector, "", "signal|preview|--attack|d|--target|203.0.113.9|--vector|dns_amplification", 0, "Preview: nothing was changed.", ""},
		{"a signal without an attack ID", detector, "", "signal|send|--target|203.0.113.9", 2, "", "--attack is missing: ID that you choose for the attack; see tidegate signal send --help"},
		{"end without a sequence number", detector, "", "signal|end|--attack|a", 2, "", "--seq is missing"},
		{"an update", detector, "", "signal|send|--attack|a|--seq|5|--update|--target|203.0.113.9|--vector|dns_amplification", 0, "verdict", ""},
		{"a stale end", detector, "", "signal|end|--attack|a|--seq|3", 3, "is older", "the attack was not ended"},
		{"end of the attack", detector, "", "signal|end|--attack|a|--seq|6", 0, "verdict      ended", ""},
		// A freeze stops policies, but not manual mitigations.
		{"freeze without a reason", operator, "", "cluster|freeze", 2, "", "--reason is missing"},
		{"a detector may not freeze", detector, "", "cluster|freeze|--reason|x", 6, "", "not permitted"},
		{"freeze", operator, "", "cluster|freeze|--reason|under review|--for|2h", 0, "FROZEN by operator/", ""},
		{"status while frozen", operator, "", "cluster|status", 0, "under review. Policies cannot start, escalate or reactivate mitigations", ""},
		{"list while frozen", operator, "", "mitigation|list", 0, "FROZEN by operator/", ""},
		{"a signal while frozen", detector, "", "signal|send|--attack|f|--target|203.0.113.9|--vector|dns_amplification", 0, "verdict observed (frozen) the cluster is frozen", ""},
		{"a manual start while frozen", operator, "", "mitigation|start|--target|203.0.113.40|--discard|--reason|x", 0, "M4", ""},
		{"withdraw all and stay frozen", operator, "", "mitigation|withdraw-all|--freeze|--reason|all wrong", 0, "FROZEN by operator/operator since", ""},
		{"--freeze-for without --freeze", operator, "", "mitigation|withdraw-all|--freeze-for|1h|--reason|x", 2, "", "--freeze-for requires --freeze"},
		{"a freeze of one customer", operator, "", "mitigation|withdraw-all|--freeze|--customer|uni-a|--reason|x", 2, "", "a freeze applies to all customers"},
		{"unfreeze", operator, "", "cluster|unfreeze|--reason|reviewed", 0, "policies start mitigations again", ""},
		{"unfreeze again", operator, "", "cluster|unfreeze|--reason|reviewed", 0, "The cluster is not frozen", ""},
		{"the same signal after the freeze", detector, "", "signal|send|--attack|f|--target|203.0.113.9|--vector|dns_amplification", 0, "verdict      mitigated", ""},
		// Attacks, detectors and their quarantine.
		{"attacks", operator, "", "attack|list|--customer|uni-a", 0, "203.0.113.9/32 dns_amplification", ""},
		{"detectors", operator, "", "detector|list", 0, "detector 1 4500 2 active", ""},
		{"quarantine", operator, "", "detector|quarantine|detector|--reason|it lies", 0, "its signals start no new mitigations; 1 active mitigation", ""},
		{"quarantine with an invalid name", operator, "", "detector|quarantine|a b|--reason|x", 2, "", "detector"},
		{"a signal in quarantine", detector, "", "signal|send|--attack|g|--target|203.0.113.9|--vector|dns_amplification", 0, "detector is in quarantine by operator/", ""},
		{"status with a quarantine", operator, "", "cluster|status", 0, "Quarantine: signals from detector are observed only", ""},
		{"release", operator, "", "detector|release|detector|--reason|mended", 0, "its signals count again", ""},
		{"end of that attack", detector, "", "signal|end|--attack|f|--seq|9", 0, "verdict      ended", ""},
		{"withdraw-all without a reason", operator, "", "mitigation|withdraw-all", 2, "", "--reason is missing"},
		{"withdraw-all", operator, "", "mitigation|withdraw-all|--reason|quiet", 0, "There was nothing to withdraw.", ""},
		// Invalid flags and unreachable servers.
		{"a wrong format", operator, "", "peers|-o|xml", 2, "", `"xml" is not an output format`},
		{"a wrong range", detector, "", "signal|send|--attack|e|--sport|x-y", 2, "", `--sport "x-y" is neither a number`},
		{"an unreachable server", operator, "", "peers|--server|127.0.0.1:1|--timeout|2s", 5, "", "unavailable: the server does not answer: 127.0.0.1:1: nothing is listening on this port (connection refused)"},
		{"two unreachable servers", operator, "", "peers|--server|127.0.0.1:1,127.0.0.1:2|--timeout|2s", 5, "", "no server answers: 127.0.0.1:1: nothing is listening on this port (connection refused) 127.0.0.1:2: nothing is listening"},
		{"a server without a port", operator, "", "peers|--server|localhost", 2, "", `server "localhost" is not host:port`},
		{"a server with a port out of range", operator, "", "peers|--server|localhost:99999", 2, "", "has an invalid port (must be 1 to 65535); write host:port, e.g. localhost:7400"},
		{"a zero timeout", operator, "", "peers|--timeout|0s", 2, "", "--timeout 0s must be positive"},
		{"a preview with an unreachable server", operator, "", "mitigation|preview|--target|203.0.113.9|--discard|--server|127.0.0.1:1|--timeout|2s", 5, "", "nothing is listening on this port"},
		{"a write with an unreachable server", operator, "", "mitigation|withdraw|M1|--reason|x|--request-id|r9|--server|127.0.0.1:1|--timeout|2s", 5, "", "add --request-id r9"},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			code, stdout, stderr := s.run(r.dir, r.stdin, strings.Split(r.args, "|")...)
			// Collapse white space, because the output may be wrapped at any word.
			flat := func(s string) string { return strings.Join(strings.Fields(s), " ") }
			if code != r.code || !strings.Contains(flat(stdout), flat(r.stdout)) || !strings.Contains(flat(stderr), flat(r.stderr)) {
				t.Errorf("tidegate %s: exit code %d, want %d\nstdout: %s\nwant:   %s\nstderr: %s\nwant:   %s",
					strings.ReplaceAll(r.args, "|", " "), code, r.code, stdout, r.stdout, stderr, r.stderr)
			}
			if stdout == "" && stderr == "" {
				t.Error("stdout and stderr are both empty, want some output")
			}
			if !strings.Contains(r.args, "--reason") && strings.Contains(stderr, "--request-id") {
				t.Errorf("stderr = %q, want no --request-id hint from a command without --reason", stderr)
			}
		})
	}

	t.Run("a certificate of another authority", func(t *testing.T) {
		dir := t.TempDir()
		for _, args := range [][]string{
			{"pki", "init", "--dir", filepath.Join(dir, "ca"), "--cluster", "tidegate"},
			{"pki", "issue", "operator/eve", "--dir", filepath.Join(dir, "ca"), "--out", filepath.Join(dir, "eve")},
		} {
			if code, _, stderr := s.run("", "", args...); code != 0 {
				t.Fatalf("tidegate %q: exit code %d, want 0: %s", args, code, stderr)
			}
		}
		// At first the client does not trust the server. With the right ca.pem, the server does not
		// trust the client.
		code, _, stderr := s.run(filepath.Join(dir, "eve"), "", "peers")
		if code != 6 || !strings.Contains(stderr, "the server's certificate is not signed by the CA in ca.pem") || !strings.Contains(stderr, s.server) || !strings.Contains(stderr, filepath.Base(dir)) {
			t.Errorf("peers with another CA: exit code %d, stderr %q; want 6 and a CA error that names the server and the TLS directory", code, stderr)
		}
		ca, err := os.ReadFile(filepath.Join(operator, "ca.pem"))
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "eve", "ca.pem"), ca, 0o600); err != nil {
			t.Fatal(err)
		}
		code, _, stderr = s.run(filepath.Join(dir, "eve"), "", "peers")
		if code != 6 || !strings.Contains(stderr, "the server did not accept the certificate in cert.pem") {
			t.Errorf("peers with a client certificate of another CA: exit code %d, stderr %q; want 6 and a rejected certificate", code, stderr)
		}
	})
	t.Run("a copy of the inventory applies without a change", func(t *testing.T) {
		code, copied, stderr := s.run(admin, "", "document", "list", "-o", "yaml")
		if code != 0 {
			t.Fatalf("document list: exit code %d, want 0: %s", code, stderr)
		}
		_, stdout, _ := s.run(admin, copied, "apply", "-f", "-", "--prune")
		if want := "0 documents added, 0 changed, 0 removed, 3 unchanged"; !strings.Contains(stdout, want) {
			t.Errorf("apply of the exported documents printed %q, want it to contain %q", stdout, want)
		}
	})
	t.Run("json", func(t *testing.T) {
		_, stdout, _ := s.run(operator, "", "mitigation", "list", "--all", "-o", "json")
		var got struct {
			Mitigations []struct {
				ID    string `json:"id"`
				Phase string `json:"phase"`
			} `json:"mitigations"`
		}
		if err := json.Unmarshal([]byte(stdout), &got); err != nil {
			t.Fatal(err)
		}
		var ids []string
		for _, m := range got.Mitigations {
			ids = append(ids, m.ID+" "+m.Phase)
		}
		// The rows above have started five mitigations and ended all of them.
		if diff := cmp.Diff([]string{"M5 over", "M4 over", "M3 over", "M2 over", "M1 over"}, ids); diff != "" {
			t.Errorf("mitigations (-want +got):\n%s", diff)
		}
	})
}

// TestCommandsWithoutCluster checks the exit code and output of command lines that need no running
// node.
func TestCommandsWithoutCluster(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "n.yaml")
	if err := os.WriteFile(file, []byte("node: n1\ndata_dir: data\nbgp: {asn: 65001, router_id: 192.0.2.1}\nfoo: 1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	good := filepath.Join(dir, "good.yaml")
	if err := os.WriteFile(good, []byte("node: n1\ndata_dir: data\napi: 127.0.0.1:0\nhttp: localhost:0\nbgp: {asn: 65001, router_id: 192.0.2.1}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	const head = "node: n1\ndata_dir: data\napi: 127.0.0.1:0\nhttp: localhost:0\nbgp: {asn: 65001, router_id: 192.0.2.1}\n"
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(head+text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	one := write("one.yaml", "cluster: {name: x, raft: \"127.0.0.1:1\", members: [{id: n1, raft: \"127.0.0.1:1\", api: \"127.0.0.1:2\"}]}\n")
	noCert := write("nocert.yaml", "tls: {ca: nope, cert: nope, key: nope}\n")
	noSecret := write("nosecret.yaml", "secrets: {edge1: nope}\n")
	pasted := write("pasted.yaml", "secrets: hunter2\n")
	s := &shell{t: t}
	rows := []struct {
		name           string
		args           []string
		code           int
		stdout, stderr string
	}{
		{"no arguments", nil, 0, "On call", ""},
		{"version", []string{"version"}, 0, "tidegate ", ""},
		{"version as a flag", []string{"--version"}, 0, "tidegate ", ""},
		{"exit codes", []string{"help", "exit-codes"}, 0, "  3  refused", ""},
		{"reason codes of refusals", []string{"help", "reason-codes"}, 0, "shields_stronger ", ""},
		{"reason codes of a node", []string{"help", "reason-codes"}, 0, "no_leader ", ""},
		{"vectors", []string{"signal", "vectors"}, 0, "dns_amplification", ""},
		{"an unknown command", []string{"mitigaton"}, 2, "", `"mitigaton" is not a command of tidegate; did you mean "mitigation"?`},
		{"an unknown command with several suggestions", []string{"p"}, 2, "", `did you mean "peers" or "p`},
		{"an unknown command of a group", []string{"mitigation", "lst"}, 2, "", `did you mean "list"?`},
		{"an unknown flag", []string{"peers", "--frob"}, 2, "", "unknown flag: --frob; see tidegate peers --help"},
		{"an argument too many", []string{"peers", "x"}, 2, "", `unexpected argument "x"`},
		{"a word for a number", []string{"signal", "send", "--confidence", "high"}, 2, "", `--confidence "high" is not valid; expected a number; see`},
		{"a number out of range", []string{"signal", "send", "--confidence", "-1e999"}, 2, "", "expected a number closer to 0"},
		{"an argument too few", []string{"customer", "show"}, 2, "", "ID is missing; usage: tidegate customer show ID"},
		{"no server", []string{"peers"}, 2, "", "no server specified"},
		{"serve without a file", []string{"serve"}, 2, "", "config"},
		{"serve with too little memory", []string{"serve", "--config", file, "--memory", "4"}, 2, "", "--memory 4 is not between 256"},
		{"serve with an unknown key", []string{"serve", "--config", file}, 2, "", "n.yaml:4:1: foo: unknown key; valid keys:"},
		{"check with an unknown key", []string{"check", "--config", file}, 2, "", "n.yaml:4:1: foo: unknown key"},
		{"check", []string{"check", "--config", good}, 0, "ok  data_dir", ""},
		{"serve without the file", []string{"serve", "--config", filepath.Join(dir, "nope")}, 2, "", "there is no such file"},
		{"pki init", []string{"pki", "init", "--dir", filepath.Join(dir, "pki"), "--cluster", "demo"}, 0, "CA of cluster demo", ""},
		{"pki init of another cluster", []string{"pki", "init", "--dir", filepath.Join(dir, "pki")}, 2, "", "holds the CA of"},
		{"pki issue", []string{"pki", "issue", "operator/alice", "--dir", filepath.Join(dir, "pki"), "--out", filepath.Join(dir, "alice")}, 0, "Certificate of operator/alice in cluster demo", ""},
		{"pki renew", []string{"pki", "renew", filepath.Join(dir, "alice"), "--dir", filepath.Join(dir, "pki")}, 0, "Certificate of operator/alice in cluster demo was renewed", ""},
		{"pki renew without a certificate", []string{"pki", "renew", dir, "--dir", filepath.Join(dir, "pki")}, 2, "", "cannot renew"},
		{"pki list", []string{"pki", "list", "--dir", filepath.Join(dir, "pki")}, 0, "operator/alice issued", "cannot determine which certificates are revoked"},
		{"pki list without an authority", []string{"pki", "list", "--dir", dir}, 2, "", "cannot read the CA"},
		{"pki issue a member without hosts", []string{"pki", "issue", "member/n1", "--dir", filepath.Join(dir, "pki"), "--out", filepath.Join(dir, "n1")}, 2, "", "add --host, e.g. --host 192.0.2.1"},
		{"pki issue an operator with hosts", []string{"pki", "issue", "operator/x", "--host", "192.0.2.1", "--dir", filepath.Join(dir, "pki"), "--out", filepath.Join(dir, "x")}, 2, "", "omit --host"},
		{"help on the match syntax", []string{"help", "match"}, 0, "sport 53|123", ""},
		{"plan's own help", []string{"plan", "--help"}, 0, "Nothing is changed.", ""},
		{"the demo as json", []string{"demo", "-o", "json"}, 2, "", "omit -o"},
		{"a drill in a deployed lab without a name", []string{"drill", "run", "dns-amplification", "--deployed", ""}, 2, "", "unset shell variable?"},
		{"check of a cluster of one without certificates", []string{"check", "--config", one}, 2, "", "tls: is missing"},
		{"serve of a cluster of one without certificates", []string{"serve", "--config", one}, 2, "", "tls: is missing"},
		{"serve with certificates that are not there", []string{"serve", "--config", noCert}, 2, "", "certificates are not usable"},
		{"serve with a secret in place of the secrets", []string{"serve", "--config", pasted}, 2, "", "but is a single value"},
		{"serve with a secret that is not there", []string{"serve", "--config", noSecret}, 2, "", "cannot read secret"},
		{"pki issue without a role", []string{"pki", "issue", "alice", "--dir", filepath.Join(dir, "pki")}, 2, "", "is not ROLE/NAME"},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			code, stdout, stderr := s.run("", "", r.args...)
			flat := func(s string) string { return strings.Join(strings.Fields(s), " ") }
			if code != r.code || !strings.Contains(flat(stdout), flat(r.stdout)) || !strings.Contains(flat(stderr), flat(r.stderr)) {
				t.Errorf("tidegate %q: exit code %d, want %d\nstdout: %s\nwant:   %s\nstderr: %s\nwant:   %s", r.args, code, r.code, stdout, r.stdout, stderr, r.stderr)
			}
		})
	}
	id, cluster, err := auth.FilesIn(filepath.Join(dir, "alice")).Identity()
	if err != nil || id.String() != "operator/alice" || cluster != "demo" {
		t.Errorf("issued certificate: Identity() = %s, %q, %v; want operator/alice, demo, nil", id, cluster, err)
	}
	if len(client.ExitCodes()) != 10 {
		t.Errorf("len(ExitCodes()) = %d, want 10", len(client.ExitCodes()))
	}
}

// TestHandleSignalsCancelsThenExits checks that the first signal cancels the context, that a signal
// within duplicateSignalWindow is ignored, and that a later one exits immediately.
func TestHandleSignalsCancelsThenExits(t *testing.T) {
	signals := make(chan os.Signal, 3)
	for range 3 {
		signals <- syscall.SIGTERM
	}
	close(signals)
	start := time.Now()
	// The three signals arrive at these times.
	times := []time.Time{start, start.Add(duplicateSignalWindow / 2), start.Add(duplicateSignalWindow)}
	clock := func() time.Time {
		now := times[0]
		times = times[1:]
		return now
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	var codes []int
	handleSignals(signals, cancel, clock, func(code int) { codes = append(codes, code) })
	if context.Cause(ctx) == nil {
		t.Error("context.Cause() = nil, want the context cancelled by the first signal")
	}
	// The exit code 143 is 128 plus the number of SIGTERM.
	if diff := cmp.Diff([]int{143}, codes); diff != "" {
		t.Errorf("exit codes (-want +got):\n%s", diff)
	}
}

// incompressibleDocuments returns documents that hold 12 MiB of random data.
func incompressibleDocuments() string {
	var b strings.Builder
	noise := make([]byte, 512<<10)
	for i := range 24 {
		_, _ = rand.Read(noise) // never fails
		fmt.Fprintf(&b, "---\nkind: Customer\nid: c%d\nname: x%s\n", i, base64.RawURLEncoding.EncodeToString(noise))
	}
	return b.String()
}
