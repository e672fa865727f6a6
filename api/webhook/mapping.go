package webhook

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/traits"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Limits of a mapping, and of what it makes.
const (
	maxExpression = 2000      // characters
	maxCost       = 100_000   // of one evaluation, in CEL's units
	maxEachCost   = 2_000_000 // of that of each, which looks at every signal
	maxDepth      = 32        // of an expression
	maxItems      = 20_000    // signals in one request
)

// The fields of a mapping. In an expression body is the whole request, and item what the signal is about: one of each, or
// the body again.
const (
	fieldAttackID    = "attack_id"
	fieldSeq         = "seq"
	fieldKind        = "kind"
	fieldTargets     = "targets"
	fieldVector      = "vector"
	fieldProtocols   = "protocols"
	fieldSourcePorts = "source_ports"
	fieldPorts       = "destination_ports"
	fieldLengths     = "packet_lengths"
	fieldSources     = "source_prefixes"
	fieldBits        = "bits_per_second"
	fieldPackets     = "packets_per_second"
	fieldConfidence  = "confidence"
	fieldDetected    = "detected_at"
	fieldDrill       = "drill"
	keyEach          = "each"

	fieldSignatures      = "signatures"
	fieldBaselineBits    = "baseline_bits_per_second"
	fieldBaselinePackets = "baseline_packets_per_second"
	fieldInseparable     = "inseparable"
	fieldExplanation     = "explanation"
)

// fields are those that a mapping may have.
func fields() []string {
	return []string{
		fieldAttackID, fieldSeq, fieldKind, fieldTargets, fieldVector, fieldProtocols, fieldSourcePorts, fieldPorts, fieldLengths,
		fieldSources, fieldBits, fieldPackets, fieldConfidence, fieldDetected, fieldDrill,
		fieldSignatures, fieldBaselineBits, fieldBaselinePackets, fieldInseparable, fieldExplanation,
	}
}

// mapping turns a body into signals.
type mapping struct {
	kind    Kind
	each    cel.Program // nil: the body is one thing
	of      map[string]cel.Program
	vectors map[attack.Vector]attack.VectorInfo // those that there are
}

// thing is what becomes one signal.
type thing struct {
	// forms are the signal, as it should be reported first, and otherwise; see judge.
	forms     []*pb.Signal
	malformed *pb.Verdict // nil: it could be read
	caution   string      // what could not be read and was not needed; empty: nothing
}

// expressions returns those of a webhook, with what its kind adds.
func expressions(c Hook) (each string, of map[string]string) {
	if c.Kind != Alertmanager {
		return c.Each, c.Map
	}
	of = map[string]string{
		fieldTargets: "item.labels.target",
		fieldVector:  "item.labels.vector",
		fieldBits:    `item.annotations.?bits_per_second.orValue("0")`,
		fieldPackets: `item.annotations.?packets_per_second.orValue("0")`,
	}
	maps.Copy(of, c.Map)
	return "", of
}

// checkMapping says what is wrong with the expressions of a webhook.
func checkMapping(c Hook) []Problem {
	var out []Problem
	known := fields()
	for _, key := range slices.Sorted(maps.Keys(c.Map)) {
		switch {
		case !slices.Contains(known, key):
			out = append(out, Problem{"map." + key, "unknown key; known here: " + strings.Join(known, ", ")})
		case c.Kind == Alertmanager && (key == fieldAttackID || key == fieldSeq || key == fieldKind):
			out = append(out, Problem{"map." + key, "an alert's own fingerprint, times and status are used for it"})
		}
	}
	if c.Kind == Alertmanager && c.Each != "" {
		out = append(out, Problem{keyEach, "an Alertmanager's alerts are the signals"})
	}
	if c.Kind == JSON {
		for _, key := range []string{fieldAttackID, fieldTargets, fieldVector} {
			if c.Map[key] == "" {
				out = append(out, Problem{"map." + key, "is missing; write a CEL expression, e.g. item." + key})
			}
		}
	}
	if len(out) > 0 {
		return out
	}
	_, out = compile(c)
	return out
}

func newMapping(c Hook) (*mapping, error) {
	m, problems := compile(c)
	if len(problems) > 0 {
		return nil, errors.New(problems[0].Key + ": " + problems[0].Text)
	}
	return m, nil
}

func compile(c Hook) (*mapping, []Problem) {
	env, err := cel.NewEnv(append(mixedNumbers(),
		cel.Variable("body", cel.DynType), cel.Variable("item", cel.DynType), cel.OptionalTypes(),
		cel.ParserExpressionSizeLimit(maxExpression), cel.ParserRecursionLimit(maxDepth),
	)...)
	if err != nil {
		return nil, []Problem{{"map", err.Error()}}
	}
	m := &mapping{kind: c.Kind, of: map[string]cel.Program{}, vectors: map[attack.Vector]attack.VectorInfo{}}
	for _, v := range attack.Vectors() {
		m.vectors[v.Name] = v
	}
	var problems []Problem
	add := func(key, text string, cost uint64) cel.Program {
		p, err := program(env, text, cost)
		if err != nil {
			problems = append(problems, Problem{key, err.Error()})
		}
		return p
	}
	each, of := expressions(c)
	if each != "" {
		m.each = add(keyEach, each, maxEachCost)
	}
	for _, key := range slices.Sorted(maps.Keys(of)) {
		m.of[key] = add("map."+key, of[key], maxCost)
	}
	return m, problems
}

func program(env *cel.Env, text string, cost uint64) (cel.Program, error) {
	ast, issues := env.Compile(text)
	if err := issues.Err(); err != nil {
		return nil, fmt.Errorf("%q is not a CEL expression: %s", spelling.Short(text), firstLine(err.Error()))
	}
	p, err := env.Program(ast, cel.CostLimit(cost), cel.InterruptCheckFrequency(1000), cel.CustomDecorator(computeMixed))
	if err != nil {
		return nil, fmt.Errorf("%q cannot be used: %s", spelling.Short(text), firstLine(err.Error()))
	}
	return p, nil
}

// read turns a body, received or signed at a time, into things. The error is a status: then nothing of it is a signal.
func (m *mapping) read(ctx context.Context, data []byte, at time.Time) ([]thing, error) {
	body, err := parseBody(data)
	if err != nil {
		return nil, malformed("body", "it is not JSON: "+err.Error(), "post one JSON object")
	}
	items, err := m.items(ctx, body)
	if err != nil {
		return nil, err
	}
	if len(items) > maxItems {
		return nil, malformed(keyEach, fmt.Sprintf("there are more than %d signals in it", maxItems), "post them in several parts")
	}
	out := make([]thing, len(items))
	for i, item := range items {
		r := &reading{ctx: ctx, m: m, vars: map[string]any{"body": body, "item": item}}
		if m.kind == Alertmanager {
			out[i] = r.alert(item, at)
		} else {
			out[i] = r.generic(at)
		}
	}
	if m.kind == Alertmanager && len(out) > 0 {
		out[0].caution = strings.TrimPrefix(out[0].caution+truncated(body), "; ")
	}
	return out, nil
}

// items are what becomes a signal each.
func (m *mapping) items(ctx context.Context, body any) ([]any, error) {
	if m.kind == Alertmanager {
		return alerts(body)
	}
	if m.each == nil {
		if list, ok := body.([]any); ok {
			return list, nil
		}
		return []any{body}, nil
	}
	v, _, err := m.each.ContextEval(ctx, map[string]any{"body": body, "item": body})
	if err != nil {
		return nil, malformed(keyEach, noValue(err), "post what the mapping expects")
	}
	list, ok := v.(traits.Lister)
	if !ok {
		return []any{v}, nil // one thing is sent without its list by some
	}
	var out []any
	for it := list.Iterator(); it.HasNext() == types.True && len(out) <= maxItems; {
		out = append(out, it.Next())
	}
	return out, nil
}

func malformed(field, problem, fix string) error { return api.Malformed(field, problem, fix).Err() }

// outdated reports whether a verdict says that the number of a signal was below that of one before, or the same with
// another body.
func outdated(v *pb.Verdict) bool {
	return v.GetCode() == codeStale || v.GetCode() == codeSeqConflict
}

// noValue says why an expression has no value for what was posted.
func noValue(err error) string {
	text := firstLine(err.Error())
	if strings.HasPrefix(text, "no such overload") {
		return "the mapping computes with a value of another type, such as a text for a number"
	}
	return text
}

func firstLine(s string) string {
	s, _, _ = strings.Cut(s, "\n")
	return s
}

// isWhole reports whether f is a number without decimals that a uint64 holds exactly.
func isWhole(f float64) bool { return f >= 0 && f < 1<<53 && f == math.Trunc(f) }
