package collectorhealth

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These are the detection states of a customer.
const (
	unseen   = "unseen"
	learning = "learning"
	watched  = "watched"
)

// Summary returns the overall state of detection, with its problems and the number of live
// customers.
func (r *Registry) Summary(s *policy.State) *pb.DetectionSummary {
	j := r.evaluate(r.now(), s)
	return j.summary(j.computeModes())
}

// Problems returns the same problems as Summary, but avoids the cost of counting the live
// customers.
func (r *Registry) Problems(s *policy.State) []*pb.DetectionProblem {
	return r.evaluate(r.now(), s).problems
}

func (j *evaluation) summary(m effectiveModes) *pb.DetectionSummary {
	out := &pb.DetectionSummary{Problems: j.problems, Collectors: uint32(len(j.collectors))}
	var observing uint32
	waiting := false
	for _, c := range j.collectors {
		waiting = waiting || c.GetState() == Unknown
		if c.GetState() != working {
			continue
		}
		out.CollectorsWorking++
		waiting = waiting || slices.ContainsFunc(c.GetExporters(), func(e *pb.Exporter) bool { return e.GetState() == Unknown })
		if c.GetObserve() {
			observing++
		}
	}
	out.Observe = observing > 0 && observing == out.GetCollectorsWorking()
	out.Warnings = m.warnings
	if j.state != nil && j.state.CustomerCount() > 0 && len(j.collectors) > 0 {
		out.Customers = uint32(j.state.CustomerCount())
		out.CustomersLive = uint32(len(m.live))
		out.Observe = len(m.live) == 0 && !m.lacksPolicy
	}
	switch {
	case len(j.collectors) == 0:
		out.State = None
	case len(j.problems) > 0 && j.problems[0].GetSeverity() == Page:
		out.State = Lost
	case len(j.problems) > 0:
		out.State = Degraded
	case waiting:
		out.State = Unknown
	default:
		out.State = OK
	}
	return out
}

// Status returns the state of all collectors and of the named customer. If the name is empty, it
// includes all customers.
func (r *Registry) Status(s *policy.State, customer string) *pb.GetDetectionResponse {
	j := r.evaluate(r.now(), s)
	m := j.computeModes()
	out := &pb.GetDetectionResponse{Summary: j.summary(m)}
	lead := r.wallLead()
	for _, c := range j.collectors {
		shiftTimes(c.Collector, lead)
		out.Collectors = append(out.Collectors, c.Collector)
	}
	if len(j.collectors) == 0 {
		return out
	}
	best := j.bestCustomerReports()
	for c := range s.Customers() {
		if customer != "" && string(c.ID) != customer {
			continue
		}
		view := best[string(c.ID)]
		ports := j.lines[string(c.ID)]
		one := &pb.CustomerDetection{
			Customer: string(c.ID), Name: c.Name, CapacityBitsPerSecond: 8 * float64(c.Capacity),
			State: cmp.Or(view.GetState(), unseen), Observe: !m.live[c.ID],
			UsualBitsPerSecond: view.GetUsualBitsPerSecond(), UsualPacketsPerSecond: view.GetUsualPacketsPerSecond(),
			Port: ports.load, PortProblems: ports.problems(),
		}
		switch one.GetState() {
		case watched:
			out.Watched++
		case learning:
			out.Learning++
		default:
			out.Unseen++
		}
		out.Customers = append(out.Customers, one)
	}
	slices.SortStableFunc(out.Customers, func(a, b *pb.CustomerDetection) int {
		return cmp.Or(cmp.Compare(readinessRank(a), readinessRank(b)), cmp.Compare(baselineUtilization(b), baselineUtilization(a)))
	})
	return out
}

// bestCustomerReports returns, for each customer, the report of the collector with the most
// advanced state for that customer (unseen, then learning, then watched). Ties go to the higher
// baseline. Collectors that receive no flows are ignored.
func (j *evaluation) bestCustomerReports() map[string]*pb.CustomerDetection {
	best := map[string]*pb.CustomerDetection{}
	for _, c := range j.collectors {
		if !slices.ContainsFunc(c.GetExporters(), deliversFlows) {
			continue
		}
		for _, view := range c.customers {
			old := best[view.GetCustomer()]
			order := cmp.Or(cmp.Compare(readinessRank(view), readinessRank(old)), cmp.Compare(view.GetUsualBitsPerSecond(), old.GetUsualBitsPerSecond()))
			if old == nil || order > 0 {
				best[view.GetCustomer()] = view
			}
		}
	}
	return best
}

// InventoryText formats the raft log index of a collector's inventory for a table, and marks a
// stale inventory.
func InventoryText(c *pb.Collector) string {
	switch {
	case c.GetInventoryIndex() == 0:
		return "-"
	case conditionHasLasted(c, c.GetInventoryConfirmed(), staleAfter):
		return fmt.Sprint(c.GetInventoryIndex(), " (stale)")
	}
	return fmt.Sprint(c.GetInventoryIndex())
}

// LagText formats a collector's Kafka consumer lag for a table. It returns a dash unless the
// collector is reading from Kafka.
func LagText(c *pb.Collector) string {
	reading := c.GetKafkaProblem() != "" || slices.ContainsFunc(c.GetExporters(), deliversFlows)
	if c.GetKafkaLag().AsDuration() == 0 || c.GetState() != working || !reading {
		return "-"
	}
	return fmt.Sprintf("%.1fs", c.GetKafkaLag().AsDuration().Seconds())
}

func deliversFlows(e *pb.Exporter) bool { return isHealthyExporter(e) || e.GetState() == lossy }

func readinessRank(c *pb.CustomerDetection) int {
	return slices.Index([]string{unseen, learning, watched}, c.GetState())
}

func baselineUtilization(c *pb.CustomerDetection) float64 {
	if c.GetCapacityBitsPerSecond() <= 0 {
		return 0
	}
	return c.GetUsualBitsPerSecond() / c.GetCapacityBitsPerSecond()
}
