package fastnetmon

import (
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// TestAttackVectorsAreDerivedFromPacketDump checks which vectors are reported for text reports that
// contain a packet dump, counters or both, including dumps with some legitimate traffic.
func TestAttackVectorsAreDerivedFromPacketDump(t *testing.T) {
	dump := func(n, sport, dport int, rest string) string {
		return strings.Repeat(fmt.Sprintf("2026-01-01 10:00:00.0 198.51.100.1:%d > 203.0.113.10:%d protocol: %s packets: 1 sample ratio: 500\n", sport, dport, rest), n)
	}
	// These five packets are the host's legitimate HTTPS traffic.
	own := dump(5, 50000, 443, "tcp flags: psh,ack")
	for name, tt := range map[string]struct{ text, want string }{
		"UDP on a busy host":      {own + dump(15, 40000, 9000, "udp"), "udp_flood"},
		"SYN on a busy host":      {own + dump(15, 40000, 443, "tcp flags: syn"), "syn_flood"},
		"SYN by the counters":     {"Total incoming pps: 100\nIncoming tcp pps: 100\nIncoming syn tcp pps: 70\n", "syn_flood"},
		"SYN-ACK":                 {"Attack type: syn_flood\n" + dump(20, 80, 40000, "tcp flags: syn,ack"), "tcp_amplification"},
		"flags of whole flows":    {"Attack type: syn_flood\n" + dump(20, 80, 40000, "tcp flags: syn,psh,ack"), "tcp_flood"},
		"first fragments":         {own + dump(4, 53, 40000, "udp frag: 1") + dump(11, 999, 777, "udp frag: 1"), "dns_amplification"},
		"fragments of NetFlow":    {dump(8, 389, 40000, "udp") + dump(12, 0, 0, "udp"), "cldap_amplification"},
		"three vectors":           {dump(9, 123, 4000, "udp") + dump(7, 4000, 80, "tcp flags: syn") + dump(5, 0, 0, "icmp") + own, "ntp_amplification syn_flood icmp_flood"},
		"an unnamed protocol":     {own + dump(15, 0, 0, "unknown"), "unknown"},
		"counters lag the attack": {"Total incoming pps: 100\nIncoming tcp pps: 80\nIncoming udp pps: 20\n" + dump(20, 4000, 80, "udp"), "udp_flood"},
	} {
		victim := netip.MustParseAddr("203.0.113.10")
		var got []string
		for _, s := range VectorSignals(Call{Victim: victim}, ParseReport([]byte(tt.text), victim), nil) {
			got = append(got, s.GetVector())
		}
		if strings.Join(got, " ") != tt.want {
			t.Errorf("%s: vectors = %v, want %s", name, got, tt.want)
		}
	}
}

// advancedCall parses a FastNetMon Advanced call with the given action, attack UUID and FlowSpec
// rules.
func advancedCall(t *testing.T, action, id, rules string) (Call, AttackDetails) {
	t.Helper()
	c, r, err := Parse(nil, fmt.Appendf(nil, `{"ip":"203.0.113.10","action":%q,"attack_details":{"attack_uuid":%q},"flow_spec_rules":[%s]}`, action, id, rules))
	if err != nil {
		t.Fatal(err)
	}
	return c, r
}

// TestVectorAndSignaturesAreDerivedFromFlowSpecRule checks the vector and signatures that are
// derived from a FlowSpec rule of FastNetMon Advanced. A rule that cannot be used yields the vector
// "unknown".
func TestVectorAndSignaturesAreDerivedFromFlowSpecRule(t *testing.T) {
	// Each value is the expected vector, followed by the matches of the signatures, if any.
	for rule, want := range map[string]string{
		`{"protocols":["udp"],"source_ports":[123]}`:                             "ntp_amplification",
		`{"protocols":["udp"],"source_ports":[0]}`:                               "udp_flood; ipv4 proto udp sport 0; ipv4 proto udp frag any:is-fragment",
		`{"protocols":["tcp"],"tcp_flags":["syn|ack"]}`:                          "tcp_amplification; ipv4 proto tcp tcp-flags syn&ack",
		`{"protocols":["icmp"],"destination_ports":[2048]}`:                      "icmp_flood; ipv4 proto icmp",
		`{"protocols":["gre"],"source_prefix":"192.0.2.9/32"}`:                   "gre_flood; src 192.0.2.9/32 proto gre",
		`{"protocols":["udp"],"source_ports":["many"]}`:                          "unknown",
		`{"protocols":["udp"],"ttls":[3]}`:                                       "unknown",
		`{"protocols":["udp"],"action_type":"accept"}`:                           "unknown",
		`{"protocols":["udp"],"destination_prefix":"192.0.2.9/32","ports":[53]}`: "unknown",
	} {
		c, r := advancedCall(t, "partial_block", "a", rule)
		s := (&Notifier{Now: time.Now}).applyCall(&victimState{}, c, r)[0]
		got := s.GetVector()
		for _, g := range s.GetSignatures() {
			got += "; " + g.GetMatch()
		}
		if got != want {
			t.Errorf("signal for rule %s = %q, want %q", rule, got, want)
		}
	}
}

// TestEachPartialBlockCallStartsItsOwnAttack checks that each partial block of a victim starts its
// own attack, that a status call updates all of them, and that each partial unblock ends one.
func TestEachPartialBlockCallStartsItsOwnAttack(t *testing.T) {
	const (
		ntp, gre      = `{"protocols":["udp"],"source_ports":[123]}`, `{"protocols":["gre"]}`
		first, second = "fastnetmon-203.0.113.10-7", "fastnetmon-203.0.113.10-7-1"
	)
	dir, server := t.TempDir(), &fakeCluster{t: t}
	// Begin with a state file in the format of an older version.
	if err := os.WriteFile(dir+"/203.0.113.10.json", []byte(`{"victim":"203.0.113.10","current":{"id":"old","seq":1}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	n := &Notifier{Store: &Store{dir}, Reporter: server, Now: func() time.Time { return time.Unix(0, 7) }}
	// The field id is FastNetMon's attack UUID, and want lists the signals as "KIND ID SEQ". The
	// attack IDs contain the fixed time of 7 ns. The first step ends the attack from the old file.
	for _, step := range []struct {
		action, id, rule string
		want             []string
	}{
		{"partial_unblock", "z", gre, []string{"END old 2"}},
		{"partial_block", "a", ntp, []string{"START " + first + " 1"}},
		{"partial_block", "b", gre, []string{"START " + second + " 1"}},
		{"attack_status", "a", "", []string{"UPDATE " + first + " 2", "UPDATE " + second + " 2"}},
		{"partial_unblock", "a", ntp, []string{"END " + first + " 3"}},
		{"partial_unblock", "b", "", []string{"END " + second + " 3"}},
	} {
		c, r := advancedCall(t, step.action, step.id, step.rule)
		if _, err := n.Notify(t.Context(), c, r); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(step.want, server.popReceived()); diff != "" {
			t.Errorf("signals for %s %s (-want +got):\n%s", step.action, step.id, diff)
		}
	}
}

// TestUnbanAlsoEndsAttacksAddedByStatusUpdates checks that rules from a status update belong to the
// ban, so that the unban leaves no attack active.
func TestUnbanAlsoEndsAttacksAddedByStatusUpdates(t *testing.T) {
	const ntp, gre = `{"protocols":["udp"],"source_ports":[123]}`, `{"protocols":["gre"]}`
	n, m := &Notifier{Now: time.Now}, &victimState{}
	for _, step := range []struct {
		action, rules string
		active        int
	}{{"ban", ntp, 1}, {"attack_status", ntp + "," + gre, 2}, {"unban", "", 0}} {
		c, r := advancedCall(t, step.action, "a", step.rules)
		if n.applyCall(m, c, r); len(m.Active) != step.active {
			t.Errorf("after %s: active attacks = %v, want %d attacks", step.action, m.Active, step.active)
		}
	}
}

// FuzzParseRule checks that every rule that parseRule accepts yields a signal with a vector.
func FuzzParseRule(f *testing.F) {
	f.Add([]byte(`{"protocols":["tcp"],"tcp_flags":["push|ack"],"source_ports":[0,80],"fragmentation_flags":["not-a-fragment"]}`))
	victim := netip.MustParseAddr("203.0.113.10")
	f.Fuzz(func(t *testing.T, text []byte) {
		if m, err := parseRule(text, victim); err == nil && (&AttackDetails{}).signalForRule(Call{Victim: victim}, m, 1).GetVector() == "" {
			t.Errorf("the signal for rule %s has no vector, want one", m)
		}
	})
}
