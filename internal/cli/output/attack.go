package output

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// staleAttackListAge is the age at which a node's copy of the attack list is printed with a warning
// that it may be stale. The leader sends all attacks to the other nodes every 10 seconds.
const staleAttackListAge = 30 * time.Second

// longTargetLength is the length of a target above which the VECTOR column may be omitted, so that
// STATUS is not truncated.
const longTargetLength = 24

// offeredRate formats the attack's rate for the OFFERED column. It prefers the estimate in e, and
// returns "quiet" if the attack has paused or ended.
func offeredRate(a *pb.Attack, e *pb.Effect) string {
	switch {
	case e.GetPaused() || a.GetStatus() == incident.Over:
		return "quiet"
	case e.AttackBitsPerSecond != nil:
		return "~" + format.Rate(e.GetAttackBitsPerSecond())
	}
	return orDash(format.RateIfKnown(cmp.Or(a.GetInboundBitsPerSecond(), a.GetBitsPerSecond())))
}

// Attacks prints a table of attacks with their targets, offered and passed traffic, loss of
// legitimate traffic, and mitigations. A total, one command for each customer that needs a person,
// warnings and past attacks follow the table. With -o wide, it also explains each attack.
func (p *Printer) Attacks(r *pb.ListAttacksResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printCircuitSummaries(slices.DeleteFunc(slices.Clone(r.GetCircuits()), isEndedIncident))
	t := &table{
		head:      []string{"CUSTOMER", "TARGET", "VECTOR", "OFFERED", "MATCHED", "PASSED", "TOTAL LOSS", "LOSS", "SERVICE", "SINCE", "STATUS"},
		emptyText: "No attack is reported.", wideOnly: []string{"MATCHED", "TOTAL LOSS", "SERVICE"}, optional: []string{"SINCE"}, truncatable: []string{"VECTOR", "CUSTOMER", "STATUS"},
	}
	if r.GetAsOf() == nil {
		t.emptyText = "Node " + r.GetRead().GetNode() + " has not received the attack list from the leader yet."
	}
	estimates := false
	add := func(a *pb.Attack, target string, state cell) {
		e := cmp.Or(a.GetEffect(), &pb.Effect{})
		if len(target) > longTargetLength {
			t.optional = []string{"SINCE", "VECTOR"}
		}
		loss := percentCell(e.ServiceLostShare, true)
		totalLoss := percentCell(e.LegitimateLostShare, true)
		if e.GetDoubtfulBitsPerSecond() > 0 && !e.GetHarms() {
			loss = cell{"doubtful", yellow}
		}
		if e.GetHarms() {
			loss.style = red
		} else if congestion := incident.CongestionLossLabel(a); congestion != "" {
			loss = cell{congestion, red}
			totalLoss = loss
		}
		estimates = estimates || e.AttackBitsPerSecond != nil || e.ServiceLostShare != nil || e.LegitimateLostShare != nil
		t.add(cell{orDash(a.GetCustomer()), bold}, cell{text: orDash(target)}, cell{text: orDash(a.GetVector())}, cell{text: offeredRate(a, e)},
			percentCell(e.MatchedShare, true), percentCell(passedShare(a), a.GetEstimated()), totalLoss, loss, cell{text: orDash(e.GetService())},
			cell{text: p.formatAge(a.GetFirstReported())}, state)
	}
	for _, a := range r.GetAttacks() {
		add(a, cmp.Or(a.GetLink(), summarizeTargets(a)), attackStatusCell(a))
	}
	for _, m := range r.GetUnreported() {
		// A mitigation without a reported attack is listed only if it matches traffic, drops
		// legitimate traffic, or lets attack traffic through.
		listed := slices.ContainsFunc(r.GetAttacks(), func(a *pb.Attack) bool { return slices.Equal(a.GetTargets(), m.GetTargets()) })
		e := m.GetEffect()
		hasEffect := e.GetHarms() || e.GetLeaks() || e.GetMatchedShare() > 0
		if !listed && hasEffect {
			state := cell{text: m.GetMitigation() + ", no report"}
			if e.GetHarms() || e.GetLeaks() {
				state.style = red
			}
			add(&pb.Attack{Customer: m.GetCustomer(), Effect: e, PassedShare: e.PassedShare, Estimated: true}, firstAndCount(m.GetTargets()), state)
		}
	}
	p.printTable(t)
	p.printAttackTotal(r, estimates)
	if p.Wide {
		p.printAttackReasons(r.GetAttacks())
	}
	p.printCustomerCommands(r)
	p.printAttackWarnings(r)
	p.printPastAttacks(r)
	p.warnIfStale(r.GetRead())
	return nil
}

// printAttackTotal prints the number of listed attacks by status, and what the list leaves out.
func (p *Printer) printAttackTotal(r *pb.ListAttacksResponse, estimates bool) {
	counts := map[string]int{}
	for _, a := range r.GetAttacks() {
		counts[a.GetStatus()]++
	}
	var byStatus, sentences []string
	for _, status := range []string{incident.NeedsYou, incident.Checking, incident.Protected, incident.Watching, incident.Over} {
		text := incident.StatusText(status)
		if status == incident.NeedsYou && counts[status] > 1 {
			text = "need you"
		}
		if counts[status] > 0 {
			byStatus = append(byStatus, formatThousands(counts[status])+" "+text)
		}
	}
	listed := len(r.GetAttacks())
	if listed > 0 {
		sentences = append(sentences, fmt.Sprintf("%s: %s.", format.Plural(listed, "attack"), strings.Join(byStatus, ", ")))
	}
	if more := int(r.GetTotal()) - listed; more > 0 {
		sentences = append(sentences, formatThousands(more)+" more not listed: raise --limit.")
	}
	if n := int(r.GetHiddenHarmless()); n > 0 {
		sentences = append(sentences, format.Plural(n, "harmless surge")+" not listed: --all shows them.")
	}
	if estimates {
		sentences = append(sentences, "~ marks an estimate.")
	}
	if len(sentences) > 0 {
		p.printWrapped(normal, "%s", strings.Join(sentences, " "))
	}
}

// printCustomerCommands prints one command for each customer that needs a person. It shows the
// customer's first such attack, because a rule should not be started without reading its cost.
func (p *Printer) printCustomerCommands(r *pb.ListAttacksResponse) {
	done := map[string]bool{}
	for _, a := range r.GetAttacks() {
		// The summary of a full circuit has already given the command for the attacks behind it.
		behindCircuit := a.GetAssessment().GetAction() == incident.CallProvider && len(r.GetCircuits()) > 0
		if a.GetStatus() != incident.NeedsYou || behindCircuit || done[a.GetCustomer()] {
			continue
		}
		done[a.GetCustomer()] = true
		command := "tidegate customer traffic " + a.GetCustomer()
		if targets := a.GetTargets(); len(targets) > 0 {
			command = "tidegate attack show " + targets[0]
		}
		p.Sentence("%s", oneLine(cmp.Or(a.GetCustomer(), "No customer")+": "+command))
	}
}

// printAttackWarnings prints the reasons why a list of attacks may not be the whole truth.
func (p *Printer) printAttackWarnings(r *pb.ListAttacksResponse) {
	if why := r.GetUnchecked(); why != "" {
		p.printWrapped(yellow, "Harm to customers may go unnoticed: %s.", why)
	}
	for _, harm := range r.GetHarmed() {
		hasRow := slices.ContainsFunc(r.GetAttacks(), func(a *pb.Attack) bool { return a.GetCustomer() == harm.GetCustomer() && a.GetStatus() != "" })
		switch {
		case hasRow || harm.GetRecovering():
		case incident.IsUnverified(harm):
			p.printWrapped(yellow, "%s may be offline: %s.", harm.GetCustomer(), harm.GetText())
		default:
			p.printWrapped(red, "%s is harmed: %s.", harm.GetCustomer(), harm.GetText())
		}
	}
	if r.GetAsOf() != nil && r.GetRead().GetAge().AsDuration() < 2*time.Second {
		// If the node itself is out of date, warnIfStale prints a more useful warning.
		if age := p.Now.Sub(r.GetAsOf().AsTime()); age >= staleAttackListAge {
			p.Caution(fmt.Sprintf("node %s last received the attack list %s ago; this output may be stale.",
				r.GetRead().GetNode(), FormatDuration(age)))
		}
	}
}

// summarizeTargets returns the attack's first target and the number of further targets, including
// those that the response does not list.
func summarizeTargets(a *pb.Attack) string {
	if listed, n := a.GetTargets(), int(a.GetTargetCount()); len(listed) > 0 && n > len(listed) {
		return fmt.Sprintf("%s +%d", listed[0], n-1)
	}
	return firstAndCount(a.GetTargets())
}

// passedShare returns the fraction of the attack's traffic that passes the rules, or nil if it is
// unknown.
func passedShare(a *pb.Attack) *float64 {
	if a.PassedShare == nil && a.ThroughBitsPerSecond != nil && a.GetBitsPerSecond() > 0 {
		// An older node sends the passed rate instead of the share.
		return new(a.GetThroughBitsPerSecond() / a.GetBitsPerSecond())
	}
	return a.PassedShare
}

// attackSubject names an attack by its customer and its first target.
func attackSubject(a *pb.Attack) string { return orDash(a.GetCustomer()) + ", " + summarizeTargets(a) }

// printAttackReasons explains the attacks. It prints each sentence once, after the attacks to which
// it applies.
func (p *Printer) printAttackReasons(attacks []*pb.Attack) {
	var sentences []string
	subjects := map[string][]string{}
	for _, a := range attacks {
		for _, sentence := range explainAttack(a) {
			known := subjects[sentence]
			if len(known) == 0 {
				sentences = append(sentences, sentence)
			}
			if len(known) == 0 || known[len(known)-1] != attackSubject(a) {
				subjects[sentence] = append(known, attackSubject(a))
			}
		}
	}
	for len(sentences) > 0 {
		about := subjects[sentences[0]]
		n := 1
		for n < len(sentences) && slices.Equal(subjects[sentences[n]], about) {
			n++
		}
		p.printWrapped(normal, "%s: %s", strings.Join(about, "; "), strings.Join(sentences[:n], " "))
		sentences = sentences[n:]
	}
}

// explainAttack returns sentences about an attack's status, the cost of its rules, the detector's
// reasons, its prepared rule, and why estimates are missing.
func explainAttack(a *pb.Attack) []string {
	e := a.GetEffect()
	texts := []string{a.GetAssessment().GetSentence(), reasonUnlessRedundant(a.GetAssessment(), a.GetWhy(), a.GetLink())}
	if ids := a.GetMitigations(); len(ids) > 1 {
		texts = append(texts, "Its mitigations are "+strings.Join(ids, ", "))
	}
	if e.GetHarms() && a.GetWhyCode() != string(incident.HarmsCode) {
		texts = append(texts, fmt.Sprintf("%s drops legitimate %s (estimate)", e.GetHarmedBy(), e.GetService()))
	}
	if e.GetDoubtfulBitsPerSecond() > 0 {
		texts = append(texts, capitaliseClause(describePossibleCollateralLoss(e)))
	}
	contradiction := incident.DescribeContradiction(a.GetContradiction(), a.GetMeasuredCapacityBitsPerSecond())
	texts = append(texts, capitaliseClause(contradiction), a.GetExplanation())
	if hasPreparedRule(a) {
		action, cost := describePreparedRule(a)
		texts = append(texts, "Prepared rule: "+joinNonEmpty(" for ", action, strings.Join(preparedMatches(a), "; ")), cost)
	}
	for _, why := range []string{e.GetUnknown(), e.GetLegitimateUnknown()} {
		if why != "" {
			texts = append(texts, "Not estimated: "+why)
		}
	}
	var out []string
	for _, text := range texts {
		out = append(out, splitSentences(format.WithoutQuotedReport(text))...)
	}
	return out
}

func describePossibleCollateralLoss(e *pb.Effect) string {
	return fmt.Sprintf("the rules drop up to ~%s of new traffic that may be legitimate", format.Rate(e.GetDoubtfulBitsPerSecond()))
}

// splitSentences returns the sentences of text, each with a full stop.
func splitSentences(text string) []string {
	var out []string
	for sentence := range strings.SplitSeq(oneLine(text), ". ") {
		if sentence != "" {
			out = append(out, strings.TrimSuffix(sentence, ".")+".")
		}
	}
	return out
}

// percentCell formats the fraction v as a percentage, with a leading "~" if it is estimated. The
// cell shows "-" if v is nil.
func percentCell(v *float64, estimated bool) cell {
	if v == nil {
		return cell{text: "-"}
	}
	if estimated {
		return cell{text: "~" + format.Percent(*v)}
	}
	return cell{text: format.Percent(*v)}
}
