package output

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/impact"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// briefLines is how many rules, exemptions or routers a short answer lists before it counts the rest.
const briefLines = 2

// Order is the answer to a request that starts or changes a mitigation.
type Order interface {
	proto.Message
	GetVerdict() *pb.Verdict
	GetMitigation() *pb.Mitigation
	GetStillCarried() []*pb.Carrier
	GetWrite() *pb.WriteInfo
}

// Started prints the answer to a start or a change: the outcome, the cautions, then the rules.
func (p *Printer) Started(r Order) error {
	if done, err := p.message(r); done {
		return err
	}
	p.ordered(r.GetVerdict(), r.GetMitigation(), r.GetStillCarried())
	p.writtenBriefly(r.GetWrite())
	return nil
}

func (p *Printer) ordered(v *pb.Verdict, m *pb.Mitigation, carriers []*pb.Carrier) {
	notes := p.outcome(v, m, false)
	p.carriers(carriers, "may carry the old rules")
	p.brief(m, notes, briefLines)
}

// Previewed prints what a start would do, with all its rules and what they cost.
func (p *Printer) Previewed(r *pb.PreviewResponse) error {
	if done, err := p.message(r); done {
		return err
	}
	p.Sentence("Preview: nothing was changed.")
	p.previewed(r.GetVerdict(), r.GetMitigation(), r.GetImpact())
	p.stale(r.GetRead())
	return nil
}

func (p *Printer) previewed(v *pb.Verdict, m *pb.Mitigation, estimate *pb.Impact) {
	notes := p.outcome(v, m, true)
	p.lines("impact", impact.Lines(estimate, m), shownRules)
	p.brief(m, notes, shownRules)
	if !p.Wide {
		p.lines("table use", usageLines(m), briefLines)
	}
}

// outcome prints the first line of an answer, the cautions, and what else the verdict says. It returns the notes that are left to print.
func (p *Printer) outcome(v *pb.Verdict, m *pb.Mitigation, preview bool) []string {
	text, id := v.GetText(), m.GetId()+" "
	if preview {
		id = ""
	}
	switch kind := v.GetKind(); {
	case m == nil || kind == pb.VerdictKind_VERDICT_KIND_REFUSED:
		p.decision(v)
		return nil
	case kind == pb.VerdictKind_VERDICT_KIND_PENDING && preview:
		p.warn(yellow, "Would await approval: %s.", gist(m))
	case kind == pb.VerdictKind_VERDICT_KIND_PENDING:
		p.warn(yellow, "%sawaits approval, and is not active yet: %s.", id, gist(m))
	case !startSummary().MatchString(text):
		p.warn(green, "%s.", sentence(text))
		notes := p.cautions(v, m)
		if m.GetAction() != nil {
			p.line("action", gist(m))
		}
		return notes
	case preview:
		p.warn(green, "Would start: %s.", gist(m))
	default:
		p.warn(green, "%sstarted: %s.", id, gist(m))
	}
	notes := p.cautions(v, m)
	if text = startSummary().ReplaceAllString(text, ""); text != "" {
		p.warn(yellow, "%s.", sentence(text))
	}
	return notes
}

// decision prints a verdict on something other than a signal, for which "mitigated" would be the wrong word.
func (p *Printer) decision(v *pb.Verdict) {
	if explained(v.GetKind()) {
		p.verdict(v)
	} else if v.GetText() != "" {
		p.warn(normal, "%s.", sentence(v.GetText()))
	}
}

// gist is the action of a mitigation, its target and its routers.
func gist(m *pb.Mitigation) string {
	text := fmt.Sprintf("%s for %s (%s), %s", Action(m.GetAction()), first(m.GetTargets()), m.GetCustomer(), format.Plural(len(m.GetRules()), "rule"))
	switch n := routerCount(m); {
	case n == 0: // there is none, or the caller is a customer
		return text
	case n <= briefLines && m.GetRouterCount() == 0:
		return text + " on " + strings.Join(m.GetRouters(), ", ")
	default:
		return text + " on " + format.Plural(n, "router")
	}
}

// routerCount includes the clients of route reflectors.
func routerCount(m *pb.Mitigation) int { return max(int(m.GetRouterCount()), len(m.GetRouters())) }

// cautions prints what a mitigation costs the customer and what it omits, the worst first. It returns the notes that are left to print.
func (p *Printer) cautions(v *pb.Verdict, m *pb.Mitigation) []string {
	if m == nil || v.GetKind() == pb.VerdictKind_VERDICT_KIND_REFUSED {
		return nil
	}
	var cautions, notes []string
	if text := m.GetScrubberFallback(); text != "" { // customers get no notes
		cautions = append(cautions, text)
	}
	offline := cutOff(m)
	all := len(offline) > 0
	if all {
		cautions = append(cautions, fmt.Sprintf("ALL traffic to %s is discarded, legitimate traffic too", first(offline)))
	}
	if v.GetCaution() != "" {
		cautions = append(cautions, v.GetCaution())
	}
	for _, n := range m.GetNotes() {
		text, urgent := strings.CutPrefix(n, noteCaution)
		switch {
		case slices.Contains(cautions, text), strings.Contains(v.GetText(), n):
		case all && warnsOfAllTraffic(n):
		case urgent, strings.HasPrefix(n, noteDiscardsEvery):
			cautions = append(cautions, text)
		default:
			notes = append(notes, n)
		}
	}
	for _, c := range cautions {
		if c != p.Confirmed {
			p.Caution(c + ".")
		}
	}
	if p.Unreached != nil {
		if text := p.Unreached(); text != "" {
			p.Caution(text)
		}
	}
	return notes
}

// cutOff returns the prefixes that receive nothing while m is announced.
func cutOff(m *pb.Mitigation) []string {
	a := m.GetAction()
	blackhole := a.GetRtbh() || slices.ContainsFunc(strings.Split(a.GetUpstream(), ","), func(name string) bool {
		return name != "" && !strings.Contains(name, "/") // with a slash, only one class of packets
	})
	if m.GetPhase() == "over" || !blackhole && !a.GetDiscard() {
		return nil
	}
	var out []string
	for _, r := range m.GetRules() {
		match, _, _ := strings.Cut(r, " => ")
		if words := strings.Fields(match); len(words) == 2 { // dst PREFIX
			out = append(out, words[1])
		}
	}
	if len(out) > 1 && len(out) == len(m.GetRules()) && len(m.GetSpared()) == 0 {
		return m.GetTargets()
	}
	return out
}

// brief prints at most limit rules and exemptions of a mitigation, but all that it omits. A wide Printer prints the whole card.
func (p *Printer) brief(m *pb.Mitigation, notes []string, limit int) {
	switch {
	case m == nil:
		return
	case p.Wide:
		p.line("mitigation", orNew(m.GetId()))
		p.card(m, notes)
		return
	}
	p.collateral(m)
	p.omitted(m)
	rules := rulesOf(m, len(m.GetRules()) == 1)
	p.lines("rules", rules, limit)
	p.lines("exempt", exemptions(m), limit)
	p.lines("keeps", m.GetSpared(), limit)
	if len(rules) > 1 || routerCount(m) > 1 {
		p.line("rate", rateLine(m))
	}
	p.phase(m)
	if m.GetPhase() != "pending" { // else the verdict says it
		p.approvals(m)
	}
	p.steps(m)
	if m.GetPolicy() == "" {
		p.line("why", m.GetReason())
	}
	p.notes(notes)
}

// writtenBriefly is written for answers whose first line already confirms the write.
func (p *Printer) writtenBriefly(w *pb.WriteInfo) {
	if p.Wide || w.GetRepeatedRequest() || w.GetIndex() == 0 {
		p.written(w)
	}
}
