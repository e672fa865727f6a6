package bgp

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/wanted"
)

func prefixes(list ...string) []netip.Prefix {
	var out []netip.Prefix
	for _, s := range list {
		out = append(out, netip.MustParsePrefix(s))
	}
	return out
}

// TestRunFailsIfSafetyCheckAcceptsEveryRoute checks that the speaker does not start, and returns
// ErrGuardToothless, if its safety check accepts every route.
func TestRunFailsIfSafetyCheckAcceptsEveryRoute(t *testing.T) {
	s, err := New(Config{ASN: 1, RouterID: netip.MustParseAddr("192.0.2.1")}, Deps{Elapsed: func() wanted.Instant { return 1 }})
	if err != nil {
		t.Fatal(err)
	}
	err = s.run(context.Background(), func(*guard.Guard, wanted.Kind, flowspec.Match, *guard.UpstreamRequest) *guard.Refusal { return nil })
	if !errors.Is(err, guard.ErrGuardToothless) {
		t.Errorf("run = %v, want ErrGuardToothless", err)
	}
}

// TestNewRejectsInvalidConfig checks that New returns ErrConfig for a missing or invalid ASN,
// router ID, timer or clock.
func TestNewRejectsInvalidConfig(t *testing.T) {
	good := Config{ASN: 1, RouterID: netip.MustParseAddr("192.0.2.1")}
	elapsed := func() wanted.Instant { return 1 }
	for _, c := range []struct {
		name   string
		change func(*Config, *Deps)
	}{
		{"no ASN", func(c *Config, _ *Deps) { c.ASN = 0 }},
		{"no router id", func(c *Config, _ *Deps) { c.RouterID = netip.Addr{} }},
		{"IPv6 router id", func(c *Config, _ *Deps) { c.RouterID = netip.IPv6Loopback() }},
		{"hold time too short", func(c *Config, _ *Deps) { c.HoldTime = 1 }},
		{"negative stuck time", func(c *Config, _ *Deps) { c.StuckAfter = -1 }},
		{"negative reset time", func(c *Config, _ *Deps) { c.ResetAfter = -1 }},
		{"no clock", func(_ *Config, d *Deps) { d.Elapsed = nil }},
	} {
		t.Run(c.name, func(t *testing.T) {
			cfg, deps := good, Deps{Elapsed: elapsed}
			c.change(&cfg, &deps)
			if _, err := New(cfg, deps); !errors.Is(err, guard.ErrConfig) {
				t.Errorf("New = %v, want ErrConfig", err)
			}
		})
	}
}

// routesWithGroups returns routes that have only a key and groups. Each argument is a key followed
// by its groups, separated by spaces.
func routesWithGroups(words ...string) []*wanted.Route {
	var out []*wanted.Route
	for _, w := range words {
		f := strings.Fields(w)
		out = append(out, &wanted.Route{Key: flowspec.Key(f[0]), Groups: f[1:]})
	}
	return out
}

// withDiscardNextHops returns a function that gives a Set a single RTBH router with the given
// discard next hops.
func withDiscardNextHops(four, six string) func(*wanted.Set) {
	return func(w *wanted.Set) {
		r := wanted.Router{Name: "r", Address: netip.MustParseAddr("192.0.2.2"), ASN: 1, Carries: wanted.RTBH}
		if four != "" {
			r.DiscardIPv4 = netip.MustParseAddr(four)
		}
		if six != "" {
			r.DiscardIPv6 = netip.MustParseAddr(six)
		}
		w.Routers = []wanted.Router{r}
	}
}

// TestSetRejectsOutdatedAndInvalidRouteSets checks that Speaker.Set rejects unset, outdated and
// invalid Sets, and keeps the previous Set.
func TestSetRejectsOutdatedAndInvalidRouteSets(t *testing.T) {
	r := wanted.Router{Name: "r", Address: netip.MustParseAddr("192.0.2.2"), ASN: 1, Carries: wanted.FlowSpec}
	for _, c := range []struct {
		name   string
		change func(*wanted.Set)
		want   error
	}{
		{"unset", func(w *wanted.Set) { w.Revision = 0 }, ErrUnset},
		{"older", func(w *wanted.Set) { w.Revision = 4 }, ErrStale},
		{"router twice", func(w *wanted.Set) { w.Routers = []wanted.Router{r, r} }, guard.ErrInvalidSet},
		{"address twice", func(w *wanted.Set) { s := r; s.Name = "s"; w.Routers = []wanted.Router{r, s} }, guard.ErrInvalidSet},
		{"router without name", func(w *wanted.Set) { s := r; s.Name = ""; w.Routers = []wanted.Router{s} }, guard.ErrInvalidSet},
		{"router without address", func(w *wanted.Set) { s := r; s.Address = netip.Addr{}; w.Routers = []wanted.Router{s} }, guard.ErrInvalidSet},
		{"router without ASN", func(w *wanted.Set) { s := r; s.ASN = 0; w.Routers = []wanted.Router{s} }, guard.ErrInvalidSet},
		{"GTSM and multihop", func(w *wanted.Set) {
			s := r
			s.TTLSecurity, s.Multihop = true, 2
			w.Routers = []wanted.Router{s}
		}, guard.ErrInvalidSet},
		{"router that carries nothing", func(w *wanted.Set) { s := r; s.Carries = 0; w.Routers = []wanted.Router{s} }, guard.ErrInvalidSet},
		{"router that carries an unknown kind", func(w *wanted.Set) { s := r; s.Carries = 4; w.Routers = []wanted.Router{s} }, guard.ErrInvalidSet},
		{"one address for FlowSpec and RTBH", func(w *wanted.Set) {
			s := r
			s.Name, s.Carries = "s", wanted.RTBH
			w.Routers = []wanted.Router{r, s}
		}, guard.ErrInvalidSet},
		{"discard next hop of the other family", withDiscardNextHops("100::1", ""), guard.ErrInvalidSet},
		{"discard next hop of the other family in IPv6", withDiscardNextHops("", "192.0.2.66"), guard.ErrInvalidSet},
		{"unspecified discard next hop", withDiscardNextHops("0.0.0.0", ""), guard.ErrInvalidSet},
		{"unspecified discard next hop in IPv6", withDiscardNextHops("", "::"), guard.ErrInvalidSet},
		{"loopback as discard next hop", withDiscardNextHops("127.0.0.1", ""), guard.ErrInvalidSet},
		{"multicast as discard next hop", withDiscardNextHops("", "ff02::1"), guard.ErrInvalidSet},
		{"link-local discard next hop", withDiscardNextHops("", "fe80::1"), guard.ErrInvalidSet},
		{"mapped discard next hop", withDiscardNextHops("", "::ffff:192.0.2.66"), guard.ErrInvalidSet},
		{"discard next hop with a zone", withDiscardNextHops("", "2001:db8::1%eth0"), guard.ErrInvalidSet},
		{"ShortestRTBH above 32 in IPv4", func(w *wanted.Set) { w.ShortestRTBH.IPv4 = 33 }, guard.ErrInvalidSet},
		{"ShortestRTBH above 128 in IPv6", func(w *wanted.Set) { w.ShortestRTBH.IPv6 = 129 }, guard.ErrInvalidSet},
		{"negative budget", func(w *wanted.Set) { s := r; s.MaxRoutes = -1; w.Routers = []wanted.Router{s} }, guard.ErrInvalidSet},
		{"key twice for a group", func(w *wanted.Set) { w.Routes = routesWithGroups("x a", "y a", "x b c", "x c") }, guard.ErrInvalidSet},
		{"key twice for the first's group", func(w *wanted.Set) { w.Routes = routesWithGroups("x a", "x b", "x a") }, guard.ErrInvalidSet},
		{"zero protected prefix", func(w *wanted.Set) { w.Protected = []netip.Prefix{{}} }, guard.ErrInvalidSet},
		{"mapped official prefix", func(w *wanted.Set) { w.Official = prefixes("::ffff:10.0.0.0/104") }, guard.ErrInvalidSet},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, err := New(Config{ASN: 1, RouterID: netip.MustParseAddr("192.0.2.1")}, Deps{Elapsed: func() wanted.Instant { return 1 }})
			if err != nil {
				t.Fatal(err)
			}
			if err := s.Set(context.Background(), wanted.Set{Revision: 5}); err != nil {
				t.Fatal(err)
			}
			w := wanted.Set{Revision: 6}
			c.change(&w)
			if err := s.Set(context.Background(), w); !errors.Is(err, c.want) {
				t.Errorf("Set = %v, want %v", err, c.want)
			}
			if got := s.Status().Revision; got != 5 {
				t.Errorf("after the rejected Set: Status().Revision = %d, want 5", got)
			}
		})
	}
}
