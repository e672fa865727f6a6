package api

import (
	"slices"

	"github.com/tidegate/tidegate/internal/detect/suggest"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/policy/attack"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// contradicted returns the matches of a signal's own signatures and proposal that its detector should derive again, because routers
// contradict the estimate of their effect. Sent is the signal as the detector wrote it.
func (s *Server) contradicted(sig *attack.Signal, sent *tidegatev1.Signal) (matches []string) {
	effect := s.deps.Traffic.Effects().Attacks[traffic.Key{Source: sig.Source, ID: sig.AttackID}]
	if effect == nil || effect.Contradiction == "" || len(sent.GetSignatures()) != len(sig.Signatures) {
		return nil
	}
	for i, g := range sig.Signatures {
		if suggest.HasDoubtfulCondition(g.Match) {
			matches = append(matches, sent.GetSignatures()[i].GetMatch())
		}
	}
	if texts := sent.GetProposal().GetMatches(); sig.Proposal != nil && len(texts) == len(sig.Proposal.Matches) {
		for i, m := range sig.Proposal.Matches {
			if suggest.HasDoubtfulCondition(m) {
				matches = append(matches, texts[i])
			}
		}
	}
	return slices.Compact(matches)
}
