package main

import (
	"strings"
	"testing"
)

// TestPolicyErrorsShowPositionAndFix checks that apply rejects an invalid policy with the position
// of the mistake and advice on what to write instead.
func TestPolicyErrorsShowPositionAndFix(t *testing.T) {
	s := newShell(t)
	for _, r := range []struct{ name, text, want string }{
		{"a misspelt vector", "vectors: [udpflood]\naction: {discard: true}", `-:3:11: vectors[0]: there is no vector "udpflood"; write udp_flood`},
		{"a misspelt key", "vector: [udp_flood]\naction: {discard: true}", `did you mean "vectors"?`},
		{"a word in place of an action", "action: discard", "write one or more of these as KEY: VALUE in { }: discard, rate"},
		{"another word for discard", "action: {drop: true}", "action.drop: unknown key; valid keys: discard"},
		{"a rate without a unit", "action: {rate: 10M}", `"10M" has no unit; write 10Mbps for bits`},
		{"a rate that is a number", "action: {rate: 10}", `action.rate: "10" has no unit; write 10bps`},
		{"two actions", "action: {rate: 10Mbps, discard: true}", "discard and rate are mutually exclusive"},
		{"no action", "vectors: [udp_flood]", "no action is specified; write discard: true"},
		{"an invalid route target", "action: {redirect: scrubber}", `action.redirect: "scrubber" is not a valid route target; write the VRF's import route target`},
		{"a step milder than the one before", "ladder:\n  - action: {discard: true}\n  - action: {rate: 10Mbps}\n    after: 5m", "rate 10Mbps is not stronger than discard in the previous step"},
		{"a step without a time", "ladder:\n  - action: {rate: 10Mbps}\n  - action: {discard: true}", "ladder[1].after: the delay of this step is missing"},
		{"a first step that waits", "ladder:\n  - action: {rate: 10Mbps}\n    after: 5m", "ladder[0].after: the first step applies immediately, not after 5m; remove the field after from the first step"},
		{"two steps with the same time", "ladder:\n  - action: {rate: 10Mbps}\n  - action: {rate: 5Mbps}\n    after: 5m\n  - action: {discard: true}\n    after: 5m", "5m is not later than the 5m of the previous step"},
		{"a time without a unit", "ladder:\n  - action: {rate: 10Mbps}\n  - action: {discard: true}\n    after: 5", `"5" has no unit; write 5s`},
		{"a ladder and an action", "action: {discard: true}\nladder:\n  - action: {rate: 10Mbps}", "action: a policy cannot have both an action and a ladder"},
		{"a confidence in percent", "action: {discard: true}\nmin_confidence: 80", "80 is not between 0 and 1"},
		{"an unknown variable", "action: {discard: true}\nwhen: 'signal.rate > 1e9'", "column 1: unknown variable signal.rate; tidegate policy variables lists"},
		{"an unknown function", "action: {discard: true}\nwhen: 'big(signal.bps)'", "undeclared reference to 'big'"},
		{"an incomplete condition", "action: {discard: true}\nwhen: 'signal.bps >'", "column 13: unexpected end of the expression; tidegate policy variables"},
		{"a list compared with a text", "action: {discard: true}\nwhen: \"customer.tags == 'gold'\"", `== cannot be applied to (list(string), string); to test list membership, write for example "'gold' in customer.tags"`},
		{"a condition that is a number", "action: {discard: true}\nwhen: signal.bps", "the result has type double, but must be true or false"},
		{"an unknown mode", "action: {discard: true}\nmode: dry-run", `"dry-run" is not a valid mode; set mode to auto`},
		{"an unknown hint", "action: {discard: true}\nmatch_on: [ports]", `"ports" is not a valid hint; write protocols`},
		{"none and another hint", "action: {discard: true}\nmatch_on: [none, protocols]", "none cannot be combined with other hints"},
		{"a lifetime above the maximum", "action: {discard: true}\nlifetime: 48h", "48h is longer than the safeguards' maximum of 24h; shorten the lifetime, or raise max_lifetime"},
		{"a blackhole without an RTBH router", "action: {rtbh: true}", "no router carries blackhole routes: every signal would be refused"},
		{"an unknown upstream", "ladder:\n  - action: {discard: true}\n  - {action: {upstream: transit-z}, after: 10s}", `ladder[1].action.upstream: there is no upstream "transit-z"; name a provider`},
		{"an upstream as the first step", "action: {upstream: transit-a}", "requires a full circuit to the provider; make it a later escalation step (ladder)"},
		{"two upstreams in braces", "action: {upstream: transit-a,transit-b}", "action.transit-b"},
		{"an unknown customer", "action: {discard: true}\ncustomers: [nobody]", `there is no customer "nobody"`},
		{"an unknown group", "action: {discard: true}\ngroups: [core]", `no router is in group "core"`},
		{"relax without a ladder", "action: {discard: true}\nrelax: auto", "relax requires several escalation steps (ladder) and a hold-down time"},
		{"an unknown relax value", "action: {discard: true}\nrelax: 'yes'", `"yes" is not a valid value; set relax to auto, approve or never`},
		{"a packet rate for min_rate", "action: {discard: true}\nmin_rate: 2Mpps", `"2Mpps" is a packet rate; write a bit rate`},
	} {
		t.Run(r.name, func(t *testing.T) {
			// The text of a row begins on line 3 of the document. The file name "-" in an error is
			// stdin.
			code, _, stderr := s.run(s.pki.Admin, "kind: Policy\nname: p\n"+r.text+"\n", "apply", "-f", "-")
			flat := strings.Join(strings.Fields(stderr), " ")
			if code != 2 || !strings.Contains(flat, r.want) || !strings.HasPrefix(flat, "tidegate: -:") {
				t.Errorf("apply: exit code %d, want 2 and an error that begins with a position and contains %q: %s", code, r.want, flat)
			}
		})
	}
	// Unlike relax: auto, relax: never needs no ladder.
	if code, _, stderr := s.run(s.pki.Admin, "kind: Policy\nname: p\naction: {discard: true}\nquiet: 1m\nrelax: never\n", "apply", "-f", "-"); code != 0 {
		t.Errorf("apply with relax: never: exit code %d, want 0: %s", code, stderr)
	}
}
