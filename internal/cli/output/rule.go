package output

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// RuleStateName returns the lowercase name of a rule's state on a BGP session, such as "over
// budget".
func RuleStateName(s pb.RuleState) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(s.String(), "RULE_STATE_")), "_", " ")
}

func ruleStateStyle(s pb.RuleState) cellStyle {
	switch s {
	case pb.RuleState_RULE_STATE_SENT:
		return green
	case pb.RuleState_RULE_STATE_REFUSED, pb.RuleState_RULE_STATE_OVER_BUDGET, pb.RuleState_RULE_STATE_NO_SESSION:
		return red
	default:
		return yellow
	}
}

// Rules prints the announced rules and their state.
func (p *Printer) Rules(r *pb.ListRulesResponse) error {
	return p.RulePages(singlePage(r))
}

// RulePages prints a paginated list of rules as one response. It prints one row per rule or, if
// p.Wide is set, each rule's state on every session.
func (p *Printer) RulePages(pages iter.Seq2[*pb.ListRulesResponse, error]) error {
	if p.Format == JSON || p.Format == YAML {
		return printEncodedPages(p, pages, mergeRuleListMetadata)
	}
	var last *pb.ListRulesResponse
	evidence := ""
	anyRules := false
	list := newRuleList()
	printSharedEvidence := func() {
		if evidence != "" && p.Wide {
			p.Sentence("State on the routers: %s.", evidence)
		}
	}
	for r, err := range pages {
		if err != nil {
			return err
		}
		rules := r.GetRules()
		if same := commonEvidence(rules); len(rules) > 0 && same != evidence {
			printSharedEvidence()
			evidence = same
			if slices.ContainsFunc(rules[0].GetEvidence(), hasEvidence) {
				evidence = ""
			}
		}
		routerLabel := routerLabeler(r)
		for _, rule := range rules {
			if p.Wide {
				p.printRuleDetails(rule, routerLabel, evidence == "")
			} else {
				p.addRuleRow(list, rule, routerLabel)
			}
		}
		p.flushRows(&list.table)
		anyRules = anyRules || len(rules) > 0
		last = mergeRuleListMetadata(last, r)
	}
	if !anyRules && len(last.GetStillCarried()) > 0 {
		p.Sentence("No rules are active, but routers may still hold withdrawn ones.")
	} else if !anyRules {
		p.Sentence("%s", emptyResultText(last.GetRead(), "No rules are announced.", "This node knows of no rules."))
	}
	printSharedEvidence()
	p.printRuleProblems(list)
	p.warnUnresponsiveNodes(last.GetSilent())
	p.warnStillAnnouncing(last.GetStillCarried())
	p.warnIfStale(last.GetRead())
	return nil
}

// mergeRuleListMetadata returns the metadata of the current page (the argument now), without its
// rules. The result also lists the nodes that did not respond for the earlier pages (the argument
// before).
func mergeRuleListMetadata(before, now *pb.ListRulesResponse) *pb.ListRulesResponse {
	out := &pb.ListRulesResponse{Silent: slices.Clone(now.GetSilent()), Read: now.GetRead(), StillCarried: now.GetStillCarried(), Reflectors: now.GetReflectors()}
	for _, n := range before.GetSilent() {
		if !slices.ContainsFunc(out.GetSilent(), func(o *pb.SilentNode) bool { return o.GetNode() == n.GetNode() }) {
			out.Silent = append(out.Silent, n)
		}
	}
	return out
}

// routerLabeler returns a function that formats the name of a router in r for display. For a route
// reflector, the label includes the number of clients.
func routerLabeler(r *pb.ListRulesResponse) func(router string) string {
	clients := map[string]uint32{}
	for _, reflector := range r.GetReflectors() {
		clients[reflector.GetRouter()] = reflector.GetClients()
	}
	return func(router string) string {
		if n := clients[router]; n > 0 {
			return "through " + router + ", to " + format.Plural(int(n), "client")
		}
		return router
	}
}

// printRuleDetails prints one rule with its sessions and the routers' reports. The argument
// withEvidenceSummary is false if the caller prints a common evidence summary below several rules.
func (p *Printer) printRuleDetails(rule *pb.Rule, routerLabel func(router string) string, withEvidenceSummary bool) {
	text := rule.GetRule()
	if share := rule.GetRateShare(); share != "" {
		text = display.RuleWithShare(rule.GetMatch(), rule.GetAction(), share)
	}
	p.Sentence("%s", p.colourize(cell{text, bold}))
	p.Sentence("    %s, %s of %s, ends %s, MED %d", orDash(rule.GetKind()), strings.Join(rule.GetMitigations(), ", "), orDash(rule.GetCustomer()),
		p.formatTimeAndDistance(rule.GetExpires()), rule.GetMed())
	for _, g := range sessionGroupsFor(rule, routerLabel) {
		p.Sentence("    %s", g.text(p.colourize(cell{RuleStateName(g.state), ruleStateStyle(g.state)})))
	}
	for _, k := range rule.GetKeptOff() {
		p.Sentence("    %s", p.colourize(cell{p.describeRuleQuarantine(k), red}))
	}
	if len(rule.GetSessions())+len(rule.GetSummaries()) == 0 {
		p.Sentence("    %s, on no session", p.colourize(cell{"committed", yellow}))
	}
	for _, e := range rule.GetEvidence() {
		if hasEvidence(e) {
			p.Sentence("    %s reports: %s", e.GetRouter(), p.describeEvidence(e))
		}
	}
	if e := rule.GetRouterEvidence(); e != "" && withEvidenceSummary && !slices.ContainsFunc(rule.GetEvidence(), hasEvidence) {
		p.Sentence("    state on the routers: %s", e)
	}
}

// emptyResultText chooses the text to print for an empty list. It returns localText if the node has
// had no contact with a leader since it started, and thus cannot know the cluster's state.
// Otherwise it returns clusterText.
func emptyResultText(r *pb.ReadInfo, clusterText, localText string) string {
	if r.GetNoLeaderSinceStart() {
		return localText
	}
	return clusterText
}

// commonEvidence returns the summary of router evidence that all rules share, or "" if their
// summaries differ or there are no rules.
func commonEvidence(rules []*pb.Rule) string {
	for _, r := range rules {
		if r.GetRouterEvidence() != rules[0].GetRouterEvidence() {
			return ""
		}
	}
	if len(rules) == 0 {
		return ""
	}
	return rules[0].GetRouterEvidence()
}

// sessionGroup describes the BGP sessions on which a rule has the same state.
type sessionGroup struct {
	// router is the display label of the routers, and detail explains the state.
	router, detail string
	// names lists the routers, or the first few if there are many.
	names []string
	count int // total number of routers
	state pb.RuleState
	nodes []string
}

func (g sessionGroup) text(state string) string {
	text := fmt.Sprintf("%s: %s by %s", g.router, state, strings.Join(g.nodes, ", "))
	if g.detail != "" {
		text += " (" + g.detail + ")"
	}
	return text
}

// sessionGroupsFor returns the session groups of a rule, both from the individual sessions and from
// the summaries in the response.
func sessionGroupsFor(rule *pb.Rule, routerLabel func(router string) string) []sessionGroup {
	out := groupSessions(rule.GetSessions())
	for i, g := range out {
		out[i].router = routerLabel(g.router)
		out[i].names = []string{g.router}
		out[i].count = 1
	}
	for _, s := range rule.GetSummaries() {
		var names []string
		for _, router := range s.GetRouters() {
			names = append(names, routerLabel(router))
		}
		routers, n := strings.Join(names, ", "), int(s.GetRouterCount())
		if n > len(names) {
			routers = format.Plural(n, "router")
			if clients := int(s.GetClientCount()); clients > 0 {
				routers = "through " + routers + ", to " + format.Plural(clients, "client")
			}
		}
		out = append(out, sessionGroup{router: routers, detail: s.GetDetail(), names: s.GetRouters(), count: n, state: s.GetState(), nodes: s.GetNodes()})
	}
	return out
}

func (p *Printer) describeRuleQuarantine(k *pb.KeptOff) string {
	return fmt.Sprintf("%s does not accept the rule: "+
		"quarantined by all nodes since %s, until %s or until you run tidegate rules release %s",
		k.GetRouter(), p.formatTimeAndDistance(k.GetSince()), p.formatTime(k.GetUntil()), k.GetRouter())
}

// groupSessions groups the sessions that have the same router, state and detail. The groups are in
// the order of their first session.
func groupSessions(in []*pb.RuleOnSession) []sessionGroup {
	var out []sessionGroup
	for _, s := range in {
		i := slices.IndexFunc(out, func(g sessionGroup) bool {
			return g.router == s.GetRouter() && g.state == s.GetState() && g.detail == s.GetDetail()
		})
		if i < 0 {
			out = append(out, sessionGroup{router: s.GetRouter(), state: s.GetState(), detail: s.GetDetail()})
			i = len(out) - 1
		}
		out[i].nodes = append(out[i].nodes, s.GetNode())
	}
	return out
}

// Peers prints the BGP sessions of all nodes, followed by warnings about their problems.
func (p *Printer) Peers(r *pb.ListPeersResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	t := &table{
		head: []string{"NODE", "ROUTER", "ADDRESS", "AS", "STATE", "SINCE", "CARRIES", "FAMILIES", "SENT"}, emptyText: emptyResultText(r.GetRead(), "No routers are configured.", "This node knows of no routers."),
		optional: []string{"AS", "FAMILIES", "CARRIES", "ADDRESS"},
	}
	p.warnDrainedNodes(r.GetOut())
	for _, s := range r.GetPeers() {
		state := cell{s.GetState(), yellow}
		if s.GetState() == pb.SessionEstablished {
			state.style = green
		}
		if s.GetOut() {
			state = cell{state.text + ", OUT", red}
		}
		t.add(cell{text: s.GetNode()}, cell{text: s.GetRouter()}, cell{text: s.GetAddress()}, cell{text: fmt.Sprint(s.GetAsn())}, state,
			cell{text: p.formatAge(s.GetSince())}, cell{text: orDash(s.GetCarries())}, cell{text: strings.Join(s.GetFamilies(), ",")},
			cell{text: fmt.Sprintf("%d/%d", s.GetRulesSent(), s.GetRulesWanted())})
	}
	p.printTable(t)
	for _, s := range r.GetPeers() {
		if text := describePeerProblems(s); text != "" {
			p.printWrapped(red, "%s with %s: %s.", s.GetNode(), s.GetRouter(), text)
		}
	}
	p.WarnFailingCounters(r.GetCounterSources())
	p.warnUnresponsiveNodes(r.GetSilent())
	p.warnStillAnnouncing(r.GetStillCarried())
	p.warnIfStale(r.GetRead())
	return nil
}

// WarnIncompleteSessions prints the caution of each session that is up but does not carry all the
// routes that it should. It prints nothing in the JSON and YAML formats.
func (p *Printer) WarnIncompleteSessions(peers []*pb.Peer) {
	for _, s := range peers {
		if p.Format == Table && s.GetCaution() != "" {
			p.Caution(fmt.Sprintf("%s with %s: %s.", s.GetNode(), s.GetRouter(), s.GetCaution()))
		}
	}
}

// warnDrainedNodes prints a warning for each node that is drained ("out") and therefore announces
// nothing.
func (p *Printer) warnDrainedNodes(nodes []*pb.SpeakerOut) {
	for _, o := range nodes {
		text := fmt.Sprintf("%s is OUT and announces nothing", o.GetNode())
		if o.GetBy() != "" {
			text += fmt.Sprintf(", requested by %s at %s: %s", o.GetBy(), p.formatTime(o.GetSince()), o.GetReason())
		}
		if o.GetTrouble() != "" {
			text += "; " + o.GetTrouble()
		}
		p.printWrapped(red, "%s. To announce again, run on %s: tidegate speaker resume", text, o.GetNode())
	}
}

// describePeerProblems returns a comma-separated list of the problems of a BGP session, or "" if it
// has none.
func describePeerProblems(s *pb.Peer) string {
	var out []string
	if n := s.GetOverBudget(); n > 0 {
		out = append(out, fmt.Sprintf("%d over budget", n))
	}
	if n := s.GetRefused(); n > 0 {
		out = append(out, fmt.Sprintf("%d refused (see tidegate rules)", n))
	}
	if s.GetCaution() != "" {
		out = append(out, s.GetCaution())
	}
	if s.GetLastError() != "" && s.GetState() != pb.SessionEstablished {
		out = append(out, s.GetLastError())
	}
	return strings.Join(out, ", ")
}

// warnStillAnnouncing warns of nodes whose sessions may still carry withdrawn rules.
func (p *Printer) warnStillAnnouncing(nodes []*pb.Carrier) {
	for _, c := range nodes {
		p.printWrapped(red, "Node %s %s: its sessions with %s may carry rules until %s. If a withdrawn rule does harm, shut these sessions down on the routers.",
			c.GetNode(), c.GetDetail(), strings.Join(c.GetRouters(), ", "), p.formatTimeAndDistance(c.GetUntil()))
	}
}

// warnUnresponsiveNodes prints a warning for each node that did not respond, and whose sessions are
// therefore unknown.
func (p *Printer) warnUnresponsiveNodes(nodes []*pb.SilentNode) {
	for _, n := range nodes {
		text := fmt.Sprintf("Node %s does not answer", n.GetNode())
		if n.GetDetail() != "" {
			text += " (" + n.GetDetail() + ")"
		}
		if n.GetSince() != nil {
			text += "; it last answered at " + p.formatTime(n.GetSince())
		} else {
			text += ", and has not answered since the queried node started"
		}
		p.printWrapped(yellow, "%s: its sessions are unknown.", text)
	}
}

// Cluster prints the status of the cluster: a summary, tables of its nodes and routers, and
// warnings.
func (p *Printer) Cluster(r *pb.StatusResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	leader := cell{r.GetLeader(), green}
	if leader.text == "" {
		leader = cell{"none: nothing can be changed until a majority of the nodes elects a leader", red}
	}
	p.printField("cluster", r.GetCluster())
	p.printStyledField("leader", leader)
	p.warnFrozen(r.GetFreeze())
	if p.Wide {
		p.printField("raft term", fmt.Sprint(r.GetTerm()))
	}
	p.printClusterLevel(r)
	p.printField("active", fmt.Sprintf("%s, %s", format.Plural(int(r.GetActiveMitigations()), "mitigation"), format.Plural(int(r.GetRules()), "rule")))
	p.printApprovalCounts(r)
	p.printDetectionSummary(r.GetDetection())
	p.printField("inventory", fmt.Sprintf("%s, %s", format.Plural(int(r.GetCustomers()), "customer"), format.Plural(int(r.GetLinks()), "link")))
	p.Sentence("")
	var outs []*pb.SpeakerOut
	for _, n := range r.GetNodes() {
		if o := n.GetOut(); o != nil {
			outs = append(outs, o)
		}
	}
	p.warnDrainedNodes(outs)
	t := &table{
		head: []string{"NODE", "ROLE", "API", "APPLIED", "COMMIT", "LEASE", "SESSIONS", "UP", "VERSION", "STATE"}, emptyText: "No nodes.",
		wideOnly: []string{"COMMIT", "LEASE"}, optional: []string{"APPLIED", "UP", "API"}, truncatable: []string{"VERSION"},
	}
	for _, n := range r.GetNodes() {
		t.add(p.nodeCells(n)...)
	}
	p.printTable(t)
	p.printClusterRouters(r.GetQualifications())
	p.warnQuarantined(r.GetQuarantines())
	p.printDetectionProblems(r.GetDetection())
	p.printAdvice(r.GetAdvice())
	p.warnStillAnnouncing(r.GetStillCarried())
	for _, n := range r.GetNodes() {
		p.warnNodeProblems(n)
	}
	if r.GetLeader() == "" {
		p.printWrapped(red, "Rules stay on the routers until they expire. "+
			"To remove them without a leader, run tidegate speaker withdraw-all on each node.")
	}
	p.warnIfStale(r.GetRead())
	return nil
}

// printClusterLevel prints the cluster level, which is the version of the raft log format, and the
// nodes that support a different level. If no node differs, it prints the level only with -o wide.
func (p *Printer) printClusterLevel(r *pb.StatusResponse) {
	if r.GetLevel() == 0 {
		return
	}
	text, higher := fmt.Sprint(r.GetLevel()), true
	var others []string
	for _, n := range r.GetNodes() {
		if n.GetAnswered() && n.GetLevel() != r.GetLevel() {
			others = append(others, fmt.Sprintf("%s supports %d", n.GetId(), n.GetLevel()))
		}
		higher = higher && n.GetAnswered() && n.GetLevel() > r.GetLevel()
	}
	if others != nil {
		text += " (" + strings.Join(others, ", ") + ")"
	}
	if higher && others != nil {
		text += "; tidegate cluster finalize raises it"
	}
	if p.Wide || others != nil {
		p.printField("level", text)
	}
}

// warnNodeProblems prints warnings about a node's health, certificates and audit files.
func (p *Printer) warnNodeProblems(n *pb.Node) {
	detail, style := n.GetDetail(), red
	switch {
	case detail != "" && n.GetAnswered() && n.GetServing():
		style = yellow
	case detail == "" && n.GetUnready() != "" && n.GetOut() == nil:
		// warnDrainedNodes has already reported a drained node.
		detail = n.GetUnready()
	}
	if detail != "" {
		p.printWrapped(style, "%s: %s.", n.GetId(), detail)
	}
	p.warnCertificateProblems(n)
	if n.GetAuditFile() != "" {
		p.printWrapped(red, "%s: the audit files failed verification: %s.", n.GetId(), n.GetAuditFile())
	}
}

// warnCertificateProblems warns of certificates that expire soon or were rejected, and of
// certificate files that the node cannot use.
func (p *Printer) warnCertificateProblems(n *pb.Node) {
	for _, text := range n.GetCertificateWarnings() {
		p.printWrapped(yellow, "%s: %s.", n.GetId(), text)
	}
	if n.GetCertificateProblem() != "" {
		p.printWrapped(red, "%s: the certificate files cannot be used, and the node keeps its old certificate: %s.", n.GetId(), n.GetCertificateProblem())
	}
	if ends := n.GetCertificateEnds(); ends != nil && ends.AsTime().Sub(p.Now) < auth.RenewalWarning {
		p.printWrapped(red, "%s: the certificate expires %s; replace the certificate files; the node loads them without a restart.",
			n.GetId(), p.formatTimeAndDistance(ends))
	}
}

// printWrapped prints formatted text in style t, wrapped to the output width. It converts UTC times
// in the text to the printer's time zone.
func (p *Printer) printWrapped(t cellStyle, format string, args ...any) {
	for _, l := range wrap(p.localizeTimes(fmt.Sprintf(format, args...)), p.width()) {
		p.Sentence("%s", p.colourize(cell{l, t}))
	}
}

// nodeCells returns the row for n in the node table of the cluster status.
func (p *Printer) nodeCells(n *pb.Node) []cell {
	role := "follower"
	switch {
	case n.GetLeader():
		role = "leader"
	case !n.GetVoter():
		role = "non-voter"
	}
	if !n.GetAnswered() {
		return append(plainCells(n.GetId(), "-", n.GetApiAddress(), "-", "-", "-", "-", "-", "-"), cell{"does not answer", red})
	}
	state := cell{"serving", green}
	switch {
	case !n.GetServing():
		state = cell{"NOT SERVING", red}
	case n.GetOut() != nil:
		state = cell{"OUT", red}
	case n.GetUnready() != "":
		state = cell{"not ready", yellow}
	}
	return append(plainCells(n.GetId(), role, n.GetApiAddress(), fmt.Sprint(n.GetAppliedIndex()), fmt.Sprint(n.GetCommitIndex()),
		orDash(formatProtoDuration(n.GetLeaseRemaining())), fmt.Sprintf("%d/%d", n.GetSessionsEstablished(), n.GetSessionsWanted()),
		p.formatAge(n.GetStarted()), orDash(n.GetVersion())), state)
}
