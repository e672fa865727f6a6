package collectorhealth

import (
	"fmt"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// LineEvidence returns the measurements of each customer's line from port counters and collectors,
// keyed by customer ID. If collectors have measured different capacities it uses the highest,
// because a collector may see only part of the traffic.
func (r *Registry) LineEvidence(s *policy.State) map[string]congestion.Evidence {
	out := map[string]congestion.Evidence{}
	for id, l := range r.allLines() {
		if l.load == nil {
			continue
		}
		w := congestion.Evidence{Port: congestion.Port{Reading: l.port.Reading}}
		if s.ActiveCountOf(l.customer.ID) == 0 {
			// With active rules the samples would overstate the load, because they include dropped
			// traffic.
			w.Load = l.sampledMax
			w.UsualLoad = l.sampledMax
		}
		out[id] = w
	}
	now := r.now()
	for _, c := range r.sortedCollectors() {
		if _, quarantined := s.Quarantined(c.GetDetector(), r.logNow()); quarantined || r.collectorState(c, now) != working {
			continue
		}
		for _, view := range c.GetCustomers() {
			w := out[view.GetCustomer()]
			if bits := view.GetLine().GetCapacityBitsPerSecond(); bits > w.Measured.Bits {
				w.Measured = congestion.Capacity{Bits: bits, Source: congestion.Source(view.GetLine().GetCapacitySource())}
			}
			if usual := view.GetUsualBitsPerSecond(); usual > 0 && view.GetSampledBitsPerSecond() > congestion.CollapsedShare*usual {
				w.TrafficContinues = true
			}
			out[view.GetCustomer()] = w
		}
	}
	return out
}

// LineDescription is the human-readable assessment of a line. Unknown values are empty.
type LineDescription struct {
	State  string // such as "congested (measured by probes)"
	Probes string // such as "25 % lost, 48.0 ms of added delay"
	// Capacity describes the line's capacity and how it was determined. It is empty if the capacity
	// is just the configured one.
	Capacity string
	// Adoptable is true if the capacity was measured, so that "tidegate customer adopt-capacity"
	// accepts it.
	Adoptable bool
}

// DescribeLine formats the assessment of a customer's access line for display. The argument may be
// nil.
func DescribeLine(l *pb.Line) LineDescription {
	var out LineDescription
	if l.GetSource() != "" {
		out.State = fmt.Sprintf("%s (%s)", l.GetState(), describeSource(congestion.Source(l.GetSource())))
	}
	if l != nil && l.ProbeLossShare != nil {
		out.Probes = format.Percent(l.GetProbeLossShare()) + " lost"
	}
	if delay := l.GetProbeDelay(); delay != nil {
		out.Probes += fmt.Sprintf(", %.1f ms of added delay", float64(delay.AsDuration())/float64(time.Millisecond))
	}
	if source := congestion.Source(l.GetCapacitySource()); l.GetCapacityBitsPerSecond() > 0 && source != congestion.ByInventory {
		out.Capacity = fmt.Sprintf("~%s (%s)", format.Rate(l.GetCapacityBitsPerSecond()), describeSource(source))
		out.Adoptable = source.Measured()
	}
	return out
}

func describeSource(s congestion.Source) string {
	switch s {
	case congestion.ByProbes:
		return "measured by probes"
	case congestion.ByCounters:
		return "measured by port counters"
	case congestion.ByUsualTraffic:
		return "estimated from the usual traffic"
	case congestion.ByDetector:
		return "estimated by the detector"
	case congestion.ByInventory:
		return "estimated from the stated capacity"
	case congestion.ByPortSpeed:
		return "the speed of its ports"
	}
	return "estimated"
}

// MeasuredLinesText returns a phrase with the number of customers whose line is measured. It returns an
// empty string if there are no customers, or if the node's version does not report the number.
func MeasuredLinesText(r *pb.GetDetectionResponse) string {
	total := r.GetLinesMeasured()
	for _, group := range r.GetUnmeasured() {
		total += group.GetCount()
	}
	if total == 0 {
		return ""
	}
	return fmt.Sprintf("measured for %d of %s", r.GetLinesMeasured(), format.Plural(int(total), "customer"))
}

// UnmeasuredLinesText returns a message that lists a group of customers whose lines are not measured,
// with the reason.
func UnmeasuredLinesText(group *pb.UnmeasuredLines) string {
	names := strings.Join(group.GetCustomers(), ", ")
	if more := int(group.GetCount()) - len(group.GetCustomers()); more > 0 {
		names += fmt.Sprintf(" and %d more", more)
	}
	return fmt.Sprintf("Not measured for %s: %s", names, group.GetReason())
}
