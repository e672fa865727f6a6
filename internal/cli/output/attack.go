package output

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/incident"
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
	return orDash(format.KnownRate(cmp.Or(a.GetInboundBitsPerSecond(), a.GetBitsPerSecond())))
}

// Attacks prints a table of attacks with their targets, offered and passed traffic, loss of
// legitimate traffic, and mitigations. Warnings and past attacks follow the table.
func (p *Printer) Attacks(r *pb.ListAttacksResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printCircuitSummaries(r.GetCircuits())
	t := &table{
		head:      []string{"CUSTOMER", "TARGET", "VECTOR", "OFFERED", "MATCHED", "PASSED", "TOTAL LOSS", "LOSS", "SERVICE", "SINCE", "STATUS"},
		emptyText: "No attack is reported.", wideOnly: []string{"MATCHED", "TOTAL LOSS", "SERVICE"}, optional: []string{"SINCE"}, truncatable: []string{"VECTOR", "CUSTOMER", "STATUS"},
	}
	if r.GetAsOf() == nil {
		t.emptyText = "Node " + r.GetRead().GetNode() + " has not received the attack list from the leader yet."
	}
	estimates := false
	anyDoubtful := false
	add := func(a *pb.Attack, target string, state cell) {
		e := cmp.Or(a.GetEffect(), &pb.Effect{})
		if len(target) > longTargetLength {
			t.optional = []string{"SINCE", "VECTOR"}
		}
		loss := percentCell(e.ServiceLostShare, true)
		totalLoss := percentCell(e.LegitimateLostShare, true)
		if e.GetDoubtfulBitsPerSecond() > 0 && !e.GetHarms() {
			loss = cell{"doubtful", yellow}
			anyDoubtful = true
		}
		if e.GetHarms() {
			loss.style = red
		} else if congestion := incident.CongestionLoss(a); congestion != "" {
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
	p.printAttackAssessments(r.GetAttacks())
	switch {
	case p.Wide:
		p.printAttackReasons(r.GetAttacks())
	case len(r.GetAttacks()) > 0 && r.GetAttacks()[0].GetAssessment() != nil:
		// printAttackAssessments has already explained the attacks.
	case r.GetTotalHit() > 0 || r.GetTotalOpen() > 0:
		p.printWrapped(red, "%s the customer: use -o wide for details.", attacksAffectPhrase(int(max(r.GetTotalHit(), r.GetTotalOpen()))))
	}
	p.printPreparedRules(r.GetAttacks())
	p.printFullTransitHint(r.GetAttacks())
	if estimates {
		p.Sentence("~ estimated from flow samples. LOSS: loss of the worst-hit legitimate service.")
	}
	p.printAttackNotes(r, anyDoubtful)
	p.printPastAttacks(r)
	p.warnIfStale(r.GetRead())
	return nil
}

// printAttackNotes prints the warnings and hints below a list of attacks. If anyDoubtful is true,
// it also explains the word "doubtful" in the LOSS column.
func (p *Printer) printAttackNotes(r *pb.ListAttacksResponse, anyDoubtful bool) {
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
	for _, a := range r.GetAttacks() {
		if text := incident.DescribeContradiction(a.GetContradiction(), a.GetMeasuredCapacityBitsPerSecond()); text != "" {
			p.printWrapped(yellow, "%s, %s: %s.", a.GetCustomer(), summarizeTargets(a), text)
		}
	}
	if n := int(r.GetHiddenHarmless()); n > 0 {
		p.Sentence("%s not listed: --all shows them.", format.Plural(n, "harmless surge"))
	}
	needsAccessList := func(a *pb.Attack) bool {
		return a.GetLink() != "" && len(a.GetTargets()) > 0 && a.GetAssessment().GetUpstream() == ""
	}
	if i := slices.IndexFunc(r.GetAttacks(), needsAccessList); i >= 0 {
		p.Sentence("Link addresses get no rules. For an access list: tidegate mitigation suggest %s", r.GetAttacks()[i].GetTargets()[0])
	}
	if anyDoubtful {
		p.Sentence("doubtful: the rules drop new traffic that may be legitimate.")
	}
	if n := len(r.GetAttacks()); n < int(r.GetTotal()) {
		p.Sentence("%s of %s shown: --limit shows more.", formatThousands(n), formatThousands(int(r.GetTotal())))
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

func attacksAffectPhrase(n int) string {
	if n == 1 {
		return "1 attack affects"
	}
	return formatThousands(n) + " attacks affect"
}

// printAttackReasons prints the reason for each attack's state, the detector's explanation, and why
// estimates are missing.
func (p *Printer) printAttackReasons(attacks []*pb.Attack) {
	var unknown []string
	for _, a := range attacks {
		about, e := orDash(a.GetCustomer())+", "+summarizeTargets(a), a.GetEffect()
		switch {
		case a.GetHit() || a.GetState() == pb.AttackState_ATTACK_STATE_OPEN:
			p.printWrapped(red, "%s: %s.", about, a.GetWhy())
		case a.GetState() == pb.AttackState_ATTACK_STATE_OBSERVED && a.GetWhy() != "":
			p.Sentence("%s: %s.", about, a.GetWhy())
		}
		if ids := a.GetMitigations(); len(ids) > 1 {
			p.Sentence("%s: mitigations %s.", about, strings.Join(ids, ", "))
		}
		if e.GetHarms() && a.GetWhyCode() != string(incident.HarmsCode) {
			p.printWrapped(red, "%s: %s drops legitimate %s (estimate).", about, e.GetHarmedBy(), e.GetService())
		}
		if doubtful := e.GetDoubtfulBitsPerSecond(); doubtful > 0 {
			p.Sentence("%s: the rules drop up to %s of new traffic that may be legitimate (estimate).", about, format.Rate(doubtful))
		}
		if a.GetExplanation() != "" {
			p.Sentence("%s: %s", about, a.GetExplanation())
		}
		for _, why := range slices.Compact([]string{e.GetUnknown(), e.GetLegitimateUnknown()}) {
			line := fmt.Sprintf("%s: not estimated: %s.", about, why)
			if e.GetAsOf() == nil {
				// This reason usually applies to all attacks, so print it once and without a
				// target.
				line = fmt.Sprintf("Not estimated: %s.", why)
			}
			if why != "" && !slices.Contains(unknown, line) {
				unknown = append(unknown, line)
			}
		}
	}
	for _, line := range unknown {
		p.Sentence("%s", line)
	}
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
