//go:build root

package enforcer_test

import (
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/enforcer"
)

// TestRedirect checks that matching packets are routed to the redirect's next hop, and that Close
// removes the policy routing rules.
func TestRedirect(t *testing.T) {
	c := newTestbed(t)
	ip := func(argv string) []string {
		return append([]string{"ip", "-n", c.router.Namespace().Name()}, strings.Fields(argv)...)
	}
	// The next hops are on "out", where the testbed receives packets. The blackhole routes drop any
	// packet to these prefixes that is not redirected.
	mustRun(t, ip("route add blackhole 203.0.113.0/24")...)
	mustRun(t, ip("route add blackhole 2001:db8:113::/48")...)
	var rules []flowspec.Rule
	for _, text := range []string{"dst 203.0.113.7/32 => redirect-ip 192.0.2.2", "dst 2001:db8:113::7/128 => redirect-ip 2001:db8:ffff::2"} {
		r, err := flowspec.ParseRule(text)
		if err != nil {
			t.Fatal(err)
		}
		rules = append(rules, r)
	}
	set, err := flowspec.NewRuleSet(rules)
	if err != nil {
		t.Fatal(err)
	}
	var packets []flowspec.Packet
	for _, way := range [][2]string{
		{"198.51.100.1", "198.18.0.7"}, // uses the default route, which the end marker needs
		{"198.51.100.1", "203.0.113.7"}, {"2001:db8:1::1", "2001:db8:113::7"}, {"198.51.100.1", "203.0.113.8"}, {"2001:db8:1::1", "2001:db8:113::8"},
	} {
		packets = append(packets, flowspec.Packet{Src: netip.MustParseAddr(way[0]), Dst: netip.MustParseAddr(way[1]), Protocol: 17, HasPorts: true, Length: 200})
	}
	table, plan := enforcer.NewTable("tidegate", []string{"in"}), enforcer.Compile(set, nil)
	for range 2 {
		inRouter(t, c, func() error { _, err := table.Program(&plan); return err })
	}
	got, err := c.sendPackets(packets)
	if err != nil {
		t.Fatal(err)
	}
	// The first packet takes the default route, the next two are redirected, and the last two match
	// no rule and end in the blackhole routes.
	for i, p := range packets {
		if _, arrived := got[uint64(i)]; arrived != (i < 3) {
			t.Errorf("packet to %s: forwarded = %t, want %t", p.Dst, arrived, i < 3)
		}
	}
	inRouter(t, c, table.Close)
	for _, list := range []string{"-4 rule", "-6 rule"} {
		argv := ip(list)
		if out, err := exec.CommandContext(t.Context(), argv[0], argv[1:]...).Output(); err != nil || strings.Contains(string(out), "fwmark") {
			t.Errorf("after Close: ip %s: error %v, want no error and no fwmark rule in\n%s", list, err, out)
		}
	}
}

// TestFailedRedirectLeavesOtherRules checks that a redirect whose route the kernel refuses is
// reported as refused while another rule is still installed. The redirect must be installed once
// the obstacle is removed.
func TestFailedRedirectLeavesOtherRules(t *testing.T) {
	router := newTestbed(t).router.Namespace()
	// The kernel refuses this gateway in a route without the onlink flag.
	mustRun(t, "ip", "-n", router.Name(), "route", "add", "198.18.0.1", "via", "198.18.9.9", "dev", "out", "onlink")
	table := enforcer.NewTable("tidegate", []string{"in"})
	listen, socket := startEnforcer(t, &fakeKernel{table: func(p *enforcer.TableSpec) error {
		return router.Do(func() error {
			_, err := table.Program(p)
			return err
		})
	}})
	node := dialSpeaker(t, listen, "192.0.2.1")
	announce(t, node, 100, mustParseRule(t, "dst 203.0.113.7/32 => redirect-ip 198.18.0.1"))
	announce(t, node, 100, mustParseRule(t, "dst 203.0.113.8/32 => discard"))
	s := waitForStatus(t, socket, func(s *enforcer.Status) bool { return len(s.Rules) == 2 && s.Rules[1].State == enforcer.Installed })
	if s.Trouble != "" || !strings.Contains(s.Rules[0].Reason, "cannot redirect to 198.18.0.1") {
		t.Errorf("status = %+v, want a refused redirect and an empty Trouble field, because a table error would stop lease renewals", s)
	}
	mustRun(t, "ip", "-n", router.Name(), "route", "delete", "198.18.0.1")
	waitForStatus(t, socket, func(s *enforcer.Status) bool { return s.Rules[0].State == enforcer.Installed })
}
