package drill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lab/netns"
	"github.com/tidegate/tidegate/internal/lab/topology"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// transitLink is the rate-limited link to a provider while a scenario runs. BIRD runs at both ends.
// On the edge router, it receives the cluster's blackhole routes and forwards them to the provider.
// At the provider, it discards the traffic to those routes before it reaches the link. The daemons
// have two BGP sessions: one over the link, which the flood disturbs, and one over the management
// network.
type transitLink struct {
	*Transit
	testbed  *Testbed
	provider *topology.Node
	edge     *topology.Node
	// port is the edge router's interface toward the provider.
	port        string
	daemons     []*process
	stopDaemons context.CancelFunc

	mu sync.Mutex // guards the map up
	up map[string]bool
}

// The names of the two BGP sessions between the provider and the edge router, in the BIRD
// configurations of both ends.
const (
	sessionOverLink   = "over_the_link"
	sessionBesideLink = "beside_the_link"
)

// providerActor is the value of Event.Who for events at the provider's end of the link.
const providerActor = "the provider"

// openTransit limits the link and starts the daemons at both ends. The scenario's documents must
// already be applied, because the edge router is configured with the output of "tidegate router
// setup". State changes of the BGP sessions are passed to onEvent. The caller must close the result
// even if there is an error.
func (a *Testbed) openTransit(ctx context.Context, s *Transit, onEvent func(Event)) (*transitLink, error) {
	if err := a.net.Limit(ctx, s.Provider, s.Edge, uint64(s.Limit*8)); err != nil {
		return nil, err
	}
	daemonCtx, end := context.WithCancel(context.WithoutCancel(ctx))
	t := &transitLink{Transit: s, testbed: a, provider: a.net.Node(s.Provider), edge: a.net.Node(s.Edge), stopDaemons: end, up: map[string]bool{}}
	from := a.net.Node(vantageNode)
	cmd := from.Command(ctx, from.Path(binaryPath), "router", "setup", s.Router.GetName(), "--format", "bird",
		"--server", strings.Join(a.servers, ","), "--tls-dir", a.net.TLSDir("admin"))
	var stderr tailBuffer
	cmd.Stderr = &stderr
	printed, err := cmd.Output()
	if err != nil {
		return t, fmt.Errorf("cannot print the configuration of router %s: %w: %s", s.Router.GetName(), err, &stderr)
	}
	local, err := t.edgeAddress()
	if err != nil {
		return t, err
	}
	provider, edge := t.birdConfigs(local, string(printed))
	return t, errors.Join(
		t.startProviderFlowSpecPeer(daemonCtx),
		t.startBIRD(daemonCtx, t.provider, provider, func(line []byte) error { t.handleBIRDLogLine(string(line), onEvent); return nil }),
		t.startBIRD(daemonCtx, t.edge, edge, func([]byte) error { return nil }))
}

// startBIRD starts BIRD on n with the configuration text, and calls onLine for each line of its
// log.
func (t *transitLink) startBIRD(ctx context.Context, n *topology.Node, text string, onLine func([]byte) error) error {
	config := filepath.Join(n.Dir(), "transit.conf")
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		return fmt.Errorf("cannot configure BIRD on %s: %w", n.Name(), err)
	}
	one, err := t.testbed.startProcess(ctx, n, nil, onLine, "bird", "-f", "-c", config, "-s", filepath.Join(n.Dir(), "transit.ctl"))
	if err == nil {
		t.daemons = append(t.daemons, one)
	}
	return err
}

// edgeAddress returns the IPv4 address of the edge router's end of the link, and stores the name of
// its interface in t.port.
func (t *transitLink) edgeAddress() (out netip.Addr, err error) {
	for _, l := range t.testbed.links {
		for _, end := range [][2]topology.Endpoint{{l.A, l.B}, {l.B, l.A}} {
			if end[0].Node == t.Edge && end[1].Node == t.Provider {
				t.port = end[0].Interface
			}
		}
	}
	err = t.edge.Do(func() error {
		i, err := net.InterfaceByName(t.port)
		if err != nil {
			return err
		}
		all, err := i.Addrs()
		for _, each := range all {
			if p, err := netip.ParsePrefix(each.String()); err == nil && p.Addr().Is4() {
				out = p.Addr()
			}
		}
		if err == nil && !out.IsValid() {
			err = errors.New("the interface has no IPv4 address")
		}
		return err
	})
	if err != nil {
		return out, fmt.Errorf("cannot find the address of %s on the link to %s: %w", t.Edge, t.Provider, err)
	}
	return out, nil
}

// birdConfigHeader is the common beginning of both BIRD configurations, with %s for the router ID.
const birdConfigHeader = `router id %s;
log "/dev/stdout" all;
debug protocols { states };
protocol device {}
protocol kernel { ipv4 { import none; export all; }; }
template bgp transit {
  strict bind on;
  hold time 9;
  connect delay time 1;
  connect retry time 2;
  error wait time 1, 5;
}
`

// bgpEndpoint is one end of the two BGP sessions, with its address on the link and its address in
// the management network.
type bgpEndpoint struct {
	asn       uint32
	link, lan string
}

// sessionConfig returns the BIRD configuration of both BGP sessions from the endpoint s to the
// other endpoint. The argument channel is the body of their IPv4 channel.
func (s bgpEndpoint) sessionConfig(other bgpEndpoint, channel string) string {
	const one = "protocol bgp %s from transit { local %s as %d; neighbor %s as %d; ipv4 { %s }; }\n"
	return fmt.Sprintf(one, sessionOverLink, s.link, s.asn, other.link, other.asn, channel) +
		fmt.Sprintf(one, sessionBesideLink, s.lan, s.asn, other.lan, other.asn, channel)
}

// birdConfigs returns the BIRD configurations of the provider and the edge router. The provider
// accepts /32 routes within the official prefixes if they carry the upstream's communities. The
// argument printed is the output of "tidegate router setup" for the edge router.
func (t *transitLink) birdConfigs(edgeLink netip.Addr, printed string) (provider, edge string) {
	there := bgpEndpoint{t.Upstream.GetAsn(), t.Upstream.GetRouters()[0].GetNeighbour(), t.provider.Address().String()}
	here := bgpEndpoint{t.Router.GetAsn(), edgeLink.String(), t.Router.GetAddress()}
	var space, marks []string
	for _, d := range t.testbed.baseInventory {
		for _, official := range d.GetCustomer().GetOfficial() {
			if p, err := parsePrefix(official); err == nil && p.Addr().Is4() {
				space = append(space, p.String()+"{32,32}")
			}
		}
	}
	for _, text := range t.Upstream.GetCommunities() {
		c, _ := community.Parse(text) // The cluster has already validated the community.
		attribute := map[community.Form]string{community.Standard: "bgp_community", community.Large: "bgp_large_community"}[c.Form]
		marks = append(marks, fmt.Sprintf("(%s) ~ %s", strings.ReplaceAll(c.String(), ":", ", "), cmp.Or(attribute, "bgp_ext_community")))
	}
	provider = fmt.Sprintf(birdConfigHeader, there.lan) + fmt.Sprintf(`filter blackholes {
  if net ~ [ %s ] && %s then { dest = RTD_BLACKHOLE; accept; }
  reject;
}
`, strings.Join(space, ", "), strings.Join(marks, " && ")) + there.sessionConfig(here, "import filter blackholes; export none;")

	name := strings.NewReplacer("-", "_", ".", "_").Replace
	// The comments in the printed configuration name this export function.
	passedOn := fmt.Sprintf("tidegate_%s_to_%s();", name(t.Router.GetName()), name(t.Upstream.GetName()))
	// Enable the sessions, as an operator would do by hand once the export policies are in place.
	printed = strings.Replace(printed, "disabled yes;", "", 1)
	return provider, fmt.Sprintf(birdConfigHeader, here.lan) + printed + here.sessionConfig(there, "import none; export filter { "+passedOn+" reject; };")
}

// handleBIRDLogLine parses a line of the provider's BIRD log. If one of the two BGP sessions went
// up or down, it updates t.up and calls onEvent.
func (t *transitLink) handleBIRDLogLine(line string, onEvent func(Event)) {
	_, line, _ = strings.Cut(line, "<TRACE> ")
	name, state, changed := strings.Cut(line, ": State changed to ")
	isTransitSession := name == sessionOverLink || name == sessionBesideLink
	isUpOrDown := state == "up" || state == "down"
	if !changed || !isTransitSession || !isUpOrDown {
		return
	}
	t.mu.Lock()
	t.up[name] = state == "up"
	t.mu.Unlock()
	onEvent(Event{Kind: Noted, Who: providerActor, Text: "the BGP session " + strings.ReplaceAll(name, "_", " ") + " is " + state})
}

// checkReady returns an error unless the daemons are running and both BGP sessions with the
// provider are up.
func (t *transitLink) checkReady(context.Context) error {
	for _, one := range t.daemons {
		select {
		case err := <-one.ended:
			one.ended <- err
			return fmt.Errorf("a BGP daemon has exited: %w", err)
		default:
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range []string{sessionOverLink, sessionBesideLink} {
		if !t.up[name] {
			return fmt.Errorf("the provider has no BGP session %s with %s", strings.ReplaceAll(name, "_", " "), t.Edge)
		}
	}
	return nil
}

// counterReading is a reading of the transit link's received-bytes counter, with its time.
type counterReading struct {
	octets uint64
	at     time.Time
}

// rateSince returns the link's receive rate since the reading m, and replaces m with a new reading.
// It returns 0 if m is the zero value.
func (t *transitLink) rateSince(m *counterReading) (flowspec.BytesPerSecond, error) {
	before := *m
	err := t.edge.Do(func() (err error) {
		m.octets, err = netns.ReceivedBytes(t.port)
		return err
	})
	m.at = time.Now()
	if before.at.IsZero() {
		return 0, err
	}
	return flowspec.BytesPerSecond(math.Round(float64(m.octets-before.octets) / m.at.Sub(before.at).Seconds())), err
}

// blackholedPrefixes returns the prefixes for which n has a blackhole route.
func blackholedPrefixes(n *topology.Node) (out []netip.Prefix, err error) {
	err = n.Do(func() (err error) {
		out, err = netns.BlackholedPrefixes()
		return err
	})
	return out, err
}

// close waits until the blackhole routes are gone, stops the daemons and removes the rate limit. It
// does nothing if t is nil.
func (t *transitLink) close(ctx context.Context) error {
	if t == nil {
		return nil
	}
	limited, cancel := context.WithTimeoutCause(ctx, readyTimeout, errors.New("blackhole routes remain after the scenario"))
	defer cancel()
	err := t.testbed.retry(limited, func(context.Context) error {
		for _, n := range []*topology.Node{t.provider, t.edge} {
			if left, err := blackholedPrefixes(n); err != nil || len(left) > 0 {
				return errors.Join(err, fmt.Errorf("%s still discards all packets to %v", n.Name(), left))
			}
		}
		return nil
	})
	t.stopDaemons()
	return errors.Join(err, waitForProcesses(t.daemons), t.testbed.net.Limit(ctx, t.Provider, t.Edge, 0))
}

// watchTransit measures the load on the transit link until ctx is done, and records changes in the
// provider's blackhole routes and FlowSpec rules.
func (p *scenarioRun) watchTransit(ctx context.Context) {
	if p.transit == nil {
		return
	}
	t := time.NewTicker(time.Duration(LoadBucket))
	defer t.Stop()
	load := p.record.Transit
	var known, knownFilters []netip.Prefix
	var last counterReading
	for next := 0; ; {
		rate, err := p.transit.rateSince(&last)
		read := p.elapsed()
		now, err2 := blackholedPrefixes(p.transit.provider)
		filters, err3 := p.transit.filteredDestinations(ctx)
		if err := errors.Join(err, err2, err3); err != nil {
			p.recordError(err)
			return
		}
		for until := min(int(p.elapsed()/LoadBucket), len(load.Rates)); next < until; next++ {
			// On a busy host, several buckets may have elapsed since the last tick.
			load.Rates[next] = float64(rate) * 8
		}
		p.recordPrefixChanges(read, known, now, Installed, "discards all packets to %s before they reach the link")
		p.recordPrefixChanges(read, now, known, Removed, "sends packets to %s again")
		p.recordPrefixChanges(read, knownFilters, filters, Installed, "enforces a FlowSpec rule for %s before the link")
		p.recordPrefixChanges(read, filters, knownFilters, Removed, "no longer filters packets to %s")
		known = now
		knownFilters = filters
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
	}
}

// recordPrefixChanges records an event at the provider for each prefix that is in the second list
// but not in the first. The argument text is the event's format string, with one verb for the
// prefix.
func (p *scenarioRun) recordPrefixChanges(at Offset, without, with []netip.Prefix, kind Kind, text string) {
	for _, to := range with {
		if !slices.Contains(without, to) {
			p.recordEvent(Event{At: at, Kind: kind, Who: providerActor, Text: fmt.Sprintf(text, to)})
		}
	}
}

// reportTransitLoad reports the transit link's rate to the cluster every second, as a router or
// flow collector would. It records an event when the link becomes or stops being saturated.
func (p *scenarioRun) reportTransitLoad(ctx context.Context) {
	if p.transit == nil {
		return
	}
	t := time.NewTicker(time.Second)
	defer t.Stop()
	name := p.transit.Upstream.GetName()
	var last counterReading
	for full := false; ; {
		rate, err := p.transit.rateSince(&last)
		var r *pb.ReportLoadResponse
		if err == nil {
			r, err = p.reporter.Upstreams.ReportLoad(ctx, &pb.ReportLoadRequest{Upstream: name, Rate: rate.String()})
		}
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			p.recordError(fmt.Errorf("cannot report the load of the transit circuit to %s: %w", name, err))
			return
		}
		if now := rate >= fullLinkShare*p.transit.Limit; now != full {
			full = now
			p.recordEvent(Event{
				At: p.elapsed(), Kind: Signalled, Who: "the counter of the link", Name: name,
				Text: fmt.Sprintf("reports %s of %s from %s: %s", rate, p.transit.Limit, name, r.GetText()),
			})
		}
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
	}
}
