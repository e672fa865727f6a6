package collectorhealth

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These periods are chosen so that a failure is alerted within 90 s, including the time for a
// report, an exchange between nodes, and a poll by the notifier or by Prometheus.
const (
	// downAfter is the time without reports after which a collector counts as down. It equals six
	// report intervals, which is longer than a restart takes.
	downAfter = 30 * time.Second
	// hungAfter is the time without a detection pass after which a collector counts as hung. It
	// equals thirty passes.
	hungAfter = 30 * time.Second
	// silentAfter is the time without datagrams after which an exporter counts as silent. It
	// slightly exceeds the usual active timeout of a flow cache. sFlow has a shorter limit, because
	// it has no cache and sends counters every 30 s.
	silentAfter      = 65 * time.Second
	sflowSilentAfter = 45 * time.Second
	// sustainedLossAfter is how long loss must persist before it is reported. It exceeds the 30 s
	// for which a single burst affects the loss statistic.
	sustainedLossAfter = 40 * time.Second
	// UnusedAfter is how long an exporter's flows may fail to match any customer before the
	// exporter counts as unused. A new collector fetches the customers well within this time.
	UnusedAfter = 20 * time.Second
	// staleAfter is the age at which a collector's inventory counts as stale. It equals four
	// inventory polls.
	staleAfter = time.Minute
	// startGrace is how long a restarted node waits for reports from the collectors that were
	// working when it stopped.
	startGrace = 20 * time.Second
)

// These are the states of a collector, in addition to Unknown.
const (
	working = "working"
	hung    = "hung"
	down    = "down"
)

// These are the states of an exporter, in addition to OK and Unknown.
const (
	silent = "silent"
	idle   = "idle"
	unused = "unused"
	lossy  = "lossy"
)

// collectorState returns the state of the collector c at the time now. Shortly after a restart of
// this node, it returns Unknown for a collector that was up when the Registry was last saved and
// has not reported since.
func (r *Registry) collectorState(c *pb.Collector, now time.Time) string {
	contact := c.GetLastContact().AsTime()
	restored := contact.Before(r.started) && r.savedAt.Sub(contact) < downAfter
	starting := !now.Before(r.started) && now.Sub(r.started) < startGrace
	switch {
	case restored && starting:
		return Unknown
	case now.Sub(contact) >= downAfter:
		return down
	case ageAtLastReport(c, c.GetLastTick()) >= hungAfter:
		return hung
	default:
		return working
	}
}

// exporterState returns the state of e at the time of c's last report.
//
// A collector's downtime is not the fault of its exporters. If a restarted collector has not yet had
// the time to hear from e, a fault therefore counts only if the field e.State shows that it existed
// before, or that the collector keeps restarting (see limitRestartGrace). Otherwise the state is
// Unknown.
func exporterState(c *pb.Collector, e *pb.Exporter) string {
	state := exporterStateFromTimes(c, e)
	wasFaulty := slices.Contains([]string{silent, idle, unused, lossy}, e.GetState())
	switch {
	case !isAwaited(c, e) || state == OK:
		return state
	case wasFaulty:
		return e.GetState()
	default:
		return Unknown
	}
}

// isAwaited reports whether c has recently restarted and has not heard from e since.
func isAwaited(c *pb.Collector, e *pb.Exporter) bool {
	uptime := ageAtLastReport(c, nil)
	return ageAtLastReport(c, e.GetLastDatagram()) > uptime && uptime < silenceLimit(e)
}

// silenceLimit returns the time without datagrams after which e counts as silent.
func silenceLimit(e *pb.Exporter) time.Duration {
	if strings.HasPrefix(e.GetProtocol(), "sFlow") {
		return sflowSilentAfter
	}
	return silentAfter
}

func exporterStateFromTimes(c *pb.Collector, e *pb.Exporter) string {
	switch {
	case ageAtLastReport(c, e.GetLastDatagram()) >= silenceLimit(e):
		return silent
	case conditionHasLasted(c, e.GetUnusedSince(), UnusedAfter):
		// This case also applies if no flows are decoded because their template is missing.
		return unused
	case ageAtLastReport(c, e.GetLastFlow()) >= silentAfter:
		return idle
	case conditionHasLasted(c, e.GetLossySince(), sustainedLossAfter):
		return lossy
	default:
		return OK
	}
}

// ageAtLastReport returns the time from t to the last report of c. If t is nil, it measures from
// the start of the collector.
func ageAtLastReport(c *pb.Collector, t *timestamppb.Timestamp) time.Duration {
	if t == nil {
		t = c.GetStarted()
	}
	return c.GetLastContact().AsTime().Sub(t.AsTime())
}

// conditionHasLasted reports whether a condition had lasted for at least the given period at the
// time of c's last report. The argument since is the start of the condition. If it is nil, the
// result is false.
func conditionHasLasted(c *pb.Collector, since *timestamppb.Timestamp, period time.Duration) bool {
	return since != nil && ageAtLastReport(c, since) >= period
}
