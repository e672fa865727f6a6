package collectorhealth

import (
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These periods leave room for a report, an exchange between nodes, and a look of the notifier or of Prometheus, within 90 s.
const (
	// downAfter is six missed reports: a restart takes less.
	downAfter = 30 * time.Second
	// hungAfter is thirty missed passes of the detector.
	hungAfter = 30 * time.Second
	// silentAfter is a little more than the usual active timeout of a flow cache. sFlow has no cache, and sends counters every 30 s.
	silentAfter      = 65 * time.Second
	sflowSilentAfter = 45 * time.Second
	// sustained is longer than the 30 s for which one burst of loss stays in the figure.
	sustained = 40 * time.Second
	// UnusedAfter is how long none of an exporter's flows may reach a customer. A new collector has the customers well before.
	UnusedAfter = 20 * time.Second
	// staleAfter is four missed polls of the inventory.
	staleAfter = time.Minute
	// startGrace is how long a restarted node waits for the collectors that worked when it stopped.
	startGrace = 20 * time.Second
)

// The states of a collector.
const (
	working = "working"
	hung    = "hung"
	down    = "down"
)

// The states of an exporter, beside OK and Unknown.
const (
	silent = "silent"
	idle   = "idle"
	unused = "unused"
	lossy  = "lossy"
)

// collectorState is the state of c at a time.
func (r *Registry) collectorState(c *pb.Collector, now time.Time) string {
	contact := c.GetLastContact().AsTime()
	restored := contact.Before(r.started) && r.savedAt.Sub(contact) < downAfter
	starting := !now.Before(r.started) && now.Sub(r.started) < startGrace
	switch {
	case restored && starting:
		return Unknown
	case now.Sub(contact) >= downAfter:
		return down
	case sinceOrStart(c, c.GetLastTick()) >= hungAfter:
		return hung
	default:
		return working
	}
}

// exporterState is the state of e at the last report of c.
func exporterState(c *pb.Collector, e *pb.Exporter) string {
	limit := silentAfter
	if strings.HasPrefix(e.GetProtocol(), "sFlow") {
		limit = sflowSilentAfter
	}
	switch {
	case sinceOrStart(c, e.GetLastDatagram()) >= limit:
		return silent
	case lasts(c, e.GetUnusedSince(), UnusedAfter): // also without flows, if their template is missing
		return unused
	case sinceOrStart(c, e.GetLastFlow()) >= silentAfter:
		return idle
	case lasts(c, e.GetLossySince(), sustained):
		return lossy
	default:
		return OK
	}
}

// sinceOrStart is how long before c's last report something happened, or c started if it never did.
func sinceOrStart(c *pb.Collector, t *timestamppb.Timestamp) time.Duration {
	if t == nil {
		t = c.GetStarted()
	}
	return c.GetLastContact().AsTime().Sub(t.AsTime())
}

// lasts reports whether a condition had held for a period at c's last report.
func lasts(c *pb.Collector, since *timestamppb.Timestamp, period time.Duration) bool {
	return since != nil && sinceOrStart(c, since) >= period
}
