package output

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api/client"
	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxShownRules is the number of rules, prefixes or similar items that a list shows before it
// summarises the rest as a count.
const maxShownRules = 40

// Mitigations prints a list of mitigations, page by page as the pages arrive.
func (p *Printer) Mitigations(pages iter.Seq2[*pb.ListResponse, error]) error {
	rest := func(_, now *pb.ListResponse) *pb.ListResponse {
		return &pb.ListResponse{Read: now.GetRead(), Freeze: now.GetFreeze(), Total: now.GetTotal(), Merged: now.GetMerged()}
	}
	if p.Format != Table {
		return printEncodedPages(p, pages, rest)
	}
	var last *pb.ListResponse
	t := mitigationTable(false)
	times, shown := false, 0
	// This maps each reason for a suspension to the IDs of the suspended mitigations.
	idle := map[string][]string{}
	for r, err := range pages {
		if err != nil {
			return err
		}
		if !times && slices.ContainsFunc(r.GetMitigations(), func(m *pb.Mitigation) bool { return m.GetPhase() == pb.PhaseOver }) {
			// Switch to a table with start and end times for the remaining rows.
			t, times = mitigationTable(true), true
		}
		for _, m := range r.GetMitigations() {
			t.add(p.mitigationRow(m, times)...)
			if isSuspended(m) {
				idle[m.GetScrubberFallback()] = append(idle[m.GetScrubberFallback()], m.GetId())
			}
		}
		p.flushRows(t)
		shown += len(r.GetMitigations())
		last = rest(last, r)
	}
	if shown == 0 && last.GetTotal() > 0 {
		t.emptyText = "No mitigations on this page."
	}
	p.printTable(t)
	for _, why := range slices.Sorted(maps.Keys(idle)) {
		p.printWrapped(red, "%s not in force: %s.", firstAndCount(idle[why])+isOrAreSuffix(len(idle[why])), why)
	}
	if shown < int(last.GetTotal()) {
		p.Sentence("%s of %s shown: --page and --limit show others.", formatThousands(shown), formatThousands(int(last.GetTotal())))
	}
	for _, merged := range last.GetMerged() {
		p.printWrapped(normal, "A transit provider is asked to discard %q toward %s until %s. %s",
			merged.GetMatch(), strings.Join(merged.GetPrefixes(), ", "), p.formatTimeAndDistance(merged.GetUntil()), merged.GetReason())
	}
	p.warnFrozen(last.GetFreeze())
	p.warnIfStale(last.GetRead())
	return nil
}

// isSuspended reports whether m is a manual mitigation that has no rules because its scrubber is
// unavailable.
func isSuspended(m *pb.Mitigation) bool {
	return m.GetScrubberFallback() != "" && len(m.GetRules()) == 0 && m.GetPolicy() == ""
}

// mitigationTable returns an empty table for mitigations. If withTimes is true, it has columns for
// their start and end times.
func mitigationTable(withTimes bool) *table {
	t := &table{
		head: []string{"ID", "CUSTOMER", "TARGET", "ACTION", "RULES", "LEFT", "BY", "WHY"}, emptyText: "No mitigations.",
		wideOnly: []string{"BY"}, optional: []string{"RULES", "STARTED", "ENDED"}, truncatable: []string{"WHY", "CUSTOMER", "ACTION"},
	}
	if withTimes {
		t.head = slices.Insert(t.head, 6, "STARTED", "ENDED")
		t.wideOnly = append(t.wideOnly, "RULES")
	}
	return t
}

func (p *Printer) mitigationRow(m *pb.Mitigation, withTimes bool) []cell {
	why := m.GetVector()
	if m.GetPolicy() == "" {
		// A manual mitigation shows the operator's reason instead of the vector.
		why = m.GetReason()
	}
	row := []cell{
		{m.GetId(), bold},
		{text: m.GetCustomer()},
		{text: firstAndCount(m.GetTargets())},
		{text: orDash(display.Action(m.GetAction()))},
		{text: fmt.Sprint(len(m.GetRules()))},
		p.remainingTimeCell(m),
		{text: requestedBy(m)},
		{text: why},
	}
	if withTimes {
		row = slices.Insert(row, 6, cell{text: p.formatShortTime(m.GetCreated())}, cell{text: p.formatShortTime(m.GetEndedAt())})
	}
	return row
}

// requestedBy returns "policy/NAME" for a mitigation that a policy started, and the operator
// otherwise.
func requestedBy(m *pb.Mitigation) string {
	if m.GetPolicy() != "" {
		return "policy/" + m.GetPolicy()
	}
	return orDash(m.GetBy())
}

// Mitigation prints one mitigation. Without -o wide, it prints the brief form.
func (p *Printer) Mitigation(r *pb.GetResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	if m := r.GetMitigation(); m == nil || p.Wide {
		p.MitigationCard(m)
	} else {
		p.printField("mitigation", m.GetId()+" by "+describeOrigin(m))
		notes := p.printCautions(nil, m)
		p.printField("action", summarizeMitigation(m))
		p.printBriefCard(m, notes, maxBriefLines)
	}
	p.printRouterEvidence(r.GetEvidence())
	p.warnIfStale(r.GetRead())
	return nil
}

// Extended prints the result of extending a mitigation.
func (p *Printer) Extended(r *pb.ExtendResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	if r.GetVerdict() != nil { // A verdict is present only if the request awaits approval.
		p.printVerdict(r.GetVerdict())
		p.printWriteInfo(r.GetWrite())
		return nil
	}
	p.Sentence("%s now ends %s.", r.GetMitigation().GetId(), p.formatTimeAndDistance(r.GetMitigation().GetExpires()))
	for _, text := range []string{r.GetMitigation().GetScrubberFallback(), r.GetCaution()} {
		if text != "" {
			p.Caution(text + ".")
		}
	}
	p.warnNodesWithStaleRules(r.GetStillCarried(), "may carry the old rules")
	p.printWriteInfoIfNotable(r.GetWrite())
	return nil
}

// Withdrawn prints the result of withdrawing a mitigation, including the time until which a
// disconnected node may still announce its rules.
func (p *Printer) Withdrawn(r *pb.WithdrawResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	m := r.GetMitigation()
	p.Sentence("%s for %s has ended (%s): %s removed.",
		m.GetId(), m.GetCustomer(), orDash(m.GetEnd()), format.Plural(len(m.GetRules()), "rule"))
	if ids := r.GetAlsoEnded(); len(ids) > 0 {
		p.Sentence("The withdrawal also ended %s, for the same attack.", strings.Join(ids, ", "))
	}
	if ids := r.GetStillActive(); len(ids) > 0 {
		p.Caution("These addresses are still mitigated against the same vector by " + strings.Join(ids, ", ") + ".")
	}
	p.warnNodesWithStaleRules(r.GetStillCarried(), "may carry the rules")
	p.printWithdrawalDeadline(r.GetGoneAtLatest())
	p.printWriteInfoIfNotable(r.GetWrite())
	return nil
}

func (p *Printer) printWithdrawalDeadline(t *timestamppb.Timestamp) {
	if t != nil {
		p.printWrapped(normal, "Nodes are withdrawing the rules now; a disconnected node stops announcing them by %s.",
			p.formatTimeAndDistance(t))
	}
}

// WithdrawnAll prints the result of withdrawing all mitigations.
func (p *Printer) WithdrawnAll(r *pb.WithdrawAllResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	if r.GetVerdict().GetKind() == pb.VerdictKind_VERDICT_KIND_PENDING {
		p.printVerdict(r.GetVerdict())
		p.printWriteInfo(r.GetWrite())
		return nil
	}
	nothing := "There was nothing to withdraw."
	if router := r.GetCancelledQualification(); router != "" {
		p.Sentence("The qualification of router %s is cancelled, and its test rules are withdrawn.", router)
		nothing = "There was no mitigation to withdraw."
	}
	if len(r.GetIds()) == 0 {
		p.Sentence("%s", nothing)
		if r.GetFreeze() != nil {
			p.warnFrozen(r.GetFreeze())
			p.printWriteInfo(r.GetWrite())
		}
		return nil
	}
	p.printEndedIDs(r.GetIds())
	if caution := r.GetVerdict().GetCaution(); caution != "" {
		p.Caution(caution + ".")
	}
	p.warnNodesWithStaleRules(r.GetStillCarried(), "may carry the rules")
	p.warnFrozen(r.GetFreeze())
	p.printWithdrawalDeadline(r.GetGoneAtLatest())
	p.printWriteInfoIfNotable(r.GetWrite())
	return nil
}

// printEndedIDs prints a sentence that lists the IDs of mitigations that have ended.
func (p *Printer) printEndedIDs(ids []string) {
	n := len(ids)
	if n > maxShownIDs && !p.Wide {
		ids = append(slices.Clone(ids[:maxShownIDs]), fmt.Sprintf("and %s more (-o wide prints all)", formatThousands(n-maxShownIDs)))
	}
	p.printWrapped(normal, "%s ended: %s.", format.Plural(n, "mitigation"), strings.Join(ids, ", "))
}

// maxShownIDs is the number of mitigations that are listed before the rest are summarised as a
// count.
const maxShownIDs = 10

// formatThousands formats a number with commas as thousands separators.
func formatThousands(n int) string { return humanize.Comma(int64(n)) }

// warnNodesWithStaleRules warns of each node that may still announce outdated rules, and states
// until when. The argument verbPhrase describes the node's sessions, as in "may carry the old
// rules".
func (p *Printer) warnNodesWithStaleRules(all []*pb.Carrier, verbPhrase string) {
	for _, c := range all {
		p.printWrapped(red, "%s %s: its sessions with %s %s until %s.", c.GetNode(), c.GetDetail(), strings.Join(c.GetRouters(), ", "), verbPhrase, p.formatTimeAndDistance(c.GetUntil()))
	}
}

func isOrAreSuffix(n int) string {
	if n == 1 {
		return " is"
	}
	return " are"
}

// MitigationCard prints the cautions and all details of a mitigation as labelled lines. It prints
// nothing if m is nil.
func (p *Printer) MitigationCard(m *pb.Mitigation) {
	if m == nil {
		return
	}
	p.printField("mitigation", idOrNotStarted(m.GetId()))
	p.printCardBody(m, p.printCautions(nil, m))
}

// printCardBody prints the labelled lines of a mitigation card that follow the ID, and then the
// given notes.
func (p *Printer) printCardBody(m *pb.Mitigation, notes []string) {
	p.printField("customer", m.GetCustomer())
	p.printField("action", display.Action(m.GetAction()))
	p.printListField("target", m.GetTargets(), maxShownRules)
	p.printField("by", describeOrigin(m))
	p.printField("why", m.GetReason())
	p.printConfidence(m)
	p.printCollateral(m)
	p.printEndTime(m)
	p.printApprovalState(m)
	p.printEscalation(m)
	if p.Wide && !slices.Equal(m.GetPieces(), m.GetTargets()) { // The rules name the same prefixes.
		p.printListField("acts on", m.GetPieces(), maxShownRules)
	}
	p.printListField("exempt", describeExemptions(m), maxShownRules)
	p.printUnprotected(m)
	p.printListField("keeps", m.GetSpared(), maxShownRules)
	p.printListField("rules", ruleLines(m, true), maxShownRules)
	p.printField("rate", rateLine(m))
	if p.Wide {
		p.printListField("table use", tableUsageLines(m), maxShownRules)
	}
	p.printField("groups", strings.Join(m.GetGroups(), ", "))
	p.printField("routers", strings.Join(m.GetRouters(), ", ")+reflectorClientsSuffix(m))
	var causes []string
	for _, c := range m.GetCauses() {
		causes = append(causes, fmt.Sprintf("attack %s reported by %s since %s", c.GetAttackId(), c.GetSource(), p.formatTime(c.GetSince())))
	}
	if p.Wide {
		p.printListField("cause", causes, 0)
	}
	p.printNotes(notes)
}

func (p *Printer) printNotes(notes []string) {
	for _, n := range notes {
		p.printStyledField("note", cell{n, yellow})
	}
}

// printUnprotected prints the parts of the targets' official prefixes that no rule covers.
func (p *Printer) printUnprotected(m *pb.Mitigation) {
	text := strings.Join(m.GetUnprotected(), ", ")
	if m.GetRounded() {
		text = strings.TrimPrefix(text+": exempt parts were rounded up to limit the number of rules", ": ")
	}
	p.printStyledField("unprotected", cell{text, yellow})
}

func describeExemptions(m *pb.Mitigation) []string {
	var out []string
	for _, e := range m.GetExempt() {
		out = append(out, DescribeExemption(e))
	}
	return out
}

// ruleLines returns the rules of m for display, and notes which of them another mitigation
// overrides. A rule that has a share of a rate limit is shown with that share if showShares is
// true, and without its action otherwise.
func ruleLines(m *pb.Mitigation, showShares bool) []string {
	by := make(map[string]string)
	for _, o := range m.GetOverridden() {
		by[o.GetRule()] = o.GetBy()
	}
	out := slices.Clone(m.GetRules())
	for i, r := range out {
		if shares := m.GetRateShares(); i < len(shares) {
			out[i] = shares[i].GetMatch()
			if showShares {
				out[i] = display.RuleWithShare(out[i], m.GetAction(), shares[i].GetRate())
			}
		}
		if id := by[r]; id != "" {
			out[i] += " (overridden by " + id + ")"
		}
	}
	return out
}

// familyOf returns the address family of m's rules, "ipv4" or "ipv6".
func familyOf(m *pb.Mitigation) string {
	if strings.Contains(firstAndCount(m.GetPieces()), ":") {
		return "ipv6"
	}
	return "ipv4"
}

// unreachedRouters returns the routers of m that have no session that receives its rules. It also
// returns the address family of the rules.
func unreachedRouters(m *pb.Mitigation, peers []*pb.Peer) (routers []string, family string) {
	family = familyOf(m)
	for _, router := range m.GetRouters() {
		if !slices.ContainsFunc(peers, func(s *pb.Peer) bool { return s.GetRouter() == router && client.Hears(s, family) }) {
			routers = append(routers, router)
		}
	}
	return routers, family
}

// UndeliveredRulesWarning returns a warning about the routers of m that do not receive its rules. It
// returns "" if all of them do, or if m has no ID or no rules.
func UndeliveredRulesWarning(m *pb.Mitigation, peers []*pb.Peer) string {
	if m.GetId() == "" || len(m.GetRules()) == 0 || len(m.GetPieces()) == 0 {
		return ""
	}
	missing, family := unreachedRouters(m, peers)
	switch {
	case len(m.GetRouters()) == 0: // The second switch below handles this case.
	case len(missing) == 0:
		return ""
	case len(missing) < len(m.GetRouters()):
		return fmt.Sprintf("%s does not reach %s: no BGP session carries %s rules there; see tidegate peers.",
			m.GetId(), strings.Join(missing, ", "), family)
	}
	var sessions, out, up int
	for _, s := range peers {
		if !slices.Contains(m.GetRouters(), s.GetRouter()) {
			continue
		}
		sessions++
		switch {
		case s.GetOut():
			out++
		case s.GetState() == pb.SessionEstablished:
			up++
		}
	}
	routers := strings.Join(m.GetRouters(), ", ")
	switch {
	case len(m.GetRouters()) == 0:
		return fmt.Sprintf("%s is committed, but there is no router to receive it.", m.GetId())
	case sessions > 0 && out == sessions:
		return fmt.Sprintf("%s is committed, but no router receives it: every node that has a session with %s is OUT (drained); "+
			"see tidegate peers.", m.GetId(), routers)
	case up > 0:
		return fmt.Sprintf("%s is committed, but no router receives it: no session with %s carries %s rules; see tidegate peers.", m.GetId(), routers, family)
	default:
		return fmt.Sprintf("%s is committed, but no router receives it yet: 0 of %s with %s established; see tidegate peers.",
			m.GetId(), format.Plural(sessions, "session"), routers+isOrAreSuffix(sessions))
	}
}

// CombinedUndeliveredRulesWarning is like UndeliveredRulesWarning for several mitigations, and returns a single
// sentence. It considers only mitigations that are active or ending.
func CombinedUndeliveredRulesWarning(ms []*pb.Mitigation, peers []*pb.Peer) string {
	var none, partly, routers []string
	var announced int
	var text, partial string
	// Many mitigations have the same family and routers, so cache the combinations that are fully
	// reached.
	reached := map[string]bool{}
	for _, m := range ms {
		if m.GetPhase() != pb.PhaseActive && m.GetPhase() != pb.PhaseEnding {
			continue
		}
		announced++
		key := strings.Join(append([]string{familyOf(m)}, m.GetRouters()...), " ")
		if reached[key] {
			continue
		}
		missing, _ := unreachedRouters(m, peers)
		reached[key] = len(missing) == 0 && len(m.GetRouters()) > 0
		switch why := UndeliveredRulesWarning(m, peers); {
		case why == "":
		case len(missing) < len(m.GetRouters()):
			partly = append(partly, m.GetId())
			partial = why
			routers = append(routers, missing...)
		default:
			none = append(none, m.GetId())
			text = why
		}
	}
	slices.Sort(routers)
	switch n := len(none); {
	case n == 0 && len(partly) > 1:
		return fmt.Sprintf("%d of these mitigations do not reach all of their routers: %s; see tidegate peers.", len(partly), strings.Join(slices.Compact(routers), ", "))
	case n == 0:
		return partial
	case n == 1:
		return text
	case n == announced:
		return fmt.Sprintf("no router receives any of these %d mitigations: none is announced; see tidegate peers.", n)
	default:
		if n > maxUnreached {
			none = append(none[:maxUnreached], fmt.Sprintf("%d more", n-maxUnreached))
		}
		return fmt.Sprintf("no router receives %d of these mitigations (%s); see tidegate peers.", n, strings.Join(none, ", "))
	}
}

// maxUnreached is the maximum number of mitigation IDs that CombinedUndeliveredRulesWarning lists.
const maxUnreached = 8

// Caution prints text as a highlighted warning with the prefix "Caution:".
func (p *Printer) Caution(text string) { p.printWrapped(yellow, "Caution: %s", text) }

func idOrNotStarted(id string) string {
	if id == "" {
		return "(not started)"
	}
	return id
}

// printEndTime prints when m will end, when its pending request expires, or when and how it ended.
func (p *Printer) printEndTime(m *pb.Mitigation) {
	if m.GetPhase() == pb.PhasePending {
		p.printStyledField("phase", cell{"pending: nothing is announced; the request expires " + p.formatTimeAndDistance(m.GetExpires()), yellow})
		return
	}
	if m.GetPhase() != pb.PhaseOver {
		p.printField("ends", p.formatTimeAndDistance(display.ExpectedEnd(m)))
		return
	}
	text := fmt.Sprintf("ended at %s: %s", p.formatTimeAndDistance(m.GetEndedAt()), m.GetEnd())
	if m.GetEndedBy() != "" {
		text += " by " + m.GetEndedBy()
	}
	if m.GetFalseAlarm() {
		text += " as a false alarm"
	}
	if m.GetEndNote() != "" {
		text += ", " + m.GetEndNote()
	}
	p.printStyledField("ends", cell{text, dim})
}

// describeOrigin returns the policy and vector that started m, or the operator if m is a manual
// mitigation.
func describeOrigin(m *pb.Mitigation) string {
	switch {
	case m.GetPolicy() != "" && m.GetVector() != "":
		return fmt.Sprintf("policy %s, vector %s", m.GetPolicy(), m.GetVector())
	case m.GetPolicy() != "":
		return "policy " + m.GetPolicy()
	default:
		return m.GetBy()
	}
}

// reflectorClientsSuffix returns a suffix with the number of routers that enforce m's rules,
// including the clients of route reflectors. It returns "" if no reflector is involved.
func reflectorClientsSuffix(m *pb.Mitigation) string {
	if m.GetRouterCount() == 0 {
		return ""
	}
	return fmt.Sprintf(" (%s including route reflector clients)", format.Plural(int(m.GetRouterCount()), "router"))
}

// tableUsageLines returns one line per router with the table entries that m's rules need there, and
// the router's current usage and limits.
func tableUsageLines(m *pb.Mitigation) []string {
	var out []string
	for _, price := range m.GetPrices() {
		cost := "cost unknown without a profile"
		if len(price.GetRuleEntries()) > 0 {
			cost = fmt.Sprintf("%s = %d %s (%s)", describeEntryCosts(price.GetRuleEntries()), price.GetEntries(), unitForCount(price.GetEntries(), price.GetUnit()), price.GetProfile())
		}
		for _, r := range price.GetRouters() {
			name, holds := r.GetRouter(), "it holds"
			if r.GetClients() > 0 {
				name, holds = "through "+name+", to "+format.Plural(int(r.GetClients()), "client"), "each holds"
			}
			line := fmt.Sprintf("%s: %s; %s %d of at most %d rules", name, cost, holds, r.GetRules(), r.GetRulesStop())
			if r.GetEntriesStop() > 0 {
				line += fmt.Sprintf(", %d of at most %d entries", r.GetEntries(), r.GetEntriesStop())
			}
			out = append(out, line)
		}
	}
	return out
}

// describeEntryCosts formats the table entries per rule as a sum that groups rules of equal cost,
// such as "2 rules x 1 + 1 rule x 4".
func describeEntryCosts(entries []uint32) string {
	rulesByCost := make(map[uint32]int)
	for _, n := range entries {
		rulesByCost[n]++
	}
	var parts []string
	for _, n := range slices.Sorted(maps.Keys(rulesByCost)) {
		parts = append(parts, fmt.Sprintf("%s x %d", format.Plural(rulesByCost[n], "rule"), n))
	}
	return strings.Join(parts, " + ")
}

// DescribeExemption returns the prefix of an exemption, followed by its kind and name in
// parentheses.
func DescribeExemption(e *pb.Exemption) string {
	if e.GetName() == "" {
		return fmt.Sprintf("%s (%s)", e.GetPrefix(), e.GetKind())
	}
	return fmt.Sprintf("%s (%s %s)", e.GetPrefix(), e.GetKind(), e.GetName())
}

// printWriteInfo prints the raft log index of a write, or that the request was a repeat or changed
// nothing.
func (p *Printer) printWriteInfo(w *pb.WriteInfo) {
	switch {
	case w == nil:
	case w.GetRepeatedRequest():
		p.Sentence("This request was already processed (log entry %d); showing the original result.", w.GetIndex())
	case w.GetIndex() == 0:
		p.Sentence("Nothing to change.")
	default:
		p.Sentence("%s", p.colourize(cell{fmt.Sprintf("Committed as log entry %d.", w.GetIndex()), dim}))
	}
}

// warnIfStale prints a caution if the responding node has had no contact with a leader for two
// seconds or more, or none since it started.
func (p *Printer) warnIfStale(r *pb.ReadInfo) {
	if text := describeStaleness(r); text != "" {
		p.Caution(text + ".")
	}
}

// describeStaleness returns a clause that says why a response may be outdated, or "" if it is
// current.
func describeStaleness(r *pb.ReadInfo) string {
	switch age := r.GetAge().AsDuration(); {
	case r.GetNoLeaderSinceStart():
		return fmt.Sprintf("node %s has had no contact with a leader since it started %s ago; recent changes may be missing", r.GetNode(), FormatDuration(age))
	case age.Seconds() >= 2:
		return fmt.Sprintf("node %s last had contact with a leader %s ago; this output may be stale", r.GetNode(), FormatDuration(age))
	default:
		return ""
	}
}

// unitForCount returns the argument unit, a plural noun, in the form that fits the count n. For
// example, it turns "TCAM entries" into "TCAM entry" if n is 1.
func unitForCount[N ~int | ~int32 | ~int64 | ~uint32 | ~uint64](n N, unit string) string {
	if n != 1 {
		return unit
	}
	if word, ok := strings.CutSuffix(unit, "ies"); ok {
		return word + "y"
	}
	return strings.TrimSuffix(unit, "s")
}

// rateLine describes m's rate limit, which each router enforces separately. It returns "" if m has
// no rate limit or no rules.
func rateLine(m *pb.Mitigation) string {
	rate := m.GetAction().GetRate()
	if rate == "" || len(m.GetRules()) == 0 {
		return ""
	}
	text := rate + " per router"
	if n := len(m.GetRules()); n > 1 {
		text += ", shared by " + format.Plural(n, "rule")
	}
	if n := routerCount(m); n > 1 && m.GetRateTotal() != "" {
		text += fmt.Sprintf("; up to %s on %d routers together", display.RoundRates(m.GetRateTotal()), n)
	}
	return text
}
