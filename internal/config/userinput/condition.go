package userinput

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/spelling"
)

// CheckConditions returns a *spelling.Error for the first condition of m that matches more than its
// author may have meant, such as "dport !=53|!=443", which holds for every port. It returns nil if
// there is none.
func CheckConditions(m flowspec.Match) error {
	for _, c := range m.Components {
		if c.Type.IsPrefix() {
			continue
		}
		negates := !c.Type.IsBitmask() && slices.ContainsFunc(c.Ops, isNotEqual)
		all := withAllPartsRequired(c, negates)
		switch {
		case negates && c.Type == flowspec.Port:
			return &spelling.Error{
				Problem: fmt.Sprintf("%q is ambiguous: it holds if either port fits, so it spares no service", c),
				Fix:     fmt.Sprintf(`to spare these ports, write "s%[1]s d%[1]s"; to match every port, omit the condition`, all),
			}
		case !hasAlternatives(c) || matchOf(m.Family, all).Empty():
			// The condition has no second reading.
		case isAlwaysTrue(m.Family, c) && !isAlwaysTrue(m.Family, all):
			return &spelling.Error{
				Problem: fmt.Sprintf("%q is ambiguous: | means OR, so it holds for every value", c),
				Fix:     fmt.Sprintf("to require all parts, write %q; to match every value, omit the condition", all),
			}
		case negates && len(c.Ops) > 1 && isNotEqual(c.Ops[0]) && !slices.ContainsFunc(c.Ops[1:], isNotPlainValue):
			first := flowspec.Component{Type: c.Type, Ops: c.Ops[:1]}
			return &spelling.Error{
				Problem: fmt.Sprintf("%q is ambiguous: != applies only to the first value", c),
				Fix:     fmt.Sprintf("to exclude all values, write %q; to exclude only the first, write %q", all, first),
			}
		}
	}
	return nil
}

// comparison selects the bits of a numeric operator that say how it compares.
const comparison = flowspec.LT | flowspec.GT | flowspec.EQ

func isNotEqual(op flowspec.Op) bool { return op.Flags&comparison == flowspec.LT|flowspec.GT }

// isNotPlainValue reports whether op is anything but a single value that is joined with OR.
func isNotPlainValue(op flowspec.Op) bool { return op.Flags&(comparison|flowspec.And) != flowspec.EQ }

// hasAlternatives reports whether c joins any of its parts with OR.
func hasAlternatives(c flowspec.Component) bool {
	return len(c.Ops) > 1 && slices.ContainsFunc(c.Ops[1:], func(op flowspec.Op) bool { return op.Flags&flowspec.And == 0 })
}

// isAlwaysTrue reports whether c matches every packet that has its field.
func isAlwaysTrue(family flowspec.Family, c flowspec.Component) bool {
	anyValue := flowspec.Component{Type: c.Type, Ops: []flowspec.Op{{Flags: flowspec.GT | flowspec.EQ}}}
	if c.Type.IsBitmask() {
		// Any bit is either set or clear. This one exists in TCP flags and in fragment flags.
		const bit = flowspec.IsFragment
		anyValue.Ops = []flowspec.Op{{Value: bit}, {Flags: flowspec.Not, Value: bit}}
	}
	return matchOf(family, anyValue).Inside(matchOf(family, c))
}

// withAllPartsRequired returns a copy of c in which every OR is replaced by AND. If negate is true,
// it also excludes the values that c lists.
func withAllPartsRequired(c flowspec.Component, negate bool) flowspec.Component {
	c.Ops = slices.Clone(c.Ops)
	for i := range c.Ops {
		op := &c.Ops[i]
		if negate && op.Flags&comparison == flowspec.EQ {
			op.Flags ^= comparison
		}
		if i > 0 {
			op.Flags |= flowspec.And
		}
	}
	return c
}

func matchOf(family flowspec.Family, c flowspec.Component) flowspec.Match {
	return flowspec.Match{Family: family, Components: []flowspec.Component{c}}
}
