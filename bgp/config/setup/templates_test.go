package setup

import (
	"math/rand/v2"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// randomConfig returns a Config in which each setting that a template tests has a random value.
func randomConfig(t testing.TB, r *rand.Rand) Config {
	coin := func() bool { return r.IntN(2) == 0 }
	c := twoUpstreamsConfig(t)
	c.Router.Name = pick(r, "edge1", "edge-2.fra", strings.Repeat("long", 14))
	c.Router.Address = address(pick(r, "192.0.2.11", "2001:db8::11"))
	c.Router.Carries = pick(r, wanted.FlowSpec, wanted.RTBH, wanted.Upstream)
	c.Router.IPv4 = coin()
	c.Router.IPv6 = !c.Router.IPv4 || coin()
	c.Router.Port = pick[uint16](r, 0, 1790)
	c.Router.Multihop = pick[uint8](r, 0, 4)
	c.Router.HoldTime = pick(r, 0, 90*time.Second)
	c.Router.TTLSecurity = coin()
	c.NodeASN = pick(r, c.NodeASN, 65010)
	c.Nodes[1].Address = pick(r, c.Nodes[1].Address, netip.Addr{})
	c.Secret = pick(r, "", "md5")
	c.Validates = coin()
	c.Again = coin()
	c.Provider = c.Router.Carries == wanted.FlowSpec && coin()
	c.MaxPrefix = pick(r, 100, 3000)
	c.Reflects = pick(r, 0, 2)
	c.Clients = some(r, reflectorConfig().Clients)
	c.Outside = some(r, []string{"ae10.100", "ae11"})
	c.Inside = pick(r, nil, []string{"ae12"})
	c.Official = some(r, append(c.Official, prefixes("198.51.100.9/32")...))
	c.Protected = some(r, c.Protected)
	first, second := &c.Upstreams[0], &c.Upstreams[1]
	first.Neighbours = some(r, []netip.Addr{address("198.51.100.1"), address("2001:db8:1::1")})
	first.Services[2].Tag = communities(t, pick(r, "65001:9003", "65001:1:9003"))[0]
	first.Services[2].Communities = some(r, communities(t, "64510:53", "ro:64510:1", "rt:65550:2", "64510:3:4"))
	first.Services = first.Services[r.IntN(3):]
	second.Diverts = pick(r, nil, nil, nil, prefixes("203.0.113.0/24"))
	c.Upstreams = c.Upstreams[:1+r.IntN(2)]
	if c.Router.Carries != wanted.Upstream {
		c.Upstreams = nil
	}
	return c
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// some returns a random subset of all.
func some[T any](r *rand.Rand, all []T) []T {
	return slices.DeleteFunc(all, func(T) bool { return r.IntN(2) == 0 })
}

// TestPropertyTemplatesAcceptAnyConfig runs the branches of the templates that the golden files do
// not reach, because the compiler cannot check them. No part of the templates' own syntax may
// remain in the output.
func TestPropertyTemplatesAcceptAnyConfig(t *testing.T) {
	leftover := regexp.MustCompile(`.*(@|\t|\\|##|%!|<no value>|<nil>).*`)
	r := rand.New(rand.NewPCG(1, 2))
	for range 25 {
		c := randomConfig(t, r)
		for _, f := range Formats() {
			if text, _ := Print(f, c); leftover.MatchString(text) {
				t.Fatalf("Print(%s, %+v) has the line %q", f, c, leftover.FindString(text))
			}
		}
	}
}
