package health

import (
	"time"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// freshFor is how long a figure is shown without its age. It equals the interval at which flow
// samples are evaluated.
const freshFor = 10 * time.Second

// IsCongested reports whether a provider's circuit is full, or was full and is still paging.
func IsCongested(u *pb.UpstreamStatus) bool {
	return u.GetFull() || u.GetIncident().GetCircuit().GetPagedAt() != nil
}

// Age returns a suffix such as " (45s ago)" for a figure from the given time, or "" if the figure
// is current.
func Age(at, now time.Time) string {
	if age := now.Sub(at); age > freshFor {
		return " (" + age.Round(time.Second).String() + " ago)"
	}
	return ""
}

// CircuitLoad describes the load of a provider's circuit, such as "34Gbps of 40Gbps (45s ago)".
func CircuitLoad(u *pb.UpstreamStatus, now time.Time) string {
	if u.BitsPerSecond == nil {
		return "load unknown"
	}
	text := joinNonEmpty(" of ", format.Rate(u.GetBitsPerSecond()), format.RateIfKnown(u.GetCapacityBitsPerSecond()))
	if u.GetReported() == nil {
		return text
	}
	return text + Age(u.GetReported().AsTime(), now)
}

// isUnmeasured reports whether nothing shows if a circuit is full. The return path from a scrubbing
// centre is idle until traffic is diverted.
func isUnmeasured(u *pb.UpstreamStatus) bool {
	idle := u.GetDiverts() && u.GetRoutes() == 0
	return !idle && (u.BitsPerSecond == nil || u.GetCapacityBitsPerSecond() == 0)
}

// congestionText says, as a clause, that a circuit is or was full.
func congestionText(u *pb.UpstreamStatus) string {
	if u.GetFull() {
		return "transit circuit " + u.GetName() + " is full"
	}
	return "transit circuit " + u.GetName() + " was full"
}

// congestionAdvice returns the next step for a congested circuit.
func congestionAdvice(u *pb.UpstreamStatus) step {
	if a := u.GetIncident().GetAssessment(); a.GetAdvice() != "" {
		return stepOf(a)
	}
	return step{"Follow the load with:", "tidegate upstream list"}
}

func (f *Facts) checkCircuits() *Part {
	const command = "tidegate upstream list"
	if f.Upstreams == nil {
		return f.unchecked(Circuits, Warning, command)
	}
	if len(f.Upstreams.GetUpstreams()) == 0 {
		return &Part{Name: Circuits, State: None, Summary: "no transit circuit is monitored"}
	}
	p := &Part{Name: Circuits, State: OK}
	var loads []string
	for _, u := range f.Upstreams.GetUpstreams() {
		loads = append(loads, u.GetName()+" "+CircuitLoad(u, f.Now))
		switch {
		case IsCongested(u):
			problem := Problem{Severity: Urgent, Text: congestionText(u), Command: command, Incident: u.GetIncident().GetId()}
			p.add(problem.withAdvice(u.GetIncident().GetAssessment().GetSentence(), congestionAdvice(u)))
		case u.GetRequest().GetAdvice() != "":
			problem := Problem{Severity: Warning, Text: "a request to " + u.GetName() + " needs attention", Command: "tidegate upstream show " + u.GetName()}
			text, next := display.NextStep(u.GetRequest())
			p.add(problem.withAdvice("", step{text, next}))
		case isUnmeasured(u):
			p.add(Problem{Severity: Warning, Text: "circuit " + u.GetName() + " cannot be checked", Advice: display.Sentence(u.GetCaution()), Command: command})
		}
	}
	p.Summary = format.ListAtMost(loads, maxNamed)
	return p
}

func (f *Facts) checkScrubbers() *Part {
	const command = "tidegate scrubber list"
	if f.Scrubbers == nil {
		return f.unchecked(Scrubbers, Warning, command)
	}
	p := &Part{Name: Scrubbers, State: None}
	var states []string
	for _, s := range f.Scrubbers.GetScrubbers() {
		states = append(states, s.GetName()+" "+s.GetState())
		if p.State == None {
			p.State = OK
		}
		if IsScrubberFailed(s) {
			p.addf(Urgent, command, "%s", ScrubberStateText(s))
		}
	}
	p.Summary = format.ListAtMost(states, maxNamed)
	return p
}

// IsScrubberFailed reports whether a scrubber is neither up nor disabled.
func IsScrubberFailed(s *pb.ScrubberStatus) bool {
	return s.GetState() != "up" && s.GetState() != "disabled"
}

// ScrubberStateText describes the state of a scrubber, as a clause.
func ScrubberStateText(s *pb.ScrubberStatus) string {
	if s.GetState() == string(Unknown) {
		return "the state of scrubber " + s.GetName() + " is unknown"
	}
	return "scrubber " + s.GetName() + " is " + s.GetState()
}
