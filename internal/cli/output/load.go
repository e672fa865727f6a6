package output

import (
	"cmp"
	"fmt"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/health"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// CustomerLoad prints the diagnosis of a customer, and the current traffic to the customer or an
// address with its baseline, capacity and composition.
func (p *Printer) CustomerLoad(r *pb.GetLoadResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	load := fmt.Sprintf("~%s (%s)", format.Rate(r.GetBitsPerSecond()), format.Packets(r.GetPacketsPerSecond()))
	usual := "unknown"
	if r.UsualBitsPerSecond != nil {
		usual = "~" + format.Rate(r.GetUsualBitsPerSecond())
	}
	p.printField("Customer", oneLine(cmp.Or(r.GetCustomerName(), r.GetCustomer(), "none")))
	p.printDiagnosis(r.GetDiagnosis())
	p.printLineAssessment(r)
	p.printListField("Note", r.GetMissing(), 0)
	if r.GetUnknown() != "" {
		p.warnIfStale(r.GetRead())
		return nil
	}
	p.printListField("Addresses", r.GetTargets(), maxShownRules)
	p.printField("Offered", load)
	if used := display.Utilization(r.GetDeliveredBitsPerSecond(), r.GetCapacityBitsPerSecond()); used != "" && r.DeliveredBitsPerSecond != nil {
		p.printField("Load", fmt.Sprintf("~%s, %s of the capacity", format.Rate(r.GetDeliveredBitsPerSecond()), used))
	}
	p.printField("Usual", usual)
	p.printField("Capacity", cmp.Or(format.RateIfKnown(r.GetCapacityBitsPerSecond()), "not stated"))
	c := &card{p: p}
	c.addChart(&pb.AttackSummary{Traffic: r.GetTraffic()}, false)
	c.print()
	if len(r.GetComposition()) > 0 {
		p.printBreakdowns("NOW", r.GetComposition())
	}
	p.Sentence("Estimated from flow samples at %s%s. Percentages refer to bytes.", p.formatTime(r.GetSampled()), health.Age(r.GetSampled().AsTime(), p.Now))
	p.Sentence("Most routers sample before they filter, so Offered includes traffic that rules drop.")
	p.warnIfStale(r.GetRead())
	return nil
}

// printLineAssessment prints the capacity, state and probe results of the customer's line, if the
// response has them.
func (p *Printer) printLineAssessment(r *pb.GetLoadResponse) {
	if r.GetLine() == nil {
		return
	}
	words := collectorhealth.DescribeLine(r.GetLine())
	if r.GetDiagnosis() == nil { // A node from before an upgrade sends none.
		p.printField("Line", cmp.Or(words.State, "unknown"))
	}
	p.printField("Probes", cmp.Or(words.Probes, r.GetUnprobed()))
	p.printField("Carries", words.Capacity)
	if words.Adoptable {
		p.printField(" ", "To save this capacity: tidegate customer adopt-capacity "+r.GetCustomer())
	}
}

// MostUtilizedLines prints the load of customer lines and shared circuits.
func (p *Printer) MostUtilizedLines(r *pb.ListLinesResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	t := &table{head: []string{"CUSTOMER", "LINE", "USED", "OFFERED", "CAPACITY"}, truncatable: []string{"LINE"}, emptyText: "No traffic to a customer was sampled."}
	for _, l := range r.GetLines() {
		name := l.GetCustomerName()
		if l.GetCircuit() != "" {
			name = "shared circuit " + l.GetCircuit()
		}
		t.add(plainCells(l.GetCustomer(), orDash(oneLine(name)), orDash(formatUtilization(l)),
			"~"+format.Rate(l.GetBitsPerSecond()), orDash(format.RateIfKnown(l.GetCapacityBitsPerSecond())))...)
	}
	p.printTable(t)
	p.printField("Note", r.GetUnknown())
	p.Sentence("Estimated from flow samples at %s%s.", p.formatTime(r.GetSampled()), health.Age(r.GetSampled().AsTime(), p.Now))
	p.warnIfStale(r.GetRead())
	return nil
}

// formatUtilization formats a line's load as a percentage of its capacity, or returns "" if the
// capacity is unknown. If the delivered load is unknown, as on an older node, it uses the offered
// load as an upper bound.
func formatUtilization(l *pb.LineLoad) string {
	capacity := l.GetCapacityBitsPerSecond()
	if l.DeliveredBitsPerSecond == nil && capacity > 0 {
		return "up to " + display.Utilization(min(l.GetBitsPerSecond(), capacity), capacity)
	}
	return display.Utilization(l.GetDeliveredBitsPerSecond(), capacity)
}
