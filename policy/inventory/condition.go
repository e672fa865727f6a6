package inventory

import (
	"errors"
	"fmt"
	"strings"
	"unicode"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/cost"

	"github.com/tidegate/tidegate/policy/attack"
)

// Limits on a policy condition. Costs are in cel-go's units: one unit is roughly one evaluation
// step, and about ten steps run per microsecond. A condition that could exceed maxConditionCost on
// the largest signal is rejected when the policy is applied, and an evaluation that exceeds it is
// aborted.
const (
	maxConditionLength = 1000
	maxConditionCost   = 80_000
	// maxUnmeteredCost is the highest estimated cost at which a condition is evaluated without cost
	// tracking. For such cheap conditions, tracking would take longer than the evaluation.
	maxUnmeteredCost = 1000
)

// ConditionVariable describes a variable that a policy's CEL condition may use.
type ConditionVariable struct{ Name, Type, Meaning string }

// ConditionVariables returns the variables that a policy's CEL condition may use, in documentation
// order.
func ConditionVariables() []ConditionVariable {
	return []ConditionVariable{
		{"signal.source", "string", "the detector"},
		{"signal.kind", "string", "start or update"},
		{"signal.vector", "string", "the kind of attack"},
		{"signal.bps", "double", "bits per second"},
		{"signal.pps", "double", "packets per second"},
		{"signal.confidence", "double", "confidence of this signal, 0 to 1; 0 if not stated"},
		{"attack.confidence", "double", "combined confidence of all detectors that report the attack, weighted by trust"},
		{"attack.sources", "int", "number of detectors that currently report the attack"},
		{"attack.inseparable", "bool", "no rule can separate the attack from legitimate traffic"},
		{"signal.doubtful", "bool", "the traffic may be legitimate; such a signal matches only conditions that use this variable"},
		{"signal.family", "int", "4 or 6"},
		{"signal.targets", "list(string)", "the targets, as prefixes"},
		{"signal.addresses", "double", "total number of addresses in the targets"},
		{"signal.protocols", "list(int)", "IP protocol numbers, if the signal has any"},
		{"customer.id", "string", "id of the customer that owns the targets"},
		{"customer.name", "string", "the customer's name"},
		{"customer.within", "string", "id of the parent customer; empty if there is none"},
		{"customer.tags", "list(string)", "the customer's tags"},
		{"customer.active", "int", "active mitigations of the customer"},
	}
}

// Condition is a compiled CEL condition of a policy. It is safe for concurrent use.
type Condition struct{ program cel.Program }

// conditionSizeEstimator gives CEL's cost estimator the maximum sizes of the string and list
// variables.
type conditionSizeEstimator struct{}

// EstimateSize implements cost.Estimator.
func (conditionSizeEstimator) EstimateSize(node cost.AstNode) *cost.SizeEstimate {
	most := uint64(0)
	switch path := node.Path(); strings.Join(path, ".") {
	case "signal.targets":
		most = MaxTargets
	case "signal.targets.@items":
		most = 43 // longest IPv6 prefix in text form
	case "signal.protocols":
		most = attack.MaxProtocols
	case "customer.tags":
		most = maxTags
	case "customer.tags.@items", "customer.id", "customer.name", "customer.within", "signal.source", "signal.vector", "signal.kind":
		most = maxTextLength
	default:
		return nil
	}
	return &cost.SizeEstimate{Min: 0, Max: most}
}

// EstimateCallCost implements cost.Estimator. It returns nil, so that CEL uses its default
// estimates.
func (conditionSizeEstimator) EstimateCallCost(string, string, *cost.AstNode, []cost.AstNode) *cost.CallEstimate {
	return nil
}

// newConditionEnv returns the CEL environment for conditions, which has the standard functions and
// macros and the variables of ConditionVariables.
func newConditionEnv() (*cel.Env, error) {
	kinds := map[string]*cel.Type{
		"string": cel.StringType, "double": cel.DoubleType, "int": cel.IntType, "bool": cel.BoolType,
		"list(string)": cel.ListType(cel.StringType), "list(int)": cel.ListType(cel.IntType),
	}
	opts := []cel.EnvOption{cel.CrossTypeNumericComparisons(true)}
	for _, v := range ConditionVariables() {
		opts = append(opts, cel.Variable(v.Name, kinds[v.Type]))
	}
	return cel.NewEnv(opts...)
}

// CompileCondition compiles a CEL expression that must yield a bool within the cost limit. For
// syntax and type errors, the error message includes the line and column.
func CompileCondition(text string) (*Condition, error) {
	if len(text) > maxConditionLength {
		return nil, fmt.Errorf("the expression has %d bytes, but the maximum is %d", len(text), maxConditionLength)
	}
	env, err := newConditionEnv()
	if err != nil {
		return nil, err
	}
	ast, issues := env.Compile(text)
	if issues.Err() != nil {
		var messages []string
		for _, e := range issues.Errors() {
			messages = append(messages, fmt.Sprintf("line %d, column %d: %s", e.Location.Line(), e.Location.Column()+1, simplifyCompilerMessage(text, e.Location.Line(), e.Location.Column(), e.Message)))
		}
		return nil, errors.New(strings.Join(messages, "; "))
	}
	if out := ast.OutputType(); !out.IsExactType(cel.BoolType) {
		return nil, fmt.Errorf("the result has type %s, but must be true or false", out)
	}
	estimate, err := env.EstimateCost(ast, conditionSizeEstimator{})
	if err != nil {
		return nil, err
	}
	if estimate.Max > maxConditionCost {
		return nil, fmt.Errorf("the evaluation may cost %d steps on the largest signal, but the maximum is %d", estimate.Max, maxConditionCost)
	}
	options := []cel.ProgramOption{cel.EvalOptions(cel.OptOptimize)}
	if estimate.Max > maxUnmeteredCost {
		options = append(options, cel.CostLimit(maxConditionCost))
	}
	program, err := env.Program(ast, options...)
	if err != nil {
		return nil, err
	}
	return &Condition{program: program}, nil
}

// simplifyCompilerMessage rewrites a CEL compiler message about the given position in text, so that
// an operator can understand it without knowing CEL's internals.
func simplifyCompilerMessage(text string, line, column int, message string) string {
	// The list of expected tokens is too long to help.
	message, _, _ = strings.Cut(message, " expecting {")
	message = strings.Replace(message, "Syntax error: mismatched input '<EOF>'", "unexpected end of the expression", 1)
	// For an unknown qualified name such as signal.foo, the compiler reports only the first part,
	// so read the full name from the text.
	if parent, found := strings.CutPrefix(message, "undeclared reference to '"); found {
		lines, parent := strings.Split(text, "\n"), strings.TrimSuffix(parent, "'")
		inText := line >= 1 && line <= len(lines) && column >= 0
		if !inText || column > len(lines[line-1]) || !strings.HasPrefix(lines[line-1][column:], parent+".") {
			return message
		}
		name := lines[line-1][column:]
		if end := strings.IndexFunc(name, func(r rune) bool { return r != '.' && r != '_' && !unicode.IsLetter(r) && !unicode.IsDigit(r) }); end >= 0 {
			name = name[:end]
		}
		return "unknown variable " + name
	}
	if rest, found := strings.CutPrefix(message, "found no matching overload for '"); found {
		operator, operands, _ := strings.Cut(rest, "' applied to ")
		message = fmt.Sprintf("%s cannot be applied to %s", strings.Trim(operator, "_"), strings.Trim(operands, "'"))
		if strings.Contains(operands, "list(") {
			message += `; to test list membership, write for example "'gold' in customer.tags"`
		}
	}
	return message
}

// Holds evaluates the condition, and calls the function value to resolve each variable. It returns
// false and an error if the evaluation fails, for example because an index is out of range or the
// cost limit is exceeded. Callers must not treat an error as a match.
func (c *Condition) Holds(value func(name string) any) (bool, error) {
	out, _, err := c.program.Eval(variableResolver(value))
	if err != nil {
		return false, err
	}
	yes, ok := out.Value().(bool)
	if !ok {
		return false, fmt.Errorf("the result is %v, not true or false", out.Value())
	}
	return yes, nil
}

// variableResolver adapts a variable lookup function to cel.Activation.
type variableResolver func(name string) any

// Parent implements cel.Activation.
func (variableResolver) Parent() cel.Activation { return nil }

// ResolveName implements cel.Activation.
func (a variableResolver) ResolveName(name string) (any, bool) {
	v := a(name)
	return v, v != nil
}
