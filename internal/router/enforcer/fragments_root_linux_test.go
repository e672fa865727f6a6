//go:build root

package enforcer_test

import (
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/netns"
	"github.com/tidegate/tidegate/internal/router/enforcer"
	"github.com/tidegate/tidegate/internal/router/qualify/qualifytest"
)

func ruleSet(t testing.TB, texts ...string) flowspec.RuleSet {
	t.Helper()
	var rules []flowspec.Rule
	for _, text := range texts {
		r, err := flowspec.ParseRule(text)
		must(t, err)
		rules = append(rules, r)
	}
	set, err := flowspec.NewRuleSet(rules)
	must(t, err)
	return set
}

// firewallLab is a router with the production firewall between two hosts that use ordinary sockets.
type firewallLab struct {
	t                          *testing.T
	internet, router, customer *netns.Namespace
	table                      *enforcer.Table
}

// newFirewallLab returns a lab whose router enforces the given rules. The prefixes 198.18.90.0/24
// and 2001:db8:90::/48 are configured as untracked.
func newFirewallLab(t *testing.T, rules ...string) *firewallLab {
	t.Helper()
	routers.Require(t)
	open := func() *netns.Namespace {
		ns, err := netns.New()
		must(t, err)
		t.Cleanup(func() { must(t, ns.Close()) })
		return ns
	}
	untracked := []netip.Prefix{netip.MustParsePrefix("198.18.90.0/24"), netip.MustParsePrefix("2001:db8:90::/48")}
	b := &firewallLab{t, open(), open(), open(), enforcer.NewLeasedTable("tidegate", []string{"front"}, time.Minute, untracked...)}
	qualifytest.Connect(t, b.internet, b.router, b.customer)
	mustRun(t, "ip", "netns", "exec", b.router.Name(), productionFiles+".sh", "front", "100")
	must(t, b.internet.Batch("route add 198.18.0.0/16 via "+qualifytest.Router, "route add 2001:db8::/32 via 2001:db8:1::1"))
	must(t, b.router.Batch("route add 198.18.0.0/16 via 198.51.100.2", "route add 2001:db8::/32 via 2001:db8:2::2"))
	plan := enforcer.Compile(ruleSet(t, rules...), nil)
	must(t, b.router.Do(func() error {
		_, err := b.table.Program(&plan)
		return err
	}))
	return b
}

func (b *firewallLab) socket(ns *netns.Namespace, port int) (conn *net.UDPConn) {
	b.t.Helper()
	must(b.t, ns.Do(func() (err error) {
		conn, err = net.ListenUDP("udp", &net.UDPAddr{Port: port})
		return err
	}))
	b.t.Cleanup(func() { must(b.t, conn.Close()) })
	return conn
}

// TestFragmentFloodSparesOtherHosts sends a 16 MB flood in which a rule drops some fragments of
// each datagram. It checks that fragmented datagrams still reach two other hosts: one whose rules
// cannot drop them, and one behind NAT whose rule matches no traffic.
func TestFragmentFloodSparesOtherHosts(t *testing.T) {
	for name, tt := range map[string]struct{ victims, rule string }{
		"first fragments":      {"198.18.0.1/32", "proto udp sport 53 => discard"},
		"nothing is tracked":   {"198.18.0.1/32", "proto udp sport 53 => discard"},
		"later fragments":      {"198.18.0.1/32", "frag any:is-fragment => discard"},
		"a limit":              {"198.18.0.1/32", "frag any:last-fragment => rate 1Mbps"},
		"the router's address": {"192.0.2.1/32", "proto udp sport 53 => discard"},
		"a carpet":             {"198.18.0.0/20", "frag any:last-fragment => discard"},
		"a wide carpet":        {"198.18.0.0/18", "frag any:last-fragment => discard"},
		"IPv6":                 {"2001:db8:a::1/128", "proto udp sport 53 => rate 1Mbps"},
		"an IPv6 carpet":       {"2001:db8:a::/64", "frag any:last-fragment => discard"},
	} {
		t.Run(name, func(t *testing.T) {
			victims := netip.MustParsePrefix(tt.victims)
			// The first of the other hosts is reached directly, and the second through NAT.
			others := []string{"198.51.100.2", "198.18.80.1"}
			if victims.Addr().Is6() {
				others = []string{"2001:db8:2::2", "2001:db8:80::1"}
			}
			b := newFirewallLab(t, "dst "+tt.victims+" "+tt.rule, "dst "+others[1]+" proto udp sport 123 => discard",
				"dst "+others[0]+" proto tcp => discard", "dst "+others[0]+" proto udp => mark 8")
			if name == "nothing is tracked" {
				const raw = "table inet raw { chain pre { type filter hook prerouting priority raw; notrack; }; " +
					"chain out { type filter hook output priority raw; notrack; }; }"
				mustRun(t, "ip", "netns", "exec", b.router.Name(), "nft", raw)
				mustRun(t, "ip", "netns", "exec", b.router.Name(), "nft", "add rule inet firewall forward ct state untracked accept")
				others = others[:1] // NAT needs tracking
			}
			attacker := b.socket(b.internet, 53)
			sender := b.socket(b.internet, 4500)
			receiver := b.socket(b.customer, 4500)
			datagram := make([]byte, 4000)
			wantArrival := func(when string) {
				for _, to := range others {
					_, err := sender.WriteToUDPAddrPort(datagram, netip.AddrPortFrom(netip.MustParseAddr(to), 4500))
					must(t, err)
					must(t, receiver.SetReadDeadline(time.Now().Add(5*time.Second)))
					if _, err := receiver.Read(datagram); err != nil {
						t.Fatalf("%s the flood: a fragmented datagram to %s did not arrive: %v", when, to, err)
					}
				}
			}
			wantArrival("before")
			must(t, b.router.Do(b.table.Maintain))
			victim := victims.Addr()
			for range 4000 {
				_, err := attacker.WriteToUDPAddrPort(datagram, netip.AddrPortFrom(victim, 9))
				must(t, err)
				for range 4 { // advance by 4, so that 4000 datagrams cover a /18
					if victims.Contains(victim.Next()) {
						victim = victim.Next()
					}
				}
			}
			if victims.Bits() < 19 {
				// The manual documents this limitation for more than 32 networks.
				others = others[:1]
			}
			wantArrival("after")
		})
	}
}

// TestFragmentsDoNotEvadeTheFirewall checks that, after a rule has dropped a fragment, other
// fragments to the victim pass only if that does not bypass the firewall.
func TestFragmentsDoNotEvadeTheFirewall(t *testing.T) {
	const (
		input    = "chain in { type filter hook input priority 0; ct state invalid drop; }; "
		forward  = "chain through { type filter hook forward priority 0; "
		stateful = forward + "udp dport 4500 udp length > 100 ct state new drop; }"
	)
	hosts := []string{"198.18.0.1", "2001:db8:a::1"}
	for name, tt := range map[string]struct {
		firewall string
		victims  []string
		passes   bool
	}{
		"a stateful filter":       {stateful, hosts, false},
		"a filter in prerouting":  {strings.Replace(stateful, "forward", "prerouting", 1), hosts, false},
		"an untracked prefix":     {stateful, []string{"198.18.90.1", "2001:db8:90::1"}, true},
		"a stateless filter":      {forward + "udp dport 161 drop; }", hosts, true},
		"a filter for the router": {input + forward + "}", hosts, true},
	} {
		for _, victim := range tt.victims {
			t.Run(name+" "+victim, func(t *testing.T) {
				b := newFirewallLab(t, "dst "+victim+" proto udp sport 53 => discard")
				must(t, b.customer.Batch("address add "+victim+" dev lo"))
				mustRun(t, "ip", "netns", "exec", b.router.Name(), "nft", "delete table inet firewall")
				must(t, b.router.Do(b.table.Maintain))
				mustRun(t, "ip", "netns", "exec", b.router.Name(), "nft", "table inet firewall { "+tt.firewall+"; }")
				attacker := b.socket(b.internet, 53)
				sender := b.socket(b.internet, 4500)
				receiver := b.socket(b.customer, 4500)
				const small, fragmented = 10, 4000
				send := func(from *net.UDPConn, size int) {
					_, err := from.WriteToUDPAddrPort(make([]byte, size), netip.AddrPortFrom(netip.MustParseAddr(victim), 4500))
					must(t, err)
				}
				receive := func() int {
					must(t, receiver.SetReadDeadline(time.Now().Add(5*time.Second)))
					size, err := receiver.Read(make([]byte, fragmented))
					must(t, err)
					return size
				}
				send(sender, small)
				receive()
				must(t, b.router.Do(b.table.Maintain))

				// The rule drops the attacker's first fragment. The small datagram always passes,
				// so it is the first to arrive exactly if the sender's fragmented datagram was
				// dropped.
				send(attacker, fragmented)
				send(sender, fragmented)
				send(sender, small)
				if passed := receive() == fragmented; passed != tt.passes {
					t.Errorf("fragmented datagram delivered = %t, want %t", passed, tt.passes)
				}
			})
		}
	}
}
