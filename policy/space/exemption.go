package space

import (
	"cmp"
	"fmt"
	"net/netip"

	"github.com/tidegate/tidegate/policy/reason"
)

// ExemptList formats exemptions as a comma-separated list for a message, truncated as by
// reason.List.
func ExemptList(es []Exemption) string { return reason.List(es, Exemption.describe) }

// describe formats the exemption for a message, such as "203.0.113.4/30 (link of uni-a)".
func (e Exemption) describe() string {
	switch e.Kind {
	case ExemptLink:
		return fmt.Sprintf("%s (link of %s)", e.Prefix, e.Name)
	case ExemptBlock:
		return fmt.Sprintf("%s (protected block %s)", e.Prefix, e.Name)
	case ExemptNested:
		return fmt.Sprintf("%s (customer %s)", e.Prefix, e.Name)
	case ExemptBuiltIn:
		return fmt.Sprintf("%s (%s)", e.Prefix, e.Name)
	}
	return e.Prefix.String()
}

// CompareExemptions orders exemptions by prefix, then by kind, then by name. The more informative
// kinds come first: link, protected block, nested customer, built-in.
func CompareExemptions(a, b Exemption) int {
	return cmp.Or(a.Prefix.Compare(b.Prefix), cmp.Compare(a.Kind.sortRank(), b.Kind.sortRank()), cmp.Compare(a.Name, b.Name))
}

func (k ExemptionKind) sortRank() int {
	switch k {
	case ExemptLink:
		return 0
	case ExemptBlock:
		return 1
	case ExemptNested:
		return 2
	case ExemptBuiltIn:
		return 3
	}
	return 4
}

// ExemptionKind is the reason why a prefix is excluded from a mitigation.
type ExemptionKind string

// The kinds of exemption.
const (
	ExemptLink    ExemptionKind = "link"
	ExemptBlock   ExemptionKind = "protected-block"
	ExemptNested  ExemptionKind = "nested-customer"
	ExemptBuiltIn ExemptionKind = "built-in" // multicast, link-local, loopback, unspecified
)

// Exemption is a prefix that is excluded from a mitigation's rules, with the reason for the
// exclusion.
type Exemption struct {
	Prefix netip.Prefix
	Kind   ExemptionKind
	// Name is the name of the protected block, the customer or the built-in range, depending on
	// Kind.
	Name string
}
