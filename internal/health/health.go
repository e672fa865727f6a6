// Package health answers two questions of the person on call. Summarize answers "Is everything all
// right?" for tidegate status and the web UI's first screen. Diagnose answers "Why is this customer
// slow?" for the API's LoadService.
//
// Both work on the API's responses, and neither does I/O. Collect fetches the responses for
// Summarize. A part that cannot be checked is reported as such, and never counts as healthy.
package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// State is the condition of a part of the installation, or of all of it.
type State string

// The states, from the best to the worst.
const (
	// None means that the installation does not have the part, and works without it.
	None State = "none"
	OK   State = "ok"
	// Unknown means that the part was not fully checked. A Problem says why.
	Unknown State = "unknown"
	// Warning means that something needs repair, but customers are still protected.
	Warning State = "warning"
	// Urgent means that a person is needed now.
	Urgent State = "urgent"
)

func (s State) rank() int { return slices.Index([]State{None, OK, Unknown, Warning, Urgent}, s) }

// The names of the parts.
const (
	Incidents    = "incidents"
	Circuits     = "circuits"
	Nodes        = "nodes"
	Routers      = "routers"
	Collectors   = "collectors"
	Scrubbers    = "scrubbers"
	Certificates = "certificates"
)

// Facts holds the API responses from which Summarize works. A part whose response is nil is
// reported as not checked, with the reason in Failures.
type Facts struct {
	Now       time.Time
	Cluster   *pb.StatusResponse
	Peers     *pb.ListPeersResponse
	Upstreams *pb.ListUpstreamsResponse
	Scrubbers *pb.ListScrubbersResponse
	Attacks   *pb.ListAttacksResponse
	// Urgent holds the result of UrgentAttacks for the field Attacks.
	Urgent []*pb.Attack
	// Active holds the active mitigations, and Lines the most utilised lines. They show the
	// customers that are impaired without an attack.
	Active []*pb.Mitigation
	Lines  []*pb.LineLoad
	// LinesMeasured is true if a flow store has provided Lines, and LinesFailed if the call failed.
	LinesMeasured, LinesFailed bool
	// Failures holds the reason why a part's response is missing, by the name of the part.
	Failures map[string]string
}

// Report is the state of an installation. Its JSON form is the output of tidegate status.
type Report struct {
	// State is OK, Warning or Urgent.
	State     State     `json:"state"`
	Cluster   string    `json:"cluster"`
	At        time.Time `json:"at"`
	Customers Customers `json:"customers"`
	Parts     []*Part   `json:"parts"`
	// Problems holds the problems of all parts, the urgent ones first.
	Problems []Problem `json:"problems"`
}

// Part summarises one part of the installation.
type Part struct {
	Name    string `json:"name"`
	State   State  `json:"state"`
	Summary string `json:"summary"`

	problems []Problem
}

// Problem is something that a person should look at.
type Problem struct {
	Part     string `json:"part"`
	Severity State  `json:"severity"` // Warning or Urgent
	// Text describes the problem, as a clause.
	Text string `json:"text"`
	// Advice explains the problem and introduces the command, in sentences. It may be empty.
	Advice  string `json:"advice,omitempty"`
	Command string `json:"command"`
	// Incident is the ID of the incident that records the problem, if there is one.
	Incident string `json:"incident,omitempty"`
	// Attack is true if the problem is an attack or an approval that is due, and false for a fault
	// of the installation.
	Attack bool `json:"-"`
}

// Summarize derives the state of the installation from f, whose field Cluster must be set.
func Summarize(f Facts) *Report {
	r := &Report{State: OK, Cluster: f.Cluster.GetCluster(), At: f.Now.UTC(), Customers: f.countCustomers(), Problems: []Problem{}}
	r.Parts = []*Part{f.checkCircuits(), f.checkIncidents(), f.checkNodes(), f.checkRouters(), f.checkCollectors(), f.checkCertificates()}
	if p := f.checkScrubbers(); p.State != None { // Few installations have one.
		r.Parts = append(r.Parts, p)
	}
	for _, p := range r.Parts {
		r.Problems = append(r.Problems, p.problems...)
	}
	slices.SortStableFunc(r.Problems, func(a, b Problem) int { return cmp.Compare(b.Severity.rank(), a.Severity.rank()) })
	if len(r.Problems) > 0 {
		r.State = r.Problems[0].Severity
	}
	return r
}

// Headline answers in one sentence whether everything is all right.
func (r *Report) Headline() string {
	urgent := 0
	for _, p := range r.Problems {
		if p.Severity == Urgent {
			urgent++
		}
	}
	warnings := format.Plural(len(r.Problems)-urgent, "warning")
	switch {
	case len(r.Problems) == 0:
		return "Nothing needs a person."
	case urgent == 0:
		return warnings + ", nothing urgent."
	case urgent == len(r.Problems):
		return format.Plural(urgent, "urgent problem") + "."
	default:
		return format.Plural(urgent, "urgent problem") + " and " + warnings + "."
	}
}

// add records a problem of the part, unless it already has the same one.
func (p *Part) add(problem Problem) {
	problem.Part = p.Name
	if !slices.Contains(p.problems, problem) {
		p.problems = append(p.problems, problem)
	}
	if problem.Severity.rank() > p.State.rank() {
		p.State = problem.Severity
	}
}

// addf records a problem that has a command, but no further advice.
func (p *Part) addf(severity State, command, text string, args ...any) {
	p.add(Problem{Severity: severity, Text: fmt.Sprintf(text, args...), Command: command})
}

// unchecked returns a part whose response is missing. The command shows the same part.
func (f *Facts) unchecked(name string, severity State, command string) *Part {
	p := &Part{Name: name, Summary: "not checked"}
	p.addf(severity, command, "the %s cannot be checked: %s", name, cmp.Or(f.Failures[name], "the node gave no answer"))
	p.State = Unknown
	return p
}

// withAdvice returns p with an explanation and a next step. If the step has a command, it replaces
// p's own.
func (p Problem) withAdvice(explanation string, next step) Problem {
	p.Command = cmp.Or(next.command, p.Command)
	p.Advice = joinNonEmpty(" ", explanation, next.text)
	return p
}

// step is a recommended next step. The command may be empty.
type step struct{ text, command string }

func stepOf(a *pb.Assessment) step {
	text, command := display.NextStep(a)
	return step{text, command}
}

// joinNonEmpty joins the parts that are not empty.
func joinNonEmpty(separator string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), separator)
}
