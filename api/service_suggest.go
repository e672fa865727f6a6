package api

import (
	"context"
	"time"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// suggestTimeout is how long Suggest waits for the flow store.
const suggestTimeout = 8 * time.Second

// newRefiner returns the Refiner that improves the rules for signals with data from the flow store.
// It returns nil if refinement is disabled or the flow store provides no samples.
func (s *Server) newRefiner() *analyzer.Refiner {
	if _, ok := s.deps.Flows.(flow.Sampler); !ok || s.cfg.NoRefinement {
		return nil
	}
	cluster := analyzer.Cluster{State: s.ctrl.State, Leads: func() bool {
		_, self, _ := s.ctrl.Leader()
		return self
	}}
	deps := analyzer.Deps{Cluster: cluster, Scheduler: s.scheduler, Incidents: s.deps.Traffic, Logger: s.log}
	return analyzer.NewRefiner(deps, (&signalService{Server: s}).submitWithCollateralEstimates)
}

// Suggest derives mitigation rules for the targets from this node's flow store. If all targets are
// link or backbone addresses, it suggests access lists instead.
func (s *mitigationService) Suggest(ctx context.Context, req *pb.SuggestRequest) (*pb.SuggestResponse, error) {
	v := &convert.Violations{}
	targets := v.ParsePrefixes("targets", req.GetTargets())
	if len(targets) > MaxBatch {
		v.Add("targets", "there are too many targets", "specify a prefix that contains them")
	}
	if req.GetSince().AsDuration() < 0 {
		v.Add("since", "it is negative", "specify how long ago the attack began, such as 45m")
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, suggestTimeout)
	defer cancel()
	st := s.ctrl.State()
	fullUpstream := s.deps.Traffic.FullUpstreamFor(st, targets, s.deps.Now())
	// A request with inventory_only must fail for link addresses. Otherwise the client would print
	// commands that start rules toward a link.
	if _, onlyLinks := groupByLink(st, targets); onlyLinks && !req.GetInventoryOnly() {
		out := s.suggestAccessLists(ctx, st, req, targets)
		out.FullUpstream = fullUpstream
		return out, nil
	}
	victim, err := impact.RequestFor(st, targets, "")
	if err != nil {
		fix := "name official addresses of one customer and address family, or only link and backbone addresses"
		if fullUpstream != "" {
			fix = "the transit circuit is full, so send the provider the output of tidegate upstream request " + fullUpstream
		}
		v.Add("targets", err.Error(), fix)
		return nil, v.Err()
	}
	out := s.newSuggestResponse(st, victim)
	out.FullUpstream = fullUpstream
	if req.GetInventoryOnly() {
		return out, nil
	}
	result, unknown := s.deriveSuggestion(ctx, st, req, victim)
	out.Unknown = unknown
	if unknown == "" {
		out.Suggestion = result.Proto(victim.Targets)
	}
	return out, nil
}

// newSuggestResponse returns a SuggestResponse with the fields that come from the inventory.
func (s *Server) newSuggestResponse(st *policy.State, victim *impact.Request) *pb.SuggestResponse {
	out := &pb.SuggestResponse{
		Targets: convert.PrefixText(victim.Targets), Exempt: convert.PrefixText(victim.Exempt), CapacityBitsPerSecond: victim.Capacity, Read: s.readInfo(st),
	}
	for _, t := range victim.Without {
		out.UnsupportedComponents = append(out.UnsupportedComponents, uint32(t))
	}
	for _, r := range victim.Routers {
		out.Profiles = append(out.Profiles, r.Profile.Name)
		if document := convert.ProfileRestrictions(st, r.Profile.Name); document != nil {
			out.ProfileDocuments = append(out.ProfileDocuments, document)
		}
	}
	return out
}

// deriveSuggestion analyses the victim's flows and returns the suggested rules, or the reason why
// the analysis is unavailable.
func (s *Server) deriveSuggestion(ctx context.Context, st *policy.State, req *pb.SuggestRequest, victim *impact.Request) (*impact.Suggestion, string) {
	store, ok := s.deps.Flows.(flow.Sampler)
	if !ok {
		return nil, noFlowStore + ": set flows in its config file, or use a capture (--pcap)"
	}
	now := s.deps.Now()
	victim.Reported = s.firstReportTime(st, &policy.Mitigation{Targets: victim.Targets})
	if since := req.GetSince().AsDuration(); since > 0 {
		victim.Reported = now.Add(-since)
	}
	return analyzer.RunQuery(ctx, s.suggestLimiter, func() (*impact.Suggestion, error) {
		if req.GetSince().AsDuration() > 0 {
			// The operator's start time implies a different baseline of normal traffic, so the
			// query session that is shared for this attack cannot be used.
			return impact.NewSession(store).Derive(ctx, victim, now)
		}
		return s.scheduler.Session(victim.Targets, victim.Reported).Derive(ctx, victim, now)
	})
}
