package api

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// textFormat is the format of a request that is a message, as opposed to router configuration.
const textFormat = "text"

type transitService struct {
	pb.UnimplementedTransitServiceServer
	*Server
}

// AnalyzeTransit returns the leader's analysis of a circuit. If the leader does not respond or has
// no result, this node analyses the circuit itself. It also does so if the leader is the caller.
func (s *transitService) AnalyzeTransit(ctx context.Context, req *pb.AnalyzeTransitRequest) (*pb.AnalyzeTransitResponse, error) {
	if f := cmp.Or(req.GetFormat(), textFormat); f != textFormat && !slices.Contains(acl.Formats(), acl.Format(f)) {
		v := &convert.Violations{}
		v.Add("format", convert.Quote(f)+" is not a supported format", "write text, junos, iosxr, eos, sros or nftables")
		return nil, v.Err()
	}
	analyze := func(ctx context.Context) (*pb.AnalyzeTransitResponse, error) { return s.analyzeTransit(ctx, req) }
	if who, known := auth.CallerFrom(ctx); known && who.Role == auth.Member {
		return analyze(ctx)
	}
	fromLeader, err := runOnLeader(ctx, s.Server, pb.TransitService_AnalyzeTransit_FullMethodName, req, analyze)
	if _, leads, _ := s.ctrl.Leader(); leads || ctx.Err() != nil || status.Code(err) == codes.InvalidArgument || (err == nil && fromLeader.GetUnknown() == "") {
		return fromLeader, err
	}
	own, ownErr := analyze(ctx)
	if err == nil && (ownErr != nil || own.GetUnknown() != "") {
		return fromLeader, nil
	}
	if ownErr != nil {
		return nil, ownErr
	}
	own.Notes = append(own.Notes, "the leader has no analysis or does not answer, so floods that have paused or moved on may be missing")
	return own, nil
}

func (s *transitService) analyzeTransit(ctx context.Context, req *pb.AnalyzeTransitRequest) (*pb.AnalyzeTransitResponse, error) {
	st := s.ctrl.State()
	u, err := s.chooseUpstream(st, req.GetUpstream())
	if err != nil {
		return nil, err
	}
	analysis := s.deps.Transit.Analyze(ctx, u)
	out := transitAnalysisProto(analysis)
	out.Read = s.readInfo(st)
	if who, known := auth.CallerFrom(ctx); known && who.Role == auth.Member {
		return out, nil // The leader writes the request itself.
	}
	request := s.requestFor(st, u, analysis)
	out.Filters = transitAnalysisProto(request).GetFilters()
	out.Recipients = recipientsOf(u)
	out.Request = request.RequestText()
	if f := cmp.Or(req.GetFormat(), textFormat); f != textFormat && (analysis.Unknown == "" || out.GetRequest() != "") {
		if out.Request, err = request.Configuration(acl.Format(f)); err != nil {
			v := &convert.Violations{}
			v.Add("format", err.Error(), "use the format text")
			return nil, v.Err()
		}
	}
	if out.GetRequest() != "" {
		out.Notes = append(out.Notes, s.requestNotes(u, request.Requester)...)
	}
	if analysis.Unknown != "" && len(out.GetFilters()) > 0 {
		out.Notes = append(out.Notes, "the request contains only the rules against reported attacks on official prefixes, because "+analysis.Unknown)
	}
	return out, nil
}

// addCircuitRequests replaces the request of each current attack with that for its whole circuit,
// which also covers protected addresses. Customers keep the attack's own request, because the other
// shows everybody's targets.
func (s *Server) addCircuitRequests(ctx context.Context, attacks ...*pb.Attack) {
	if who, known := auth.CallerFrom(ctx); !known || who.Role == auth.Customer {
		return
	}
	st := s.ctrl.State()
	for _, a := range attacks {
		if len(a.GetTransits()) != 1 {
			continue // Each circuit has a request of its own.
		}
		u, known := st.Upstream(a.GetTransits()[0])
		if analysis := s.deps.Transit.Latest(a.GetTransits()[0]); known && len(analysis.Filters) > 0 {
			a.ProviderRequest = s.requestFor(st, u, analysis).RequestText()
		}
	}
}

// chooseUpstream returns the named upstream. Without a name, it returns the only upstream, or the
// only one that is full.
func (s *Server) chooseUpstream(st *policy.State, name string) (*inventory.Upstream, error) {
	if name != "" {
		return findUpstream(st, name)
	}
	var all, full []string
	for u := range st.Upstreams() {
		all = append(all, u.Name)
	}
	for _, load := range s.transitLoads(st) {
		if load.GetFull() {
			full = append(full, load.GetUpstream())
		}
	}
	switch {
	case len(all) == 0:
		return nil, &apierror.NotFoundError{Message: "there is no upstream; describe each transit circuit in an Upstream document"}
	case len(all) == 1:
		return findUpstream(st, all[0])
	case len(full) == 1:
		return findUpstream(st, full[0])
	}
	v := &convert.Violations{}
	v.Add("upstream", fmt.Sprintf("it is missing, and %d of %d circuits are known to be full", len(full), len(all)), apierror.DescribeKnownNames("upstream", all))
	return nil, v.Err()
}

// transitAnalysisProto converts an analysis to its API message, without the request.
func transitAnalysisProto(a *transit.Analysis) *pb.AnalyzeTransitResponse {
	out := &pb.AnalyzeTransitResponse{
		Upstream: a.Upstream, Unknown: a.Unknown, From: convert.TimeProto(a.From), To: convert.TimeProto(a.To), Notes: slices.Clone(a.Notes),
		ReceivedBitsPerSecond: a.Received, UnexplainedBitsPerSecond: a.Unexplained,
	}
	if a.HasBaseline {
		out.UsualBitsPerSecond = new(a.Usual)
	}
	for _, v := range a.Vectors {
		out.Vectors = append(out.Vectors, string(v))
	}
	for _, f := range a.Floods {
		flood := &pb.TransitFlood{
			Owner: string(f.Owner), Targets: convert.PrefixText(f.Targets), Match: f.Match.String(), Vector: string(f.Vector),
			BitsPerSecond: f.Rate, UnfilteredBitsPerSecond: f.Unfiltered, Moving: f.Moving,
		}
		for _, id := range f.Customers {
			flood.Customers = append(flood.Customers, string(id))
		}
		out.Floods = append(out.Floods, flood)
	}
	for _, f := range a.Filters {
		one := &pb.TransitFilter{Rule: display.RoundRates(f.Rule().String()), BitsPerSecond: f.Rate}
		if a.HasBaseline && (f.Cost > 0 || !f.TargetsLaterFragments()) {
			one.CostBitsPerSecond = new(f.Cost)
		}
		out.Filters = append(out.Filters, one)
	}
	return out
}

// analyzeTransitOnFollowers implements sampler.Fallback. Each node usually queries only the collector
// on its own machine, so the leader asks all followers, and returns the first analysis that it gets.
// Followers do not query other nodes, so that nodes never wait for each other.
func (s *Server) analyzeTransitOnFollowers(ctx context.Context, upstream string) *transit.Analysis {
	if _, leads, _ := s.ctrl.Leader(); !leads {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.ForwardTimeout)
	defer cancel()
	var first *transit.Analysis
	var once sync.Once
	var calls sync.WaitGroup
	for _, m := range s.otherMembers() {
		calls.Go(func() {
			analysis, err := s.analyzeTransitOn(ctx, m, upstream)
			if err != nil {
				s.log.DebugContext(ctx, "cannot get the analysis of a circuit from a member", "node", m.ID, "error", err)
				return
			}
			once.Do(func() { first = analysis })
			cancel()
		})
	}
	calls.Wait()
	return first
}

// analyzeTransitOn returns the analysis that member m makes from its own flow store.
func (s *Server) analyzeTransitOn(ctx context.Context, m controller.Member, upstream string) (*transit.Analysis, error) {
	conn, err := s.dialMember(m)
	if err != nil {
		return nil, err
	}
	resp, err := pb.NewTransitServiceClient(conn).AnalyzeTransit(ctx, &pb.AnalyzeTransitRequest{Upstream: upstream})
	if err != nil {
		return nil, err
	}
	if resp.GetUnknown() != "" {
		return nil, fmt.Errorf("it has no analysis: %s", resp.GetUnknown())
	}
	analysis, err := transitAnalysisFromProto(resp)
	if err != nil {
		return nil, err
	}
	analysis.Notes = append(analysis.Notes, "the analysis comes from node "+m.ID+", so floods that have paused or moved on may be missing")
	return analysis, nil
}

// transitAnalysisFromProto is the inverse of transitAnalysisProto. The fields that the message lacks
// stay zero, so the result is evidence neither of pulses nor of a flood's absence from the circuit.
func transitAnalysisFromProto(in *pb.AnalyzeTransitResponse) (*transit.Analysis, error) {
	out := &transit.Analysis{
		Upstream: in.GetUpstream(), From: in.GetFrom().AsTime(), To: in.GetTo().AsTime(), Notes: in.GetNotes(),
		Received: in.GetReceivedBitsPerSecond(), Unexplained: in.GetUnexplainedBitsPerSecond(),
		Usual: in.GetUsualBitsPerSecond(), HasBaseline: in.UsualBitsPerSecond != nil,
	}
	for _, v := range in.GetVectors() {
		out.Vectors = append(out.Vectors, attack.Vector(v))
	}
	for _, f := range in.GetFloods() {
		flood, err := transitFloodFromProto(f)
		if err != nil {
			return nil, err
		}
		out.Floods = append(out.Floods, flood)
	}
	for _, f := range in.GetFilters() {
		rule, err := flowspec.ParseRule(f.GetRule())
		if err != nil {
			return nil, err
		}
		filter, ok := transit.FilterOf(rule)
		if !ok {
			return nil, fmt.Errorf("the rule %q is not a filter", f.GetRule())
		}
		filter.Rate = f.GetBitsPerSecond()
		filter.Cost = f.GetCostBitsPerSecond()
		out.Filters = append(out.Filters, filter)
	}
	return out, nil
}

func transitFloodFromProto(in *pb.TransitFlood) (transit.Flood, error) {
	out := transit.Flood{
		Owner: transit.OwnerKind(in.GetOwner()), Vector: attack.Vector(in.GetVector()),
		Rate: in.GetBitsPerSecond(), Unfiltered: in.GetUnfilteredBitsPerSecond(), Moving: in.GetMoving(),
	}
	for _, id := range in.GetCustomers() {
		out.Customers = append(out.Customers, inventory.CustomerID(id))
	}
	for _, text := range in.GetTargets() {
		target, err := netip.ParsePrefix(text)
		if err != nil {
			return out, err
		}
		out.Targets = append(out.Targets, target)
	}
	// The match of a flood without a signature has only a family, which ParseMatch rejects.
	for _, family := range []flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		out.Match = flowspec.Match{Family: family}
		if out.Match.String() == in.GetMatch() {
			return out, nil
		}
	}
	var err error
	out.Match, err = flowspec.ParseMatch(in.GetMatch())
	return out, err
}
