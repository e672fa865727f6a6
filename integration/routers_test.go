package integration_test

import (
	"slices"
	"testing"

	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/integration/routers"
)

// TestRouters drives a cluster of three nodes with documents, signals and operator commands. It
// checks the match, the action and the announcing node of each rule in the tables of FRR, BIRD,
// ExaBGP, gobgpd and the witness router. It then ends mitigations by signal, by withdrawal, by
// expiry and by withdraw-all.
func TestRouters(t *testing.T) {
	t.Parallel()
	c := startInteropCluster(t, "in-process")
	detector, operator := c.as("detector"), c.as("operator")

	// Rules must avoid the link 203.0.113.4/30 and the nested customer 203.0.113.64/27.
	// The expected rules of each step are derived by hand from the RFCs and the inventory.
	steps := []struct {
		name  string
		do    func() string // returns the mitigation's ID, or "" for a signal
		rules []string
	}{
		{"signal IPv4", func() string {
			detector.signal("send", "--attack", "dns4", "--target", "203.0.113.10", "--vector", "dns_amplification")
			return ""
		}, []string{
			"dst 203.0.113.10/32 proto udp sport 53 => discard",
			"dst 203.0.113.10/32 proto udp frag any:is-fragment => discard",
		}},
		{"signal IPv6", func() string {
			detector.signal("send", "--attack", "ntp6", "--target", "2001:db8:a:1::1", "--vector", "ntp_amplification")
			return ""
		}, []string{
			"dst 2001:db8:a:1::1/128 proto udp sport 123 => discard",
			"dst 2001:db8:a:1::1/128 proto udp frag any:is-fragment => discard",
		}},
		{"destination only IPv4, around the link", func() string {
			return operator.startMitigation("--target", "203.0.113.0/29", "--discard", "--lifetime", "10m")
		}, []string{"dst 203.0.113.0/30 => discard"}},
		{"destination only IPv6", func() string {
			return operator.startMitigation("--target", "2001:db8:a:2::/64", "--discard", "--lifetime", "10m")
		}, []string{"dst 2001:db8:a:2::/64 => discard"}},
		{"rate shared by the pieces around the nested customer", func() string {
			return operator.startMitigation("--target", "203.0.113.64/26", "--match", "proto udp", "--rate", "10Mbps", "--lifetime", "10m")
		}, []string{"dst 203.0.113.96/27 proto udp => rate 10Mbps"}},
		{"rate shared by two pieces", func() string {
			return operator.startMitigation("--target", "203.0.113.16/28,203.0.113.48/28", "--match", "proto gre", "--rate", "10Mbps", "--lifetime", "10m")
		}, []string{"dst 203.0.113.16/28 proto gre => rate 5Mbps", "dst 203.0.113.48/28 proto gre => rate 5Mbps"}},
		{"ports and lengths IPv4", func() string {
			return operator.startMitigation("--target", "192.0.2.0/28", "--match", "proto tcp|udp dport 80|443|8000-8080 len 1000-1500", "--rate", "3Mbps", "--lifetime", "10m")
		}, []string{"dst 192.0.2.0/28 proto tcp|udp dport 80|443|8000-8080 len 1000-1500 => rate 3Mbps"}},
		{"ports and lengths IPv6", func() string {
			return operator.startMitigation("--target", "2001:db8:c:3::/64", "--match", "proto udp dport 443 len 1200-1500", "--rate", "8Mbps", "--lifetime", "10m")
		}, []string{"dst 2001:db8:c:3::/64 proto udp dport 443 len 1200-1500 => rate 8Mbps"}},
		{"flags, IPv4", func() string {
			return operator.startMitigation("--target", "192.0.2.16/28", "--match", "src 100.64.0.0/10 proto tcp tcp-flags syn&!ack", "--discard", "--lifetime", "10m")
		}, []string{"dst 192.0.2.16/28 src 100.64.0.0/10 proto tcp tcp-flags syn&!ack => discard"}},
	}
	var wanted []string
	ids := make([]string, len(steps))
	for i, s := range steps {
		ids[i] = s.do()
		wanted = append(wanted, s.rules...)
	}
	c.waitTables(wanted, c.members...)

	without := func(rules []string) {
		wanted = slices.DeleteFunc(wanted, func(w string) bool { return slices.Contains(rules, w) })
	}
	// An end signal removes the rules of the step "signal IPv4".
	detector.signal("end", "--attack", "dns4", "--seq", "2")
	without(steps[0].rules)
	c.waitTables(wanted, c.members...)

	// A withdrawal removes the rule of the step "destination only IPv4, around the link".
	operator.mustRun("mitigation", "withdraw", ids[2], "--reason", "over")
	without(steps[2].rules)
	c.waitTables(wanted, c.members...)

	short := operator.startMitigation("--target", "203.0.113.200", "--discard", "--lifetime", "10m")
	c.waitTables(append(slices.Clone(wanted), "dst 203.0.113.200/32 => discard"), c.members...)
	operator.mustRun("mitigation", "extend", short, "--lifetime", "1s", "--shorten", "--reason", "see it end")
	c.waitTables(wanted, c.members...) // the mitigation has expired

	operator.mustRun("mitigation", "withdraw-all", "--reason", "end of the test")
	c.waitTables(nil, c.members...)
	c.checkAnnouncedDestinations()
}

// checkAnnouncedDestinations applies checkDestinations to every rule that the witness router has
// ever received.
func (c *cluster) checkAnnouncedDestinations() {
	c.t.Helper()
	announced := 0
	for _, u := range c.witness.Updates() {
		for _, r := range u.Announced {
			announced++
			if err := checkDestinations(seenOf(r)); err != nil {
				c.t.Errorf("update %d: %v", u.Seq, err)
			}
		}
	}
	if announced == 0 {
		c.t.Error("the witness router recorded no announcement, want at least one")
	}
}

func seenOf(r receiver.Route) []routers.Seen { return []routers.Seen{{Rule: r.Rule, From: r.From}} }
