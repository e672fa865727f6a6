package api

import (
	"cmp"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/line/probes"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// maxAssessmentAge is how long an assessment of a customer's line by the periodic check for
	// harm from attacks remains in use. It equals three check intervals.
	maxAssessmentAge = 30 * time.Second
	// maxNamedUnmeasured is the number of customers named for each reason why lines are not
	// measured. That many fit on one output line next to the reason.
	maxNamedUnmeasured = 3
)

// lineStatus holds this node's assessment of congestion on a customer's access line, and how the
// line is measured.
type lineStatus struct {
	assessment *pb.Line
	unprobed   probes.Unprobed
	// measured is true if probes or port counters measure the line.
	measured bool
	// lossy is true if the probes show more loss than usual.
	lossy bool
}

// confirmProbeLoss records that flow samples show a full line. That is the second source which
// probe loss needs to count as congestion.
func (l lineStatus) confirmProbeLoss() {
	if l.lossy && l.assessment.GetState() == string(congestion.Unknown) {
		l.assessment.State, l.assessment.Source, l.assessment.Unknown = string(congestion.Congested), string(congestion.ByProbes), ""
	}
}

// whyLineIsUnknown explains why the evidence does not show the state of a line.
func whyLineIsUnknown(w *congestion.Evidence) string {
	switch p := w.Probes; {
	case p.Silent:
		return "no probe is answered, but traffic continues, so the router may filter the probes"
	case p.Lossy:
		return format.Percent(p.Loss()) + " of the probes are lost, but neither port counters nor the load confirm congestion, " +
			"so the line may be faulty, or its router may limit replies"
	case p.Queue:
		return "the probes are delayed, but nothing confirms congestion"
	case p.Clean:
		return "the probes show no problem, but the port counters or the load contradict them"
	case p.Sent > 0:
		return "the probes are not conclusive yet"
	case w.Port.Counted:
		return "it is not probed, and its port counters are not conclusive"
	default:
		return "neither probes nor port counters measure it"
	}
}

// lineStatusFunc returns a function that assesses the current state of a customer's line.
func (s *Server) lineStatusFunc(st *policy.State) func(*inventory.Customer) lineStatus {
	evidence := s.deps.Collectors.LineEvidence(st)
	attacked := s.attackedLineAssessments(st)
	return func(c *inventory.Customer) lineStatus {
		var out lineStatus
		w := evidence[string(c.ID)]
		w.Stated = 8 * float64(c.Bottleneck())
		w.Probes, out.unprobed = s.deps.Probes.Summary(string(c.ID))
		out.measured = out.unprobed.Reason == "" || w.Port.Counted
		assessment := congestion.Assess(w)
		// The check for harm from attacks also measures the customer's legitimate traffic. If it
		// finds the line congested because that traffic has dropped sharply, this overrides probes
		// that show no problem.
		if other := attacked[c.ID]; other != nil && (assessment.State == congestion.Unknown || other.GetState() == string(congestion.Congested)) {
			assessment.State = congestion.State(other.GetState())
			assessment.Source = congestion.Source(other.GetSource())
		}
		out.assessment, out.lossy = incident.LineProto(assessment), w.Probes.Lossy
		if assessment.State == congestion.Unknown {
			out.assessment.Unknown = whyLineIsUnknown(&w)
		}
		return out
	}
}

// attackedLineAssessments returns the recent congestion assessments of the lines of customers under
// attack. They come from the periodic check for harm from attacks.
func (s *Server) attackedLineAssessments(st *policy.State) map[inventory.CustomerID]*pb.Line {
	now := s.deps.Now()
	effects := s.deps.Traffic.Effects()
	out := map[inventory.CustomerID]*pb.Line{}
	for _, attack := range s.deps.Traffic.Attacks(st, now) {
		if e := effects.Attacks[attack.Key]; e != nil && e.Line != nil && now.Sub(e.At) < maxAssessmentAge {
			out[attack.Customer] = e.Line
		}
	}
	return out
}

// addLineStatuses adds the status of the access line to each customer listed in out. It also counts
// the measured lines and groups the unmeasured ones by reason. If the argument only is not empty,
// it considers only the customer with that ID.
func (s *Server) addLineStatuses(out *pb.GetDetectionResponse, st *policy.State, only string) {
	listed := map[string]*pb.CustomerDetection{}
	for _, c := range out.GetCustomers() {
		listed[c.GetCustomer()] = c
	}
	lineOf := s.lineStatusFunc(st)
	groups := map[string]*pb.UnmeasuredLines{}
	silent := map[string][]string{} // the silent addresses of the named customers, by reason
	var measured uint32
	for c := range st.Customers() {
		if only != "" && string(c.ID) != only {
			continue
		}
		status := lineOf(c)
		if row := listed[string(c.ID)]; row != nil {
			row.Line = status.assessment
			row.Unprobed = status.unprobed.String()
		}
		if status.measured {
			measured++
			continue
		}
		reason := status.unprobed.Reason
		group := groups[reason]
		if group == nil {
			group = &pb.UnmeasuredLines{}
			groups[reason] = group
			out.Unmeasured = append(out.Unmeasured, group)
		}
		group.Count++
		if len(group.GetCustomers()) < maxNamedUnmeasured {
			group.Customers = append(group.Customers, string(c.ID))
			silent[reason] = append(silent[reason], status.unprobed.Silent...)
			group.Reason = probes.Unprobed{Reason: reason, Silent: silent[reason]}.String()
		}
	}
	out.LinesMeasured = &measured
	slices.SortStableFunc(out.GetUnmeasured(), func(a, b *pb.UnmeasuredLines) int { return cmp.Compare(b.GetCount(), a.GetCount()) })
}

// lineMetrics is a Prometheus collector for the state of customers' lines. It exports per-customer
// series only for measured lines.
type lineMetrics struct {
	server                                  *Server
	customers, state, capacity, loss, delay *prometheus.Desc
}

func newLineMetrics(s *Server) *lineMetrics {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("tidegate_line_"+name, help, labels, nil)
	}
	return &lineMetrics{
		server:    s,
		customers: desc("measured_customers", "Customers whose line is measured by probes or port counters."),
		state:     desc("state", "1 for the state of a measured line: clear, congested, down or unknown.", "customer", "source", "state"),
		capacity:  desc("capacity_bytes_per_second", "Capacity of a measured line.", "customer", "source"),
		loss:      desc("probe_loss_ratio", "Share of the latest echo requests to a customer that were lost.", "customer"),
		delay:     desc("probe_delay_seconds", "Median delay of the latest echo replies beyond the calibrated round-trip time.", "customer"),
	}
}

// Describe implements prometheus.Collector.
func (m *lineMetrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.customers, m.state, m.capacity, m.loss, m.delay} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (m *lineMetrics) Collect(ch chan<- prometheus.Metric) {
	gauge := func(desc *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, v, labels...)
	}
	st := m.server.ctrl.State()
	lineOf := m.server.lineStatusFunc(st)
	measured := 0.0
	for c := range st.Customers() {
		status := lineOf(c)
		if !status.measured {
			continue
		}
		measured++
		id := string(c.ID)
		l := status.assessment
		gauge(m.state, 1, id, l.GetSource(), l.GetState())
		if bits := l.GetCapacityBitsPerSecond(); bits > 0 {
			gauge(m.capacity, bits/8, id, l.GetCapacitySource())
		}
		if l.ProbeLossShare != nil {
			gauge(m.loss, l.GetProbeLossShare(), id)
		}
		if delay := l.GetProbeDelay(); delay != nil {
			gauge(m.delay, delay.AsDuration().Seconds(), id)
		}
	}
	gauge(m.customers, measured)
}
