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

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These limits apply to a mapping's expressions and to their results.
const (
	maxExpression = 2000 // characters
	// maxCost limits the cost of one evaluation, in CEL cost units.
	maxCost = 100_000
	// maxEachCost limits the cost of the "each" expression, which selects the items of a body and
	// so visits all of them.
	maxEachCost = 2_000_000
	maxDepth    = 32     // nesting depth of an expression
	maxItems    = 20_000 // signals in one request
)

// These are the keys of a mapping. A key's CEL expression can use two variables: "body" is the
// whole request body, and "item" is the element that the signal describes. If there is no list of
// elements, "item" is the body itself.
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

// mappingFields returns the signal fields that a mapping may define.
func mappingFields() []string {
	return []string{
		fieldAttackID, fieldSeq, fieldKind, fieldTargets, fieldVector, fieldProtocols, fieldSourcePorts, fieldPorts, fieldLengths,
		fieldSources, fieldBits, fieldPackets, fieldConfidence, fieldDetected, fieldDrill,
		fieldSignatures, fieldBaselineBits, fieldBaselinePackets, fieldInseparable, fieldExplanation,
	}
}

// mapping holds the compiled CEL expressions that convert a request body into signals.
type mapping struct {
	kind     Kind
	each     cel.Program // nil without an "each" expression
	programs map[string]cel.Program
	vectors  map[attack.Vector]attack.VectorInfo // known vectors by name
}

// mappedSignal is the result of mapping one item of a request body to a signal.
type mappedSignal struct {
	// attempts holds the versions of the signal to submit, in order. A later version is submitted
	// only if the previous one is rejected as outdated (see reportBatch).
	attempts []*pb.Signal
	// malformed is the verdict for an item that could not be converted, wholly or in part. It is
	// nil otherwise.
	malformed *pb.Verdict
	// caution describes the optional values that could not be read. It is empty if there are none.
	caution string
}

// hookExpressions returns the "each" expression and the field expressions of a webhook, including
// the defaults for Alertmanager.
func hookExpressions(c Hook) (each string, of map[string]string) {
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

// checkMapping validates the keys and expressions of a webhook's mapping and returns the problems.
func checkMapping(c Hook) []Problem {
	var out []Problem
	known := mappingFields()
	for _, key := range slices.Sorted(maps.Keys(c.Map)) {
		switch {
		case !slices.Contains(known, key):
			out = append(out, Problem{"map." + key, "unknown key; valid keys: " + strings.Join(known, ", ")})
		case c.Kind == Alertmanager && (key == fieldAttackID || key == fieldSeq || key == fieldKind):
			out = append(out,
				Problem{"map." + key, "cannot be set for Alertmanager: it is derived from the alert's fingerprint, times and status"})
		}
	}
	if c.Kind == Alertmanager && c.Each != "" {
		out = append(out, Problem{keyEach, "cannot be set for Alertmanager: each alert becomes one signal"})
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
	_, out = compileMapping(c)
	return out
}

func newMapping(c Hook) (*mapping, error) {
	m, problems := compileMapping(c)
	if len(problems) > 0 {
		return nil, errors.New(problems[0].Key + ": " + problems[0].Text)
	}
	return m, nil
}

func compileMapping(c Hook) (*mapping, []Problem) {
	env, err := cel.NewEnv(append(mixedArithmeticOverloads(),
		cel.Variable("body", cel.DynType), cel.Variable("item", cel.DynType), cel.OptionalTypes(),
		cel.ParserExpressionSizeLimit(maxExpression), cel.ParserRecursionLimit(maxDepth),
	)...)
	if err != nil {
		return nil, []Problem{{"map", err.Error()}}
	}
	m := &mapping{kind: c.Kind, programs: map[string]cel.Program{}, vectors: map[attack.Vector]attack.VectorInfo{}}
	for _, v := range attack.Vectors() {
		m.vectors[v.Name] = v
	}
	var problems []Problem
	add := func(key, text string, cost uint64) cel.Program {
		p, err := compileExpression(env, text, cost)
		if err != nil {
			problems = append(problems, Problem{key, err.Error()})
		}
		return p
	}
	each, of := hookExpressions(c)
	if each != "" {
		m.each = add(keyEach, each, maxEachCost)
	}
	for _, key := range slices.Sorted(maps.Keys(of)) {
		m.programs[key] = add("map."+key, of[key], maxCost)
	}
	return m, problems
}

func compileExpression(env *cel.Env, text string, cost uint64) (cel.Program, error) {
	ast, issues := env.Compile(text)
	if err := issues.Err(); err != nil {
		return nil, fmt.Errorf("%q is not a CEL expression: %s", spelling.Short(text), firstLine(err.Error()))
	}
	p, err := env.Program(ast, cel.CostLimit(cost), cel.InterruptCheckFrequency(1000), cel.CustomDecorator(decorateArithmetic))
	if err != nil {
		return nil, fmt.Errorf("%q cannot be used: %s", spelling.Short(text), firstLine(err.Error()))
	}
	return p, nil
}

// mapBody converts a request body into signals. The argument at is the time when the request was
// received or signed. An error is a gRPC status, and means that the whole body is rejected.
func (m *mapping) mapBody(ctx context.Context, data []byte, at time.Time) ([]mappedSignal, error) {
	body, err := parseBody(data)
	if err != nil {
		return nil, malformedError("body", "it is not JSON: "+err.Error(), "post one JSON object")
	}
	items, err := m.extractItems(ctx, body)
	if err != nil {
		return nil, err
	}
	if len(items) > maxItems {
		return nil, malformedError(keyEach, fmt.Sprintf("the body has more than %d signals", maxItems), "split the signals across several requests")
	}
	out := make([]mappedSignal, len(items))
	for i, item := range items {
		r := &signalBuilder{ctx: ctx, m: m, vars: map[string]any{"body": body, "item": item}}
		if m.kind == Alertmanager {
			out[i] = r.buildFromAlert(item, at)
		} else {
			out[i] = r.buildFromJSON(at)
		}
	}
	if m.kind == Alertmanager && len(out) > 0 {
		out[0].caution = strings.TrimPrefix(out[0].caution+truncationWarning(body), "; ")
	}
	return out, nil
}

// extractItems returns the elements of body that each become one signal.
func (m *mapping) extractItems(ctx context.Context, body any) ([]any, error) {
	if m.kind == Alertmanager {
		return extractAlerts(body)
	}
	if m.each == nil {
		if list, ok := body.([]any); ok {
			return list, nil
		}
		return []any{body}, nil
	}
	v, _, err := m.each.ContextEval(ctx, map[string]any{"body": body, "item": body})
	if err != nil {
		return nil, malformedError(keyEach, describeEvalError(err), "send a body that matches the webhook's mapping")
	}
	list, ok := v.(traits.Lister)
	if !ok {
		return []any{v}, nil // Some senders omit the list around a single item.
	}
	var out []any
	for it := list.Iterator(); it.HasNext() == types.True && len(out) <= maxItems; {
		out = append(out, it.Next())
	}
	return out, nil
}

func malformedError(field, problem, fix string) error {
	return apierror.Malformed(field, problem, fix).Err()
}

// isStaleSequenceVerdict reports whether a verdict rejects a signal because of its sequence number. The number
// is either lower than an earlier one, or equal to that of a signal with different content.
func isStaleSequenceVerdict(v *pb.Verdict) bool {
	return v.GetCode() == codeStale || v.GetCode() == codeSeqConflict
}

// describeEvalError returns a one-line explanation of why a CEL expression failed for the posted
// body.
func describeEvalError(err error) string {
	text := firstLine(err.Error())
	if strings.HasPrefix(text, "no such overload") {
		return "a value has the wrong type for the mapping's expression, such as a string instead of a number"
	}
	return text
}

func firstLine(s string) string {
	s, _, _ = strings.Cut(s, "\n")
	return s
}

// isWholeNumber reports whether f is a non-negative integer below 2^53, which converts to uint64
// exactly.
func isWholeNumber(f float64) bool { return f >= 0 && f < 1<<53 && f == math.Trunc(f) }
