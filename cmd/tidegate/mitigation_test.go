package main

import (
	"strings"
	"testing"
)

// TestManualMitigationCommands runs a sequence of commands that an operator might type during an
// attack, and checks the exit code and output of each. In args, "=" represents a space within an
// argument.
func TestManualMitigationCommands(t *testing.T) {
	s := newShell(t)
	admin, operator := s.pki.Admin, s.pki.Operator
	const host = "203.0.113.17"
	for _, r := range []struct {
		name, dir, stdin string
		args             string
		code             int
		stdout, stderr   string
	}{
		// The rows run in order, and the second starts M1. Exit code 2 is a usage error, 3 a
		// refusal, 4 not found and 6 denied access.
		{"apply", admin, inventory, "apply -f -", 0, "3 documents added", ""},
		{"--vector uses the action of the policy", operator, "", "mitigation start --vector dns_amplification --target " + host + " --reason flood", 0, "action of policy reflected for dns_amplification: discard", ""},
		{"an unknown vector", operator, "", "mitigation start --vector syn_flod --target " + host + " --reason flood", 2, "", "write syn_flood"},
		{"a vector without a policy", operator, "", "mitigation preview --vector syn_flood --target " + host, 3, "refused (no_policy)", ""},
		{"that vector with an action", operator, "", "mitigation preview --vector syn_flood --match dport=443 --rate 10Mbps --target " + host, 0, "proto tcp dport 443 tcp-flags syn&!any:ack => rate 10Mbps", ""},
		{"the match keyword vector without a name", operator, "", "mitigation preview --match vector --rate 10Mbps --target " + host, 2, "", "the vector name is missing"},
		{
			"a discard of all new connections warns", operator, "", "mitigation preview --match proto=tcp=dport=443=tcp-flags=syn --discard --target " + host, 0,
			"Caution: this discards every new TCP connection to port 443 of " + host, "",
		},
		{"several matches", operator, "", "mitigation preview --match proto=gre;proto=esp --discard --target " + host, 0, "2 rules", ""},
		{"an empty match among several", operator, "", "mitigation preview --match proto=gre; --discard --target " + host, 2, "", "would match every packet"},
		{"no attack to show", operator, "", "attack show", 4, "", "no attack is currently reported"},
		{"--prepared without a prepared rule", operator, "", "mitigation start --prepared a --reason x", 3, "", "see tidegate attack list"},
		{"prepared and an action", operator, "", "mitigation start --prepared a --discard --reason x", 2, "", "omit --target, --vector, --match and the action flags"},
		{"a link", operator, "", "mitigation start --discard --target 203.0.113.5 --reason x", 3, "", "at pe1 xe-0/0/1): links are never acted on; official prefixes of uni-a: 203.0.113.0/24; use an infrastructure ACL and call noc@uni-a.example"},
		{"lookup of that link", operator, "", "customer lookup 203.0.113.5", 0, "The link is at pe1 xe-0/0/1. If it is attacked, call the contacts listed by tidegate customer show uni-a", ""},

		// A change ends the mitigation and starts a new one, so M1 becomes M2.
		{"change --preview", operator, "", "mitigation change M1 --rate 8Mbps --preview", 0, "It replaces M1", ""},
		{"a change", operator, "", "mitigation change M1 --rate 8Mbps --reason milder", 0, "It replaces M1, whose rules are withdrawn once the routers have the new ones", ""},
		{"a change without flags", operator, "", "mitigation change M2 --reason x", 2, "", "the request changes nothing"},
		{"a change with two actions", operator, "", "mitigation change M2 --rate 8Mbps --discard --reason x", 2, "", "--discard and --rate are mutually exclusive"},
		{"a change of an ended mitigation", operator, "", "mitigation change M1 --discard --reason x", 3, "", "M1 ended at"},
		{"a milder overlapping mitigation suggests change", operator, "", "mitigation preview --match proto=udp=sport=53 --rate 80Mbps --target " + host, 0, "tidegate mitigation change M2", ""},

		{"extend --by", operator, "", "mitigation extend M2 --by 30m --reason x", 0, "M2 now ends", ""},
		{"extend with --by and --lifetime", operator, "", "mitigation extend M2 --by 30m --lifetime 2h --reason x", 2, "", "--by and --lifetime are mutually exclusive"},
		{"extend without a duration", operator, "", "mitigation extend M2 --reason x", 2, "", "--by is missing"},
		{"extend --shorten", operator, "", "mitigation extend M2 --lifetime 5m --shorten --reason x", 0, "sooner than before", ""},
		{"extend by a negative duration", operator, "", "mitigation extend M2 M99 --by -5m --reason x", 2, "", "tidegate: the duration must not be negative"},
		{"extend beyond the maximum", operator, "", "mitigation extend M2 --by 100h --reason x", 3, "", "is above the maximum of 24h"},
		{"start a second mitigation", operator, "", "mitigation start --discard --target 203.0.113.18 --reason x", 0, "M3", ""},
		{"show several", operator, "", "mitigation show M2 M3", 0, "mitigation M3", ""},
		{"withdraw several, one of them unknown", operator, "", "mitigation withdraw M99 M2 M3 --reason x", 4, "M3 for uni-a has ended", "there is no mitigation M99"},
		{"withdraw without an ID", operator, "", "mitigation withdraw --reason x", 2, "", "ID is missing"},
		{"list with --limit", operator, "", "mitigation list --all --limit 2", 0, "2 of 3 shown: --page and --limit show others.", ""},
		{"list --all shows the end times", operator, "", "mitigation list --all", 0, "STARTED ENDED", ""},
		{"too large a page", operator, "", "mitigation list --page 4294967296", 2, "", `--page "4294967296" is not valid; expected a smaller number; see`},
		{"a negative page", operator, "", "mitigation list --page -1", 2, "", `--page "-1" is not valid; expected a whole number, 0 or more; see`},
		{"a page after the last", operator, "", "mitigation list --all --limit 2 --page 3", 0, "No mitigations on this page.", ""},

		{"start of a discard warns on stderr", operator, "", "mitigation start --match proto=tcp=dport=443 --discard --target 203.0.113.19 --reason x", 0, "M4 started", "caution: this discards every new TCP connection to port 443"},
		{"a change to a discard", operator, "", "mitigation change M4 --match proto=tcp=dport=80 --reason x -o json", 0, `"M5"`, "caution: this discards every new TCP connection to port 80"},
		{"a change to a limit", operator, "", "mitigation change M5 --rate 8Mbps --reason x", 0, "M6", ""},
		// Without the link 203.0.113.4/30, the /28 consists of a /30 and a /29. They share the
		// limit in proportion to their sizes, as 300 and 600 Mbps.
		{"a limit around a link", operator, "", "mitigation start --rate 900Mbps --target 203.0.113.0/28 --reason x", 0, "rate 900Mbps per router, shared by 2 rules", ""},
		{"show prints the shares of that limit", operator, "", "mitigation show M7 -o wide", 0, "dst 203.0.113.8/29 => rate 900Mbps (share 600Mbps)", ""},
		{"rules marks the limit as shared", operator, "", "rules", 0, "M7 dst 203.0.113.0/30 rate 900Mbps (shared)", ""},
		{"rules -o wide prints the shares", operator, "", "rules -o wide", 0, "dst 203.0.113.0/30 => rate 900Mbps (share 300Mbps)", ""},
		{"rules -o json has the rate of each rule", operator, "", "rules -o json", 0, "dst 203.0.113.0/30 => rate 300Mbps", ""},

		{"an accept rule", operator, "", "mitigation start --accept --target " + host, 2, "", "accept rules are not supported"},
		{"an outbound rule", operator, "", "mitigation start --outbound --target " + host, 2, "", "outbound rules are not supported"},
		{"no target", operator, "", "mitigation start --discard --reason x", 2, "", "Network-wide rules are not supported"},
		{"the default route as target", operator, "", "mitigation start --discard --target 0.0.0.0/0 --reason x", 3, "", "network-wide rules are not supported"},
		{"ExaBGP", operator, "", "import exabgp", 2, "", "importing ExaBGP rules is not supported"},
		{"an outside scrubber", operator, "", "mitigation start --scrubber cloud --reason x --target " + host, 3, "", "For an outside scrubbing centre, use --upstream"},

		{"delete", admin, "", "document delete Policy/reflected --reason old", 0, "remove Policy reflected", ""},
		{"delete it again", admin, "", "document delete Policy/reflected --reason old", 2, "", "there is no document Policy/reflected"},
		{"delete without a kind", admin, "", "document delete reflected --reason old", 2, "", `"reflected" is not KIND/NAME`},
		{"delete a customer with its link", admin, "", "document delete Customer/uni-a --reason old", 3, "", "removals_need_number"},
		{"an operator may not delete", operator, "", "document delete Router/edge1 --reason old", 6, "", "not permitted"},
	} {
		t.Run(r.name, func(t *testing.T) {
			args := strings.Fields(r.args)
			for i, a := range args {
				args[i] = strings.ReplaceAll(a, "=", " ")
			}
			code, stdout, stderr := s.run(r.dir, r.stdin, args...)
			flat := func(s string) string { return strings.Join(strings.Fields(s), " ") }
			if code != r.code || !strings.Contains(flat(stdout), r.stdout) || !strings.Contains(flat(stderr), r.stderr) ||
				// A caution on stdout must not be repeated on stderr.
				strings.Contains(stdout, "Caution: this discards") && stderr != "" {
				t.Errorf("tidegate %s: exit code %d, want %d\nstdout: %s\nwant:   %s\nstderr: %s\nwant:   %s", r.args, code, r.code, stdout, r.stdout, stderr, r.stderr)
			}
		})
	}
}
