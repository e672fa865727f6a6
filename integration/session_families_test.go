package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/integration/routers"
)

// The local addresses of the speakers in TestSessionsFollowRouterFamilyChanges. One speaker has its
// own address, and two share the other.
const (
	ownAddress    = "127.0.1.1"
	sharedAddress = "127.0.1.2"
)

// startDialingRouters starts FRR, BIRD and gobgpd with FlowSpec for the given families. The routers
// are not passive: they also try to connect to the speakers.
func startDialingRouters(t *testing.T, l *routers.Lab, families ...string) []*routers.Process {
	t.Helper()
	frr := "router bgp 65010\n bgp router-id 127.0.0.11\n no bgp ebgp-requires-policy\n no bgp default ipv4-unicast\n"
	bird := "router id 127.0.0.12;\nflow4 table ft4;\nflow6 table ft6;\nprotocol device {}\n"
	gobgpd := fmt.Sprintf("[global.config]\nas = 65010\nrouter-id = \"127.0.0.14\"\nport = %d\nlocal-address-list = [\"127.0.0.14\"]\n", routers.Port)
	for i, us := range []string{ownAddress, sharedAddress} {
		frr += fmt.Sprintf(" neighbor %[1]s remote-as 65001\n neighbor %[1]s disable-connected-check\n neighbor %[1]s timers connect 1\n", us)
		bird += fmt.Sprintf("protocol bgp p%d { local 127.0.0.12 port %d as 65010; neighbor %s port %d as 65001; multihop; strict bind on; connect delay time 1; connect retry time 1; error wait time 1, 5; ",
			i, routers.Port, us, 1001+i)
		gobgpd += fmt.Sprintf("[[neighbors]]\n[neighbors.config]\nneighbor-address = %q\npeer-as = 65001\n[neighbors.timers.config]\nconnect-retry = 1\n", us)
		for _, f := range families {
			frr += fmt.Sprintf(" address-family %s flowspec\n  neighbor %s activate\n exit-address-family\n", f, us)
			v := strings.TrimPrefix(f, "ipv")
			bird += fmt.Sprintf("flow%[1]s { table ft%[1]s; import all; export none; }; ", v)
			gobgpd += fmt.Sprintf("[[neighbors.afi-safis]]\n[neighbors.afi-safis.config]\nafi-safi-name = \"%s-flowspec\"\n", f)
		}
		bird += "}\n"
	}
	sockets := filepath.Join(l.Dir(), "frr")
	err := os.MkdirAll(sockets, 0o700)
	var out []*routers.Process
	for name, argv := range map[string][]string{
		"frr": {
			"/usr/lib/frr/bgpd", "-S", "-Z", "-n", "-p", fmt.Sprint(routers.Port), "-l", "127.0.0.11", "-f", writeFile(t, l, "bgpd.conf", frr),
			"-i", filepath.Join(sockets, "pid"), "--vty_socket", sockets, "-P", "0", "--log", "stdout",
		},
		"bird":   {"bird", "-f", "-c", writeFile(t, l, "bird.conf", bird), "-s", filepath.Join(l.Dir(), "bird.ctl")},
		"gobgpd": {"gobgpd", "-f", writeFile(t, l, "gobgpd.toml", gobgpd), "--pprof-disable", "--api-hosts", "127.0.0.14:50051"},
	} {
		p, failed := l.Start(name, argv...)
		out, err = append(out, p), errors.Join(err, failed)
	}
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// TestSessionsFollowRouterFamilyChanges checks that sessions are established with real routers that
// also try to connect. When a router restarts with other address families, the speaker must send
// only the rules of those families, and report the missing family. If two speakers share a local
// address, a session error must mention that address conflict.
func TestSessionsFollowRouterFamilyChanges(t *testing.T) {
	routers.Require(t)
	l := newLab(t, routers.NewLocal)
	all := startDialingRouters(t, l, "ipv4", "ipv6")
	start := time.Now()
	running, stop := context.WithCancel(context.Background())
	done := make(chan error, 3)
	var speakers []*bgp.Speaker
	defer func() {
		stop()
		for range speakers {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
	}()
	set := wanted.Set{Revision: 1, LeaseUntil: 1 << 62, Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24"), netip.MustParsePrefix("2001:db8::/32")}}
	for _, rule := range parseRules(t, []string{"dst 203.0.113.9/32 => discard", "dst 2001:db8::9/128 => discard"}) {
		set.Routes = append(set.Routes, &wanted.Route{Kind: wanted.FlowSpec, Rule: rule, Key: rule.Match.Key(), NotAfter: 1 << 62, Groups: []string{"edge"}})
	}
	for name, last := range map[string]byte{"frr": 11, "bird": 12, "gobgpd": 14} {
		set.Routers = append(set.Routers, wanted.Router{
			Name: name, Address: netip.AddrFrom4([4]byte{127, 0, 0, last}), Port: routers.Port, ASN: flowspec.ASN(65010),
			Group: "edge", Carries: wanted.FlowSpec, IPv4: true, IPv6: true, MaxRoutes: 100,
		})
	}
	for i, from := range []string{ownAddress, sharedAddress, sharedAddress} {
		s, err := bgp.New(bgp.Config{
			ASN: 65001, RouterID: netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)}), LocalAddress: netip.MustParseAddr(from), RestartTime: bgp.MaxRestartTime,
		}, bgp.Deps{Elapsed: func() wanted.Instant { return wanted.Instant(time.Since(start)) + 1 }})
		if err != nil {
			t.Fatal(err)
		}
		speakers = append(speakers, s)
		go func() { done <- s.Run(running) }()
		if err := s.Set(t.Context(), set); err != nil {
			t.Fatal(err)
		}
	}
	// carry waits until each session of the speaker at ownAddress is established with exactly the
	// given families, has sent one rule per family, and reports any other family as lacking.
	carry := func(what string, families ...flowspec.Family) {
		t.Helper()
		eventually(t, what, func(context.Context) error {
			for _, s := range speakers[0].Status().Sessions {
				if s.State != wanted.SessionEstablished || !slices.Equal(s.Families, families) || s.Sent != len(families) || len(s.Lacking()) != 2-len(families) {
					return fmt.Errorf("%s is %s with the families %v and %d rules sent (last error %q); want established with %v, one rule per family, and any other family reported as lacking", s.Router.Name, s.State, s.Families, s.Sent, s.LastError, families)
				}
			}
			return nil
		})
	}
	carry("the sessions carry both families", flowspec.IPv4, flowspec.IPv6)
	eventually(t, "the speakers that share an address report the conflict", func(context.Context) error {
		for i := range set.Routers {
			var said []string
			for _, s := range speakers[1:] {
				said = append(said, s.Status().Sessions[i].LastError)
			}
			if !strings.Contains(strings.Join(said, " "), "this node's address") {
				return fmt.Errorf("%s: the last errors are %q, want one that contains \"this node's address\"", speakers[1].Status().Sessions[i].Router.Name, said)
			}
		}
		return nil
	})
	for _, families := range [][]flowspec.Family{{flowspec.IPv4}, {flowspec.IPv6}, {flowspec.IPv4, flowspec.IPv6}} {
		var names []string
		for _, f := range families {
			names = append(names, strings.ToLower(f.String()))
		}
		for _, p := range all {
			p.Kill()
		}
		all = startDialingRouters(t, l, names...)
		carry("the routers come back with "+strings.Join(names, " and "), families...)
	}
}
