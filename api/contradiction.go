package api

import (
	"slices"

	"github.com/tidegate/tidegate/internal/detect/suggest"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/policy/attack"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// contradicted returns the matches of a signal's own signatures that its detector should derive again, because routers contradict the
// estimate of their effect. Sent is the signal as the detector wrote it.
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
	return slices.Compact(matches)
}
