package controller

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	// maxLoads limits the number of stored loads. One load is kept per upstream and source.
	maxLoads = 4096
	// LoadsRemembered is how long a reported link load is displayed and is considered for
	// approvals. Automatic escalation requires more recent loads; see record.LoadFreshness.
	LoadsRemembered = 2 * time.Minute
)

// linkLoads holds the latest inbound load of each upstream, as reported by each source, and the
// latest scrubber measurements and baseline checks. It is not replicated, because a new leader only
// needs the next reports.
type linkLoads struct {
	full chan struct{} // capacity 1; signalled on a full link

	outbound atomic.Pointer[record.OutboundCheck]

	scrubbers atomic.Pointer[scrubberReport]
	baselines atomic.Pointer[baselineReport]

	mu   sync.Mutex // guards last
	last map[loadKey]record.LinkLoad
}

type loadKey struct{ upstream, source string }

func newLinkLoads() *linkLoads {
	return &linkLoads{full: make(chan struct{}, 1), last: make(map[loadKey]record.LinkLoad)}
}

// record stores a link load, whose field At must be in log time. If maxLoads are already stored, it
// evicts the oldest.
func (x *linkLoads) record(l record.LinkLoad) {
	x.mu.Lock()
	defer x.mu.Unlock()
	k := loadKey{l.Upstream, l.Source}
	if _, known := x.last[k]; !known && len(x.last) >= maxLoads {
		oldest := k
		for other, was := range x.last {
			if oldest == k || was.At.Before(x.last[oldest].At) {
				oldest = other
			}
		}
		delete(x.last, oldest)
	}
	if l.Relieved.IsZero() {
		l.Relieved = x.last[k].Relieved
	}
	x.last[k] = l
}

// measuredSince returns the loads measured at or after t, sorted by upstream and source. It returns
// nil if the receiver is nil.
func (x *linkLoads) measuredSince(t time.Time) []record.LinkLoad {
	if x == nil {
		return nil
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	var out []record.LinkLoad
	for _, l := range x.last {
		if !l.At.Before(t) {
			out = append(out, l)
		}
	}
	slices.SortFunc(out, func(a, b record.LinkLoad) int {
		return cmp.Or(cmp.Compare(a.Upstream, b.Upstream), cmp.Compare(a.Source, b.Source))
	})
	return out
}

// ReportLoad stores the inbound load of an upstream, replacing the previous report from l.Source.
// If the links are full, the leader immediately checks the escalation steps that were waiting for
// that. Only the leader acts on loads, so report them to the leader.
//
// Here and in the result of Loads, l.At is on this node's wall clock. It is the end of the interval
// over which l.Rate was measured, and the zero value means now.
func (c *Controller) ReportLoad(l record.LinkLoad) {
	wall, now := c.deps.Now(), c.logTime()
	if l.At.IsZero() || l.At.After(wall) {
		l.At = wall
	}
	l.At = now.Add(l.At.Sub(wall))
	full := c.State().Fills(l)
	if !full {
		l.Relieved = l.At
	}
	c.loads.record(l)
	if full {
		select {
		case c.loads.full <- struct{}{}:
		default:
		}
	}
}

// Loads returns the latest load of each upstream and source that was reported to this node within
// LoadsRemembered, sorted by upstream and source.
func (c *Controller) Loads() []record.LinkLoad {
	wall, now := c.deps.Now(), c.logTime()
	out := c.loads.measuredSince(now.Add(-LoadsRemembered))
	for i := range out {
		out[i].At = wall.Add(out[i].At.Sub(now))
	}
	return out
}

// logTime returns an estimate of the current log time. On the leader it is exact.
func (c *Controller) logTime() time.Time {
	return c.tracker.lastSync().logTimeAt(c.State(), c.deps.Elapsed())
}

// baselineReport holds the results of baseline checks, and the log time of their report.
type baselineReport struct {
	checks []record.BaselineCheck
	at     time.Time
}

// ReportBaselines replaces the results of the checks that decide.WantedBaselineChecks asks for. The
// leader uses them for merged rules within a second. The caller must not modify them afterwards.
func (c *Controller) ReportBaselines(checks []record.BaselineCheck) {
	c.loads.baselines.Store(&baselineReport{checks: checks, at: c.logTime()})
}

// baselinesSince returns the latest baseline checks, or nil if they were reported before t or the
// receiver is nil.
func (x *linkLoads) baselinesSince(t time.Time) []record.BaselineCheck {
	if x == nil {
		return nil
	}
	if r := x.baselines.Load(); r != nil && !r.at.Before(t) {
		return r.checks
	}
	return nil
}

// ReportOutbound replaces this node's check for traffic from unassigned addresses, and sets its time.
// The leader ends the affected mitigations at once. The caller must not modify the check afterwards.
func (c *Controller) ReportOutbound(check record.OutboundCheck) {
	check.At = c.logTime()
	c.loads.outbound.Store(&check)
	if c.State().ActiveCountOf(record.UnassignedID) > 0 {
		select {
		case c.loads.full <- struct{}{}: // This starts the leader's periodic checks early.
		default:
		}
	}
}

// withOutboundFlowCheck returns e with the latest check of the outbound flows. The receiver may be nil.
func (x *linkLoads) withOutboundFlowCheck(e policy.Entry) policy.Entry {
	if x != nil {
		e.Outbound = x.outbound.Load()
	}
	return e
}

// LogTime returns this node's estimate of the current log time, on which the times in the State
// are measured. Steps of the wall clock do not affect it. The result known is false until the node
// has been in sync with a leader.
func (c *Controller) LogTime() (now time.Time, known bool) {
	return c.logTime(), c.tracker.lastSync().caughtUp()
}
