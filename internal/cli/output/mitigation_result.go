package output

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxBriefLines is the number of rules, exemptions or routers that short output lists before it
// uses a count instead.
const maxBriefLines = 2

// MitigationResult is the response to a request that starts or changes a mitigation.
type MitigationResult interface {
	proto.Message
	GetVerdict() *pb.Verdict
	GetMitigation() *pb.Mitigation
	GetStillCarried() []*pb.Carrier
	GetWrite() *pb.WriteInfo
}

// Started prints the result of starting or changing a mitigation: the outcome, the cautions, and
// then the rules.
func (p *Printer) Started(r MitigationResult) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printMitigationResult(r.GetVerdict(), r.GetMitigation(), r.GetStillCarried())
	p.printWriteInfoIfNotable(r.GetWrite())
	return nil
}

func (p *Printer) printMitigationResult(v *pb.Verdict, m *pb.Mitigation, carriers []*pb.Carrier) {
	notes := p.printMitigationOutcome(v, m, false)
	p.warnNodesWithStaleRules(carriers, "may carry the old rules")
	p.printBriefCard(m, notes, maxBriefLines)
}

// Previewed prints the mitigation that a start would create, with its rules, estimated impact and
// use of router tables.
func (p *Printer) Previewed(r *pb.PreviewResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.Sentence("Preview: nothing was changed.")
	p.printPreview(r.GetVerdict(), r.GetMitigation(), r.GetImpact())
	p.warnIfStale(r.GetRead())
	return nil
}

func (p *Printer) printPreview(v *pb.Verdict, m *pb.Mitigation, estimate *pb.Impact) {
	notes := p.printMitigationOutcome(v, m, true)
	p.printListField("impact", impact.SummaryLines(estimate, m), maxShownRules)
	p.printBriefCard(m, notes, maxShownRules)
	if !p.Wide {
		p.printListField("table use", tableUsageLines(m), maxBriefLines)
	}
}

// printMitigationOutcome prints the headline for a started or previewed mitigation, its cautions,
// and the rest of the verdict's text. It returns the notes that remain to be printed.
func (p *Printer) printMitigationOutcome(v *pb.Verdict, m *pb.Mitigation, preview bool) []string {
	text, id := v.GetText(), m.GetId()+" "
	if preview {
		id = ""
	}
	switch kind := v.GetKind(); {
	case m == nil || kind == pb.VerdictKind_VERDICT_KIND_REFUSED:
		p.printRequestVerdict(v)
		return nil
	case kind == pb.VerdictKind_VERDICT_KIND_PENDING && preview:
		p.printWrapped(yellow, "Would await approval: %s.", summarizeMitigation(m))
	case kind == pb.VerdictKind_VERDICT_KIND_PENDING:
		p.printWrapped(yellow, "%sawaits approval, and is not active yet: %s.", id, summarizeMitigation(m))
	case !startSummary().MatchString(text):
		p.printWrapped(green, "%s.", capitaliseClause(text))
		notes := p.printCautions(v, m)
		if m.GetAction() != nil {
			p.printField("action", summarizeMitigation(m))
		}
		return notes
	case preview:
		p.printWrapped(green, "Would start: %s.", summarizeMitigation(m))
	default:
		p.printWrapped(green, "%sstarted: %s.", id, summarizeMitigation(m))
	}
	notes := p.printCautions(v, m)
	text = startSummary().ReplaceAllString(text, "")
	if text != "" {
		p.printWrapped(yellow, "%s.", capitaliseClause(text))
	}
	return notes
}

// printRequestVerdict prints the verdict on an operator request. If the request succeeded, it
// prints just the text, because verdict names such as "mitigated" are meant for signals.
func (p *Printer) printRequestVerdict(v *pb.Verdict) {
	if showsReasonCode(v.GetKind()) {
		p.printVerdict(v)
	} else if v.GetText() != "" {
		p.printWrapped(normal, "%s.", capitaliseClause(v.GetText()))
	}
}

// summarizeMitigation returns a one-line summary of m with its action, target, customer, number of
// rules and routers.
func summarizeMitigation(m *pb.Mitigation) string {
	text := fmt.Sprintf("%s for %s (%s), %s", display.Action(m.GetAction()), firstAndCount(m.GetTargets()), m.GetCustomer(), format.Plural(len(m.GetRules()), "rule"))
	switch n := routerCount(m); {
	case n == 0: // Either there are no routers, or the caller is a customer and does not see them.
		return text
	case n <= maxBriefLines && m.GetRouterCount() == 0:
		return text + " on " + strings.Join(m.GetRouters(), ", ")
	default:
		return text + " on " + format.Plural(n, "router")
	}
}

// routerCount returns the number of m's routers, including the clients of route reflectors.
func routerCount(m *pb.Mitigation) int { return max(int(m.GetRouterCount()), len(m.GetRouters())) }

// printCautions prints the warnings about a mitigation, such as that it discards all traffic or
// does not reach its routers. It returns the less urgent notes, which remain to be printed.
func (p *Printer) printCautions(v *pb.Verdict, m *pb.Mitigation) []string {
	if m == nil || v.GetKind() == pb.VerdictKind_VERDICT_KIND_REFUSED {
		return nil
	}
	var cautions, notes []string
	if text := m.GetScrubberFallback(); text != "" {
		// Take the fallback warning from its own field instead of the notes, because responses to
		// customers have no notes.
		cautions = append(cautions, text)
	}
	offline := fullyDiscardedPrefixes(m)
	all := len(offline) > 0
	if all {
		cautions = append(cautions, fmt.Sprintf("ALL traffic to %s is discarded, legitimate traffic too", firstAndCount(offline)))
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

// fullyDiscardedPrefixes returns the prefixes to which m discards all traffic while it is
// announced. If that applies to all of its rules, it returns the shorter list of its targets.
func fullyDiscardedPrefixes(m *pb.Mitigation) []string {
	offline := m.GetOffline()
	switch {
	case m.GetPhase() == pb.PhaseOver || len(m.GetRules()) == 0:
		return nil
	case len(offline) > 1 && len(offline) == len(m.GetRules()) && len(m.GetSpared()) == 0:
		return m.GetTargets()
	}
	return offline
}

// printBriefCard prints the most important details of m as labelled lines. The argument limit
// bounds the lists of rules, exemptions and exempt services. Unprotected prefixes are listed in
// full. If p.Wide is set, it prints all details.
func (p *Printer) printBriefCard(m *pb.Mitigation, notes []string, limit int) {
	switch {
	case m == nil:
		return
	case p.Wide:
		p.printField("mitigation", idOrNotStarted(m.GetId()))
		p.printCardBody(m, notes)
		return
	}
	p.printCollateral(m)
	p.printUnprotected(m)
	rules := ruleLines(m, len(m.GetRules()) == 1)
	p.printListField("rules", rules, limit)
	p.printListField("exempt", describeExemptions(m), limit)
	p.printListField("keeps", m.GetSpared(), limit)
	if len(rules) > 1 || routerCount(m) > 1 {
		p.printField("rate", rateLine(m))
	}
	p.printEndTime(m)
	if m.GetPhase() != pb.PhasePending {
		// For a pending mitigation, the verdict has already mentioned the approval.
		p.printApprovalState(m)
	}
	p.printEscalation(m)
	if m.GetPolicy() == "" {
		p.printField("why", m.GetReason())
	}
	p.printNotes(notes)
}

// printWriteInfoIfNotable is like printWriteInfo for output that has already confirmed the write.
// It omits the log index of an ordinary write unless p.Wide is set.
func (p *Printer) printWriteInfoIfNotable(w *pb.WriteInfo) {
	if p.Wide || w.GetRepeatedRequest() || w.GetIndex() == 0 {
		p.printWriteInfo(w)
	}
}
