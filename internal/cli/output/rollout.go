package output

import (
	"fmt"

	"github.com/tidegate/tidegate/internal/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Trial prints each customer's incident counts from observe mode, followed by the output of
// Readiness.
func (p *Printer) Trial(r *pb.GetTrialResponse) error {
	if done, err := p.message(r); done {
		return err
	}
	t := &table{head: []string{"CUSTOMER", "MODE", "STATE", "CAPACITY", "ATTACKS", "ON LINKS", "FALSE ALARMS", "HARMLESS"}, empty: "No customers to list."}
	for _, customer := range r.GetCustomers() {
		c := customer.GetDetection()
		n := customer.GetTally()
		row := []cell{{c.GetCustomer(), bold}, mode(c.GetObserve()), {c.GetState(), detectionTone(c.GetState())}}
		figures := plainCells(orDash(format.KnownRate(c.GetCapacityBitsPerSecond())),
			fmt.Sprint(n.GetAttacks()), fmt.Sprint(n.GetOnProtected()), fmt.Sprint(n.GetFalseAlarms()), fmt.Sprint(n.GetHarmless()))
		t.add(append(row, figures...)...)
	}
	p.table(t)
	if shown := len(r.GetCustomers()); shown < int(r.GetTotal()) {
		p.Sentence("%d of %d customers are listed. --offset shows others.", shown, r.GetTotal())
	}
	p.Sentence("")
	p.Readiness(r)
	p.stale(r.GetRead())
	return nil
}

// Readiness prints the total incident counts of a trial in observe mode, and the prerequisites for
// going live that are still missing.
func (p *Printer) Readiness(r *pb.GetTrialResponse) {
	n := r.GetTally()
	p.detectionLine(r.GetSummary())
	p.line("observed", fmt.Sprintf("%s, %d more on links, %s, %d harmless",
		format.Plural(int(n.GetAttacks()), "attack"), n.GetOnProtected(), format.Plural(int(n.GetFalseAlarms()), "false alarm"), n.GetHarmless()))
	p.line("since", p.when(r.GetSince()))
	for _, gap := range r.GetHistoryGaps() {
		p.warn(yellow, "Note: %s.", gap)
	}
	p.detectionProblems(r.GetSummary())
	if len(r.GetMissing()) == 0 {
		p.Sentence("Capacities, policies, qualified routers and a receiver for alerts are in place.")
		return
	}
	p.Sentence("\nMissing:")
	for _, advice := range r.GetMissing() {
		bullet := "- "
		for _, line := range wrap(advice.GetText(), p.width()-len(bullet)) {
			p.Sentence("%s%s", bullet, line)
			bullet = "  "
		}
	}
}

// ModeSet prints the result of switching between observe mode and live mitigation.
func (p *Printer) ModeSet(r *pb.SetModeResponse) error {
	if done, err := p.message(r); done {
		return err
	}
	p.held(r)
	p.detectionLine(r.GetSummary())
	p.advice(r.GetSummary().GetWarnings())
	if len(r.GetRunning()) > 0 {
		const named = 10 // This many IDs fit on one line.
		p.warn(yellow, "Still announced: %s. To end one now: tidegate mitigation withdraw %s --reason TEXT",
			format.Some(r.GetRunning(), named), r.GetRunning()[0])
	}
	return nil
}

// Finalized prints the result of finalizing an upgrade, and advice on improving the protection.
func (p *Printer) Finalized(r *pb.FinalizeLevelResponse) error {
	if done, err := p.message(r); done {
		return err
	}
	p.held(r)
	p.advice(r.GetAdvice())
	return nil
}

func (p *Printer) advice(all []*pb.Advice) {
	for _, advice := range all {
		p.warn(yellow, "%s", oneLine(advice.GetText()))
	}
}
