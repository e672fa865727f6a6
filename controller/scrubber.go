package controller

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

// ratesFreshness is how long the reported traffic rates of diversions to scrubbers remain valid.
const ratesFreshness = 5 * time.Second

// scrubberReport holds this node's latest scrubber measurements, with times in log time. It is not
// replicated.
type scrubberReport struct {
	checks []record.ScrubberCheck
	rates  []record.DiversionRate
	at     time.Time
}

// ReportScrubbers replaces the latest health check results and diversion rates. The times in checks
// are on this node's wall clock. The leader acts on the data within a second.
func (c *Controller) ReportScrubbers(checks []record.ScrubberCheck, rates []record.DiversionRate) {
	wall, now := c.deps.Now(), c.logTime()
	r := &scrubberReport{checks: slices.Clone(checks), rates: rates, at: now}
	for i, check := range checks {
		r.checks[i].Since, r.checks[i].At = now.Add(check.Since.Sub(wall)), now.Add(check.At.Sub(wall))
	}
	c.loads.scrubbers.Store(r)
}

// scrubberRequest builds a request from the latest scrubber measurements. It ignores measurements
// from before this leaderSession, because another leader may have acted on newer ones in the
// meantime.
func (s *leaderSession) scrubberRequest(now time.Time) *decide.ScrubberRequest {
	req := &decide.ScrubberRequest{Leading: now.Sub(s.anchor)}
	if r := s.loads.scrubbers.Load(); r != nil && !r.at.Before(s.anchor) {
		req.Checks = r.checks
		if now.Sub(r.at) <= ratesFreshness {
			req.Rates = r.rates
		}
	}
	return req
}

// replayDivertedSignals handles the mitigations that this batch ended because their scrubber is
// unavailable: it decides the last signal of each of their attacks again. The next matching policy
// thus takes over in the same log entry, without a gap, even if the detector reports only once.
func (b *batch) replayDivertedSignals() {
	if !b.movesDiversions {
		return
	}
	for was := range b.base.Diversions() {
		if now, ok := b.state.Mitigation(was.ID); !ok || was.Phase != record.Active || now.End != record.EndNothingLeft {
			continue
		}
		for _, c := range b.base.AllCauses(was) {
			k := schedule.AttackKey{Source: c.Source, AttackID: c.AttackID}
			if _, judged := b.batchCache.Get(k); judged {
				continue
			}
			if last, ok := b.termCache.Get(k); ok && last.Diverted != nil {
				b.decideSignal(last.Diverted.By, &last.Diverted.Sig)
			}
		}
	}
}
