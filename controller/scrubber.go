package controller

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
)

// ratesFreshness is how long reported rates of diversions count.
const ratesFreshness = 5 * time.Second

// scrubberReport is what the node last measured of scrubbers, in log time. It is in memory only.
type scrubberReport struct {
	checks []policy.ScrubberCheck
	rates  []policy.DiversionRate
	at     time.Time
}

// ReportScrubbers replaces the results of the health checks, whose times are by this node's clock, and the rates of diversions. The
// leader acts on them within a second.
func (c *Controller) ReportScrubbers(checks []policy.ScrubberCheck, rates []policy.DiversionRate) {
	wall, now := c.deps.Now(), c.logTime()
	r := &scrubberReport{checks: slices.Clone(checks), rates: rates, at: now}
	for i, check := range checks {
		r.checks[i].Since, r.checks[i].At = now.Add(check.Since.Sub(wall)), now.Add(check.At.Sub(wall))
	}
	c.loads.scrubbers.Store(r)
}

// scrubberRequest uses only what was measured in this term: another leader may have seen more since an earlier one.
func (s *session) scrubberRequest(now time.Time) *decide.ScrubberRequest {
	req := &decide.ScrubberRequest{Leading: now.Sub(s.anchor)}
	if r := s.loads.scrubbers.Load(); r != nil && !r.at.Before(s.anchor) {
		if req.Checks = r.checks; now.Sub(r.at) <= ratesFreshness {
			req.Rates = r.rates
		}
	}
	return req
}

// divertedSignal is the last signal of an attack that is diverted to a scrubber.
type divertedSignal struct {
	by  policy.Principal
	sig attack.Signal
}

// answerAgain repeats the last signals of mitigations that this batch ended for lack of a scrubber. So the next policy takes over in
// the same entry, without a gap, even if the detector reports only once.
func (b *batch) answerAgain() {
	if !b.movesDiversions {
		return
	}
	for was := range b.base.Diversions() {
		if now, ok := b.state.Mitigation(was.ID); !ok || was.Phase != policy.Active || now.End != policy.EndNothingLeft {
			continue
		}
		for _, c := range was.AllCauses(b.base) {
			k := attackKey{c.Source, c.AttackID}
			if _, judged := b.memory.get(k); judged {
				continue
			}
			if last, ok := b.term.get(k); ok && last.diverted != nil {
				b.signal(last.diverted.by, &last.diverted.sig)
			}
		}
	}
}
