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
	// hasDiversionRule is true once the provider has the routing rule for diverted prefixes.
	hasDiversionRule bool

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
	printed, err := a.runCLI(ctx, "router", "setup", s.Router.GetName(), "--format", "bird")
	if err != nil {
		return t, err
	}
	local, err := t.edgeAddress()
	if err != nil {
		return t, err
	}
	provider, edge := t.birdConfigs(local, printed)
	if s.Centre != nil {
		moreEdge, err := t.startCentre(daemonCtx, onEvent)
		if err != nil {
			return t, err
		}
		edge += moreEdge
		provider += t.providerDiversionConfig()
	}
	return t, errors.Join(
		t.startProviderFlowSpecPeer(daemonCtx),
		t.startBIRD(daemonCtx, t.provider, provider, func(line []byte) error { t.handleBIRDLogLine(string(line), onEvent); return nil }),
		t.startBIRD(daemonCtx, t.edge, edge, func([]byte) error { return nil }))
}

// runCLI runs a tidegate command against the lab's cluster as an administrator, and returns its
// standard output.
func (a *Testbed) runCLI(ctx context.Context, args ...string) (string, error) {
	from := a.net.Node(vantageNode)
	connection := []string{"--server", strings.Join(a.servers, ","), "--tls-dir", a.net.TLSDir("admin")}
	return runOnNode(ctx, from, "", slices.Concat([]string{from.Path(binaryPath)}, args, connection)...)
}

// runOnNode runs a command on n with the given standard input, and returns its standard output.
func runOnNode(ctx context.Context, n *topology.Node, input string, argv ...string) (string, error) {
	cmd := n.Command(ctx, argv...)
	var stderr tailBuffer
	cmd.Stdin = strings.NewReader(input)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("cannot run %q on %s: %w: %s", strings.Join(argv, " "), n.Name(), err, &stderr)
	}
	return string(out), nil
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

// birdKernel makes BIRD install the routes of its main table.
const birdKernel = "protocol kernel { ipv4 { import none; export all; }; }\n"

// birdConfigHeader is the common beginning of all BIRD configurations, with %s for the router ID.
const birdConfigHeader = `router id %s;
log "/dev/stdout" all;
debug protocols { states };
protocol device {}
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
	provider = fmt.Sprintf(birdConfigHeader, there.lan) + birdKernel + fmt.Sprintf(`filter blackholes {
  if net ~ [ %s ] && %s then { dest = RTD_BLACKHOLE; accept; }
  reject;
}
`, strings.Join(space, ", "), strings.Join(marks, " && ")) + there.sessionConfig(here, "import filter blackholes; export none;")

	name := strings.NewReplacer("-", "_", ".", "_").Replace
	// The comments in the printed configuration name this export function.
	passedOn := fmt.Sprintf("tidegate_%s_to_%s();", name(t.Router.GetName()), name(t.Upstream.GetName()))
	printed = enableSessions(printed)
	return provider, fmt.Sprintf(birdConfigHeader, here.lan) + birdKernel + printed + here.sessionConfig(there, "import none; export filter { "+passedOn+" reject; };")
}

// enableSessions enables the sessions in the output of "tidegate router setup", as an operator
// would do by hand once the export policies are in place.
func enableSessions(printed string) string { return strings.Replace(printed, "disabled yes;", "", 1) }

// sessions returns the names of the BGP sessions that the provider and the scrubbing centre need.
func (t *transitLink) sessions() []string {
	if t.Centre == nil {
		return []string{sessionOverLink, sessionBesideLink}
	}
	return []string{sessionOverLink, sessionBesideLink, sessionCentreToEdge, sessionCentreToProvider}
}

// handleBIRDLogLine parses a line of the BIRD log of the provider or the scrubbing centre. If one
// of their BGP sessions went up or down, it updates t.up and calls onEvent.
func (t *transitLink) handleBIRDLogLine(line string, onEvent func(Event)) {
	_, line, _ = strings.Cut(line, "<TRACE> ")
	name, state, changed := strings.Cut(line, ": State changed to ")
	isTransitSession := slices.Contains(t.sessions(), name)
	isUpOrDown := state == "up" || state == "down"
	if !changed || !isTransitSession || !isUpOrDown {
		return
	}
	t.mu.Lock()
	t.up[name] = state == "up"
	t.mu.Unlock()
	onEvent(Event{Kind: Noted, Who: providerActor, Text: "the BGP session " + strings.ReplaceAll(name, "_", " ") + " is " + state})
}

// checkReady returns an error unless the daemons are running and their BGP sessions are up.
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
	for _, name := range t.sessions() {
		if !t.up[name] {
			return fmt.Errorf("the BGP session %s is down", strings.ReplaceAll(name, "_", " "))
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
	return errors.Join(err, waitForProcesses(t.daemons), t.removeDiversionRule(ctx), t.testbed.net.Limit(ctx, t.Provider, t.Edge, 0))
}

// watchTransit measures the load on the transit link until ctx is done, and records changes in the
// routes and FlowSpec rules of the provider, and in the blackhole routes of the edge router.
func (p *scenarioRun) watchTransit(ctx context.Context) {
	if p.transit == nil {
		return
	}
	t := time.NewTicker(time.Duration(LoadBucket))
	defer t.Stop()
	load := p.record.Transit
	var known transitRoutes
	var last counterReading
	for next := 0; ; {
		rate, err := p.transit.rateSince(&last)
		read := p.elapsed()
		now, err2 := p.transit.readRoutes(ctx)
		if err := errors.Join(err, err2); err != nil {
			p.recordError(err)
			return
		}
		for until := min(int(p.elapsed()/LoadBucket), len(load.Rates)); next < until; next++ {
			// On a busy host, several buckets may have elapsed since the last tick.
			load.Rates[next] = float64(rate) * 8
		}
		p.recordRouteChanges(read, known, now)
		known = now
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
	}
}

// transitRoutes holds the prefixes that get special treatment at the ends of the transit link.
type transitRoutes struct {
	// The provider discards the traffic to these prefixes, filters it by FlowSpec, or sends it to
	// the scrubbing centre.
	blackholed, filtered, diverted []netip.Prefix
	blackholedAtEdge               []netip.Prefix
}

// readRoutes reads the routing tables and FlowSpec rules at both ends of the link.
func (t *transitLink) readRoutes(ctx context.Context) (out transitRoutes, err error) {
	if out.blackholed, err = blackholedPrefixes(t.provider); err != nil {
		return out, err
	}
	if out.blackholedAtEdge, err = blackholedPrefixes(t.edge); err != nil {
		return out, err
	}
	if out.filtered, err = t.filteredDestinations(ctx); err != nil {
		return out, err
	}
	out.diverted, err = t.divertedPrefixes()
	return out, err
}

// recordRouteChanges records an event for each prefix that has gained or lost a route or a rule.
func (p *scenarioRun) recordRouteChanges(at Offset, before, now transitRoutes) {
	// record adds an event like e for each prefix that is only in the second list. The text of e is
	// a format string with one verb for the prefix.
	record := func(without, with []netip.Prefix, e Event) {
		for _, to := range with {
			if !slices.Contains(without, to) {
				p.recordEvent(Event{
					At: at, Kind: e.Kind, Who: cmp.Or(e.Who, providerActor), Code: e.Code, Targets: []string{to.String()}, Text: fmt.Sprintf(e.Text, to),
				})
			}
		}
	}
	record(before.blackholed, now.blackholed, Event{Kind: Installed, Text: "discards all packets to %s before they reach the link"})
	record(now.blackholed, before.blackholed, Event{Kind: Removed, Text: "sends packets to %s again"})
	record(before.filtered, now.filtered, Event{Kind: Installed, Code: providerRuleCode, Text: "enforces a FlowSpec rule for %s before the link"})
	record(now.filtered, before.filtered, Event{Kind: Removed, Code: providerRuleCode, Text: "no longer has a FlowSpec rule for %s"})
	record(before.diverted, now.diverted, Event{Kind: Installed, Text: "routes %s to the scrubbing centre"})
	record(now.diverted, before.diverted, Event{Kind: Removed, Text: "routes %s over the link again"})
	record(before.blackholedAtEdge, now.blackholedAtEdge, Event{Kind: Blackholed, Who: p.transit.Edge, Text: "has a route that discards all packets to %s"})
	p.recordCovered(slices.Concat(now.blackholed, now.filtered, now.diverted, now.blackholedAtEdge)...)
}

// recordCovered adds the destinations of rules or routes to Record.Covered, if the scenario limits
// a transit link.
func (p *scenarioRun) recordCovered(destinations ...netip.Prefix) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, to := range destinations {
		if p.transit != nil && !slices.Contains(p.record.Covered, to) {
			p.record.Covered = append(p.record.Covered, to)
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
				At: p.elapsed(), Kind: Signalled, Who: "the transit link's counter", Name: name,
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
