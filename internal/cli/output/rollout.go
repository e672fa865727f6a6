package output

import (
	"fmt"

	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ObserveModeResults prints the summary of a trial in observe mode, and then the incident counts of
// each customer. Unless all is true or the output is wide, it omits customers without incidents.
func (p *Printer) ObserveModeResults(r *pb.GetTrialResponse, all bool) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	t := &table{head: []string{"CUSTOMER", "MODE", "STATE", "CAPACITY", "ATTACKS", "ON LINKS", "FALSE ALARMS", "HARMLESS"}, emptyText: "No customers to list."}
	quiet := 0
	for _, customer := range r.GetCustomers() {
		c := customer.GetDetection()
		n := customer.GetTally()
		if !all && !p.Wide && n.GetAttacks()+n.GetOnProtected()+n.GetFalseAlarms()+n.GetHarmless() == 0 {
			quiet++
			continue
		}
		row := []cell{{c.GetCustomer(), bold}, modeCell(c.GetObserve()), {c.GetState(), detectionStyle(c.GetState())}}
		figures := plainCells(orDash(format.RateIfKnown(c.GetCapacityBitsPerSecond())),
			fmt.Sprint(n.GetAttacks()), fmt.Sprint(n.GetOnProtected()), fmt.Sprint(n.GetFalseAlarms()), fmt.Sprint(n.GetHarmless()))
		t.add(append(row, figures...)...)
	}
	p.GoLiveReadiness(r)
	p.printAdviceList("No automatic remedy:", r.GetNoRemedy())
	p.Sentence("")
	if quiet == 0 || quiet < len(r.GetCustomers()) {
		p.printTable(t)
	}
	if quiet > 0 {
		p.Sentence("Not listed: %s without incidents (-o wide prints all).", format.Plural(quiet, "customer"))
	}
	if shown := len(r.GetCustomers()); shown < int(r.GetTotal()) {
		p.Sentence("This covers %d of %d customers. --offset shows others.", shown, r.GetTotal())
	}
	p.warnIfStale(r.GetRead())
	return nil
}

// GoLiveReadiness prints the total incident counts of a trial in observe mode, and the prerequisites for
// going live that are still missing.
func (p *Printer) GoLiveReadiness(r *pb.GetTrialResponse) {
	n := r.GetTally()
	p.printDetectionSummary(r.GetSummary())
	p.printField("observed", fmt.Sprintf("%s, %d more on links, %s, %d harmless",
		format.Plural(int(n.GetAttacks()), "attack"), n.GetOnProtected(), format.Plural(int(n.GetFalseAlarms()), "false alarm"), n.GetHarmless()))
	p.printField("since", p.formatTimeAndDistance(r.GetSince()))
	for _, gap := range r.GetHistoryGaps() {
		p.printWrapped(yellow, "Note: %s.", gap)
	}
	p.printDetectionProblems(r.GetSummary())
	if len(r.GetMissing()) == 0 {
		p.Sentence("Capacities, policies, qualified routers and a receiver for alerts are in place.")
	}
	p.printAdviceList("Missing:", r.GetMissing())
}

// printAdviceList prints a heading and a bulleted list, or nothing if the list is empty.
func (p *Printer) printAdviceList(heading string, list []*pb.Advice) {
	if len(list) > 0 {
		p.Sentence("\n%s", heading)
	}
	for _, advice := range list {
		bullet := "- "
		for _, line := range wrap(advice.GetText(), p.width()-len(bullet)) {
			p.Sentence("%s%s", bullet, line)
			bullet = "  "
		}
	}
}

// DetectionModeSet prints the result of switching between observe mode and live mitigation.
func (p *Printer) DetectionModeSet(r *pb.SetModeResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printWriteResult(r)
	p.printDetectionSummary(r.GetSummary())
	p.printAdvice(r.GetSummary().GetWarnings())
	if len(r.GetRunning()) > 0 {
		const named = 10 // This many IDs fit on one line.
		p.printWrapped(yellow, "Still announced: %s. To end one now: tidegate mitigation withdraw %s --reason TEXT",
			format.ListAtMost(r.GetRunning(), named), r.GetRunning()[0])
	}
	return nil
}

// UpgradeFinalized prints the result of finalizing an upgrade, and advice on improving the protection.
func (p *Printer) UpgradeFinalized(r *pb.FinalizeLevelResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printWriteResult(r)
	p.printAdvice(r.GetAdvice())
	return nil
}

func (p *Printer) printAdvice(all []*pb.Advice) {
	for _, advice := range all {
		p.printWrapped(yellow, "%s", oneLine(advice.GetText()))
	}
}
