package api

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/internal/delivery"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/monitor/upstream"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// maxListedRoutes is the maximum number of routes listed per upstream, and of rules listed per
	// provider session.
	maxListedRoutes = 1000
	// maxAveragingPeriod is the longest period over which a reported load may be averaged. A longer
	// average does not show whether the circuits are still full.
	maxAveragingPeriod = 5 * time.Minute
)

type upstreamService struct {
	pb.UnimplementedUpstreamServiceServer
	*Server
}

// ReportLoad records on the leader how much traffic arrives from an upstream. It rejects
// implausible rates and ignores quarantined detectors, because full transit circuits can cause an
// address to be blackholed.
func (s *upstreamService) ReportLoad(ctx context.Context, req *pb.ReportLoadRequest) (*pb.ReportLoadResponse, error) {
	by, err := authenticatedCaller(ctx)
	if err != nil {
		return nil, err
	}
	st := s.ctrl.State()
	u, err := findUpstream(st, req.GetUpstream())
	if err != nil {
		return nil, err
	}
	v := &convert.Violations{}
	rate, packets, ok := v.ParseMeasuredRate("rate", req.GetRate())
	switch {
	case !ok:
	case packets > 0:
		v.Add("rate", convert.Quote(req.GetRate())+" is a packet rate", "write a bit rate such as 97Gbps")
	case upstream.IsImplausible(u, rate):
		v.Add("rate", fmt.Sprintf("%s is more than twice the capacity of %s, which is %s", convert.Quote(req.GetRate()), u.Name, u.Capacity),
			"write the inbound bit rate, such as 97Gbps, or correct the capacity in the upstream's document")
	}
	over := v.ParseDuration("over", req.GetOver(), false)
	if over < 0 || over > maxAveragingPeriod {
		v.Add("over", reason.Span(over)+" is not a valid averaging time", "write at most "+reason.Span(maxAveragingPeriod)+", or leave it out")
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	if _, yes := st.Quarantined(by.Name, s.deps.Now()); yes && by.Role == auth.Detector {
		return &pb.ReportLoadResponse{Text: by.Name + " is quarantined, so its report was ignored"}, nil
	}
	load := record.LinkLoad{Upstream: u.Name, Rate: rate, At: s.deps.Now(), Over: over, Source: by.Principal().Who()}
	s.ctrl.ReportLoad(load)
	latest, _ := upstream.LoadOf(u, s.ctrl.Loads(), load.At)
	load.Speed = latest.Speed
	u = load.Present(u)
	arrives := cmp.Or(format.RateIfKnown(8*float64(rate)), "nothing") + " arrives"
	if u.Capacity == 0 {
		return &pb.ReportLoadResponse{Text: fmt.Sprintf("%s from %s; %s", arrives, u.Name, noCapacityText)}, nil
	}
	full := "not full"
	if st.Fills(load) {
		full = "full"
	}
	text := fmt.Sprintf("the transit circuits to %s are %s: %s", u.Name, full, arrives)
	if rate > 0 {
		text += fmt.Sprintf(", and their capacity is %s", u.Capacity)
	}
	return &pb.ReportLoadResponse{Text: text}, nil
}

// noCapacityText is the caution for an upstream whose document states no capacity.
const noCapacityText = "its transit circuits never count as full, since its document has no capacity"

// findUpstream returns the named upstream, or a not-found error that lists the known upstreams.
func findUpstream(st *policy.State, name string) (*inventory.Upstream, error) {
	var known []string
	for u := range st.Upstreams() {
		if u.Name == name {
			return u, nil
		}
		known = append(known, u.Name)
	}
	return nil, &apierror.NotFoundError{Message: fmt.Sprintf("there is no upstream %s; %s", convert.Quote(name), apierror.DescribeKnownNames("upstream", known))}
}

// ListUpstreams returns the leader's status of all upstreams. If the leader does not respond, it
// returns this node's own view, which lacks the loads.
func (s *upstreamService) ListUpstreams(ctx context.Context, req *pb.ListUpstreamsRequest) (*pb.ListUpstreamsResponse, error) {
	const method = pb.UpstreamService_ListUpstreams_FullMethodName
	soon, cancel := context.WithTimeout(ctx, 2*s.cfg.StatusTimeout)
	defer cancel()
	out, err := runOnLeader(soon, s.Server, method, req, func(ctx context.Context) (*pb.ListUpstreamsResponse, error) {
		return s.upstreamStatuses(ctx, s.ctrl.Loads(), ""), nil
	})
	if err != nil && ctx.Err() == nil {
		return s.upstreamStatuses(ctx, nil,
			"the load of its transit circuits is unknown: only the leader has it, and the leader does not answer"), nil
	}
	return out, err
}

// upstreamStatuses returns the status of all upstreams. If the loads are unavailable, noLoadsReason
// gives the reason; otherwise it is empty.
func (s *upstreamService) upstreamStatuses(ctx context.Context, loads []record.LinkLoad, noLoadsReason string) *pb.ListUpstreamsResponse {
	st, now := s.ctrl.State(), s.deps.Now()
	out := &pb.ListUpstreamsResponse{Read: s.readInfo(st)}
	all := slices.Collect(st.Upstreams())
	if len(all) == 0 {
		return out
	}
	asked, peers := upstream.RequestedRoutes(st), delivery.CollectSessions(s.queryAllNodes(ctx, wanted.Part{}))
	for _, stated := range all {
		load, known := upstream.LoadOf(stated, loads, now)
		u := load.Present(stated)
		one := &pb.UpstreamStatus{
			Name: u.Name, Asn: uint32(u.ASN), CapacityBitsPerSecond: 8 * float64(u.Capacity), Routes: uint32(len(asked[u.Name])),
			MaxRoutes: uint32(u.MaxRoutes), Effect: "full", RefusesBlackholes: !u.TakesBlackholes(),
		}
		if u.Effect == inventory.EffectPartial {
			one.Effect = "partial"
		}
		if u.Scrubs() {
			one.Diverts = new(true)
		}
		var cautions []string
		switch {
		case u.Capacity < stated.Capacity:
			cautions = append(cautions, fmt.Sprintf("its routers report a speed of only %s, instead of the capacity of %s", u.Capacity, stated.Capacity))
		case u.Capacity == 0:
			cautions = append(cautions, noCapacityText)
		case known:
		case noLoadsReason != "":
			cautions = append(cautions, noLoadsReason)
		default:
			cautions = append(cautions, s.missingLoadText(u))
		}
		if known {
			one.BitsPerSecond = new(8 * float64(load.Rate))
			one.Source = load.Source
			one.Reported = convert.TimeProto(load.At)
			one.Full = st.Fills(load)
			if why := st.Unrelieved(load); one.GetFull() && why.Code != "" {
				cautions = append(cautions, display.RoundRates(why.Text))
			}
		}
		for _, r := range u.Routers {
			if slices.ContainsFunc(one.GetSessions(), func(s *pb.UpstreamSession) bool { return s.GetRouter() == r.Router }) {
				continue // The router is listed once for each of its sessions with the provider.
			}
			session := upstreamSessionProto(r.Router, peers.ByRouter[r.Router])
			if len(session.GetNodes()) == 0 {
				cautions = append(cautions, "no node has a session with "+r.Router+", so it passes no routes to the upstream")
			}
			one.Sessions = append(one.Sessions, session)
		}
		for _, r := range st.ProviderRouters(u) {
			peer, problems := providerPeerStatus(st, r, peers.ByRouter[r.Name])
			problems = append(problems, st.RulesLeftOut(u, r, one.GetFull())...)
			one.Flowspec = append(one.Flowspec, peer)
			cautions = append(cautions, problems...)
		}
		one.Incident = s.circuitIncident(u.Name)
		one.Request = s.currentProviderProgress(st, u, loads)
		cautions = append(cautions, missingSessionCautions(st, u)...)
		one.Caution = strings.Join(cautions, "; ")
		for _, r := range asked[u.Name][:min(len(asked[u.Name]), maxListedRoutes)] {
			one.Asked = append(one.Asked, upstreamRouteProto(r))
		}
		out.Upstreams = append(out.Upstreams, one)
	}
	return out
}

// missingSessionCautions names the address families whose prefixes a scrubbing centre cannot get.
func missingSessionCautions(st *policy.State, u *inventory.Upstream) (cautions []string) {
	for _, f := range []flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		if problem, fix := st.MissingSession(u, f); problem != "" {
			cautions = append(cautions, problem+": "+fix)
		}
	}
	return cautions
}

// circuitIncident returns the latest incident of the circuit to an upstream, or nil if the circuit
// has not been congested recently.
func (s *Server) circuitIncident(name string) *pb.Incident {
	for _, in := range s.deps.Traffic.CircuitIncidents() {
		if in.GetUpstream() == name {
			return incident.ForDisplay(in)
		}
	}
	return nil
}

// transitLoads returns the capacity and current load of each upstream that has a capacity. Only the
// leader has the loads.
func (s *Server) transitLoads(st *policy.State) []*pb.TransitLoad {
	var out []*pb.TransitLoad
	now := s.deps.Now()
	for u := range st.Upstreams() {
		load, known := upstream.LoadOf(u, s.ctrl.Loads(), now)
		u = load.Present(u)
		if u.Capacity == 0 {
			continue
		}
		one := &pb.TransitLoad{Upstream: u.Name, CapacityBitsPerSecond: 8 * float64(u.Capacity)}
		if known && now.Sub(load.At) <= record.LoadFreshness {
			one.BitsPerSecond = 8 * float64(load.Rate)
			one.Full = st.Fills(load)
		}
		out = append(out, one)
	}
	return out
}

// missingLoadText explains that an upstream's load is not reported, and gives the consequence and
// the cause or remedy.
func (s *upstreamService) missingLoadText(u *inventory.Upstream) string {
	text := "the load of its transit circuits is not reported, so no policy escalates to this upstream"
	if u.Scrubs() {
		text = "the load of its return path is not reported"
	}
	if s.deps.LoadProblem != nil {
		if why := s.deps.LoadProblem(u.Name); why != "" {
			return text + ": " + why
		}
	}
	if in := s.circuitIncident(u.Name); in.GetEnded() == nil && in.GetPeakBitsPerSecond() > 0 {
		// The load was measured during this incident, so its source is already configured.
		return text + ": it was measured earlier in this incident, and a new leader waits for the next measurement; check its source if none arrives"
	}
	return text +
		": set interface for each of its routers and snmp in each node's config file, or report the load with tidegate upstream load"
}

func upstreamRouteProto(r upstream.Route) *pb.UpstreamRoute {
	out := &pb.UpstreamRoute{Prefix: r.Prefix.String(), Until: convert.TimeProto(r.EndTime()), Classes: r.Classes}
	for _, m := range r.For {
		out.Customer = string(m.Customer)
		out.Mitigations = append(out.Mitigations, convert.FormatID(m.ID))
	}
	return out
}

// addProviderAdviceToRefusal rewrites the refusal of a mitigation for protected addresses if the flood on them
// fills a transit circuit. The usual text advises an access list, which would be behind that
// circuit. Customers keep the usual text, because they must not learn about the circuit.
func (s *Server) addProviderAdviceToRefusal(ctx context.Context, verdict *pb.Verdict, order decide.Request) {
	start, starts := order.(*decide.StartRequest)
	by, _ := auth.CallerFrom(ctx)
	if !starts || by.Role == auth.Customer || verdict.GetCode() != string(reason.TargetProtected) {
		return
	}
	if upstream := s.deps.Traffic.FullUpstreamFor(s.ctrl.State(), start.Targets, s.deps.Now()); upstream != "" {
		verdict.Text = "protected addresses get no rule or blackhole, and the transit circuit is full. " + incident.ProviderRequestAdvice(upstream)
	}
}

// warnOfFullCircuit adds a caution to the verdict on a signal if its text advises an access list
// behind a full circuit. The text itself must stay, because detectors and policy tests may match it.
func (s *Server) warnOfFullCircuit(by auth.Caller, verdict *pb.Verdict, targets []netip.Prefix) {
	isFull := func(in *pb.Incident) bool { return in.GetCircuit().GetFull() }
	if by.Role == auth.Customer || !slices.ContainsFunc(s.deps.Traffic.CircuitIncidents(), isFull) || format.WithoutACLAdvice(verdict.GetText()) == verdict.GetText() {
		return
	}
	if upstream := s.deps.Traffic.FullUpstreamFor(s.ctrl.State(), targets, s.deps.Now()); upstream != "" {
		verdict.Caution = "the transit circuit is full. " + incident.ProviderRequestAdvice(upstream)
	}
}

type scrubberService struct {
	pb.UnimplementedScrubberServiceServer
	*Server
}

// ListScrubbers returns the status of all scrubbers. It reads the replicated state, so any node can
// serve it.
func (s *scrubberService) ListScrubbers(context.Context, *pb.ListScrubbersRequest) (*pb.ListScrubbersResponse, error) {
	st := s.ctrl.State()
	out := &pb.ListScrubbersResponse{Read: s.readInfo(st)}
	for d := range st.Scrubbers() {
		out.Scrubbers = append(out.Scrubbers, convert.ScrubberStatusProto(d, st.ScrubberReport(d, s.deps.Now())))
	}
	return out, nil
}
