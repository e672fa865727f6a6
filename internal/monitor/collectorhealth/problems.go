package collectorhealth

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These are the overall states of detection.
const (
	None     = "none"
	OK       = "ok"
	Unknown  = "unknown"
	Degraded = "degraded"
	Lost     = "lost"
)

// These are the severities of a detection problem.
const (
	Page    = "page"
	Warning = "warning"
)

// These are the kinds of detection problem.
const (
	CollectorDown    = "collector_down"
	CollectorHung    = "collector_hung"
	NoFlows          = "no_flows"
	NoCustomers      = "no_customers"
	StaleInventory   = "stale_inventory"
	Loss             = "loss"
	ExporterSilent   = "exporter_silent"
	ExporterUnused   = "exporter_unused"
	ExportersDivided = "exporters_divided"
	Kafka            = "kafka"
	ShardUnserved    = "shard_unserved"
	Quarantine       = "quarantine"
)

// tolerableLoss is the fraction of lost exports below which loss-corrected rates still reveal an
// attack in time.
const tolerableLoss = 0.2

// evaluation holds the state of all collectors at one point in time, and the problems found in it.
type evaluation struct {
	now        time.Time
	logNow     time.Time     // see Registry.logNow
	state      *policy.State // nil if unknown
	collectors []*evaluatedCollector
	lines      map[string]customerLine
	problems   []*pb.DetectionProblem
}

// evaluatedCollector is a copy of a collector's report in which the states of the collector and its
// exporters are set.
type evaluatedCollector struct {
	*pb.Collector
	customers []*pb.CustomerDetection
	exporters map[string]*pb.Exporter
}

// evaluate computes the state of each collector and exporter at the time now, and lists their
// problems. Problems of severity Page come first. The replicated state s may be nil.
func (r *Registry) evaluate(now time.Time, s *policy.State) *evaluation {
	j := &evaluation{now: now, logNow: r.logNow(), state: s, lines: r.allLines()}
	for _, c := range r.sortedCollectors() {
		one := &evaluatedCollector{Collector: cloneWithoutCustomers(c), customers: c.GetCustomers(), exporters: map[string]*pb.Exporter{}}
		one.State = r.collectorState(c, now)
		for _, e := range one.GetExporters() {
			e.State = exporterState(c, e)
			if one.GetState() != working {
				e.State = Unknown
			}
			if e.GetState() == silent || e.GetState() == Unknown {
				e.FlowsPerSecond = 0
				e.CustomerShare = nil
			}
			one.exporters[e.GetAddress()] = e
		}
		j.collectors = append(j.collectors, one)
	}
	for _, c := range j.collectors {
		j.checkCollector(c)
		for _, e := range c.GetExporters() {
			j.checkExporter(c, e)
		}
		j.adviseFullExport(c)
		j.checkDivision(c)
	}
	j.checkShards()
	j.checkPorts()
	j.checkQuarantines()
	slices.SortStableFunc(j.problems, func(a, b *pb.DetectionProblem) int { return cmp.Compare(a.GetSeverity(), b.GetSeverity()) })
	return j
}

// addProblem records a problem of collector c and, if e is not nil, of that exporter. The argument
// covered is true if detection continues despite the problem. The severity is then Warning, and
// otherwise Page.
func (j *evaluation) addProblem(kind string, covered bool, c *evaluatedCollector, e *pb.Exporter, text, advice string) {
	p := &pb.DetectionProblem{
		Kind: kind, Severity: Page, Detector: c.GetDetector(), Collector: c.GetName(), Exporter: e.GetAddress(), Text: text, Advice: advice,
	}
	if covered {
		p.Severity = Warning
	}
	j.problems = append(j.problems, p)
}

// checkCollector records the most fundamental problem of c, if it has any.
func (j *evaluation) checkCollector(c *evaluatedCollector) {
	name := "collector " + c.GetName()
	switch {
	case c.GetState() == Unknown:
	case c.GetState() == down:
		j.addCollectorDown(c)
	case c.GetState() == hung:
		j.addProblem(CollectorHung, j.isCollectorCovered(c), c, nil,
			name+" runs, but has not examined flows for "+formatSeconds(ageAtLastReport(c.Collector, c.GetLastTick())),
			"Restart the collector. To log its stack traces, send SIGQUIT first.")
	case c.GetKafkaProblem() != "":
		j.addProblem(Kafka, j.isCollectorCovered(c), c, nil, name+" misses flows from Kafka: "+c.GetKafkaProblem(),
			"Reading resumes automatically. Check the brokers and the --kafka flags; "+
				"if messages are old, check the clocks and the collector's load.")
	case len(c.GetExporters()) == 0 && ageAtLastReport(c.Collector, nil) >= silentAfter:
		j.addProblem(NoFlows, j.isCollectorCovered(c), c, nil, name+" receives no flows",
			"Check that the routers export to its --listen address or to akvorado, and that --from lists them.")
	case len(c.customers) == 0 && ageAtLastReport(c.Collector, nil) >= silentAfter:
		nothingToDefend := j.state != nil && !j.hasCustomers(ShardOf(c.Collector))
		j.addProblem(NoCustomers, nothingToDefend || j.isCollectorCovered(c), c, nil, name+" has no customers in its inventory",
			"Import the customers. If they exist, see the collector's log for why it cannot fetch them.")
	case c.isOverloaded():
		j.addProblem(Loss, j.isCollectorCovered(c), c, nil, name+" drops "+format.Percent(c.GetLostShare())+" of the datagrams",
			"Give it more CPU, raise net.core.rmem_max, or sample fewer packets.")
	case conditionHasLasted(c.Collector, c.GetInventoryConfirmed(), staleAfter):
		// This is only a warning, because the collector still defends the prefixes that it knows.
		j.addProblem(StaleInventory, true, c, nil,
			name+" has had no current "+
				"inventory for "+formatSeconds(ageAtLastReport(c.Collector, c.GetInventoryConfirmed()))+", so it misses inventory changes",
			"List all nodes in its --server, and check them with tidegate cluster status.")
	}
}

func (j *evaluation) addCollectorDown(c *evaluatedCollector) {
	text := "collector " + c.GetName() + " has not reported for " + formatSeconds(j.now.Sub(c.GetLastContact().AsTime()))
	retire := "tidegate detector forget " + c.GetName()
	if n := j.countLostBaselines(c); n > 0 {
		text += ", and other shards have taken over " + format.Plural(n, "customer") + " without its baselines and attack state"
		retire = "restart the others with --merge-baselines and its baselines file, then " + retire
	}
	j.addProblem(CollectorDown, j.isCollectorCovered(c), c, nil, text, "Start it, or check its certificate and its connection to the nodes. If it is retired: "+retire)
}

func (j *evaluation) checkExporter(c *evaluatedCollector, e *pb.Exporter) {
	name := "exporter " + e.GetAddress()
	at := "collector " + c.GetName()
	if c.GetKafkaProblem() != "" {
		// The Kafka problem is the root cause, and checkCollector reports it.
		return
	}
	if j.sendsOnlyCounters(c, e) {
		return
	}
	covered := j.isExporterCovered(c, e.GetAddress())
	switch e.GetState() {
	case silent:
		advice := "Check the router's export and the path to the collector. If it is retired: tidegate detector forget " + e.GetAddress()
		if isAwaited(c.Collector, e) {
			advice = "The collector has just restarted. If it keeps restarting, see its log. " + advice
		}
		j.addProblem(ExporterSilent, covered, c, e,
			fmt.Sprintf("%s has sent nothing to %s for %s", name, at, formatSeconds(ageAtLastReport(c.Collector, e.GetLastDatagram()))), advice)
	case idle: // This may be harmless, because a standby router has no traffic to sample.
		others := slices.ContainsFunc(c.GetExporters(), isHealthyExporter)
		j.addProblem(ExporterSilent, covered || others, c, e,
			fmt.Sprintf("%s sends datagrams to %s, but no flows", name, at),
			"If the router carries traffic, check that its interfaces are sampled and that it sends templates.")
	case unused:
		if len(c.customers) > 0 { // Without customers, checkCollector reports the root cause.
			j.addProblem(ExporterUnused, covered, c, e, fmt.Sprintf("few or no samples that %s sends to %s are addressed to a customer",
				name, at),
				strings.Join(e.GetAdvice(), " "))
		}
	case lossy:
		if !c.isOverloaded() {
			// If the collector is overloaded, checkCollector reports the root cause.
			bearable := e.GetLossCorrected() && e.GetLostShare() < tolerableLoss
			j.addProblem(Loss, covered || bearable, c, e,
				fmt.Sprintf("%s of the flow data that %s sends to %s is lost", format.Percent(e.GetLostShare()), name, at),
				"Check the path to the collector, and the router's export rate limit.")
		}
	}
}

func (j *evaluation) checkQuarantines() {
	if j.state == nil || len(j.collectors) == 0 {
		// This package raises no alerts in an installation without collectors.
		return
	}
	for q := range j.state.Quarantines() {
		if !j.isQuarantined(q.Source) {
			continue
		}
		own := slices.DeleteFunc(slices.Clone(j.collectors), func(c *evaluatedCollector) bool { return c.GetDetector() != q.Source })
		covered := len(own) > 0 && !slices.ContainsFunc(own, func(c *evaluatedCollector) bool { return !j.isCollectorCovered(c) })
		j.addProblem(Quarantine, covered, &evaluatedCollector{Collector: &pb.Collector{Detector: q.Source}}, nil,
			"detector "+q.Source+" is quarantined",
			fmt.Sprintf("Its signals start no mitigations (%s). When it is fixed: tidegate detector release %s --reason TEXT",
				q.Reason, q.Source))
	}
}

func (j *evaluation) isQuarantined(detector string) bool {
	if j.state == nil {
		return false
	}
	_, is := j.state.Quarantined(detector, j.logNow)
	return is
}

func (c *evaluatedCollector) isOverloaded() bool {
	return conditionHasLasted(c.Collector, c.GetLossySince(), sustainedLossAfter)
}

func isHealthyExporter(e *pb.Exporter) bool { return e.GetState() == OK }

// canSubstitute reports whether the collector in the argument other would start the mitigations
// that the collector c can no longer start.
func (j *evaluation) canSubstitute(other, c *evaluatedCollector) bool {
	running := other.GetState() == working && len(other.customers) > 0
	keepsUp := !other.isOverloaded() && other.GetKafkaProblem() == ""
	if other == c || !running || !keepsUp {
		return false
	}
	acts := !other.GetObserve() || c.GetObserve()
	return acts && other.watchesAllOf(c) && !j.isQuarantined(other.GetDetector())
}

// isExporterCovered reports whether a collector that can substitute for c receives usable flows
// from the exporter.
func (j *evaluation) isExporterCovered(c *evaluatedCollector, exporter string) bool {
	return slices.ContainsFunc(j.collectors, func(other *evaluatedCollector) bool {
		return j.canSubstitute(other, c) && isHealthyExporter(other.exporters[exporter])
	})
}

// isCollectorCovered reports whether collectors that can substitute for c see all the traffic that
// c saw.
func (j *evaluation) isCollectorCovered(c *evaluatedCollector) bool {
	for _, e := range c.GetExporters() {
		state := exporterState(c.Collector, e)
		delivered := state == OK || state == lossy || state == Unknown
		if delivered && !j.isExporterCovered(c, e.GetAddress()) {
			return false
		}
	}
	return slices.ContainsFunc(j.collectors, func(other *evaluatedCollector) bool {
		return j.canSubstitute(other, c) && slices.ContainsFunc(other.GetExporters(), isHealthyExporter)
	})
}

func formatSeconds(d time.Duration) string { return d.Round(time.Second).String() }
