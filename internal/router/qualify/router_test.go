package qualify_test

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/internal/router/qualify"
	"github.com/tidegate/tidegate/internal/router/qualify/probe"
	"github.com/tidegate/tidegate/internal/router/qualify/qualifytest"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

var prefixes = []netip.Prefix{netip.MustParsePrefix(qualifytest.IPv4), netip.MustParsePrefix(qualifytest.IPv6)}

// fakeRouter simulates the cluster and the router's control plane. It applies its misreading to the
// announced rules, and passes the result to a data plane.
type fakeRouter struct {
	misreading
	program   func(flowspec.RuleSet) error
	refuses   func([]flowspec.Rule) error
	all       bool      // see Config.All
	upSince   time.Time // start of the session; in the future while the session is down
	announced time.Time
	idle      time.Duration        // how much longer than two seconds a session stays down
	held      []flowspec.Rule      // in order of arrival
	have      profile.Restrictions // restrictions of the current profile

	silentNode           bool // the second node does not answer
	pb.RuleServiceClient      // only ListPeers is implemented
}

func (p *fakeRouter) Announce(_ context.Context, rules []flowspec.Rule) error {
	if time.Since(p.announced) > record.TestRuleLifetime {
		return errors.New("the test rules have expired")
	}
	if p.refuses != nil {
		if err := p.refuses(rules); err != nil {
			return err
		}
	}
	p.announced = time.Now()
	if time.Now().Before(p.upSince) {
		return nil
	}
	if p.receives != nil {
		rules = p.receives(p.held, rules)
		p.held = rules
	}
	var installed []flowspec.Rule
	for _, r := range rules {
		if err := flowspec.CheckSafe(r.Match); err != nil {
			return err
		}
		switch {
		case p.resets != nil && p.resets(r, rules):
			p.upSince = time.Now().Add(2*time.Second + p.idle)
			return p.program(flowspec.RuleSet{})
		case p.stalls != nil && p.stalls(r, rules):
			return nil
		case p.reads != nil:
			installed = append(installed, p.reads(r, rules)...)
		default:
			installed = append(installed, r)
		}
	}
	slices.SortStableFunc(installed, func(a, b flowspec.Rule) int { return flowspec.Compare(a.Match, b.Match) })
	set, err := flowspec.NewRuleSet(slices.CompactFunc(installed, func(a, b flowspec.Rule) bool { return a.Match.Equal(b.Match) }))
	if err != nil {
		return err
	}
	return p.program(set)
}

func (p *fakeRouter) Sessions(ctx context.Context) (qualify.Sessions, error) {
	remote := qualify.Remote{Rules: p, Timeout: time.Minute}
	return remote.Sessions(ctx)
}

func (p *fakeRouter) ListPeers(context.Context, *pb.ListPeersRequest, ...grpc.CallOption) (*pb.ListPeersResponse, error) {
	state := "established"
	if time.Now().Before(p.upSince) {
		state = "idle"
	}
	since := timestamppb.New(p.upSince)
	peers := []*pb.Peer{{Node: "n1", State: state, Since: since}, {Node: "n2", State: state, Since: since}}
	if p.silentNode {
		peers[1].State = "unknown"
	}
	return &pb.ListPeersResponse{Peers: peers}, nil
}

func (p *fakeRouter) qualify(ctx context.Context, wire qualify.Wire) (*qualify.Result, error) {
	p.upSince = time.Now()
	p.announced = time.Now()
	base, _ := profile.Lookup("linux-edge")
	return qualify.Run(ctx, qualify.Config{Cluster: p, Wire: wire, Prefixes: prefixes, MaxRules: 128, Profile: base.Restrict("current", p.have), All: p.all, Progress: func(int, int, string) {}})
}

// simulatedPath is an in-memory data plane, together with the links on both sides of it.
type simulatedPath struct {
	delay time.Duration // time until new rules take effect
	pause time.Duration // pause of the sender after each second of sending
	// Reports whether a packet is lost before the router; may modify it.
	loses func(*flowspec.Packet) bool

	pending  []pendingRules
	rules    flowspec.RuleSet
	nextPass map[netip.Addr]time.Time // when each destination's policer passes the next packet
}

type pendingRules struct {
	from time.Time
	set  flowspec.RuleSet
}

func (s *simulatedPath) program(set flowspec.RuleSet) error {
	s.pending = append(s.pending, pendingRules{time.Now().Add(s.delay), set})
	return nil
}

func (s *simulatedPath) Source(dst netip.Addr) netip.Addr {
	if dst.Is4() {
		return netip.MustParseAddr("192.0.2.10")
	}
	return netip.MustParseAddr("2001:db8:1::10")
}

func (s *simulatedPath) Exchange(ctx context.Context, bursts []probe.Burst) ([]probe.Fate, error) {
	now := time.Now()
	for len(s.pending) > 0 && !now.Before(s.pending[0].from) {
		s.rules = s.pending[0].set
		s.pending = s.pending[1:]
	}
	s.nextPass = map[netip.Addr]time.Time{}
	var fates []probe.Fate
	for i, p := range slices.Concat(bursts...) {
		if (i+1)%probe.PacketsPerSecond == 0 {
			now = now.Add(s.pause)
		}
		now = now.Add(time.Second / probe.PacketsPerSecond)
		arrived := (s.loses == nil || !s.loses(&p)) && s.forwards(&p, now)
		fates = append(fates, probe.Fate{Sent: now, Arrived: arrived, DSCP: p.DSCP})
	}
	return fates, sleep.For(ctx, time.Until(now)+20*time.Millisecond)
}

func (s *simulatedPath) forwards(p *flowspec.Packet, now time.Time) bool {
	for _, r := range s.rules.All() {
		a := r.Actions[0]
		cost := float32(time.Second)
		switch {
		case !r.Match.Matches(p):
			continue
		case a.Type == flowspec.TrafficMarking:
			p.DSCP = a.DSCP
			return true
		case a.Discards() || now.Before(s.nextPass[p.Dst]):
			return false
		case a.Type == flowspec.TrafficRateBytes:
			cost *= float32(p.Length)
		}
		s.nextPass[p.Dst] = now.Add(time.Duration(cost / a.Rate))
		return true
	}
	return true
}
