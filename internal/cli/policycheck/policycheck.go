// Package policycheck reads cases of signals with the verdicts that somebody expects, and compares. It judges nothing itself:
// api.Rehearsal does, with the code of the leader. The command "tidegate policy test" calls it.
package policycheck

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Case is signals, one after the other, and what is expected of the last one.
type Case struct {
	Name    string
	Place   string // FILE:LINE:COLUMN
	Steps   []Step
	Expects Expectation
}

// Step is one signal, or time that passes.
type Step struct {
	After  time.Duration // since the step before
	Source string
	Signal *pb.Signal // nil: nothing is reported
	// Collateral is how much of the customer's wanted traffic the flow store would say that the rules take, in percent; nil: it does not answer.
	Collateral *float64
	// Full names the upstreams whose links are full from then on; nil: as before.
	Full []string
}

// Expectation is what the verdict on the last signal must say. An empty field says nothing.
type Expectation struct {
	Verdict string   // mitigated, merged, observed, ended, refused
	Code    string   // stable code of the reason
	Text    string   // a part of the sentence
	Policy  string   // of the mitigation that the verdict names
	Step    int      // of its ladder, the first is 1; 0 says nothing
	Rules   []string // of that mitigation, in any order; an empty list, written as [], expects none
	rules   bool     // Rules was written
}

// Result is a case and how it came out.
type Result struct {
	Name    string   `json:"name"`
	Place   string   `json:"place"` // of the case, FILE:LINE:COLUMN
	Verdict string   `json:"verdict"`
	Code    string   `json:"code"`
	Text    string   `json:"text"`
	Policy  string   `json:"policy,omitempty"`
	Step    int      `json:"step,omitempty"` // of the policy's ladder; 0: it has none
	Rules   []string `json:"rules,omitempty"`
	// Next is a step that asks an upstream, and when it would be taken; empty: that is not the next step.
	Next string `json:"next,omitempty"`
	// Differences are sentences; none: it came out as expected.
	Differences []string `json:"differences,omitempty"`
	// Mitigation is the one that the last verdict names, as it is at the end of the case, and Now the time then.
	Mitigation *pb.Mitigation `json:"-"`
	Now        time.Time      `json:"-"`
}

// maxCases bounds a file: it is read and judged whole.
const maxCases = 10_000

// Parse reads a file of cases: a YAML list, or several. Its errors are of type *strict.Error.
func Parse(name string, text []byte) ([]Case, error) {
	p := parser{Reader: strict.NewReader(name), names: map[string]bool{}}
	var out []Case
	for _, list := range p.Documents(text) {
		for _, n := range strict.Items(list) {
			if s, ok := p.Section(n, ""); ok && len(out) <= maxCases {
				out = append(out, p.read(s))
				s.Done()
			}
		}
	}
	switch {
	case p.Err() != nil:
	case len(out) == 0:
		p.Problem(nil, "", "there is no case in it; write a list of name, signals and expect")
	case len(out) > maxCases:
		p.Problem(nil, "", "it has more than %d cases; split it", maxCases)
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

func (p *parser) read(s *strict.Section) Case {
	c := Case{Name: s.Text("name"), Place: s.Place()}
	if c.Name == "" || p.names[c.Name] {
		s.Bad("name", "give each case a name of its own")
	}
	p.names[c.Name] = true
	for i, step := range s.List("signals") {
		c.Steps = append(c.Steps, p.step(step, i))
	}
	switch {
	case len(c.Steps) == 0:
		s.Bad("signals", "it has no signals; write one at least")
	case c.Steps[0].Signal == nil:
		s.Bad("signals", "it says only how much time passes or which transit circuits are full: begin with a signal")
	}
	if e, ok := s.Sub("expect"); ok {
		c.Expects = expectation(e)
		e.Done()
	}
	if e := c.Expects; e.Verdict == "" && e.Code == "" && e.Text == "" && e.Policy == "" && e.Step == 0 && !e.rules {
		s.Bad("expect", "it expects nothing: write at least a verdict")
	}
	return c
}

func expectation(s *strict.Section) Expectation {
	e := Expectation{Verdict: s.Text("verdict"), Code: s.Text("code"), Text: s.Text("text"), Policy: s.Text("policy")}
	s.Into("step", &e.Step)
	s.Into("rules", &e.Rules)
	e.rules = e.Rules != nil
	if e.Verdict != "" && !slices.Contains(verdicts(), e.Verdict) {
		s.Bad("verdict", "%q is not a verdict: write one of %s", e.Verdict, strings.Join(verdicts(), ", "))
	}
	for _, rule := range s.Texts("rules") { // no mitigation would ever have what is the text of neither a rule nor a blackhole route
		text := rule.Value
		if match, action, _ := strings.Cut(text, " => "); action == "rtbh" || strings.HasPrefix(action, "upstream ") {
			text = match + " => discard"
		}
		if _, err := flowspec.ParseRule(text); err != nil {
			rule.Bad("%q is not a rule: %v", rule.Value, err)
		}
	}
	return e
}

// step reads the n-th signal, counted from 0: the fields of the API's Signal, with after and source besides. Attack, number and
// kind have defaults, since most cases are about one signal of one attack.
func (p *parser) step(s *strict.Section, n int) Step {
	out := Step{Source: cmp.Or(s.Text("source"), "detector")}
	s.Into("after", &out.After)
	if out.After < 0 {
		s.Bad("after", "it is negative")
	}
	if text := s.Text("collateral"); text != "" {
		v, err := spelling.Number(strings.TrimSuffix(text, "%"))
		if err != nil || v < 0 || v > 100 {
			s.Bad("collateral", "%q is no percentage; write what the rules take of legitimate traffic, such as 0.4%%", text)
		}
		out.Collateral = &v
	}
	s.Into("full", &out.Full)
	fields := s.Left()
	if len(fields) == 0 && (out.After != 0 || out.Full != nil) {
		return out
	}
	signal := &pb.Signal{}
	manifest.Fill(p.Reader, slices.DeleteFunc(fields, func(f strict.Pair) bool { return strict.IsNull(f.Value) }), signal.ProtoReflect())
	signal.AttackId = cmp.Or(signal.GetAttackId(), "attack")
	signal.Seq = cmp.Or(signal.GetSeq(), uint64(n)+1)
	signal.Kind = cmp.Or(signal.GetKind(), pb.SignalKind_SIGNAL_KIND_START)
	out.Signal = signal
	return out
}

// verdicts are the words for the kinds of verdict.
func verdicts() []string {
	var out []string
	for n := int32(1); n < int32(len(pb.VerdictKind_name)); n++ {
		out = append(out, verdictWord(pb.VerdictKind(n)))
	}
	return out
}

func verdictWord(k pb.VerdictKind) string {
	return strings.ToLower(strings.TrimPrefix(k.String(), "VERDICT_KIND_"))
}

// Run judges each case on a rehearsal of its own. Its error says that the documents cannot be used.
func Run(cases []Case, begin func() (*api.Rehearsal, []*pb.FieldViolation, string)) ([]Result, error) {
	out := make([]Result, 0, len(cases))
	for i := range cases {
		r, wrong, text := begin()
		if len(wrong) > 0 {
			v := wrong[0]
			return nil, fmt.Errorf("cannot use the inventory: %s: %s: %s (%s), and %d more", v.GetDocument(), v.GetField(), v.GetProblem(), v.GetFix(), len(wrong)-1)
		}
		if text != "" {
			return nil, fmt.Errorf("cannot use the inventory: %s", text)
		}
		out = append(out, cases[i].run(r))
	}
	return out, nil
}

func (c *Case) run(r *api.Rehearsal) Result {
	var v *pb.Verdict
	var m *pb.Mitigation
	var wrong []string
	for _, s := range c.Steps {
		r.Pass(s.After)
		if s.Full != nil {
			if err := r.Fill(s.Full); err != nil {
				wrong = append(wrong, "full: "+err.Error())
			}
		}
		if s.Signal != nil {
			v, m = r.Judge(s.Source, s.Signal, s.Collateral)
		}
	}
	if m != nil {
		m = r.Mitigation(m.GetId()) // as it is now
	}
	out := Result{
		Mitigation: m, Now: r.Now(), Differences: wrong, Next: upstreamStep(m),
		Name: c.Name, Place: c.Place, Verdict: verdictWord(v.GetKind()), Code: v.GetCode(), Text: v.GetText(), Policy: m.GetPolicy(), Step: int(m.GetStep()), Rules: m.GetRules(),
	}
	e := &c.Expects
	differ := func(what, want, got string) {
		out.Differences = append(out.Differences, fmt.Sprintf("%s: expected %q, got %q", what, want, got))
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
	if e.rules {
		out.Differences = append(out.Differences, compareRules(e.Rules, out.Rules)...)
	}
	return out
}

// upstreamStep says when the next step of m would be taken, if that asks an upstream.
func upstreamStep(m *pb.Mitigation) string {
	if m.GetBlockedCode() != string(reason.LinkNotFull) {
		return ""
	}
	after := m.GetNextStep().AsTime().Sub(m.GetCreated().AsTime())
	return fmt.Sprintf("%s, from %s after the start on", m.GetBlocked(), reason.Span(after))
}

// compareRules says which rules are in one of the lists only. Rules that act on the same packets in the same way are the
// same, however they are written.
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

// Failed counts the results that differ from what was expected.
func Failed(results []Result) int {
	n := 0
	for _, r := range results {
		if len(r.Differences) > 0 {
			n++
		}
	}
	return n
}
