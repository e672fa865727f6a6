package output

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// MitigationHistory prints the explanation of a mitigation: its details, the policies that nearly matched, and
// the history of its events.
func (p *Printer) MitigationHistory(r *pb.GetResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	m := r.GetMitigation()
	p.printField("mitigation", m.GetId()+", "+p.describeLifetime(m))
	notes := p.printCautions(nil, m)
	p.printField("customer", m.GetCustomer())
	p.printListField("target", m.GetTargets(), maxShownRules)
	p.printField("by", describeOrigin(m))
	for _, n := range m.GetNearMisses() {
		p.printField("not chosen", fmt.Sprintf("policy %s: %s", n.GetPolicy(), n.GetWhy()))
	}
	p.printConfidence(m)
	p.printCollateral(m)
	p.printApprovalState(m)
	p.printEscalation(m)
	p.printListField("rules", ruleLines(m, true), maxShownRules)
	p.printField("rate", rateLine(m))
	p.printListField("exempt", describeExemptions(m), maxShownRules)
	p.printListField("keeps", m.GetSpared(), maxShownRules)
	p.printUnprotected(m)
	// The history below already shows the extensions.
	p.printNotes(slices.DeleteFunc(notes, isExtensionNote))
	p.printHistory(m)
	p.warnIfStale(r.GetRead())
	return nil
}

// describeLifetime returns m's phase and start time or, if m has ended, how and when it ended and
// how long it lasted.
func (p *Printer) describeLifetime(m *pb.Mitigation) string {
	began := m.GetCreated()
	if m.GetPhase() != pb.PhaseOver {
		return fmt.Sprintf("%s; started %s", m.GetPhase(), p.formatTimeAndDistance(began))
	}
	lasted := m.GetEndedAt().AsTime().Sub(began.AsTime())
	return fmt.Sprintf("ended (%s); it lasted %s, until %s", m.GetEnd(), FormatDuration(lasted), p.formatTimeAndDistance(m.GetEndedAt()))
}

// printHistory prints m's events in time order, grouped by day, each with the time elapsed since
// the first event.
func (p *Printer) printHistory(m *pb.Mitigation) {
	loc := p.Location
	if loc == nil {
		loc = time.UTC
	}
	const indent = 18 // This is the column at which the text of an event begins.
	day := ""
	events := slices.SortedStableFunc(slices.Values(m.GetHistory()), func(a, b *pb.Event) int { return a.GetAt().AsTime().Compare(b.GetAt().AsTime()) })
	for i, ev := range events {
		at := ev.GetAt().AsTime().In(loc)
		if today := at.Format("Monday, 2006-01-02, MST"); today != day {
			day = today
			p.Sentence("\n%s", p.colourize(cell{day, bold}))
		}
		passed := ""
		if i > 0 {
			passed = "+" + FormatDuration(at.Sub(events[0].GetAt().AsTime()).Truncate(time.Second))
		}
		head := fmt.Sprintf("%s %s", at.Format(time.TimeOnly), passed)
		for _, part := range wrap(p.localizeTimes(describeEvent(ev)), p.width()-indent) {
			p.Sentence("%s%s%s", head, strings.Repeat(" ", max(1, indent-len(head))), part)
			head = ""
		}
	}
}

// describeEvent returns the text of a history event: its kind, its reason, who caused it, and its
// log index.
func describeEvent(ev *pb.Event) string {
	text, why := display.Event(ev.GetWhat(), ev.GetText())
	if showsEventCode(ev) {
		text += " (" + ev.GetCode() + ")"
	}
	if why != "" {
		text += ": " + why
	}
	if name, leader := strings.CutPrefix(ev.GetBy(), "member/"); leader {
		text += "; by the leader, " + name
	} else if ev.GetBy() != "" {
		text += "; by " + ev.GetBy()
	}
	if ev.GetIndex() != 0 {
		text += fmt.Sprintf(", log entry %d", ev.GetIndex())
	}
	return text
}

// showsEventCode reports whether the event's reason code adds information to its text. This is the
// case for the end of a mitigation, for low confidence, and for refusals, whose codes can be looked
// up.
func showsEventCode(ev *pb.Event) bool {
	code := reason.Code(ev.GetCode())
	return ev.GetWhat() == "ended" || code == reason.LowConfidence ||
		slices.ContainsFunc(reason.All(), func(r reason.Info) bool { return r.Code == code && r.Refusal })
}
