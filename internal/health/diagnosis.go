package health

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// The values of Diagnosis.cause, which are also the subjects of the findings.
const (
	CauseTransit = "transit"
	CauseAttack  = "attack"
	CauseRules   = "rules"
	CauseLine    = "line"
	// CauseUnknown means that no check found a cause, but one of them was not possible.
	CauseUnknown = "unknown"
	// CauseNone means that every check was possible, and none found a cause.
	CauseNone = "none"
)

// The values of Finding.state.
const (
	FindingOK      = "ok"
	FindingProblem = "problem"
	FindingUnknown = "unknown"
)

// CustomerFacts holds the API responses from which Diagnose works. For a customer's own
// credentials, they must already be reduced to what the customer may see.
type CustomerFacts struct {
	Now time.Time
	// ForCustomer is true if the customer is asking. The diagnosis then omits the transit circuits,
	// and the advice is for the customer.
	ForCustomer bool
	// Load describes the customer's whole line.
	Load *pb.GetLoadResponse
	// SharedCircuitFull is true if the access circuit that the customer shares with others is full.
	SharedCircuitFull bool
	// Upstreams is nil if it could not be fetched.
	Upstreams *pb.ListUpstreamsResponse
	// Attacks and Active hold the customer's current attacks and active mitigations.
	Attacks *pb.ListAttacksResponse
	Active  []*pb.Mitigation
	// Detection is the state of the collectors.
	Detection *pb.DetectionSummary
}

// finding is the result of one check, with the verdict and the advice that apply if it is decisive.
type finding struct {
	state, text, verdict string
	advice               step
	// incident, mitigation and upstream name what the advice refers to.
	incident, mitigation, upstream string
}

// Diagnose says why a customer's connection is slow, and what to do next.
func Diagnose(f CustomerFacts) *pb.Diagnosis {
	// A cause that explains the later ones comes first: a flood fills the line, and a full transit
	// circuit makes every other remedy useless.
	subjects := []string{CauseTransit, CauseAttack, CauseRules, CauseLine}
	rules := f.checkRules()
	findings := []finding{f.checkTransit(), f.checkAttacks(rules), rules, f.checkLine()}
	if f.ForCustomer {
		subjects, findings = subjects[1:], findings[1:]
	}
	out := &pb.Diagnosis{Cause: CauseNone}
	decisive := finding{
		verdict: "Nothing that tidegate sees slows this customer.",
		advice:  step{text: "Look at the customer's own network and firewall, and at the remote site."},
	}
	if i := slices.IndexFunc(findings, func(c finding) bool { return c.state == FindingProblem }); i >= 0 {
		out.Cause, decisive = subjects[i], findings[i]
	} else if i := slices.IndexFunc(findings, func(c finding) bool { return c.state == FindingUnknown }); i >= 0 {
		out.Cause, decisive = CauseUnknown, findings[i]
		decisive.verdict = "No cause is found, but " + decisive.verdict
	}
	out.Verdict = decisive.verdict
	out.Incident, out.Mitigation, out.Upstream = decisive.incident, decisive.mitigation, decisive.upstream
	if f.ForCustomer {
		decisive.advice = step{text: "If your connection is slow, contact the operator, who can also check the rest of the network."}
		if out.GetCause() == CauseNone {
			out.Verdict = "Your line is clear, and neither an attack nor a rule slows it."
		}
	}
	out.Command = decisive.advice.command
	out.Advice = joinNonEmpty(" ", decisive.advice.text, out.GetCommand())
	for i, c := range findings {
		out.Findings = append(out.Findings, &pb.Finding{Subject: subjects[i], State: c.state, Text: c.text})
	}
	return out
}

func (f *CustomerFacts) checkTransit() finding {
	advice := step{"Find out why:", "tidegate upstream list"}
	if f.Upstreams == nil {
		return finding{state: FindingUnknown, text: "unknown: the leader did not answer in time", verdict: "the load of the transit circuits is unknown.", advice: advice}
	}
	all := f.Upstreams.GetUpstreams()
	if i := slices.IndexFunc(all, IsCongested); i >= 0 {
		u := all[i]
		return finding{
			state: FindingProblem, text: congestionText(u) + ": " + CircuitLoad(u, f.Now), advice: congestionAdvice(u),
			verdict:  joinNonEmpty(" ", "The "+congestionText(u)+", which slows all traffic that arrives through it.", u.GetIncident().GetAssessment().GetSentence()),
			incident: u.GetIncident().GetId(), upstream: u.GetName(),
		}
	}
	if i := slices.IndexFunc(all, isUnmeasured); i >= 0 {
		name := all[i].GetName()
		return finding{
			state: FindingUnknown, text: joinNonEmpty(": ", "unknown for "+name, all[i].GetCaution()),
			verdict: "it is unknown whether transit circuit " + name + " is full.", advice: advice, upstream: name,
		}
	}
	if len(all) == 0 {
		return finding{
			state: FindingUnknown, text: "unknown: no Upstream document describes a transit circuit", verdict: "no transit circuit is monitored.",
			advice: step{text: "Check the load of the transit circuits on the routers, and then the customer's own network."},
		}
	}
	var loads []string
	for _, u := range all {
		loads = append(loads, u.GetName()+" "+CircuitLoad(u, f.Now))
	}
	return finding{state: FindingOK, text: "not full: " + format.ListAtMost(loads, maxNamed)}
}

func (f *CustomerFacts) checkAttacks(rules finding) finding {
	if IsStale(f.Attacks, f.Now) {
		return finding{
			state: FindingUnknown, text: "unknown: this node has no current list of attacks from the leader",
			verdict: "it is unknown whether there is an attack.", advice: step{"Check the nodes:", "tidegate status"},
		}
	}
	worst := WorstPerCustomer(f.Attacks.GetAttacks())
	if len(worst) > 0 && worst[0].GetStatus() != incident.Over {
		return f.checkAttack(worst[0], rules)
	}
	if state := f.Detection.GetState(); state == collectorhealth.Lost || state == collectorhealth.Unknown {
		return finding{
			state: FindingUnknown, text: "unknown: none is reported, but detection is not known to work",
			verdict: "an attack may go undetected.", advice: step{"Check the collectors:", "tidegate detector status"},
		}
	}
	if why := f.Attacks.GetUnchecked(); why != "" {
		return finding{
			state: FindingUnknown, text: "unknown: none is reported, but " + why,
			verdict: "harm may go unnoticed.", advice: step{"Check the collectors:", "tidegate detector status"},
		}
	}
	return finding{state: FindingOK, text: "none is reported"}
}

// checkAttack judges the attack on the customer that needs the most attention, given the result
// of checkRules.
func (f *CustomerFacts) checkAttack(a *pb.Attack, rules finding) finding {
	what := joinNonEmpty(" of ", attack.Vector(a.GetVector()).Words(), format.RateIfKnown(a.GetInboundBitsPerSecond()))
	what = joinNonEmpty(" on ", what, format.ListAtMost(a.GetTargets(), 1))
	out := finding{
		state: FindingOK, text: joinNonEmpty(". ", incident.StatusText(a.GetStatus())+": "+what, incident.DescribeMark(a.GetMark())),
		advice: stepOf(a.GetAssessment()), incident: a.GetIncident(), mitigation: a.GetAssessment().GetMitigation(),
	}
	if action := a.GetAssessment().GetAction(); action == pb.NextCheckLine {
		// The attack's own advice leads to this diagnosis.
		out.advice = step{text: "Check the customer's port, or call them."}
	} else if action == "" {
		out.advice = step{"Follow the attack:", "tidegate attack list --customer " + a.GetCustomer()}
	}
	switch {
	case a.GetStatus() == incident.NeedsYou && a.GetEffect().GetHarms() && rules.state == FindingProblem:
		// The rules do the harm, which checkRules reports.
	case a.GetStatus() == incident.NeedsYou:
		out.state = FindingProblem
		out.verdict = joinNonEmpty(" ", "An attack needs a person: "+what+".", explainAttack(a))
	case a.GetStatus() == incident.Checking && f.isLineOverloaded():
		out.state = FindingProblem
		out.verdict = joinNonEmpty(" ", "The line is overloaded during an attack: "+what+".", explainAttack(a))
	case a.GetStatus() == incident.Checking:
		out.state = FindingUnknown
		out.verdict = joinNonEmpty(" ", "the effect of an attack is still being checked: "+what+".", explainAttack(a))
	}
	return out
}

func (f *CustomerFacts) checkRules() finding {
	blame := func(id, text string) finding {
		return finding{
			state: FindingProblem, text: text, verdict: "A rule of tidegate is the cause: " + text + ".", mitigation: id,
			advice: step{"If the customer needs that traffic, narrow or withdraw the rule:", "tidegate mitigation show " + id},
		}
	}
	effects := map[string]*pb.Effect{}
	for _, a := range f.Attacks.GetAttacks() {
		for _, id := range append([]string{a.GetMitigation()}, a.GetMitigations()...) {
			effects[id] = a.GetEffect()
		}
	}
	for _, m := range f.Attacks.GetUnreported() {
		effects[m.GetMitigation()] = m.GetEffect()
	}
	var ids []string
	var doubt *finding
	for _, m := range f.Active {
		id, e := m.GetId(), effects[m.GetId()]
		ids = append(ids, id)
		why := ""
		switch {
		case CutsOff(m):
			return blame(id, cutOffText(m))
		case e.GetHarms():
			id = cmp.Or(e.GetHarmedBy(), id)
			return blame(id, id+" drops "+describeLoss(e))
		case e.GetDoubtfulBitsPerSecond() > 0:
			why = "it drops " + format.Rate(e.GetDoubtfulBitsPerSecond()) + " of new traffic that may be legitimate"
		case e == nil || e.LegitimateLostShare == nil:
			why = cmp.Or(e.GetLegitimateUnknown(), e.GetUnknown(), "its effect is not estimated yet")
		}
		if why != "" && doubt == nil {
			doubt = new(blame(id, "unknown for "+id+": "+why))
			doubt.state, doubt.verdict = FindingUnknown, id+" may drop legitimate traffic: "+why+"."
		}
	}
	switch {
	case doubt != nil:
		return *doubt
	case len(ids) == 0:
		return finding{state: FindingOK, text: "none is announced"}
	default:
		return finding{state: FindingOK, text: format.ListAtMost(ids, maxNamed) + ": no legitimate service is harmed (estimate)"}
	}
}

// describeLoss names the legitimate traffic that harmful rules drop.
func describeLoss(e *pb.Effect) string {
	if e.GetService() == "" || e.ServiceLostShare == nil {
		return "legitimate traffic"
	}
	return format.Percent(e.GetServiceLostShare()) + " of " + e.GetService() + " (estimate)"
}

// isLineFull reports whether the traffic that passes the rules fills the stated capacity.
func (f *CustomerFacts) isLineFull() bool {
	return impact.IsNearlyFull(f.Load.GetDeliveredBitsPerSecond(), f.Load.GetCapacityBitsPerSecond())
}

func (f *CustomerFacts) isLineOverloaded() bool {
	return f.isLineFull() || f.Load.GetLine().GetState() == string(congestion.Congested)
}

func (f *CustomerFacts) checkLine() finding {
	checkPort := step{text: "Check the customer's port, or call them."}
	line := collectorhealth.DescribeLine(f.Load.GetLine())
	load := ""
	if f.Load.DeliveredBitsPerSecond != nil {
		load = joinNonEmpty(" of ", "~"+format.Rate(f.Load.GetDeliveredBitsPerSecond()), format.RateIfKnown(f.Load.GetCapacityBitsPerSecond()))
		load += Age(f.Load.GetSampled().AsTime(), f.Now)
	}
	switch state := congestion.State(f.Load.GetLine().GetState()); {
	case state == congestion.Down:
		return finding{state: FindingProblem, text: line.State, verdict: "The line is " + line.State + ".", advice: checkPort}
	case f.isLineOverloaded():
		text := "full (estimated from flow samples)"
		if state == congestion.Congested {
			text = line.State
		}
		out := finding{state: FindingProblem, text: text, verdict: "The line is " + joinNonEmpty(", at ", text, load) + ".", advice: checkPort}
		if f.isLineFull() {
			out.verdict = "The line is full, at " + load + "."
		}
		if host := f.busiestHost(); host != "" {
			out.advice = step{"Ask the customer whether the traffic to " + host + " is wanted. If not, derive a rule:", "tidegate mitigation suggest " + host}
		}
		return out
	case f.SharedCircuitFull:
		return finding{
			state: FindingProblem, text: "its shared circuit is full", verdict: "The access circuit that this line shares with others is full.",
			advice: step{"See whose traffic fills it:", "tidegate customer traffic"},
		}
	case state == congestion.Clear:
		return finding{state: FindingOK, text: line.State}
	default:
		why := f.Load.GetLine().GetUnknown()
		return finding{state: FindingUnknown, text: "unknown: " + why, verdict: "the state of the line is unknown: " + why + ".", advice: checkPort}
	}
}

// busiestHost returns the customer's address that receives the most traffic, or "" if it is unknown.
func (f *CustomerFacts) busiestHost() string {
	for _, b := range f.Load.GetComposition() {
		if b.GetDimension() == "host" && len(b.GetParts()) > 0 {
			return b.GetParts()[0].GetValue()
		}
	}
	return ""
}
