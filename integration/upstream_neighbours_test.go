package integration_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/integration/routers"
)

// describeRoute returns "PREFIX discards" or "PREFIX forwards".
func describeRoute(prefix string, discards bool) string {
	if discards {
		return prefix + " discards"
	}
	return prefix + " forwards"
}

// neighbourTables reads the tables of an edge router's neighbours. It returns the routes by
// neighbour name, each in the form "PREFIX discards|forwards COMMUNITIES med MED".
type neighbourTables func(context.Context) (map[string][]string, error)

// waitRoutes waits until the neighbours have exactly the routes in want.
func (h neighbourTables) waitRoutes(t *testing.T, what string, want map[string][]string) {
	t.Helper()
	eventually(t, what, func(ctx context.Context) error {
		got, err := h(ctx)
		if err != nil {
			return err
		}
		if d := cmp.Diff(want, got); d != "" {
			return errors.New("routes by neighbour (-want +got):\n" + d)
		}
		return nil
	})
}

// birdNeighbours configures BIRD as two providers and a peer, each with its own table per family.
// The providers discard traffic for routes with their blackhole community. They also accept all
// other routes, so that leaks are visible.
const birdNeighbours = `
ipv4 table t_transit_a; ipv4 table t_transit_b; ipv4 table t_peer;
ipv6 table t_transit_a6; ipv6 table t_transit_b6; ipv6 table t_peer6;
filter asked { if (65535, 666) ~ bgp_community || (64520, 666) ~ bgp_community then dest = RTD_BLACKHOLE; accept; }
template bgp neighbour { multihop; strict bind on; connect delay time 1; error wait time 1, 5; }
protocol bgp transit_a from neighbour { local 127.0.0.21 port 1790 as 64510; neighbor 127.0.0.11 port 1790 as 65010; ipv4 { table t_transit_a; import filter asked; export none; }; ipv6 { table t_transit_a6; import filter asked; export none; }; }
protocol bgp transit_b from neighbour { local 127.0.0.22 port 1790 as 64520; neighbor 127.0.0.12 port 1790 as 65010; ipv4 { table t_transit_b; import filter asked; export none; }; ipv6 { table t_transit_b6; import filter asked; export none; }; }
protocol bgp peer from neighbour { local 127.0.0.23 port 1790 as 64530; neighbor 127.0.0.13 port 1790 as 65010; ipv4 { table t_peer; import all; export none; }; ipv6 { table t_peer6; import all; export none; }; }
`

// birdTables returns a reader for the tables of birdNeighbours.
func birdTables(l *routers.Lab) neighbourTables {
	return func(ctx context.Context) (map[string][]string, error) {
		out := map[string][]string{}
		for _, name := range []string{"transit-a", "transit-b", "peer"} {
			text := ""
			for _, family := range []string{"", "6"} {
				r, err := l.Run(ctx, nil, "birdc", "-r", "-s", filepath.Join(l.Dir(), "bird.ctl"), "show route all table t_"+strings.ReplaceAll(name, "-", "_")+family)
				if err != nil {
					return nil, err
				}
				text += r.Stdout
			}
			prefix, communities, med := "", "", ""
			flush := func() {
				if prefix != "" {
					out[name] = append(out[name], fmt.Sprintf("%s%s med %s", prefix, communities, med))
				}
				communities = ""
			}
			for line := range strings.Lines(text) {
				words := strings.Fields(line)
				if len(words) < 2 {
					continue
				}
				if p, err := netip.ParsePrefix(words[0]); err == nil {
					flush()
					prefix = describeRoute(p.String(), words[1] == "blackhole")
				}
				switch words[0] {
				case "BGP.med:":
					med = words[1]
				case "BGP.community:", "BGP.large_community:", "BGP.ext_community:":
					communities += " " + strings.NewReplacer("(", "", ",", ":", ")", " ").Replace(strings.Join(words[1:], ""))
					communities = strings.TrimSuffix(communities, " ")
				}
			}
			flush()
			slices.Sort(out[name])
		}
		return out, nil
	}
}

// withdrawnFromBIRD returns the number of withdrawals that each provider of birdNeighbours has
// accepted since it started, including routes that were announced again.
func withdrawnFromBIRD(ctx context.Context, t *testing.T, l *routers.Lab) map[string]int {
	t.Helper()
	out := map[string]int{}
	for _, name := range []string{"transit_a", "transit_b"} {
		r, err := l.Run(ctx, nil, "birdc", "-r", "-s", filepath.Join(l.Dir(), "bird.ctl"), "show protocols all "+name)
		if err != nil {
			t.Fatal(err)
		}
		_, text, ok := strings.Cut(r.Stdout, "Import withdraws:")
		for ; ok; _, text, ok = strings.Cut(text, "Import withdraws:") { // once per family
			line, _, _ := strings.Cut(text, "\n")
			words := strings.Fields(line) // received, rejected, filtered, ignored, accepted
			n, err := strconv.Atoi(words[len(words)-1])
			if err != nil {
				t.Fatalf("cannot parse BIRD's withdrawal counters %q: %v", line, err)
			}
			out[name] += n
		}
		if _, ok := out[name]; !ok {
			t.Fatalf("BIRD shows no withdrawal counters for %s:\n%s", name, r.Stdout)
		}
	}
	return out
}

// frrNeighbours configures FRR as the same two providers and peer. It marks discarded routes with
// the next hop 192.0.2.99 or 100::99. The edge router uses a different address for each session,
// because FRR identifies neighbours by address.
const frrNeighbours = `
bgp community-list standard blackhole permit blackhole
bgp community-list standard blackhole permit 64520:666
route-map all permit 10
 match community blackhole
 set ip next-hop 192.0.2.99
 set ipv6 next-hop global 100::99
exit
route-map all permit 20
exit
router bgp 64510
 neighbor 127.0.0.12 remote-as 65010
 neighbor 127.0.0.13 remote-as 65010
 neighbor 127.0.0.13 local-as 64520 no-prepend replace-as
 neighbor 127.0.0.14 remote-as 65010
 neighbor 127.0.0.14 local-as 64530 no-prepend replace-as
 neighbor 127.0.0.12 passive
 neighbor 127.0.0.13 passive
 neighbor 127.0.0.14 passive
 neighbor 127.0.0.12 disable-connected-check
 neighbor 127.0.0.13 disable-connected-check
 neighbor 127.0.0.14 disable-connected-check
 address-family ipv4 unicast
  neighbor 127.0.0.12 route-map all in
  neighbor 127.0.0.13 route-map all in
  neighbor 127.0.0.14 route-map all in
 exit-address-family
 address-family ipv6 unicast
  neighbor 127.0.0.12 activate
  neighbor 127.0.0.13 activate
  neighbor 127.0.0.14 activate
  neighbor 127.0.0.12 route-map all in
  neighbor 127.0.0.13 route-map all in
  neighbor 127.0.0.14 route-map all in
 exit-address-family
exit
`

// frrTables returns a reader for the tables of frrNeighbours.
func frrTables(l *routers.Lab) neighbourTables {
	names := map[string]string{"127.0.0.12": "transit-a", "127.0.0.13": "transit-b", "127.0.0.14": "peer"}
	show := func(ctx context.Context, what string, into any) error {
		r, err := l.Run(ctx, nil, "vtysh", "--vty_socket", filepath.Join(l.Dir(), "frr"), "-d", "bgpd", "-c", "show bgp "+what+" json")
		if err != nil {
			return err
		}
		return json.Unmarshal([]byte(r.Stdout), into)
	}
	return func(ctx context.Context) (map[string][]string, error) {
		var table struct {
			// Both families are decoded into this map.
			Routes map[string]json.RawMessage `json:"routes"`
		}
		if err := errors.Join(show(ctx, "ipv4 unicast", &table), show(ctx, "ipv6 unicast", &table)); err != nil {
			return nil, err
		}
		out := map[string][]string{}
		type list struct {
			Text string `json:"string"`
		}
		for prefix := range table.Routes {
			var route struct {
				Paths []struct {
					MED       uint32 `json:"metric"`
					Community list   `json:"community"`
					Large     list   `json:"largeCommunity"`
					Extended  list   `json:"extendedCommunity"`
					Peer      struct {
						ID string `json:"peerId"`
					} `json:"peer"`
					NextHops []struct {
						IP string `json:"ip"`
					} `json:"nexthops"`
				} `json:"paths"`
			}
			family := "ipv4 unicast "
			if strings.Contains(prefix, ":") {
				family = "ipv6 unicast "
			}
			if err := show(ctx, family+prefix, &route); err != nil {
				return nil, err
			}
			for _, p := range route.Paths {
				all := describeRoute(prefix, len(p.NextHops) == 1 && slices.Contains([]string{"192.0.2.99", "100::99"}, p.NextHops[0].IP))
				standard := strings.Replace(p.Community.Text, "blackhole no-export", "65535:666", 1) // FRR adds NO_EXPORT to BLACKHOLE
				for c := range strings.FieldsSeq(strings.Join([]string{standard, p.Extended.Text, p.Large.Text}, " ")) {
					all += " " + strings.Replace(c, "RT:", "rt:", 1)
				}
				name := names[p.Peer.ID]
				out[name] = append(out[name], fmt.Sprintf("%s med %d", all, p.MED))
			}
		}
		for _, heard := range out {
			slices.Sort(heard)
		}
		return out, nil
	}
}

// providerRoute is a route as a provider receives it.
type providerRoute struct {
	prefix      netip.Prefix
	communities string // standard, large and extended
}

// parseBIRDRoutes parses the output of BIRD's "show route all", in which each prefix is followed by
// lines with its attributes.
func parseBIRDRoutes(text string) ([]providerRoute, error) {
	var out []providerRoute
	for line := range strings.Lines(text) {
		if p, err := netip.ParsePrefix(strings.Fields(line + " -")[0]); err == nil {
			out = append(out, providerRoute{prefix: p})
			continue
		}
		name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		switch name {
		case "BGP.community", "BGP.large_community", "BGP.ext_community":
			if len(out) == 0 {
				return nil, errors.New("cannot read a community without a route")
			}
			out[len(out)-1].communities += value
		}
	}
	return out, nil
}
