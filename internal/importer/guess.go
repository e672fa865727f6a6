package importer

import (
	"fmt"
	"net/netip"
	"slices"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Guess names a kind of interpretation that the source does not settle. An import that nobody
// reviews must not guess, unless the user has accepted that kind of guess by its name.
type Guess string

// These are the kinds of guess. AllGuesses describes them.
const (
	ContinuedRows   Guess = "continued-rows"
	HostBits        Guess = "host-bits"
	SmallLinks      Guess = "small-links"
	SmallOfficial   Guess = "small-official"
	Nesting         Guess = "nesting"
	SharedNames     Guess = "shared-names"
	LargestCapacity Guess = "largest-capacity"
	SkippedValues   Guess = "skipped-values"
	Removals        Guess = "removals"
	// Unmapped is a guess about a whole column or sheet. It cannot be accepted, because that would
	// also cover the columns that are added later. The user maps or ignores the column instead.
	Unmapped Guess = ""
)

// GuessMeaning describes the assumption that the user confirms by accepting a kind of guess.
type GuessMeaning struct {
	Guess   Guess
	Meaning string
}

// AllGuesses returns the kinds of guess that a user can accept.
func AllGuesses() []GuessMeaning {
	return []GuessMeaning{
		{ContinuedRows, "a row without a customer belongs to the customer above it"},
		{HostBits, "a prefix with host bits, such as 192.0.2.7/24, means its whole network"},
		{SmallLinks, "a subnet that looks like a link is one, although the source does not say so"},
		{SmallOfficial, "a /29 or /64 among the prefixes is an official prefix, not a link"},
		{Nesting, "a customer whose prefixes lie inside another's is nested in it"},
		{SharedNames, "customers with the same name and different IDs are different customers"},
		{LargestCapacity, "of several capacities of one customer, the largest counts"},
		{SkippedValues, "a contact, capacity, interface or caption that cannot be read is left out"},
		{Removals, "an official prefix that has left the source is removed"},
	}
}

type guess struct {
	Finding
	kind Guess
	// prefix is the subnet that a guess of the kind SmallLinks or SmallOfficial is about.
	prefix netip.Prefix
}

// Guessf records a guess about a location in the source. The guess is also a warning.
func (c *Collection) Guessf(kind Guess, place, format string, args ...any) {
	c.Warnf(place, format, args...)
	// The limit applies to each kind, so that accepted guesses cannot crowd out the others.
	if c.guessCounts[kind] < MaxWarnings {
		c.guessCounts[kind]++
		c.guesses = append(c.guesses, guess{Finding: Finding{place, fmt.Sprintf(format, args...)}, kind: kind})
	}
}

// GuessPrefixf records the guess that p is a link (SmallLinks) or an official prefix
// (SmallOfficial). It needs no acceptance if the existing documents already say the same.
func (c *Collection) GuessPrefixf(kind Guess, p netip.Prefix, place, format string, args ...any) {
	c.Warnf(place, format, args...)
	if !c.LimitReached() {
		c.guesses = append(c.guesses, guess{Finding{place, fmt.Sprintf(format, args...)}, kind, p.Masked()})
	}
}

// RefuseGuesses turns the guesses of c into errors, except for the accepted kinds and those that
// the existing documents (the argument known) confirm. Call it after Documents.
func (c *Collection) RefuseGuesses(accepted []Guess, known []*pb.Document) {
	protected := ProtectedAddresses(known, func(*pb.ProtectedBlock) bool { return true })
	official := map[netip.Prefix]bool{}
	for _, d := range known {
		for _, p := range parsePrefixes(d.GetCustomer().GetOfficial()) {
			official[p] = true
		}
	}
	refused := map[Finding]bool{}
	for _, g := range c.guesses {
		switch {
		case g.kind == Unmapped:
			c.Errorf(g.Place, "%s", g.Text)
		case slices.Contains(accepted, g.kind),
			g.kind == SmallLinks && protected.ContainsPrefix(g.prefix),
			g.kind == SmallOfficial && official[g.prefix]:
			continue
		default:
			c.Errorf(g.Place, "%s; if this is right, add --accept %s", g.Text, g.kind)
		}
		refused[g.Finding] = true
	}
	c.Doubts = slices.DeleteFunc(c.Doubts, func(f Finding) bool { return refused[f] })
}
