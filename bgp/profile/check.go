package profile

import (
	"fmt"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Code identifies the kind of a Finding. The values are stable.
type Code string

// The codes of findings.
const (
	CodeInvalid     Code = "rule_invalid"          // rejected by Rule.Validate
	CodeFamily      Code = "family_unsupported"    // address family not supported
	CodeComponent   Code = "component_unsupported" // component ignored or misinterpreted
	CodeCombination Code = "combination"           // components not supported together
	CodeValues      Code = "values_unsupported"    // component values not supported
	CodeSize        Code = "rule_too_long"         // match too long for the router
	CodeUnsafe      Code = "encoding_unsafe"       // rejected by flowspec.CheckSafe
	CodeAction      Code = "action_unsupported"    // action ignored or misinterpreted
	CodePrice       Code = "price_above_table"     // one rule exceeds the usable table
	// Profile is untested, and the operator has not accepted that.
	CodeUntested Code = "profile_untested"
	CodeRules    Code = "rules_above_budget"   // more rules than Budget.RulesStop
	CodeEntries  Code = "entries_above_budget" // more entries than Budget.EntriesStop
)

// A Finding is one reason why a rule is rejected for a router. Text describes the problem in one
// sentence, and Fix suggests a remedy.
type Finding struct {
	Code      Code
	Component flowspec.ComponentType // 0 if not specific to one component
	Text      string
	Fix       string
	// Splits is true if Profile.Split may resolve the finding by replacing the rule with several
	// rules.
	Splits bool
	Basis  Basis
	Source Source
}

// Error returns the text and the fix, so that a Finding can be used as an error.
func (f Finding) Error() string {
	if f.Fix == "" {
		return f.Text
	}
	return f.Text + "; " + f.Fix
}

// Check returns the reasons why the router would ignore or approximate r. An empty result means
// that, as far as the profile knows, the router enforces r exactly. For a CarriesOnly profile it
// means that the router stores and propagates r unchanged.
func (p *Profile) Check(r flowspec.Rule) []Finding {
	if err := r.Validate(); err != nil {
		return []Finding{{Code: CodeInvalid, Text: err.Error()}}
	}
	if !p.HasFamily(r.Match.Family) {
		return []Finding{{Code: CodeFamily, Text: fmt.Sprintf("%s takes no rules for %s", p.Name, r.Match.Family), Fix: "announce it to other routers"}}
	}
	var out []Finding
	for i := range r.Match.Components {
		out = append(out, p.checkComponent(r.Match, r.Match.Components[i])...)
	}
	out = append(out, p.checkCombinations(r.Match)...)
	out = append(out, p.checkWholeMatch(r.Match)...)
	if len(out) == 0 {
		if err := flowspec.CheckSafe(r.Match); err != nil {
			out = append(out, Finding{Code: CodeUnsafe, Text: err.Error(), Splits: true, Basis: Measured, Source: safeSubsetSource()})
		}
	}
	for _, a := range r.Actions {
		out = append(out, p.checkAction(a, r.Match.Family)...)
	}
	if stop := usableLimit(p.Limits.MaxEntries); len(out) == 0 && stop > 0 {
		if price := p.Price(r); price.Entries > stop {
			out = append(out, Finding{
				Code: CodePrice,
				Text: fmt.Sprintf("the rule costs %d %s on %s, whose table may hold %d", price.Entries, price.Unit, p.Name, stop),
				Fix:  "leave out a range, or take a cheaper one", Basis: Published, Source: p.Limits.MaxEntriesSource,
			})
		}
	}
	return out
}

// unsupportedFinding returns a Finding for a feature that s marks as unsupported. The argument
// subject is the condition or action that the finding's text quotes.
func (p *Profile) unsupportedFinding(code Code, t flowspec.ComponentType, s Support, subject, fix string, splits bool) Finding {
	return Finding{
		Code: code, Component: t, Fix: fix, Splits: splits, Basis: s.Basis, Source: s.Source,
		Text: fmt.Sprintf("%q: %s %s", subject, p.Name, s.Instead),
	}
}

func (p *Profile) checkComponent(m flowspec.Match, c flowspec.Component) []Finding {
	s := p.Component(m.Family, c.Type)
	if !s.OK {
		fix, splits := "leave the condition out, or announce the rule to other routers", false
		if c.Type == flowspec.Port && p.canSplitPort(m.Family) {
			fix, splits = "split it into one rule for the source port and one for the destination port", true
		}
		return []Finding{p.unsupportedFinding(CodeComponent, c.Type, s.Support, c.String(), fix, splits)}
	}
	switch excluded := p.checkExcludedForms(m.Family, c); {
	case len(excluded) > 0:
		return excluded
	case s.OneValue && !isOneValue(c):
		s.Instead = "takes a single value here, neither a list nor a range"
		return []Finding{p.unsupportedFinding(CodeValues, c.Type, s.Support, c.String(), "split it into one rule for each value", true)}
	case c.Type.IsBitmask():
		return p.checkMask(s, c)
	}
	return nil
}

// isOneValue reports whether c consists of a single equality test.
func isOneValue(c flowspec.Component) bool { return len(c.Ops) == 1 && c.Ops[0].Flags == flowspec.EQ }

// checkMask checks a bitmask component against the router's limits. It examines the value/mask
// (TCAM) entries to which the component expands, and not the operators with which it is written.
func (p *Profile) checkMask(s ComponentSupport, c flowspec.Component) []Finding {
	list := maskEntries(c)
	for _, e := range list {
		if s.Bits != 0 && e.mask&^s.Bits != 0 {
			s.Instead = fmt.Sprintf("does not know the bits 0x%x", e.mask&^s.Bits)
			return []Finding{p.unsupportedFinding(CodeValues, c.Type, s.Support, c.String(), "leave these bits out", false)}
		}
		if s.NoNot && e.value != e.mask {
			s.Instead = "can ask for bits that are set, not for bits that are clear"
			return []Finding{p.unsupportedFinding(CodeValues, c.Type, s.Support, c.String(), "ask for bits that are set", false)}
		}
	}
	if s.OneMask && len(list) != 1 {
		s.Instead = "takes one value under one mask here, no alternatives"
		return []Finding{p.unsupportedFinding(CodeValues, c.Type, s.Support, c.String(), "split it into one rule for each alternative", true)}
	}
	return nil
}

func (p *Profile) checkCombinations(m flowspec.Match) []Finding {
	var out []Finding
	for _, c := range p.NotTogether {
		a, hasA := m.Component(c.A)
		b, hasB := m.Component(c.B)
		if hasA && hasB {
			basis, fix := Published, "split it into rules for the source port and for the destination port"
			if c.A != flowspec.Port {
				basis, fix = Assumed, "leave one of the two out"
			}
			out = append(out, Finding{
				Code: CodeCombination, Component: c.A, Splits: c.A == flowspec.Port && p.canSplitPort(m.Family), Basis: basis, Source: c.Source,
				Text: fmt.Sprintf("%q and %q: %s does not take both in one rule", a.String(), b.String(), p.Name),
				Fix:  fix,
			})
		}
	}
	return out
}

// canSplitPort reports whether the router matches both source and destination ports, so that a
// "port" component can be replaced by them.
func (p *Profile) canSplitPort(f flowspec.Family) bool {
	return p.Component(f, flowspec.SourcePort).OK && p.Component(f, flowspec.DestinationPort).OK
}

func (p *Profile) checkAction(a flowspec.Action, f flowspec.Family) []Finding {
	var out []Finding
	for _, ability := range Needs(a) {
		s := p.Action(ability)
		in := s.In(f)
		if in.OK {
			continue
		}
		fix := "choose another action for this router"
		if s.Encoding != "" {
			fix = "choose another action for this router, which knows only " + s.Encoding
		}
		out = append(out, p.unsupportedFinding(CodeAction, 0, in, ability.String(), fix, false))
	}
	return out
}

// Admit reports whether a router with this profile may be used. If the profile is untested and
// acceptUntested is false, it returns false and a Finding that explains why. See "Tested and
// untested" in the package documentation.
func (p *Profile) Admit(acceptUntested bool) (Finding, bool) {
	if _, ok := p.Tested(); ok || acceptUntested {
		return Finding{}, true
	}
	return Finding{
		Code: CodeUntested,
		Text: fmt.Sprintf("profile %q is untested: its capabilities are taken from documentation or assumed, and no test run is recorded",
			p.Name),
		Fix: "set accept_untested: true, or apply with --accept-untested; then measure the router with tidegate router qualify",
	}, false
}
