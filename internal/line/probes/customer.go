package probes

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/policy/inventory"
)

const (
	// priorityDuration is how long a customer keeps probing priority after a call to Prober.PrioritizeAndGetEchoes.
	// It exceeds the ten seconds between two checks of whether the customer is harmed.
	priorityDuration = 15 * time.Second
	// fullRateDuration is how long a customer is probed at full rate after it gains priority
	// because of anomalous traffic.
	fullRateDuration = 10 * time.Second
	// recentPeriod is the period of echoes that is used to compare links and to build summaries.
	recentPeriod = 5 * time.Second
)

// customer holds the probing state of one customer and its links.
type customer struct {
	document                     *inventory.Customer
	links                        []*link
	prioritySince, priorityUntil time.Time
	// rateLimited is true if the customer has an active rate limit, whose rate is adjusted from the
	// probe results.
	rateLimited bool
}

func (c *customer) hasPriority(now time.Time) bool { return now.Before(c.priorityUntil) }

// prioritize gives the customer probing priority for priorityDuration, and cancels any
// recalibration of its links.
func (c *customer) prioritize(now time.Time) {
	if !c.hasPriority(now) {
		c.prioritySince = now
	}
	c.priorityUntil = now.Add(priorityDuration)
	for _, l := range c.links {
		l.wake()
		if l.calibration != nil {
			l.calibrationRun = nil // A recalibration now would include the congestion in the baseline.
		}
	}
}

// worstLinkProbes returns the echoes of the customer's most congested link. A silent link may be an
// unused backup, so it is considered only if all links are silent.
func (c *customer) worstLinkProbes(now time.Time) congestion.Probes {
	links := slices.DeleteFunc(slices.Clone(c.links), func(l *link) bool { return !l.isMeasured() })
	measured := len(links)
	if slices.ContainsFunc(links, func(l *link) bool { return !l.isSilent() }) {
		links = slices.DeleteFunc(links, (*link).isSilent)
	}
	if len(links) == 0 {
		return congestion.Probes{}
	}
	var all []congestion.Probes
	for _, l := range links {
		all = append(all, l.snapshot(now))
	}
	worst := slices.MaxFunc(all, func(a, b congestion.Probes) int {
		return cmp.Compare(congestionScore(recentStats(a)), congestionScore(recentStats(b)))
	})
	inconclusive := slices.ContainsFunc(links, func(l *link) bool { return !l.calibration.provesClearLine() })
	worst.Partial = inconclusive || len(links) < measured || !c.allLinesMeasuredBy(links)
	return worst
}

// recentStats returns the statistics of the echoes of the last recentPeriod. It extends the period
// if necessary to cover silentEchoes echoes, the number needed for a conclusion.
func recentStats(p congestion.Probes) congestion.ProbeStats {
	if len(p.Echoes) == 0 {
		return congestion.ProbeStats{}
	}
	return p.RecentStats(max(recentPeriod, p.Echoes[max(len(p.Echoes)-silentEchoes, 0)].Age))
}

// congestionScore returns a score that is higher for a worse link. Queueing delay ranks above loss,
// because loss may be caused by a policer.
func congestionScore(s congestion.ProbeStats) float64 {
	const clean, unknown, lossy, queue = 0, 1, 2, 3
	switch {
	case s.Queue:
		return queue + s.Loss()
	case s.Lossy:
		return lossy + s.Loss()
	case !s.Clean:
		return unknown
	}
	return clean
}

// allLinesMeasuredBy reports whether the given links measure all of the customer's lines. It
// assumes that a line has at most one link per address family.
func (c *customer) allLinesMeasuredBy(links []*link) bool {
	if _, onLink := c.document.LinkOf(links[0].ends[0]); !onLink {
		// A probe address in the customer's prefixes is routed like the customer's traffic.
		return true
	}
	stated := map[bool]int{}
	for _, l := range c.document.Links {
		stated[l.Prefix.Addr().Is6()]++
	}
	measured := map[bool]int{}
	for _, l := range links {
		measured[l.ends[0].Is6()]++
	}
	return max(measured[false], measured[true]) >= max(stated[false], stated[true])
}

// summary returns the statistics of the customer's recent probes, or the reason why its line is not
// measured.
func (c *customer) summary(now time.Time) (congestion.ProbeStats, Unprobed) {
	probes := c.worstLinkProbes(now)
	stats := recentStats(probes)
	bothEndsSilent := !slices.ContainsFunc(probes.Echoes, func(e congestion.Echo) bool { return !e.Lost || !e.ControlLost })
	switch {
	case c.document.Probe == inventory.ProbeOff:
		return stats, Unprobed{Reason: reasonOptedOut}
	case len(c.links) == 0:
		return stats, Unprobed{Reason: reasonNoLink}
	case len(probes.Echoes) == 0:
		return stats, c.linkProblem()
	case stats.Sent == 0 || bothEndsSilent:
		return congestion.ProbeStats{}, Unprobed{Reason: reasonLostBeforeLine}
	}
	return stats, Unprobed{}
}

// linkProblem returns the reason why the customer's first link is not measured. If that link has a
// silent address, the result lists the silent addresses of the other links too.
func (c *customer) linkProblem() Unprobed {
	first := c.links[0]
	if first.pauseReason != "" {
		return Unprobed{Reason: first.pauseReason}
	}
	problem := first.problem
	for _, l := range c.links[1:] {
		if len(problem.Silent) > 0 {
			problem.Silent = slices.Concat(problem.Silent, l.problem.Silent)
		}
	}
	return problem
}
