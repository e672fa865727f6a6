package output

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// printIncidents prints a table of incidents. The table has no column for the start time, because
// an incident's ID begins with that time in UTC.
func (p *Printer) printIncidents(all []*pb.Incident) {
	t := &table{
		head:     []string{"INCIDENT", "CUSTOMER", "TARGET", "VECTOR", "PEAK", "LASTED", "OUTCOME"},
		optional: []string{"VECTOR", "TARGET"}, truncatable: []string{"VECTOR", "CUSTOMER"},
	}
	for _, in := range all {
		lasted := "ongoing"
		victim := in.GetCustomer()
		outcome := incident.Outcome(in)
		if incident.IsCircuitIncident(in) {
			victim = "transit " + in.GetUpstream()
			outcome = "circuit full"
		}
		if in.GetEnded() != nil {
			lasted = FormatDuration(in.GetEnded().AsTime().Sub(in.GetBegan().AsTime()))
		} else if in.GetStatus() != "" && in.GetKind() == pb.IncidentKind_INCIDENT_KIND_ATTACK && !in.GetMark().GetNotAnAttack() {
			outcome = incident.StatusText(in.GetStatus())
		}
		t.add(plainCells(in.GetId(), orDash(victim), orDash(firstAndCount(in.GetTargets())), orDash(firstAndCount(in.GetVectors())),
			orDash(format.RateIfKnown(in.GetPeakBitsPerSecond())), lasted, outcome)...)
	}
	p.Sentence("%s, the latest first:", format.Plural(len(all), "incident"))
	p.printTable(t)
}

// printPastAttacks prints the incidents in r, including those of full circuits. A response without a
// period has only the ongoing circuits, which get no table.
func (p *Printer) printPastAttacks(r *pb.ListAttacksResponse) {
	if len(r.GetIncidents()) > 0 || slices.ContainsFunc(r.GetCircuits(), isEndedIncident) {
		all := slices.Concat(r.GetIncidents(), r.GetCircuits())
		slices.SortStableFunc(all, func(a, b *pb.Incident) int { return cmp.Compare(b.GetId(), a.GetId()) })
		p.printIncidents(all)
	}
	p.warnHistoryGaps(r.GetMissing())
}

func isEndedIncident(in *pb.Incident) bool { return in.GetEnded() != nil }

// warnHistoryGaps prints each of the clauses as a caution. A clause describes data that is missing
// from the node's history.
func (p *Printer) warnHistoryGaps(clauses []string) {
	for _, missing := range clauses {
		p.Caution(missing + ".")
	}
}

// Incident prints one incident with its chart and as much of its timeline as fits the card.
func (p *Printer) Incident(r *pb.GetIncidentResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	in := r.GetIncident()
	c := &card{p: p}
	if incident.IsCircuitIncident(in) {
		c.addCircuitIncident(in)
	} else {
		c.addCustomerIncident(in)
	}
	var events []string
	for _, e := range in.GetTimeline() {
		text := p.formatTime(e.GetAt()) + " " + e.GetText()
		if p.Wide {
			text = joinNonEmpty(": ", text, e.GetDetail())
		}
		events = append(events, text)
	}
	c.addCautions(r.GetRead(), r.GetMissing()...)
	c.add("Timeline", events...)
	c.addIncidentID(in.GetId())
	if in.GetEnded() == nil {
		c.addNextAction(display.NextStep(in.GetAssessment()))
	}
	c.print()
	if p.Wide {
		p.printIncidentDetails(in)
	}
	return nil
}

// addCustomerIncident appends the status, the attacks, the outcome and the chart of an incident.
func (c *card) addCustomerIncident(in *pb.Incident) {
	c.addAssessment(in.GetStatus(), in.GetAssessment(), reasonUnlessRedundant(in.GetAssessment(), in.GetWhy(), in.GetLink()))
	victim := joinNonEmpty(" of ", reason.List(in.GetTargets(), strings.Clone), cmp.Or(in.GetCustomerName(), in.GetCustomer()))
	c.add("Attack", cmp.Or(strings.Join(in.GetVectors(), ", "), "traffic")+" on "+victim)
	c.add("Extent", c.p.describePeriodAndPeak(in))
	var rules, harm, mark string
	if ids := in.GetMitigations(); len(ids) > 0 {
		rules = "rules " + strings.Join(ids, ", ")
	}
	if in.GetHarmedFor() != nil {
		harm = fmt.Sprintf("harm for %s, unknown for %s", FormatDuration(in.GetHarmedFor().AsDuration()), FormatDuration(in.GetUnknownFor().AsDuration()))
	}
	c.add("Decision", incident.DescribeMark(in.GetMark())).essential = true
	if by := in.GetMark().GetBy(); by != "" && !in.GetMark().GetNotAnAttack() {
		mark = "marked by " + by + ": " + in.GetMark().GetReason()
	}
	c.add("Outcome", joinNonEmpty("; ", incident.Outcome(in), mark, harm, rules))
	chart := &pb.AttackSummary{Traffic: in.GetTraffic()}
	for _, e := range in.GetTimeline() {
		if e.GetMitigation() != "" {
			chart.Actions = append(chart.Actions, &pb.AttackAction{At: e.GetAt()})
		}
	}
	c.addChart(chart, rules != "")
}

// describePeriodAndPeak returns the start, the duration and the peak rate of an incident.
func (p *Printer) describePeriodAndPeak(in *pb.Incident) string {
	text := "since " + p.formatTimeAndDistance(in.GetBegan())
	if in.GetEnded() != nil {
		text = FormatDuration(in.GetEnded().AsTime().Sub(in.GetBegan().AsTime())) + " from " + p.formatTime(in.GetBegan())
	}
	return joinNonEmpty("; peak ", text, format.RateIfKnown(in.GetPeakBitsPerSecond()))
}

// printIncidentDetails prints what -o wide adds to the card of an incident.
func (p *Printer) printIncidentDetails(in *pb.Incident) {
	p.printField("Link", in.GetLink())
	p.printField("Ended", p.formatTimeAndDistance(in.GetEnded()))
	if delay, known := incident.TimeToMitigate(in); known {
		p.printField("First rule", FormatDuration(delay)+" after the attack began")
	}
	if !incident.IsDrill(in) { // A search by address finds only real attacks.
		p.printLargestAttackCommand(in.GetAttacks())
	}
	printed := map[string]bool{}
	for _, a := range in.GetAttacks() {
		if request := a.GetAttack().GetProviderRequest(); a.GetEnded() == nil && !printed[request] {
			printed[request] = true
			p.printProviderRequest(a.GetAttack())
		}
	}
}

// printLargestAttackCommand prints the command that shows the details of the attack with the
// highest peak rate.
func (p *Printer) printLargestAttackCommand(attacks []*pb.AttackSummary) {
	if len(attacks) == 0 {
		return
	}
	a := slices.MaxFunc(attacks, func(a, b *pb.AttackSummary) int {
		return cmp.Compare(a.GetAttack().GetPeakBitsPerSecond(), b.GetAttack().GetPeakBitsPerSecond())
	}).GetAttack()
	if len(a.GetTargets()) > 0 {
		p.Sentence("Details: tidegate attack show %s --at %s", a.GetTargets()[0], a.GetFirstReported().AsTime().Format(time.RFC3339))
	}
}

// MarkedIncident prints the result of marking an incident as not an attack, or of removing that
// mark. It warns of mitigations that remain announced despite the mark.
func (p *Printer) MarkedIncident(r *pb.MarkIncidentResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	in := r.GetIncident()
	defer p.warnHistoryGaps(r.GetMissing())
	if !in.GetMark().GetNotAnAttack() {
		p.Sentence("%s counts as an attack again.", in.GetId())
		return nil
	}
	p.Sentence("%s is marked as not an attack.", in.GetId())
	for _, id := range r.GetAnnounced() {
		p.Caution(fmt.Sprintf("%s is still announced: tidegate mitigation withdraw %s --legitimate --reason TEXT", id, id))
	}
	return nil
}
