package output

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These limits keep the description of a circuit on one screen, unless -o wide is given.
const (
	maxShownFloods        = 3
	maxShownProviderRules = 1
	// maxShownCircuitEvents is the number of events that are shown. A moving flood adds two
	// with every move.
	maxShownCircuitEvents = 15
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
		p.printField("Upstream", u.GetName())
		if in != nil && in.GetEnded() == nil {
			p.printCircuitState(in)
		} else {
			p.printStyledField("Status", circuitLoadStatus(u))
		}
		if u.BitsPerSecond != nil {
			p.printField("Load", fmt.Sprintf("%s of %s, reported %s ago by %s", formatBitRate(u.GetBitsPerSecond()),
				cmp.Or(format.KnownRate(u.GetCapacityBitsPerSecond()), "an unknown capacity"), p.formatAge(u.GetReported()), u.GetSource()))
		}
		p.printListField("Provider", providerMeasures(u), 1+maxShownProviderRules)
		p.printField("Incident", in.GetId())
		if u.GetCaution() != "" {
			p.Caution(u.GetCaution() + ".")
		}
		p.printNextAction(in.GetAssessment().GetAdvice())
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

// providerMeasures returns a summary of what a provider currently gets, followed by each rule and
// route.
func providerMeasures(u *pb.UpstreamStatus) []string {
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
	for _, route := range u.GetAsked() {
		lines = append(lines, "blackhole "+route.GetPrefix())
	}
	return append([]string{incident.DescribeProviderMeasures(given)}, lines...)
}

// printCircuitState prints the status of a circuit's incident, and the floods on the circuit.
func (p *Printer) printCircuitState(in *pb.Incident) {
	p.printStyledField("Status", statusCell(in.GetStatus()))
	var floods []string
	for _, f := range in.GetCircuit().GetFloods() {
		floods = append(floods, strings.TrimSuffix(incident.DescribeFlood(f)+": "+f.GetMatch(), ": "))
	}
	if len(floods) > 0 && in.GetAssessment().GetAction() == incident.CallProvider {
		p.printField(" ", "The circuit is full.") // The assessment would repeat the floods.
	} else {
		p.printField(" ", in.GetAssessment().GetSentence())
	}
	p.printListField("Floods", floods, maxShownFloods)
}

// printNextAction prints advice that ends with a command. The command gets a line of its own, so that
// it is never wrapped.
func (p *Printer) printNextAction(advice string) {
	text, command, found := strings.Cut(advice, ": tidegate ")
	if !found {
		p.printField("Next", advice)
		return
	}
	p.printField("Next", text+":")
	p.Sentence("%stidegate %s", strings.Repeat(" ", labelWidth), command)
}

// printCircuitIncident prints the incident of a congested circuit with its timeline.
func (p *Printer) printCircuitIncident(in *pb.Incident) {
	p.printField("Upstream", in.GetUpstream())
	p.printCircuitState(in)
	p.printField("Evidence", in.GetAssessment().GetEvidence())
	p.printField("Incident", in.GetId())
	p.printField("Began", p.formatTimeAndDistance(in.GetBegan()))
	if in.GetEnded() != nil {
		p.printField("Ended", p.formatTimeAndDistance(in.GetEnded()))
	}
	p.printField("Full for", FormatDuration(in.GetHarmedFor().AsDuration()))
	p.printField("Peak", format.KnownRate(in.GetPeakBitsPerSecond()))
	var events []string
	for _, e := range in.GetTimeline() {
		events = append(events, p.formatTime(e.GetAt())+" "+e.GetText())
	}
	p.printListField("Timeline", events, maxShownCircuitEvents)
	p.printNextAction(in.GetAssessment().GetAdvice())
}

// printCircuitSummaries prints a short paragraph for each incident of a congested circuit.
func (p *Printer) printCircuitSummaries(all []*pb.Incident) {
	for _, in := range all {
		why := in.GetAssessment()
		status := statusCell(in.GetStatus())
		p.printWrapped(status.style, "Transit circuit %s: %s (%s). %s %s", in.GetUpstream(), status.text, in.GetId(), why.GetEvidence(), why.GetSentence())
		p.printNextAction(why.GetAdvice())
		p.Sentence("")
	}
}
