package output

import (
	"cmp"
	"fmt"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These limits keep the description of a circuit on one screen, unless -o wide is given.
const (
	maxShownFloods        = 3
	maxShownProviderRules = 1
)

// Circuits prints, for each upstream, the status and the load of its circuit, what fills it, what
// the provider has been given, and the next action.
func (p *Printer) Circuits(r *pb.ListUpstreamsResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	if len(r.GetUpstreams()) == 0 {
		p.Sentence("There are no upstreams. Write an Upstream document for each circuit that you want to monitor.")
	}
	for i, u := range r.GetUpstreams() {
		if i > 0 {
			p.Sentence("")
		}
		in := u.GetIncident()
		c := &card{p: p}
		c.add("Upstream", u.GetName())
		if in != nil && in.GetEnded() == nil {
			c.addCircuitState(in)
		} else {
			status := circuitLoadStatus(u)
			c.add("Status", status.text).style = status.style
		}
		if u.BitsPerSecond != nil {
			c.add("Load", fmt.Sprintf("%s of %s, reported %s ago by %s", formatBitRate(u.GetBitsPerSecond()),
				cmp.Or(format.RateIfKnown(u.GetCapacityBitsPerSecond()), "an unknown capacity"), p.formatAge(u.GetReported()), u.GetSource()))
		}
		c.addProviderProgress(u.GetRequest())
		c.add("Provider", p.firstValues(describeProviderRulesAndRoutes(u), 1+maxShownProviderRules)...)
		c.add("Incident", in.GetId())
		c.addCautions(nil, u.GetCaution())
		var next display.Advice = in.GetAssessment()
		if next.GetAdvice() == "" {
			next = u.GetRequest()
		}
		c.addNextAction(display.NextStep(next))
		c.print()
	}
	p.warnIfStale(r.GetRead())
	return nil
}

// circuitLoadStatus returns the state of a circuit that has no ongoing incident.
func circuitLoadStatus(u *pb.UpstreamStatus) cell {
	switch {
	case u.BitsPerSecond == nil || u.GetCapacityBitsPerSecond() == 0:
		return cell{"unknown", yellow}
	case u.GetFull():
		return cell{"full", red}
	default:
		return cell{"not full", green}
	}
}

// describeProviderRulesAndRoutes returns a summary of what a provider currently gets, followed by each rule and
// route.
func describeProviderRulesAndRoutes(u *pb.UpstreamStatus) []string {
	given := &pb.CongestedCircuit{Blackholes: u.GetRoutes()}
	var lines []string
	for _, peer := range u.GetFlowspec() {
		if peer.GetUsed() <= given.GetProviderRules() {
			continue // The peers of one provider get the same rules, as far as their quotas allow.
		}
		given.ProviderRules = peer.GetUsed()
		lines = nil
		for _, rule := range peer.GetRules() {
			if rule.GetOmitted() == "" {
				lines = append(lines, rule.GetRule())
			}
		}
	}
	verb := "blackhole "
	summary := incident.DescribeProviderMeasures(given)
	if u.GetDiverts() {
		verb = "divert "
		summary = "the scrubbing centre has " + format.Plural(int(u.GetRoutes()), "diversion route") + " from tidegate"
	}
	for _, route := range u.GetAsked() {
		lines = append(lines, verb+route.GetPrefix())
	}
	return append([]string{summary}, lines...)
}

// addCircuitState appends the status of a circuit's incident, and the floods on the circuit.
func (c *card) addCircuitState(in *pb.Incident) {
	var floods []string
	all := in.GetCircuit().GetFloods()
	for _, f := range all {
		text := incident.DescribeFlood(f)
		// With more floods, their matches would push the number of the unlisted ones off the card.
		if c.p.Wide || len(all) <= maxShownFloods {
			text = joinNonEmpty(": ", text, f.GetMatch())
		}
		floods = append(floods, text)
	}
	sentence := in.GetAssessment().GetSentence()
	if len(floods) > 0 && in.GetAssessment().GetAction() == incident.CallProvider {
		sentence = "The circuit is full." // The assessment would repeat the floods.
		if !in.GetCircuit().GetFull() {
			sentence = "Recent flow samples show floods that fill the circuit at times."
		} else if in.GetStatus() == incident.Checking {
			sentence = "It pages if it stays full."
		}
	}
	c.addAssessment(incident.ShownStatus(in), &pb.Assessment{Sentence: sentence}, "")
	c.add("Floods", c.p.firstValues(floods, maxShownFloods)...)
}

// printNextAction prints the next action of an assessment.
func (p *Printer) printNextAction(a *pb.Assessment) {
	c := &card{p: p}
	c.addNextAction(display.NextStep(a))
	c.print()
}

// addCircuitIncident appends the state and the extent of the incident of a congested circuit.
func (c *card) addCircuitIncident(in *pb.Incident) {
	c.add("Upstream", in.GetUpstream())
	c.addCircuitState(in)
	c.add("Evidence", in.GetAssessment().GetEvidence())
	c.add("Extent", c.p.describePeriodAndPeak(in)+"; full for "+FormatDuration(in.GetHarmedFor().AsDuration()))
}

// printCircuitSummaries prints a short paragraph for each incident of a congested circuit.
func (p *Printer) printCircuitSummaries(all []*pb.Incident) {
	for _, in := range all {
		why := in.GetAssessment()
		status := statusCell(incident.ShownStatus(in))
		p.printWrapped(status.style, "Transit circuit %s: %s (%s). %s %s", in.GetUpstream(), status.text, in.GetId(), why.GetEvidence(), why.GetSentence())
		p.printNextAction(why)
		p.Sentence("")
	}
}
