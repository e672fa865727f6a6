package api

import (
	"context"
	"slices"
	"time"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/detect/refine"
	"github.com/tidegate/tidegate/internal/detect/suggest"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// suggestTimeout is how long Suggest waits for the flow store.
const suggestTimeout = 8 * time.Second

// newRefiner returns nil if signals are not refined.
func (s *Server) newRefiner() *refine.Refiner {
	store, ok := s.deps.Flows.(flow.Sampler)
	if !ok || s.cfg.NoRefinement {
		return nil
	}
	return refine.New(refine.Deps{
		Store: store, State: s.ctrl.State, Decide: (&signalService{Server: s}).report, Traffic: s.deps.Traffic, Now: s.deps.Now, Logger: s.log,
		Leads: func() bool { _, self, _ := s.ctrl.Leader(); return self },
	})
}

// Suggest derives rules from this node's flow store.
func (s *mitigationService) Suggest(ctx context.Context, req *tidegatev1.SuggestRequest) (*tidegatev1.SuggestResponse, error) {
	v := &convert.Violations{}
	targets := v.Prefixes("targets", req.GetTargets())
	if len(targets) > MaxBatch {
		v.Add("targets", "there are too many", "name the prefix that contains them")
	}
	if req.GetSince().AsDuration() < 0 {
		v.Add("since", "it is negative", "say how long ago the attack began, such as 45m")
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	st, now := s.ctrl.State(), s.deps.Now()
	victim, link := suggest.LinkRequest(st, targets)
	if victim == nil || req.GetInventoryOnly() { // older clients would print commands that start rules
		var err error
		victim, err = suggest.RequestFor(st, targets, "")
		if err != nil {
			v.Add("targets", err.Error(), "name official addresses of one customer and address family")
			return nil, v.Err()
		}
	}
	out := &tidegatev1.SuggestResponse{
		Targets: convert.PrefixText(victim.Targets), Exempt: convert.PrefixText(victim.Exempt), CapacityBitsPerSecond: victim.Capacity, Read: s.readInfo(st),
	}
	for _, t := range victim.Without {
		out.UnsupportedComponents = append(out.UnsupportedComponents, uint32(t))
	}
	for _, r := range victim.Routers {
		out.Profiles = append(out.Profiles, r.Profile.Name)
	}
	if req.GetInventoryOnly() {
		return out, nil
	}
	store, ok := s.deps.Flows.(flow.Sampler)
	if !ok {
		out.Unknown = "this node has no flow store: set flows in its config file, or use a capture (--pcap)"
		return out, nil
	}
	if victim.Reported = s.firstReport(st, &policy.Mitigation{Targets: targets}); req.GetSince().AsDuration() > 0 {
		victim.Reported = now.Add(-req.GetSince().AsDuration())
	}
	ctx, cancel := context.WithTimeout(ctx, suggestTimeout)
	defer cancel()
	r, unknown := askFlows(ctx, s.Server, s.suggestions, func() (*suggest.Result, error) {
		return suggest.NewAnalysis(store).Derive(ctx, victim, now)
	})
	out.Unknown = unknown
	switch {
	case unknown != "":
	case link.IsValid():
		out.Link = link.String()
		out.Suggestion, out.AccessLists = r.LinkProto(victim)
		for router := range st.RuleTables() {
			if !slices.Contains(out.GetProfiles(), router.Profile) {
				out.Profiles = append(out.Profiles, router.Profile)
			}
		}
	default:
		out.Suggestion = r.Proto(victim.Targets)
	}
	return out, nil
}
