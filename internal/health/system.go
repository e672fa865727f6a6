package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxNamed is the number of names that fit into one line of a summary.
const maxNamed = 3

func (f *Facts) checkNodes() *Part {
	const command = "tidegate cluster status"
	st := f.Cluster
	p := &Part{Name: Nodes, State: OK}
	leader := "leader " + st.GetLeader()
	if st.GetLeader() == "" {
		leader = "no leader"
		p.add(Problem{Severity: Urgent, Text: "there is no leader", Advice: "No rule can start or end until a majority of the nodes runs.", Command: command})
	}
	up := 0
	for _, n := range st.GetNodes() {
		if n.GetAnswered() {
			up++
		}
		p.checkNode(n)
	}
	p.Summary = fmt.Sprintf("%d of %d up, %s", up, len(st.GetNodes()), leader)
	if freeze := st.GetFreeze(); freeze != nil {
		p.add(Problem{
			Severity: Warning, Text: "policies are frozen", Command: "tidegate cluster unfreeze --reason TEXT",
			Advice: fmt.Sprintf("New attacks get no rule. %s froze them (%s). To end the freeze:", freeze.GetBy(), freeze.GetReason()),
		})
	}
	for _, c := range st.GetStillCarried() {
		p.addf(Warning, command, "%s may hold withdrawn rules: node %s %s", format.ListAtMost(c.GetRouters(), maxNamed), c.GetNode(), c.GetDetail())
	}
	// The other kinds of advice suggest better settings for an installation that works.
	faults := map[string]string{"history_failing": "incidents are not recorded", "clocks_differ": "the nodes disagree about the time"}
	for _, advice := range st.GetAdvice() {
		if text, isFault := faults[advice.GetKind()]; isFault {
			p.add(Problem{Severity: Warning, Text: text, Advice: advice.GetText(), Command: command})
		}
	}
	return p
}

func (p *Part) checkNode(n *pb.Node) {
	const command = "tidegate cluster status"
	switch id := n.GetId(); {
	case !n.GetAnswered():
		p.add(Problem{Severity: Warning, Text: "node " + id + " does not respond", Advice: "Start it, or check its host and its network.", Command: command})
	case n.GetOut() != nil:
		p.add(Problem{
			Severity: Warning, Text: joinNonEmpty(" by ", "node "+id+" was drained", n.GetOut().GetBy()),
			Advice: "To announce rules again, run on " + id + ":", Command: "tidegate speaker resume",
		})
	case n.GetUnready() != "":
		p.addf(Warning, command, "node %s is not ready: %s", id, n.GetUnready())
	case n.GetDetail() != "":
		p.addf(Warning, command, "node %s: %s", id, n.GetDetail())
	}
	if why := n.GetAuditFile(); why != "" {
		p.addf(Warning, "tidegate audit verify", "the audit files of node %s failed verification: %s", n.GetId(), why)
	}
}

func (f *Facts) checkRouters() *Part {
	const command = "tidegate peers"
	if f.Peers == nil {
		return f.unchecked(Routers, Urgent, command)
	}
	p := &Part{Name: Routers, State: OK}
	sessions := map[string][]*pb.Peer{}
	for _, s := range f.Peers.GetPeers() {
		sessions[s.GetRouter()] = append(sessions[s.GetRouter()], s)
	}
	reached := 0
	for _, name := range slices.Sorted(maps.Keys(sessions)) {
		if p.checkRouter(name, sessions[name]) {
			reached++
		}
	}
	p.Summary = fmt.Sprintf("%d of %d connected, %s", reached, len(sessions), format.Plural(int(f.Cluster.GetRules()), "rule"))
	if len(sessions) == 0 {
		p.Summary = "none is configured"
		p.add(Problem{Severity: Warning, Text: "no router receives rules", Advice: "Write a Router document for each, and store it:", Command: "tidegate apply -f FILE"})
	}
	for _, c := range f.Peers.GetCounterSources() {
		if c.GetState() == "failing" {
			p.addf(Warning, command, "the counters of %s cannot be polled", c.GetRouter())
		}
	}
	for _, q := range f.Cluster.GetQualifications() {
		if q.GetState() == "failed" {
			p.addf(Warning, "tidegate router status "+q.GetRouter(), "router %s failed its qualification", q.GetRouter())
		}
	}
	return p
}

// checkRouter records the problems of a router's sessions, and reports whether one is established.
func (p *Part) checkRouter(name string, sessions []*pb.Peer) (reached bool) {
	const command = "tidegate peers"
	var down []string
	var cause string
	announced := false
	for _, s := range sessions {
		switch s.GetState() {
		case "established":
			reached = true
			announced = announced || !s.GetOut()
		case string(Unknown): // The node does not respond, which is a problem of its own.
		default:
			down = append(down, s.GetNode())
			cause = cmp.Or(cause, s.GetLastError())
		}
		if s.GetOverBudget()+s.GetRefused() > 0 {
			p.addf(Warning, "tidegate rules", "router %s does not get all rules", name)
		}
		if s.GetCaution() != "" {
			p.add(Problem{Severity: Warning, Text: "a session with " + name + " is incomplete", Advice: display.Sentence(s.GetCaution()), Command: command})
		}
	}
	switch {
	case !reached:
		p.add(Problem{Severity: Urgent, Text: "router " + name + " has no BGP session", Advice: display.Sentence(cause), Command: command})
	case !announced:
		p.addf(Urgent, command, "router %s gets no rules, because it has sessions only with drained nodes", name)
	case len(down) > 0:
		text := "router " + name + " has no BGP session with " + format.ListAtMost(down, maxNamed)
		p.add(Problem{Severity: Warning, Text: text, Advice: display.Sentence(cause), Command: command})
	}
	return reached
}

func (f *Facts) checkCollectors() *Part {
	const command = "tidegate detector status"
	d := f.Cluster.GetDetection()
	p := &Part{Name: Collectors, State: None, Summary: "none has reported, so only other detectors find attacks"}
	if d != nil {
		p.State, p.Summary = OK, fmt.Sprintf("%d of %d working", d.GetCollectorsWorking(), d.GetCollectors())
	}
	if observed := d.GetCustomers() - d.GetCustomersLive(); observed > 0 {
		p.Summary += fmt.Sprintf(", %d of %s in observe mode", observed, format.Plural(int(d.GetCustomers()), "customer"))
	}
	quarantined := map[string]bool{}
	for _, problem := range d.GetProblems() {
		severity := Warning
		if problem.GetSeverity() == collectorhealth.Page {
			severity = Urgent
		}
		if problem.GetKind() == "quarantine" {
			quarantined[problem.GetDetector()] = true
		}
		// The advice may name a command for a special case, such as a retired collector. That
		// command must not become the one that a hurried reader copies.
		p.add(Problem{Severity: severity, Text: problem.GetText(), Advice: problem.GetAdvice(), Command: command})
	}
	if d.GetState() == collectorhealth.Unknown {
		p.addf(Warning, command, "a collector or an exporter has not reported since this node started")
	}
	for _, q := range f.Cluster.GetQuarantines() {
		if name := q.GetDetector(); !quarantined[name] {
			p.add(Problem{Severity: Warning, Text: "detector " + name + " is quarantined", Advice: "When it is fixed:", Command: "tidegate detector release " + name + " --reason TEXT"})
		}
	}
	return p
}

func (f *Facts) checkCertificates() *Part {
	const command = "tidegate pki status"
	p := &Part{Name: Certificates, State: OK}
	var expiries []time.Time
	var silent []string
	for _, n := range f.Cluster.GetNodes() {
		if !n.GetAnswered() {
			silent = append(silent, n.GetId())
		}
		if n.GetCertificateEnds() != nil {
			ends := n.GetCertificateEnds().AsTime()
			expiries = append(expiries, ends)
			p.checkExpiry(n.GetId(), ends, f.Now)
		}
		if why := n.GetCertificateProblem(); why != "" {
			p.addf(Warning, command, "node %s cannot use its new certificate files: %s", n.GetId(), why)
		}
		for _, text := range n.GetCertificateWarnings() {
			p.addf(Warning, command, "%s", text)
		}
	}
	if len(expiries) > 0 {
		p.Summary = "the nodes' first expiry is on " + slices.MinFunc(expiries, time.Time.Compare).Format(time.DateOnly)
	}
	if len(silent) > 0 {
		// checkNodes has reported the problem.
		p.Summary = joinNonEmpty("; ", p.Summary, "not checked on "+format.ListAtMost(silent, maxNamed))
		if p.State == OK {
			p.State = Unknown
		}
	}
	return p
}

func (p *Part) checkExpiry(node string, ends, now time.Time) {
	severity, verb := Warning, "expires"
	switch left := ends.Sub(now); {
	case left >= auth.RenewalWarning:
		return
	case left <= 0:
		severity, verb = Urgent, "expired"
	}
	p.add(Problem{
		Severity: severity, Text: fmt.Sprintf("the certificate of %s %s %s", node, verb, ends.Format(time.DateOnly)),
		Advice: "Renew the directory with its certificate, using the CA's key:", Command: "tidegate pki renew DIR",
	})
}
