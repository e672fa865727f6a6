package api

import (
	"context"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// recordRefusedMatches records which of ms match on lengths or TCP flags and are refused by a
// router, as they are by Linux while GRO is enabled.
func (s *Server) recordRefusedMatches(ctx context.Context, st *policy.State, ms []*policy.Mitigation) {
	isDoubtful := func(r flowspec.Rule) bool {
		return impact.HasCondition(r.Match, impact.DoubtfulConditions(false))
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

// contradictedMatches returns the matches on lengths or TCP flags in a signal's signatures and
// proposal that the detector should derive again, because routers refuse them or their counters
// contradict the estimated effect. The matches are returned as written in sent, the detector's
// original message.
func (s *Server) contradictedMatches(sig *attack.Signal, sent *pb.Signal, v policy.Verdict) (matches []string) {
	effect := s.deps.Traffic.Effects().Attacks[incident.Key{Source: sig.Source, ID: sig.AttackID}]
	misses := effect != nil && effect.Contradiction != "" && !effect.Overblocks
	if refused := s.refusedMatches.Load(); refused != nil && (*refused)[v.Mitigation] {
		misses = true
	}
	if !misses || len(sent.GetSignatures()) != len(sig.Signatures) {
		return nil
	}
	for i, g := range sig.Signatures {
		if impact.HasCondition(g.Match, impact.DoubtfulConditions(false)) {
			matches = append(matches, sent.GetSignatures()[i].GetMatch())
		}
	}
	if texts := sent.GetProposal().GetMatches(); sig.Proposal != nil && len(texts) == len(sig.Proposal.Matches) {
		for i, m := range sig.Proposal.Matches {
			if impact.HasCondition(m, impact.DoubtfulConditions(false)) {
				matches = append(matches, texts[i])
			}
		}
	}
	return slices.Compact(matches)
}

// overblockingMatches returns all matches of a signal if routers drop far more traffic for its
// mitigation than the mitigation should match. Counters are summed per mitigation, so they cannot
// identify the responsible match.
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
