package output

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Detection prints the state of attack detection: a summary, and tables of the collectors, flow
// exporters and customers.
func (p *Printer) Detection(r *pb.GetDetectionResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printDetectionSummary(r.GetSummary())
	p.printDetectionProblems(r.GetSummary())
	p.printField("lines", collectorhealth.MeasuredLinesText(r))
	for _, group := range r.GetUnmeasured() {
		p.printField(" ", oneLine(collectorhealth.UnmeasuredLinesText(group)))
	}
	if len(r.GetCollectors()) == 0 {
		p.Sentence("To detect attacks in your routers' flows, see tidegate init --help. Other detectors: tidegate detector list")
		return nil
	}
	p.Sentence("")
	p.printCollectors(r.GetCollectors())
	p.Sentence("")
	p.printExporters(r.GetCollectors())
	p.Sentence("")
	p.printWatchedCustomers(r)
	return nil
}

func (p *Printer) printDetectionSummary(s *pb.DetectionSummary) {
	if s == nil {
		return
	}
	working := fmt.Sprintf("%d of %s working", s.GetCollectorsWorking(), format.Plural(int(s.GetCollectors()), "collector"))
	line := cell{s.GetState() + ", " + working, detectionStyle(s.GetState())}
	switch s.GetState() {
	case collectorhealth.None:
		line = cell{text: "no collector has reported"}
	case collectorhealth.Unknown:
		line.text = "unknown: the node has just started and is waiting for collector reports"
	}
	if live := collectorhealth.LiveCustomersText(s); live != "" {
		line.text += ", " + live
	}
	if s.GetObserve() {
		line.text += "; observe mode: attacks are listed, not mitigated"
	}
	p.printStyledField("detection", line)
}

func (p *Printer) printDetectionProblems(s *pb.DetectionSummary) {
	for _, problem := range s.GetProblems() {
		colour := yellow
		if problem.GetSeverity() == collectorhealth.Page {
			colour = red
		}
		p.printWrapped(colour, "%s. %s", oneLine(problem.GetText()), oneLine(problem.GetAdvice()))
	}
	p.printAdvice(s.GetWarnings())
}

// WarnDetectionLost warns that a list of attacks may be incomplete. It prints nothing unless the
// detection state is collectorhealth.Lost.
func (p *Printer) WarnDetectionLost(s *pb.DetectionSummary) {
	if s.GetState() != collectorhealth.Lost {
		return
	}
	cause := "detection is not working"
	if problems := s.GetProblems(); len(problems) > 0 {
		cause = problems[0].GetText()
	}
	p.printWrapped(red, "Attacks may be missing: %s. See tidegate detector status.", cause)
}

func detectionStyle(state string) cellStyle {
	switch state {
	case collectorhealth.OK, "working", "watched":
		return green
	case collectorhealth.Degraded, collectorhealth.Unknown, "learning", "unseen", "idle":
		return yellow
	default:
		return red
	}
}

func modeCell(observe bool) cell {
	if observe {
		return cell{"observe", yellow}
	}
	return cell{text: "mitigate"}
}

func (p *Printer) printCollectors(all []*pb.Collector) {
	t := &table{
		head:     []string{"COLLECTOR", "DETECTOR", "STATE", "LAST CONTACT", "MODE", "LOAD", "LOSS", "UP", "VERSION"},
		wideOnly: []string{"UP", "VERSION"}, optional: []string{"DETECTOR"},
	}
	sharded := slices.ContainsFunc(all, func(c *pb.Collector) bool { return c.GetShards() > 0 })
	if sharded {
		t.head = append(t.head, "SHARD")
	}
	fromKafka := slices.ContainsFunc(all, func(c *pb.Collector) bool { return c.GetKafkaLag() != nil })
	if fromKafka {
		t.head = append(t.head, "KAFKA LAG")
	}
	withInventory := slices.ContainsFunc(all, func(c *pb.Collector) bool { return c.GetInventoryIndex() > 0 })
	if withInventory {
		t.head = append(t.head, "INVENTORY")
	}
	for _, c := range all {
		figures := plainCells("-", "-", "-")
		if c.GetState() == "working" {
			figures = plainCells(format.Percent(c.GetLoad()), format.Percent(c.GetLostShare()), p.formatAge(c.GetStarted()))
		}
		row := []cell{
			{c.GetName(), bold},
			{text: c.GetDetector()},
			{c.GetState(), detectionStyle(c.GetState())},
			{text: p.formatAge(c.GetLastContact()) + " ago"},
			modeCell(c.GetObserve()),
		}
		row = slices.Concat(row, figures, plainCells(orDash(c.GetVersion())))
		if sharded {
			row = append(row, cell{text: collectorhealth.ShardText(c)})
		}
		if fromKafka {
			row = append(row, cell{text: collectorhealth.LagText(c)})
		}
		if withInventory {
			row = append(row, cell{text: collectorhealth.InventoryText(c)})
		}
		t.add(row...)
	}
	p.printTable(t)
}

func (p *Printer) printExporters(all []*pb.Collector) {
	t := &table{
		head: []string{
			"EXPORTER", "COLLECTOR", "STATE", "PROTOCOL", "LAST FLOW", "FLOWS/S", "SAMPLING", "TIMEOUTS", "OVERHEAD", "MISSING", "LOSS", "CUSTOMERS",
		},
		emptyText: "No exporter has sent flows.", optional: []string{"PROTOCOL", "TIMEOUTS", "OVERHEAD", "MISSING", "LOSS"}, truncatable: []string{"COLLECTOR"},
	}
	if len(all) == 1 {
		t.wideOnly = []string{"COLLECTOR"}
	}
	var advice []string
	for _, c := range all {
		for _, e := range c.GetExporters() {
			sampling := display.Sampling(e.GetMinSamplingRate(), e.GetMaxSamplingRate())
			if e.GetMaxSamplingRate() > 0 {
				sampling += " " + e.GetSamplingOrigin()
			}
			overhead := "-"
			if e.LengthOverhead != nil {
				overhead = fmt.Sprint(e.GetLengthOverhead(), " B")
			}
			timeouts := display.Timeouts(e.GetActiveTimeout().AsDuration(), e.GetInactiveTimeout().AsDuration(), e.GetLongestFlow().AsDuration())
			row := []cell{{e.GetAddress(), bold}, {text: c.GetName()}, {e.GetState(), detectionStyle(e.GetState())}}
			flows := fmt.Sprintf("%.1f", e.GetFlowsPerSecond())
			lost := format.Percent(e.GetLostShare())
			if e.GetState() == collectorhealth.Unknown {
				flows = "-"
				lost = "-"
			}
			details := plainCells(orDash(e.GetProtocol()), p.formatAge(e.GetLastFlow()), flows, sampling, timeouts,
				overhead, orDash(strings.Join(e.GetMissingFields(), ", ")), lost)
			t.add(append(slices.Concat(row, details), percentCell(e.CustomerShare, false))...)
			for _, sentence := range e.GetAdvice() {
				advice = append(advice, e.GetAddress()+": "+sentence)
			}
		}
	}
	p.printTable(t)
	slices.Sort(advice)
	for _, line := range slices.Compact(advice) {
		p.printWrapped(yellow, "%s", line)
	}
}

func (p *Printer) printWatchedCustomers(r *pb.GetDetectionResponse) {
	t := &table{head: []string{"CUSTOMER", "STATE", "MODE", "USUAL", "CAPACITY", "USED", "LINE"}, emptyText: "No customers."}
	for _, c := range r.GetCustomers() {
		usual := c.GetUsualBitsPerSecond()
		capacity := c.GetCapacityBitsPerSecond()
		used := "-"
		if usual > 0 && capacity > 0 {
			used = format.Percent(usual / capacity)
		}
		row := []cell{{c.GetCustomer(), bold}, {c.GetState(), detectionStyle(c.GetState())}, modeCell(c.GetObserve())}
		t.add(append(row, plainCells(orDash(format.RateIfKnown(usual)), orDash(format.RateIfKnown(capacity)), used, orDash(c.GetLine().GetState()))...)...)
	}
	p.printTable(t)
	p.printCustomerPorts(r.GetCustomers())
	if total := r.GetWatched() + r.GetLearning() + r.GetUnseen(); int(total) > len(r.GetCustomers()) {
		p.Sentence("%s watched, %s learning, %s unseen. --limit shows more.",
			formatThousands(int(r.GetWatched())), formatThousands(int(r.GetLearning())), formatThousands(int(r.GetUnseen())))
	}
}

// printCustomerPorts prints the interface counters of the customers that have port measurements,
// and any problems with their ports.
func (p *Printer) printCustomerPorts(customers []*pb.CustomerDetection) {
	t := &table{head: []string{"CUSTOMER", "PORT SPEED", "PORT LOAD", "DISCARDS", "PORTS DOWN", "MEASURED"}}
	for _, c := range customers {
		port := c.GetPort()
		if port == nil {
			continue
		}
		discards := "-"
		if port.DiscardShare != nil {
			discards = format.Percent(port.GetDiscardShare())
		}
		t.add(plainCells(c.GetCustomer(), orDash(format.RateIfKnown(port.GetSpeedBitsPerSecond())), format.Rate(port.GetBitsPerSecond()),
			discards, fmt.Sprint(port.GetPortsDown()), fmt.Sprintf("%ds ago", port.GetAge().GetSeconds()))...)
	}
	if len(t.rows) > 0 {
		p.Sentence("")
		p.printTable(t)
	}
	for _, c := range customers {
		for _, problem := range c.GetPortProblems() {
			p.printWrapped(yellow, "%s: %s.", c.GetCustomer(), problem)
		}
	}
}

// CollectorForgotten prints the result of removing a collector or an exporter from the detection status.
func (p *Printer) CollectorForgotten(r *pb.ForgetCollectorResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.Sentence("%s.", r.GetText())
	return nil
}
