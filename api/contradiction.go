package api

import (
	"context"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// recordRefusedMatches finds the mitigations in ms that match on packet length or TCP flags and
// that a router refuses, and stores them in s.refusedMatches. A Linux router refuses such matches
// while generic receive offload (GRO) is enabled.
func (s *Server) recordRefusedMatches(ctx context.Context, st *policy.State, ms []*policy.Mitigation) {
	isDoubtful := func(r flowspec.Rule) bool {
		return impact.HasCondition(r.Match, impact.ComponentsToAvoid(false))
	}
	ms = slices.DeleteFunc(slices.Clone(ms), func(m *policy.Mitigation) bool { return !slices.ContainsFunc(m.Rules, isDoubtful) })
	refused := map[policy.MitigationID]bool{}
	if len(ms) > 0 {
		for id, routers := range s.Deliveries(ctx, st, ms) {
			refused[id] = slices.ContainsFunc(routers, func(d incident.Delivery) bool { return d.Refuses })
		}
	}
	s.refusedMatches.Store(&refused)
}

// matchesContradictedByRouters returns the signal's matches on packet length or TCP flags if the detector
// should derive them again. That is the case if a router refuses the rules, or if router counters
// show fewer drops than estimated. The matches are returned as the detector wrote them in its
// original message, the argument sent.
func (s *Server) matchesContradictedByRouters(sig *attack.Signal, sent *pb.Signal, v policy.Verdict) (matches []string) {
	effect := s.deps.Traffic.Effects().Attacks[incident.Key{Source: sig.Source, ID: sig.AttackID}]
	misses := effect != nil && effect.Contradiction != "" && !effect.Overblocks
	if refused := s.refusedMatches.Load(); refused != nil && (*refused)[v.Mitigation] {
		misses = true
	}
	if !misses || len(sent.GetSignatures()) != len(sig.Signatures) {
		return nil
	}
	for i, g := range sig.Signatures {
		if impact.HasCondition(g.Match, impact.ComponentsToAvoid(false)) {
			matches = append(matches, sent.GetSignatures()[i].GetMatch())
		}
	}
	if texts := sent.GetProposal().GetMatches(); sig.Proposal != nil && len(texts) == len(sig.Proposal.Matches) {
		for i, m := range sig.Proposal.Matches {
			if impact.HasCondition(m, impact.ComponentsToAvoid(false)) {
				matches = append(matches, texts[i])
			}
		}
	}
	return slices.Compact(matches)
}

// overblockingMatches returns all matches of a signal if routers drop far more traffic for the
// signal's mitigation than estimated, and nil otherwise. It returns all of them because counters
// are summed per mitigation and cannot identify the responsible match.
func (s *Server) overblockingMatches(sig *attack.Signal, sent *pb.Signal, v policy.Verdict) (matches []string) {
	effect := s.deps.Traffic.Effects().Attacks[incident.Key{Source: sig.Source, ID: sig.AttackID}]
	if effect == nil || !effect.Overblocks || effect.HarmedBy != v.Mitigation {
		return nil
	}
	for _, g := range sent.GetSignatures() {
		matches = append(matches, g.GetMatch())
	}
	return append(matches, sent.GetProposal().GetMatches()...)
}
