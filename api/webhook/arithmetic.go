package webhook

import (
	"strconv"
	"strings"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/common/types/traits"
	"cel.dev/cel-go/interpreter"
)

// mixedArithmeticOverloads declares the arithmetic operators for a double and an integer, as in
// item.gbps * 8. CEL treats every JSON number as a double and has no such operators, so the
// expression would otherwise pass the type check and then fail for every signal.
func mixedArithmeticOverloads() []cel.EnvOption {
	var out []cel.EnvOption
	for _, operator := range []string{operators.Add, operators.Subtract, operators.Multiply, operators.Divide} {
		out = append(out, cel.Function(operator,
			cel.Overload(operator+"double_int", []*cel.Type{cel.DoubleType, cel.IntType}, cel.DoubleType),
			cel.Overload(operator+"int_double", []*cel.Type{cel.IntType, cel.DoubleType}, cel.DoubleType)))
	}
	return out
}

// decorateArithmetic is a CEL decorator that replaces each binary arithmetic operator with a call
// to evalArithmetic.
func decorateArithmetic(i interpreter.Interpretable) (interpreter.Interpretable, error) {
	call, ok := i.(interpreter.InterpretableCall)
	if !ok || len(call.Args()) != 2 {
		return i, nil
	}
	switch operator := call.Function(); operator {
	case operators.Add, operators.Subtract, operators.Multiply, operators.Divide:
		return interpreter.NewCall(call.ID(), operator, call.OverloadID(), call.Args(), func(args ...ref.Val) ref.Val {
			return evalArithmetic(operator, args[0], args[1])
		}), nil
	}
	return i, nil
}

// evalArithmetic applies a CEL arithmetic operator to a and b, converting an integer to a double if
// the other operand is a double. Some senders encode numbers as strings, so it also converts
// numeric strings, except for +, which concatenates strings.
func evalArithmetic(operator string, a, b ref.Val) ref.Val {
	if operator != operators.Add {
		a, b = asNumber(a), asNumber(b)
	}
	switch {
	case a.Type() == types.DoubleType && b.Type() == types.IntType:
		b = b.ConvertToType(types.DoubleType)
	case a.Type() == types.IntType && b.Type() == types.DoubleType:
		a = a.ConvertToType(types.DoubleType)
	}
	switch operator {
	case operators.Add:
		if a, ok := a.(traits.Adder); ok {
			return a.Add(b)
		}
	case operators.Subtract:
		if a, ok := a.(traits.Subtractor); ok {
			return a.Subtract(b)
		}
	case operators.Multiply:
		if a, ok := a.(traits.Multiplier); ok {
			return a.Multiply(b)
		}
	case operators.Divide:
		if a, ok := a.(traits.Divider); ok {
			return a.Divide(b)
		}
	}
	return types.NoSuchOverloadErr()
}

// asNumber converts a numeric string to a double, and returns any other value unchanged.
func asNumber(v ref.Val) ref.Val {
	if text, ok := v.(types.String); ok {
		if n, err := strconv.ParseFloat(strings.TrimSpace(string(text)), 64); err == nil {
			return types.Double(n)
		}
	}
	return v
}
