// Package policycheck runs operators' policy tests for the command "tidegate policy test".
//
// Parse reads a file of Cases, each of which is a sequence of Steps with an Expectation. Run
// evaluates them and returns Results, which package output prints. The verdicts come from
// api.Rehearsal, which uses the same code as the leader.
package policycheck

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Case is one policy test: a sequence of steps, and the expected verdict on the last signal.
type Case struct {
	Name    string
	Place   string // FILE:LINE:COLUMN
	Steps   []Step
	Expects Expectation
}

// Step is one step of a Case. It advances the simulated time, and may then report a signal.
type Step struct {
	After  time.Duration // delay after the previous step
	Source string
	Signal *pb.Signal // nil if no signal is reported
	// Collateral simulates the flow store's estimate of the percentage of the customer's legitimate
	// traffic that the rules match. It is nil if there is no estimate.
	Collateral *float64
	// Full names the upstream providers whose transit circuits are saturated from this step on. If
	// it is nil, the list from the previous step still applies.
	Full []string
}

// Expectation describes the expected verdict on the last signal of a Case. Empty fields are not
// checked.
type Expectation struct {
	// Verdict is the name of the verdict's kind, such as mitigated, merged, observed, ended or
	// refused.
	Verdict string
	Code    string // stable reason code
	Text    string // substring of the verdict's text
	Policy  string // policy of the verdict's mitigation
	// Step is the expected escalation step of the mitigation, counted from 1. If it is zero, the
	// step is not checked.
	Step int
	// Rules lists the mitigation's rules in any order. An explicit empty list, written as [],
	// expects no rules.
	Rules    []string
	hasRules bool // true if the file specifies Rules
}

// Result is the outcome of running one Case.
type Result struct {
	Name    string `json:"name"`
	Place   string `json:"place"` // FILE:LINE:COLUMN of the case
	Verdict string `json:"verdict"`
	Code    string `json:"code"`
	Text    string `json:"text"`
	Policy  string `json:"policy,omitempty"`
	// Step is the mitigation's escalation step, or 0 if it has none.
	Step  int      `json:"step,omitempty"`
	Rules []string `json:"rules,omitempty"`
	// Next describes the next escalation step and its earliest time, if that step asks an upstream
	// provider for help and is waiting for the transit circuit to be saturated. Otherwise it is
	// empty.
	Next string `json:"next,omitempty"`
	// Differences describes each deviation from the expectation. It is empty if the case passed.
	Differences []string `json:"differences,omitempty"`
	// Mitigation is the final state of the mitigation in the last verdict. The field Now is the
	// simulated time at the end of the case.
	Mitigation *pb.Mitigation `json:"-"`
	Now        time.Time      `json:"-"`
}

// maxCases limits the number of cases in a file, because the whole file is read and evaluated at
// once.
const maxCases = 10_000

// Parse parses a file of test cases, which consists of one or more YAML lists. Its errors have the
// type *strict.Error.
func Parse(name string, text []byte) ([]Case, error) {
	p := parser{Reader: strict.NewReader(name), names: map[string]bool{}}
	var out []Case
	for _, list := range p.Documents(text) {
		for _, n := range strict.Items(list) {
			if s, ok := p.Section(n, ""); ok && len(out) <= maxCases {
				out = append(out, p.parseCase(s))
				s.RejectUnknownKeys()
			}
		}
	}
	switch {
	case p.Err() != nil:
	case len(out) == 0:
		p.AddProblem(nil, "", "the file has no test cases; write a list of cases with name, signals and expect")
	case len(out) > maxCases:
		p.AddProblem(nil, "", "the file has more than %d cases; split it", maxCases)
	}
	if err := p.Err(); err != nil {
		return nil, err
	}
	return out, nil
}

type parser struct {
	*strict.Reader
	names map[string]bool
}

func (p *parser) parseCase(s *strict.Section) Case {
	c := Case{Name: s.Text("name"), Place: s.Position()}
	if c.Name == "" || p.names[c.Name] {
		s.AddProblem("name", "give each case a unique name")
	}
	p.names[c.Name] = true
	for i, step := range s.List("signals") {
		c.Steps = append(c.Steps, p.parseStep(step, i))
	}
	switch {
	case len(c.Steps) == 0:
		s.AddProblem("signals", "the case has no signals; add at least one")
	case c.Steps[0].Signal == nil:
		s.AddProblem("signals", "the first step sets only the keys after or full; begin with a signal")
	}
	if e, ok := s.Subsection("expect"); ok {
		c.Expects = parseExpectation(e)
		e.RejectUnknownKeys()
	}
	if e := c.Expects; e.Verdict == "" && e.Code == "" && e.Text == "" && e.Policy == "" && e.Step == 0 && !e.hasRules {
		s.AddProblem("expect", "the case has no expectation; specify at least a verdict")
	}
	return c
}

func parseExpectation(s *strict.Section) Expectation {
	e := Expectation{Verdict: s.Text("verdict"), Code: s.Text("code"), Text: s.Text("text"), Policy: s.Text("policy")}
	s.DecodeKey("step", &e.Step)
	s.DecodeKey("rules", &e.Rules)
	e.hasRules = e.Rules != nil
	if e.Verdict != "" && !slices.Contains(verdictNames(), e.Verdict) {
		s.AddProblem("verdict", "%q is not a valid verdict: write one of %s", e.Verdict, strings.Join(verdictNames(), ", "))
	}
	for _, rule := range s.Texts("rules") {
		// Reject texts that are neither a rule nor a blackhole route, because no mitigation could
		// match them.
		text := rule.Value
		if match, action, _ := strings.Cut(text, " => "); action == "rtbh" || strings.HasPrefix(action, "upstream ") {
			text = match + " => discard"
		}
		if _, err := flowspec.ParseRule(text); err != nil {
			rule.AddProblem("%q is not a valid rule: %v", rule.Value, err)
		}
	}
	return e
}

// parseStep parses step n of a case, counted from 0. A step has the fields of the API's Signal, and
// the additional keys "after", "source", "collateral" and "full". The attack ID, sequence number
// and kind have defaults, because most cases have one signal for one attack.
func (p *parser) parseStep(s *strict.Section, n int) Step {
	out := Step{Source: cmp.Or(s.Text("source"), "detector")}
	s.DecodeKey("after", &out.After)
	if out.After < 0 {
		s.AddProblem("after", "must not be negative")
	}
	if text := s.Text("collateral"); text != "" {
		v, err := spelling.Number(strings.TrimSuffix(text, "%"))
		if err != nil || v < 0 || v > 100 {
			s.AddProblem("collateral", "%q is not a valid percentage; write the share of legitimate traffic that the rules match, such as 0.4%%",
				text)
		}
		out.Collateral = &v
	}
	s.DecodeKey("full", &out.Full)
	fields := s.UnreadEntries()
	if len(fields) == 0 && (out.After != 0 || out.Full != nil) {
		return out
	}
	signal := &pb.Signal{}
	manifest.DecodeFields(p.Reader, slices.DeleteFunc(fields, func(f strict.Pair) bool { return strict.IsNull(f.Value) }), signal.ProtoReflect())
	signal.AttackId = cmp.Or(signal.GetAttackId(), "attack")
	signal.Seq = cmp.Or(signal.GetSeq(), uint64(n)+1)
	signal.Kind = cmp.Or(signal.GetKind(), pb.SignalKind_SIGNAL_KIND_START)
	out.Signal = signal
	return out
}

// verdictNames returns the lowercase names of all verdict kinds except the unspecified one.
func verdictNames() []string {
	var out []string
	for n := int32(1); n < int32(len(pb.VerdictKind_name)); n++ {
		out = append(out, verdictName(pb.VerdictKind(n)))
	}
	return out
}

func verdictName(k pb.VerdictKind) string {
	return strings.ToLower(strings.TrimPrefix(k.String(), "VERDICT_KIND_"))
}

// Run evaluates each case in a fresh simulation from newRehearsal. It returns an error if
// newRehearsal rejects the inventory documents.
func Run(cases []Case, newRehearsal func() (*api.Rehearsal, []*pb.FieldViolation, string)) ([]Result, error) {
	out := make([]Result, 0, len(cases))
	for i := range cases {
		r, violations, text := newRehearsal()
		if len(violations) > 0 {
			v := violations[0]
			return nil, fmt.Errorf("cannot use the inventory: %s: %s: %s (%s), and %d more", v.GetDocument(), v.GetField(), v.GetProblem(), v.GetFix(), len(violations)-1)
		}
		if text != "" {
			return nil, fmt.Errorf("cannot use the inventory: %s", text)
		}
		out = append(out, cases[i].run(r))
	}
	return out, nil
}

// run applies the steps of c to r, and compares the last verdict and its mitigation with the
// expectation.
func (c *Case) run(r *api.Rehearsal) Result {
	var v *pb.Verdict
	var m *pb.Mitigation
	var stepErrors []string
	for _, s := range c.Steps {
		r.Pass(s.After)
		if s.Full != nil {
			if err := r.Fill(s.Full); err != nil {
				stepErrors = append(stepErrors, "full: "+err.Error())
			}
		}
		if s.Signal != nil {
			v, m = r.Judge(s.Source, s.Signal, s.Collateral)
		}
	}
	if m != nil {
		// Later steps may have changed the mitigation, so fetch its final state.
		m = r.Mitigation(m.GetId())
	}
	out := Result{
		Mitigation: m, Now: r.Now(), Differences: stepErrors, Next: describeUpstreamStep(m),
		Name: c.Name, Place: c.Place, Verdict: verdictName(v.GetKind()), Code: v.GetCode(), Text: v.GetText(), Policy: m.GetPolicy(), Step: int(m.GetStep()), Rules: m.GetRules(),
	}
	e := &c.Expects
	differ := func(field, want, got string) {
		out.Differences = append(out.Differences, fmt.Sprintf("%s: expected %q, got %q", field, want, got))
	}
	if e.Verdict != "" && e.Verdict != out.Verdict {
		differ("verdict", e.Verdict, out.Verdict)
	}
	if e.Code != "" && e.Code != out.Code {
		differ("code", e.Code, out.Code)
	}
	if !matchesVerdictText(out.Text, e.Text) {
		differ("text", e.Text, out.Text)
	}
	if e.Policy != "" && e.Policy != out.Policy {
		differ("policy", e.Policy, out.Policy)
	}
	if e.Step != 0 && e.Step != out.Step {
		out.Differences = append(out.Differences, fmt.Sprintf("step: expected %d, got %d", e.Step, out.Step))
	}
	if e.hasRules {
		out.Differences = append(out.Differences, compareRules(e.Rules, out.Rules)...)
	}
	return out
}

// describeUpstreamStep describes m's next escalation step and its earliest time, if that step waits
// for a full transit circuit. Otherwise it returns "".
func describeUpstreamStep(m *pb.Mitigation) string {
	if m.GetBlockedCode() != string(reason.LinkNotFull) {
		return ""
	}
	after := m.GetNextStep().AsTime().Sub(m.GetCreated().AsTime())
	return fmt.Sprintf("%s, at the earliest %s after the start", m.GetBlocked(), reason.Span(after))
}

// compareRules returns a message for each rule that is in only one of the two lists. It treats
// rules as equal if they apply the same actions to the same packets, regardless of their spelling.
func compareRules(want, got []string) []string {
	var out []string
	left := slices.Clone(got)
	for _, w := range want {
		if i := slices.IndexFunc(left, func(g string) bool { return sameRule(w, g) }); i >= 0 {
			left = slices.Delete(left, i, i+1)
			continue
		}
		out = append(out, "rule missing: "+w)
	}
	for _, g := range left {
		out = append(out, "rule not expected: "+g)
	}
	return out
}

func sameRule(a, b string) bool {
	if a == b {
		return true
	}
	x, errX := flowspec.ParseRule(a)
	y, errY := flowspec.ParseRule(b)
	if errX != nil || errY != nil {
		return false
	}
	return slices.Equal(x.Actions, y.Actions) && x.Match.Inside(y.Match) && y.Match.Inside(x.Match)
}

// CountFailed returns the number of results that differ from their expectation.
func CountFailed(results []Result) int {
	n := 0
	for _, r := range results {
		if len(r.Differences) > 0 {
			n++
		}
	}
	return n
}
