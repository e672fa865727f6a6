//go:build slow

package integration_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/cli/client"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// upstreamDocuments defines two providers, an edge router that exports to them, and a witness
// router that records the nodes' announcements. The second provider accepts only 25 routes.
const upstreamDocuments = `
---
kind: Router
name: edge1-upstream
address: 127.0.0.12
port: 1790
asn: 65001
carries: upstream
discard_ipv4: 192.0.2.66
discard_ipv6: 100::1
max_prefix: 1000
---
kind: Router
name: witness
address: 127.0.0.15
port: 1790
asn: 65001
carries: upstream
discard_ipv4: 192.0.2.66
discard_ipv6: 100::1
max_prefix: 1000
---
kind: Upstream
name: transit-a
asn: 64510
routers: [{router: edge1-upstream, neighbour: 127.0.0.21}, {router: witness}]
capacity: 100Gbps
tag: "65001:9001"
communities: ["65535:666"]
---
kind: Upstream
name: transit-b
asn: 64520
routers: [{router: edge1-upstream, neighbour: 127.0.0.22}, {router: witness}]
capacity: 40Gbps
tag: "65001:9002"
communities: ["64520:1:666"]
max_routes: 25
`

// edgeOperatorConfig is the operator's addition to the output of `tidegate router setup`: the
// sessions with the providers, and the filter calls that the output asks for.
const edgeOperatorConfig = `
filter to_a { tidegate_edge1_upstream_to_transit_a(); accept; }
filter to_b { tidegate_edge1_upstream_to_transit_b(); accept; }
template bgp provider { strict bind on; multihop; connect delay time 1; connect retry time 1; error wait time 1, 5; }
protocol bgp a from provider {
  local 127.0.0.12 port 1790 as 65001; neighbor 127.0.0.21 port 1790 as 64510;
  ipv4 { import none; export filter to_a; };
  ipv6 { import none; export filter to_a; next hop address 2001:db8:ffff::12; };
}
protocol bgp b from provider {
  local 127.0.0.13 port 1790 as 65001; neighbor 127.0.0.22 port 1790 as 64520;
  ipv4 { import none; export filter to_b; };
  ipv6 { import none; export filter to_b; next hop address 2001:db8:ffff::12; };
}
`

// providersConfig configures BIRD as both providers. They accept every route, so that wrong ones
// are visible. BIRD allows only one session per neighbour address, so the edge router uses two
// addresses.
const providersConfig = `router id 127.0.0.21;
protocol device {}
ipv4 table a4; ipv6 table a6; ipv4 table b4; ipv6 table b6;
template bgp customer { strict bind on; passive on; multihop; error wait time 1, 5; }
protocol bgp a from customer {
  local 127.0.0.21 port 1790 as 64510; neighbor 127.0.0.12 as 65001;
  ipv4 { table a4; import all; export none; };
  ipv6 { table a6; import all; export none; };
}
protocol bgp b from customer {
  local 127.0.0.22 port 1790 as 64520; neighbor 127.0.0.13 as 65001;
  ipv4 { table b4; import all; export none; };
  ipv6 { table b6; import all; export none; };
}
`

// acceptedRequest is the model's record of an accepted blackhole request.
type acceptedRequest struct {
	addresses []netip.Addr
	providers []string
	until     time.Time
}

// propagationSlack is the tolerance around a request's expiry, within which a provider on a busy
// machine may or may not have the route.
const propagationSlack = 2 * time.Second

// maxWithdrawDelay is how long a route may outlive its request. A route that is seen later than
// that fails the test immediately.
const maxWithdrawDelay = 5 * time.Second

// provider holds the test's own expectations for a provider, independent of tidegate's output.
type provider struct {
	name, tables string
	communities  string // as BIRD shows them
	tag          uint32 // the community that marks the nodes' routes for this provider
	maxRoutes    int
}

func providers() []provider {
	return []provider{{"transit-a", "a", "(65535,666)", 65001<<16 | 9001, 1000}, {"transit-b", "b", "(64520, 1, 666)", 65001<<16 | 9002, 25}}
}

// upstreamModel sends random blackhole requests to a cluster, and tracks which routes the two
// providers should have.
type upstreamModel struct {
	*cluster
	r        *rand.Rand
	operator *client.Client
	live     map[string]*acceptedRequest
	links    []netip.Prefix // the links that the test has added
	outcomes map[string]int
	requests int
}

// TestProvidersGetOnlyAcceptedBlackholes sends 1,000 random upstream blackhole requests, extensions
// and withdrawals to a cluster. BIRD runs as the edge router and as two providers. The targets
// include customer addresses, link addresses, foreign addresses and whole prefixes. After each
// batch, the providers must have exactly the accepted, unexpired host routes. Finally all nodes but
// one are killed, and the remaining routes must still expire.
func TestProvidersGetOnlyAcceptedBlackholes(t *testing.T) {
	c := newCluster(t)
	a := &upstreamModel{cluster: c, r: rand.New(rand.NewPCG(9, 20261221)), live: map[string]*acceptedRequest{}, outcomes: map[string]int{}}
	c.startNodes("in-process")
	admin := c.as("admin")
	admin.mustRun("apply", "-f", c.write("inventory.yaml", inventory+upstreamDocuments), "--reason", "first inventory")
	printed := removeShutdown(t, admin.mustRun("router", "setup", "edge1-upstream", "--format", "bird"), "disabled yes;")
	a.startRouters("router id 127.0.0.12;\nprotocol device {}\n" + printed + edgeOperatorConfig)
	var err error
	a.operator, err = client.New(client.Config{
		Servers: []string{c.members[0].api, c.members[1].api, c.members[2].api}, TLSDir: filepath.Join(c.lab.Dir(), "operator"), RetryFor: waitTimeout, Dial: c.lab.Namespace().Dial,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = a.operator.Close() })

	const batches, orders = 20, 50
	for i := range batches {
		switch i % 5 {
		case 2: // reset the providers' sessions, as a saturated link would
			a.birdc("providers", "restart all")
		case 4:
			a.addLinkOnBlackholedAddress()
		}
		for range orders {
			a.randomRequest(10*time.Second, time.Hour)
			a.checkInvariants()
		}
		a.waitConverged(fmt.Sprintf("batch %d", i+1))
	}
	t.Logf("answers: %v", a.outcomes)
	for _, code := range []string{"mitigated", "already active", "refused", "withdrawn", "extended"} {
		if a.outcomes[code] < 10 {
			t.Errorf("%d requests had the outcome %q, want at least 10 for meaningful coverage", a.outcomes[code], code)
		}
	}

	// Leave only short-lived requests. They must expire on their own, because one node of three has
	// no quorum to withdraw them.
	admin.mustRun("mitigation", "withdraw-all", "--reason", "the last ones live shortly")
	for _, order := range a.live {
		order.until = time.Now()
	}
	for range orders {
		a.randomRequest(15*time.Second, 25*time.Second)
		a.checkInvariants()
	}
	a.waitConverged("the last requests")
	leader := c.leader()
	survivor := remaining(c.members, leader)[0]
	for _, m := range remaining(c.members, survivor) {
		m.process.Kill()
	}
	a.waitConverged("with one node left")
	if len(a.expected(providers()[0], time.Now())) == 0 {
		t.Error("no request for transit-a is active after the kills, want at least one to observe its expiry")
	}
	eventually(t, "all routes have expired", func(context.Context) error {
		for _, p := range providers() {
			if got := slices.Concat(a.providerRoutes(p), a.announced(p)); len(got) > 0 {
				return fmt.Errorf("%s has %v, want no route", p.name, got)
			}
		}
		return nil
	})
}

// startRouters starts the edge router with the given configuration, the providers and the witness
// router.
func (a *upstreamModel) startRouters(edge string) {
	a.t.Helper()
	for name, text := range map[string]string{"edge": edge, "providers": providersConfig} {
		if _, err := a.lab.Start(name, "bird", "-f", "-c", a.write(name+".conf", text), "-s", filepath.Join(a.lab.Dir(), name+".ctl")); err != nil {
			a.t.Fatal(err)
		}
	}
	at := netip.AddrFrom4([4]byte{127, 0, 0, 15})
	err := a.lab.Namespace().Do(func() (err error) {
		a.witness, err = receiver.NewRouter(receiver.Config{
			Addr: netip.AddrPortFrom(at, routers.Port), ASN: nodeASN, RouterID: at, Unicast: []flowspec.Family{flowspec.IPv4, flowspec.IPv6},
		})
		return err
	})
	if err != nil {
		a.t.Fatal(err)
	}
	runWitness(a.t, a.witness)
	a.t.Cleanup(func() {
		if a.t.Failed() {
			for _, name := range []string{"edge", "providers"} {
				a.t.Log(name, a.birdc(name, "show protocols all"), a.birdc(name, "show route all"))
			}
		}
	})
}

// randomRequest sends one random request. Most start a blackhole, and the others withdraw or extend
// an active one.
func (a *upstreamModel) randomRequest(shortest, longest time.Duration) {
	a.t.Helper()
	ctx, cancel := context.WithTimeout(a.t.Context(), waitTimeout)
	defer cancel()
	life := shortest + time.Duration(a.r.Int64N(int64(longest-shortest)))
	if a.r.IntN(4) == 0 { // a quarter get the longest lifetime, and the others a short one
		life = longest
	} else {
		life = min(life, shortest+10*time.Second)
	}
	a.requests++
	request, id := fmt.Sprint("order-", a.requests), ""
	for _, one := range slices.Sorted(maps.Keys(a.live)) {
		if a.live[one].until.After(time.Now().Add(propagationSlack)) && a.r.IntN(4) == 0 {
			id = one
		}
	}
	switch n := a.r.IntN(10); {
	case n == 0 && id != "":
		if _, err := a.operator.Mitigations.Withdraw(ctx, &pb.WithdrawRequest{Id: id, Reason: "test", RequestId: request}); err != nil {
			a.t.Fatalf("cannot withdraw %s: %v", id, err)
		}
		a.live[id].until = time.Now()
		a.outcomes["withdrawn"]++
	case n == 1 && id != "":
		r, err := a.operator.Mitigations.Extend(ctx, &pb.ExtendRequest{Id: id, Lifetime: durationpb.New(life), Shorten: true, Reason: "test", RequestId: request})
		if err != nil {
			a.t.Fatalf("cannot extend %s: %v", id, err)
		}
		a.live[id].until = r.GetMitigation().GetExpires().AsTime()
		a.outcomes["extended"]++
	default:
		a.requestBlackhole(ctx, request, life)
	}
}

// requestBlackhole asks one provider, both providers or an unknown provider to discard a random
// target, and records the outcome.
func (a *upstreamModel) requestBlackhole(ctx context.Context, request string, life time.Duration) {
	a.t.Helper()
	target := a.randomTarget()
	from := [][]string{{"transit-a"}, {"transit-a"}, {"transit-b"}, {"transit-a", "transit-b"}, {"transit-z"}}[a.r.IntN(5)]
	r, err := a.operator.Mitigations.Start(ctx, &pb.StartRequest{
		Targets: []string{target.String()}, Action: &pb.Action{Upstream: strings.Join(from, ",")}, Lifetime: durationpb.New(life), Reason: "test", RequestId: request,
	})
	switch {
	case err != nil && ctx.Err() != nil:
		a.t.Fatalf("Start timed out: %v", err)
	case err != nil:
		a.outcomes["refused"]++
	case r.GetVerdict().GetKind() == pb.VerdictKind_VERDICT_KIND_MITIGATED:
		a.outcomes["mitigated"]++
		a.live[r.GetMitigation().GetId()] = &acceptedRequest{addresses: a.permitted(target), providers: from, until: r.GetMitigation().GetExpires().AsTime()}
	case r.GetVerdict().GetKind() == pb.VerdictKind_VERDICT_KIND_MERGED:
		a.outcomes["already active"]++
	default:
		a.t.Errorf("Start(%s) returned the verdict %v, want mitigated or merged", target, r.GetVerdict())
	}
}

// randomTarget returns a random target. Most are customer addresses, and the others are partly or
// wholly forbidden.
func (a *upstreamModel) randomTarget() netip.Prefix {
	host := func(text string, among int) netip.Prefix {
		at := netip.MustParseAddr(text)
		for range a.r.IntN(among) {
			at = at.Next()
		}
		return netip.PrefixFrom(at, at.BitLen())
	}
	switch a.r.IntN(12) {
	case 0:
		return host("203.0.113.4", 4) // a link
	case 1:
		return host("198.51.100.0", 16) // a block of links
	case 2:
		return host("8.8.8.0", 9) // belongs to no customer
	case 3:
		return netip.MustParsePrefix("203.0.113.0/24")
	case 4:
		return netip.MustParsePrefix([]string{"203.0.113.0/29", "203.0.113.32/30"}[a.r.IntN(2)])
	case 5:
		return host("2001:db8:a:ffff::", 4) // two of them are a link
	case 6:
		return host("2001:db8:a::1", 8)
	case 7:
		return host("203.0.113.64", 16) // in the nested customer
	}
	return host("203.0.113.16", 40)
}

// official reports whether the address is in an official prefix. Its list of prefixes, like that of
// the method protected, is copied by hand from the constant inventory.
func (a *upstreamModel) official(at netip.Addr) bool {
	return slices.ContainsFunc([]string{"203.0.113.0/24", "2001:db8:a::/48", "192.0.2.0/25", "2001:db8:c::/48"}, func(p string) bool { return netip.MustParsePrefix(p).Contains(at) })
}

func (a *upstreamModel) protected(at netip.Addr) bool {
	return slices.ContainsFunc([]string{"203.0.113.4/30", "198.51.100.0/24", "2001:db8:a:ffff::/127", "192.0.2.128/25", "2001:db8:ffff::/48"}, func(p string) bool { return netip.MustParsePrefix(p).Contains(at) })
}

// permitted returns the addresses of target that may be blackholed at a provider.
func (a *upstreamModel) permitted(target netip.Prefix) (out []netip.Addr) {
	for at := target.Addr(); target.Contains(at); at = at.Next() {
		if a.official(at) && !a.protected(at) {
			out = append(out, at)
		}
	}
	return out
}

// addLinkOnBlackholedAddress adds a link on an address that is currently blackholed at the first
// provider.
func (a *upstreamModel) addLinkOnBlackholedAddress() {
	a.t.Helper()
	for at := range a.expected(providers()[0], time.Now().Add(propagationSlack)) {
		if at.Is4() && !netip.MustParsePrefix("203.0.113.64/27").Contains(at) {
			// The condition excludes 203.0.113.64/27, which belongs to the nested customer.
			a.links = append(a.links, netip.PrefixFrom(at, 32))
			break
		}
	}
	var links strings.Builder
	for _, p := range a.links {
		fmt.Fprintf(&links, "  - {prefix: %s}\n", p)
	}
	a.as("admin").mustRun("apply", "-f", a.write("inventory.yaml", strings.Replace(inventory, "links:\n", "links:\n"+links.String(), 1)), "--reason", "another link")
	for _, order := range a.live {
		if !slices.ContainsFunc(order.addresses, func(at netip.Addr) bool { return !a.linked(at) }) && order.until.After(time.Now()) {
			order.until = time.Now() // all addresses of the request are now links
		}
	}
}

// linked reports whether a link was added for the address.
func (a *upstreamModel) linked(at netip.Addr) bool {
	return slices.ContainsFunc(a.links, func(l netip.Prefix) bool { return l.Contains(at) })
}

// expected returns the addresses that should be blackholed at the provider p at the given time.
func (a *upstreamModel) expected(p provider, at time.Time) map[netip.Addr]bool {
	out := map[netip.Addr]bool{}
	for _, order := range a.live {
		if !slices.Contains(order.providers, p.name) || !order.until.After(at) {
			continue
		}
		for _, one := range order.addresses {
			if !a.linked(one) {
				out[one] = true
			}
		}
	}
	return out
}

// checkInvariants applies checkRoutes to each provider's current routes, and to the witness
// router's routes for that provider.
func (a *upstreamModel) checkInvariants() {
	a.t.Helper()
	for _, p := range providers() {
		now := time.Now()
		a.checkRoutes(p.name, p, a.providerRoutes(p), now)
		a.checkRoutes("the witness for "+p.name, p, a.announced(p), now)
	}
}

// waitConverged waits until each provider has exactly the accepted and unexpired routes, and the
// witness router has the same routes for that provider. It applies checkRoutes at every poll.
func (a *upstreamModel) waitConverged(when string) {
	a.t.Helper()
	for _, p := range providers() {
		for who, routes := range map[string]func(provider) []providerRoute{p.name: a.providerRoutes, "the witness for " + p.name: a.announced} {
			eventually(a.t, when+": "+who+" has exactly the accepted routes", func(context.Context) error {
				before := time.Now()
				got := a.checkRoutes(who, p, routes(p), before)
				might, must := a.expected(p, before.Add(-propagationSlack)), a.expected(p, time.Now().Add(propagationSlack))
				for at := range got {
					if !might[at] {
						return fmt.Errorf("has a route to %s, which no active request covers", at)
					}
				}
				for at := range must {
					if !got[at] {
						return fmt.Errorf("%s is missing among %d routes", at, len(got))
					}
				}
				return nil
			})
		}
	}
}

// checkRoutes fails the test for each route that the provider p must never have. The argument read
// is the time at which the routes were read. It returns the addresses of all the routes.
func (a *upstreamModel) checkRoutes(who string, p provider, routes []providerRoute, read time.Time) map[netip.Addr]bool {
	a.t.Helper()
	out, asked := map[netip.Addr]bool{}, 0
	for _, h := range routes {
		at := h.prefix.Addr()
		switch {
		case !h.prefix.IsSingleIP():
			a.t.Errorf("%s has %s, want only host routes", who, h.prefix)
		case !a.official(at):
			a.t.Errorf("%s has %s, want only addresses in official prefixes", who, at)
		case a.protected(at):
			a.t.Errorf("%s has %s, want no protected address", who, at)
		case h.communities != p.communities:
			a.t.Errorf("%s has %s with the communities %s, want %s", who, at, h.communities, p.communities)
		}
		end := a.lastEnd(p, at)
		switch {
		case end.IsZero():
			a.t.Errorf("%s has %s, want only addresses that were requested", who, at)
		case end.Add(maxWithdrawDelay).Before(read):
			a.t.Errorf("%s still has %s %s after its request ended, want it gone within %s", who, at, read.Sub(end), maxWithdrawDelay)
		}
		if !out[at] && end.After(read) { // the witness has one path from each node
			asked++
		}
		out[at] = true
	}
	if asked > p.maxRoutes {
		// Only active routes count, because one node may still announce an ended route while
		// another announces the next.
		a.t.Errorf("%s has %d active routes, want at most %d, the limit of %s", who, asked, p.maxRoutes, p.name)
	}
	return out
}

// providerRoutes returns the routes in the tables of p.
func (a *upstreamModel) providerRoutes(p provider) []providerRoute {
	a.t.Helper()
	var out []providerRoute
	for _, family := range []string{"4", "6"} {
		routes, err := parseBIRDRoutes(a.birdc("providers", "show route table "+p.tables+family+" all"))
		if err != nil {
			a.t.Fatal(err)
		}
		out = append(out, routes...)
	}
	return out
}

// announced returns the witness router's routes that carry the tag of the provider p. They must
// have NO_EXPORT and no community other than tags. A route that meets this requirement is returned
// with the provider's communities, so that checkRoutes accepts it.
func (a *upstreamModel) announced(p provider) []providerRoute {
	const noExport = 0xffffff01
	var out []providerRoute
	t := a.witness.Table()
	for _, k := range t.Keys() {
		for _, path := range t.Paths(k) {
			if !slices.Contains(path.Communities, p.tag) {
				continue
			}
			h := providerRoute{path.Prefix, p.communities}
			for _, c := range path.Communities {
				if c != noExport && c>>16 != nodeASN {
					h.communities = fmt.Sprintf("%d:%d", c>>16, c&0xffff)
				}
			}
			if !slices.Contains(path.Communities, noExport) {
				h.communities = "without NO_EXPORT"
			}
			out = append(out, h)
		}
	}
	return out
}

// birdc runs a command in the named BIRD instance and returns its output.
func (a *upstreamModel) birdc(name, command string) string {
	a.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	r, err := a.lab.Run(ctx, nil, "birdc", "-s", filepath.Join(a.lab.Dir(), name+".ctl"), command)
	if err != nil || r.Code != 0 {
		a.t.Fatalf("birdc %s failed: %v %s%s", command, err, r.Stdout, r.Stderr)
	}
	return r.Stdout
}

// lastEnd returns the latest end of all requests to the provider p for the address, or the zero
// time if there is none.
func (a *upstreamModel) lastEnd(p provider, at netip.Addr) (end time.Time) {
	for _, order := range a.live {
		if slices.Contains(order.providers, p.name) && slices.Contains(order.addresses, at) && order.until.After(end) {
			end = order.until
		}
	}
	return end
}
