package effect

import (
	"fmt"
	"time"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/policy"
)

// minConfirmed is the part of what the samples show the rules to match that routers must confirm. Sampling error, and counters that a router
// refreshes slowly, explain less than a factor of two.
const minConfirmed = 0.5

// counted adds up what routers count at the rules. It is not complete unless every router that has a rule gives its rate: the attack may
// enter at any other.
func (r *rules) counted(book *traffic.Book) (sum traffic.Count, complete bool) {
	seen := map[uint64]bool{}
	for _, rule := range r.Rules.Rules {
		if seen[rule.Owner] {
			continue
		}
		seen[rule.Owner] = true
		c := book.Counted(policy.MitigationID(rule.Owner))
		if c.Routers < max(rule.Routers, 1) || c.Passed < 0 {
			return sum, false
		}
		sum = sum.Add(c)
	}
	return sum, len(seen) > 0
}

// believeRouters replaces the shares of an estimate with those of the routers, if these have contradicted it for some time. An estimate rests
// on the same samples as the rule, so it cannot notice that an exporter reports lengths or flags that the packets do not have.
func (v *victim) believeRouters(out *traffic.Effect, m *impact.Measurement, r *rules, book *traffic.Book, now time.Time) {
	if out.Bits <= 0 || out.Matched <= 0 {
		v.contradicted.set(false, now)
		return
	}
	matched := out.Bits * out.Matched
	count, complete := r.counted(book)
	byCounters := complete && count.Met < minConfirmed*matched
	forwardedDespiteMatch := m.Escaped - (1 - m.Matched)
	byStatus := m.Status && forwardedDespiteMatch > minConfirmed*m.Matched
	if !v.contradicted.set(byCounters || byStatus, now) {
		return
	}
	switch {
	case byCounters:
		out.Contradiction = fmt.Sprintf("routers count %s at the rules, where flow samples show %s", format.Rate(count.Met), format.Rate(matched))
		out.Matched = count.Met / out.Bits
		out.PassedBits = out.Bits - (count.Met - count.Passed)
		out.Passed = out.PassedBits / out.Bits
		out.DroppedBits = count.Met - count.Passed
		out.Doubtful = min(out.Doubtful, out.DroppedBits)
	case byStatus:
		out.Contradiction = "routers forward traffic that the rules match in the flow samples"
	default:
		return
	}
	out.Leaks = v.attacked()
	out.Stopped = false
}
