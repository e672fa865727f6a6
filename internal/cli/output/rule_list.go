package output

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ruleList builds the short form of a list of rules: one row per rule, followed by each distinct
// problem once.
type ruleList struct {
	table
	problems []string
	affected map[string]int // number of rules per problem
}

func newRuleList() *ruleList {
	return &ruleList{
		table:    table{head: []string{"ID", "MATCH", "ACTION", "STATE"}, truncatable: []string{"STATE", "MATCH", "ACTION"}},
		affected: map[string]int{},
	}
}

// addProblem counts one more rule with the given problem, and records the problem's text if it is
// new.
func (l *ruleList) addProblem(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	l.affected[text]++
	if l.affected[text] == 1 {
		l.problems = append(l.problems, text)
	}
}

// addRuleRow adds a row for rule to l, and records the rule's problems. The STATE column shows the
// worst problem. If there is none, it shows the routers' reports, or else where the rule was sent.
func (p *Printer) addRuleRow(l *ruleList, rule *pb.Rule, routerLabel func(router string) string) {
	state := cell{"on no session", yellow}
	var sent []string
	var unsent []sessionGroup
	most := 0
	for _, g := range sessionGroupsFor(rule, routerLabel) {
		if g.state != pb.RuleState_RULE_STATE_SENT {
			l.addProblem("%s", g.text(RuleStateName(g.state)))
			unsent = append(unsent, g)
			continue
		}
		sent = append(sent, g.names...)
		most = max(most, g.count)
	}
	slices.Sort(sent)
	sent = slices.Compact(sent)
	if len(sent) > 0 {
		state = cell{"sent to " + routerNameOrCount(sent, most), green}
	}
	var hitting, installed []string
	var rejected cell
	for _, e := range rule.GetEvidence() {
		switch e.GetState() {
		case pb.EvidenceState_EVIDENCE_STATE_HITTING:
			hitting = append(hitting, e.GetRouter())
		case pb.EvidenceState_EVIDENCE_STATE_INSTALLED:
			installed = append(installed, e.GetRouter())
		case pb.EvidenceState_EVIDENCE_STATE_REFUSED, pb.EvidenceState_EVIDENCE_STATE_ABSENT:
			rejected = cell{"missing on " + e.GetRouter(), red}
			l.addProblem("%s reports: %s",
				e.GetRouter(), p.describeEvidence(&pb.RouterEvidence{State: e.GetState(), Detail: e.GetDetail()}))
		default:
		}
	}
	if len(hitting) > 0 {
		state = cell{"hitting on " + routerNameOrCount(hitting, 0), green}
	} else if len(installed) > 0 {
		state = cell{"installed on " + routerNameOrCount(installed, 0), green}
	}
	for _, g := range unsent { // A router has the rule if at least one node has sent it.
		lacks := slices.ContainsFunc(g.names, func(name string) bool { return !slices.Contains(sent, name) })
		if lacks && state.style != red {
			state = cell{RuleStateName(g.state) + ": " + routerNameOrCount(g.names, g.count), ruleStateStyle(g.state)}
		}
	}
	if rejected.text != "" {
		state = rejected
	}
	for _, k := range rule.GetKeptOff() {
		state = cell{"quarantined: " + k.GetRouter(), red}
		l.addProblem("%s", p.describeRuleQuarantine(k))
	}
	action := strings.Join(rule.GetActions(), ", ")
	if rule.GetRateShare() != "" {
		action = display.SharedLimit(rule.GetAction())
	}
	l.add(cell{firstAndCount(rule.GetMitigations()), bold}, cell{text: cmp.Or(rule.GetMatch(), rule.GetRule())}, cell{text: action}, state)
}

// routerNameOrCount returns the name of a single router, or a count such as "3 routers". The number
// of routers is the larger of count and len(names).
func routerNameOrCount(names []string, count int) string {
	count = max(count, len(names))
	if count == 1 && len(names) == 1 {
		return names[0]
	}
	return format.Plural(count, "router")
}

func (p *Printer) printRuleProblems(l *ruleList) {
	for i, text := range l.problems {
		if i == maxShownRules {
			p.printWrapped(yellow, "And %d more problems (-o wide prints all).", len(l.problems)-i)
			return
		}
		p.printWrapped(yellow, "%s: %s.", format.Plural(l.affected[text], "rule"), text)
	}
}
