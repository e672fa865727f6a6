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

// transit is the limited link of a scenario at work. BIRD runs at both ends: on the edge router it takes what the cluster asks of the
// provider, and passes it on; at the provider it discards it, before the link. They have two sessions, one over the link, which the flood
// disturbs, and one over the management network.
type transit struct {
	*Transit
	arena    *Testbed
	provider *topology.Node
	edge     *topology.Node
	port     string // of the edge router, to the provider
	daemons  []*process
	end      context.CancelFunc // of the daemons

	mu sync.Mutex // guards up
	up map[string]bool
}

// The two sessions of the provider with the edge router, as the daemons at both ends call them.
const (
	overLink   = "over_the_link"
	besideLink = "beside_the_link"
)

// theProvider is who tells what happens at the other end of the link.
const theProvider = "the provider"

// openTransit limits the link, and starts both daemons. The documents of the scenario are applied already: what the edge router does with
// the routes of the cluster is what "tidegate router setup" prints for it. tell gets the changes of their sessions. What comes with an
// error is to be closed all the same.
func (a *Testbed) openTransit(ctx context.Context, s *Transit, tell func(Event)) (*transit, error) {
	if err := a.net.Limit(ctx, s.Provider, s.Edge, uint64(s.Limit*8)); err != nil {
		return nil, err
	}
	living, end := context.WithCancel(context.WithoutCancel(ctx))
	t := &transit{Transit: s, arena: a, provider: a.net.Node(s.Provider), edge: a.net.Node(s.Edge), end: end, up: map[string]bool{}}
	from := a.net.Node(vantage)
	cmd := from.Command(ctx, from.Path(binary), "router", "setup", s.Router.GetName(), "--format", "bird",
		"--server", strings.Join(a.servers, ","), "--tls-dir", a.net.TLSDir("admin"))
	var complaint tail
	cmd.Stderr = &complaint
	printed, err := cmd.Output()
	if err != nil {
		return t, fmt.Errorf("cannot print the configuration of router %s: %w: %s", s.Router.GetName(), err, &complaint)
	}
	local, err := t.edgeAddress()
	if err != nil {
		return t, err
	}
	provider, edge := t.configurations(local, string(printed))
	return t, errors.Join(
		t.startFilter(living),
		t.start(living, t.provider, provider, func(line []byte) error { t.session(string(line), tell); return nil }),
		t.start(living, t.edge, edge, func([]byte) error { return nil }))
}

// start starts BIRD on a node.
func (t *transit) start(ctx context.Context, n *topology.Node, text string, each func([]byte) error) error {
	config := filepath.Join(n.Dir(), "transit.conf")
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		return fmt.Errorf("cannot configure BIRD on %s: %w", n.Name(), err)
	}
	one, err := t.arena.listen(ctx, n, nil, each, "bird", "-f", "-c", config, "-s", filepath.Join(n.Dir(), "transit.ctl"))
	if err == nil {
		t.daemons = append(t.daemons, one)
	}
	return err
}

// edgeAddress finds the edge router's end of the link.
func (t *transit) edgeAddress() (out netip.Addr, err error) {
	for _, l := range t.arena.links {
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
			err = errors.New("there is none")
		}
		return err
	})
	if err != nil {
		return out, fmt.Errorf("cannot find the address of %s on the link to %s: %w", t.Edge, t.Provider, err)
	}
	return out, nil
}

// bothBegin is how the configurations of both daemons begin.
const bothBegin = `router id %s;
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

// speaker is one end of the sessions: its address on the link, and that in the management network.
type speaker struct {
	asn       uint32
	link, lan string
}

// sessions are both sessions as one end has them.
func (s speaker) sessions(other speaker, channel string) string {
	const one = "protocol bgp %s from transit { local %s as %d; neighbor %s as %d; ipv4 { %s }; }\n"
	return fmt.Sprintf(one, overLink, s.link, s.asn, other.link, other.asn, channel) +
		fmt.Sprintf(one, besideLink, s.lan, s.asn, other.lan, other.asn, channel)
}

// configurations are those of both daemons. The provider takes single addresses in the space of its customer, with the communities that it
// wants to see. printed is what the edge router does for the cluster.
func (t *transit) configurations(edgeLink netip.Addr, printed string) (provider, edge string) {
	there := speaker{t.Upstream.GetAsn(), t.Upstream.GetRouters()[0].GetNeighbour(), t.provider.Address().String()}
	here := speaker{t.Router.GetAsn(), edgeLink.String(), t.Router.GetAddress()}
	var space, marks []string
	for _, d := range t.arena.base {
		for _, official := range d.GetCustomer().GetOfficial() {
			if p, err := prefix(official); err == nil && p.Addr().Is4() {
				space = append(space, p.String()+"{32,32}")
			}
		}
	}
	for _, text := range t.Upstream.GetCommunities() {
		c, _ := community.Parse(text) // the cluster has accepted it
		attribute := map[community.Form]string{community.Standard: "bgp_community", community.Large: "bgp_large_community"}[c.Form]
		marks = append(marks, fmt.Sprintf("(%s) ~ %s", strings.ReplaceAll(c.String(), ":", ", "), cmp.Or(attribute, "bgp_ext_community")))
	}
	provider = fmt.Sprintf(bothBegin, there.lan) + fmt.Sprintf(`filter blackholes {
  if net ~ [ %s ] && %s then { dest = RTD_BLACKHOLE; accept; }
  reject;
}
`, strings.Join(space, ", "), strings.Join(marks, " && ")) + there.sessions(here, "import filter blackholes; export none;")

	name := strings.NewReplacer("-", "_", ".", "_").Replace
	passedOn := fmt.Sprintf("tidegate_%s_to_%s();", name(t.Router.GetName()), name(t.Upstream.GetName())) // as the comments of printed say
	// The last thing to be done by hand: the export policies are in place.
	printed = strings.Replace(printed, "disabled yes;", "", 1)
	return provider, fmt.Sprintf(bothBegin, here.lan) + printed + here.sessions(there, "import none; export filter { "+passedOn+" reject; };")
}

// session reads a line of the provider's log, and tells of sessions that go up and down.
func (t *transit) session(line string, tell func(Event)) {
	_, line, _ = strings.Cut(line, "<TRACE> ")
	name, state, changed := strings.Cut(line, ": State changed to ")
	isTransitSession := name == overLink || name == besideLink
	isUpOrDown := state == "up" || state == "down"
	if !changed || !isTransitSession || !isUpOrDown {
		return
	}
	t.mu.Lock()
	t.up[name] = state == "up"
	t.mu.Unlock()
	tell(Event{Kind: Noted, Who: theProvider, Text: "the BGP session " + strings.ReplaceAll(name, "_", " ") + " is " + state})
}

// ready is an error until the provider can be asked over both sessions.
func (t *transit) ready(context.Context) error {
	for _, one := range t.daemons {
		select {
		case err := <-one.ended:
			one.ended <- err
			return fmt.Errorf("a BGP daemon has ended: %w", err)
		default:
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range []string{overLink, besideLink} {
		if !t.up[name] {
			return fmt.Errorf("the provider has no BGP session %s with %s", strings.ReplaceAll(name, "_", " "), t.Edge)
		}
	}
	return nil
}

// meter is what was read of the link last.
type meter struct {
	octets uint64
	at     time.Time
}

// since is how fast packets came over the link since m was read, and reads it again. The first answer is 0.
func (t *transit) since(m *meter) (flowspec.BytesPerSecond, error) {
	before := *m
	err := t.edge.Do(func() (err error) {
		m.octets, err = netns.Received(t.port)
		return err
	})
	m.at = time.Now()
	if before.at.IsZero() {
		return 0, err
	}
	return flowspec.BytesPerSecond(math.Round(float64(m.octets-before.octets) / m.at.Sub(before.at).Seconds())), err
}

// discards are the prefixes that a node discards.
func discards(n *topology.Node) (out []netip.Prefix, err error) {
	err = n.Do(func() (err error) {
		out, err = netns.Discarded()
		return err
	})
	return out, err
}

// close waits until nothing is discarded any more, ends the daemons and removes the limit.
func (t *transit) close(ctx context.Context) error {
	if t == nil {
		return nil
	}
	limited, cancel := context.WithTimeoutCause(ctx, wholeWithin, errors.New("blackholes are left after the scenario"))
	defer cancel()
	err := t.arena.until(limited, func(context.Context) error {
		for _, n := range []*topology.Node{t.provider, t.edge} {
			if left, err := discards(n); err != nil || len(left) > 0 {
				return errors.Join(err, fmt.Errorf("%s still discards all packets to %v", n.Name(), left))
			}
		}
		return nil
	})
	t.end()
	return errors.Join(err, drain(t.daemons), t.arena.net.Limit(ctx, t.Provider, t.Edge, 0))
}

// watchTransit measures how full the link is, and tells what the provider discards.
func (p *play) watchTransit(ctx context.Context) {
	if p.transit == nil {
		return
	}
	t := time.NewTicker(time.Duration(LoadBucket))
	defer t.Stop()
	load := p.record.Transit
	var known, knownFilters []netip.Prefix
	var last meter
	for next := 0; ; {
		rate, err := p.transit.since(&last)
		read := p.now()
		now, err2 := discards(p.transit.provider)
		filters, err3 := p.transit.filtered(ctx)
		if err := errors.Join(err, err2, err3); err != nil {
			p.fail(err)
			return
		}
		for until := min(int(p.now()/LoadBucket), len(load.Rates)); next < until; next++ { // more than one if the machine is busy
			load.Rates[next] = float64(rate) * 8
		}
		p.discarding(read, known, now, Installed, "discards all packets to %s before they reach the link")
		p.discarding(read, now, known, Removed, "sends packets to %s again")
		p.discarding(read, knownFilters, filters, Installed, "enforces a FlowSpec rule for %s before the link")
		p.discarding(read, filters, knownFilters, Removed, "no longer filters packets to %s")
		known = now
		knownFilters = filters
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
	}
}

// discarding tells what is in one list and not in the other.
func (p *play) discarding(at Offset, without, with []netip.Prefix, kind Kind, text string) {
	for _, to := range with {
		if !slices.Contains(without, to) {
			p.happen(Event{At: at, Kind: kind, Who: theProvider, Text: fmt.Sprintf(text, to)})
		}
	}
}

// reportLoad tells the cluster every second how much comes over the link, as a router or a collector of flows does.
func (p *play) reportLoad(ctx context.Context) {
	if p.transit == nil {
		return
	}
	t := time.NewTicker(time.Second)
	defer t.Stop()
	name := p.transit.Upstream.GetName()
	var last meter
	for full := false; ; {
		rate, err := p.transit.since(&last)
		var r *pb.ReportLoadResponse
		if err == nil {
			r, err = p.reporter.Upstreams.ReportLoad(ctx, &pb.ReportLoadRequest{Upstream: name, Rate: rate.String()})
		}
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			p.fail(fmt.Errorf("cannot report how full the transit circuit to %s is: %w", name, err))
			return
		}
		if now := rate >= fullFrom*p.transit.Limit; now != full {
			full = now
			p.happen(Event{
				At: p.now(), Kind: Signalled, Who: "the counter of the link", Name: name,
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
