package attack

import (
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// MaxProposed is the maximum number of matches in a proposal. Matching all sources except a dozen
// networks requires about 100 prefixes.
const MaxProposed = 128

// Proposal is a set of matches with one action that a detector proposes although it may drop
// legitimate traffic. It includes the detector's estimate of the outcome.
type Proposal struct {
	Matches []flowspec.Match `level:"5"` // matches without a destination
	// LimitBitsPerSecond is the total rate that all matches may pass on all routers together. If it
	// is 0, the matched traffic is discarded.
	LimitBitsPerSecond float64 `level:"5"`
	// IngressRouters is the number of routers at which the traffic enters, or 0 if it is not
	// stated.
	IngressRouters int `level:"5"`
	// DeliveredWith and DeliveredWithout are the fractions, from 0 to 1, of the customer's
	// legitimate traffic that arrive with and without the rules.
	DeliveredWith    float64 `level:"5"`
	DeliveredWithout float64 `level:"5"`
	// LegitimateShare is the fraction, from 0 to 1, of the most affected legitimate service that
	// the rules drop.
	LegitimateShare float64 `level:"5"`
	// Separable is true if the matches cover none of the customer's normal (baseline) traffic. They
	// are then rate-limited instead of discarded only because their senders may be legitimate.
	Separable bool `level:"6"`
	// Shares divides the limit among the destinations. If it is empty, the limit is divided by
	// their number of addresses.
	Shares []LimitShare `level:"6"`
	// MayBeLegitimate is true if the senders behave like a flash crowd or a bulk transfer. No
	// provider is then asked for a blackhole.
	MayBeLegitimate bool `level:"6"`
}

// MaxLimitShares is the maximum number of shares in a proposal. It is twice the default maximum
// number of destinations of a mitigation.
const MaxLimitShares = 64

// LimitShare is the fraction of a rate limit that the traffic to one prefix needs.
type LimitShare struct {
	Prefix netip.Prefix `level:"6"`
	Share  float64      `level:"6"` // 0 to 1
}

// Helps reports whether more legitimate traffic arrives with the rules than without them.
func (p *Proposal) Helps() bool { return p.DeliveredWith > p.DeliveredWithout }

// MatchLimit returns the maximum number of matches that may result from splitting the given
// matches, either to fit routers or to exclude a customer's services. The limit is normally
// MaxVariants. It is twice MaxProposed if there are so many matches or source prefixes that they
// must come from a Proposal.
func MatchLimit(matches []flowspec.Match) int {
	sources := 0
	for _, m := range matches {
		if _, ok := m.Source(); ok {
			sources++
		}
	}
	if len(matches) > MaxVariants || sources > MaxSignatures {
		return 2 * MaxProposed
	}
	return MaxVariants
}

// MeasuresOutcome reports whether the detector has measured how much legitimate traffic its rules
// drop, which is the case for a proposal and for clean signatures.
func (s *Signal) MeasuresOutcome() bool { return s.Proposal != nil || s.HasCleanSignatures() }

// HasSeparableLimit reports whether the signal is not doubtful and proposes a rate limit whose
// matches cover no baseline traffic. Policies select such a signal like one with clean signatures.
func (s *Signal) HasSeparableLimit() bool {
	return s.Proposal != nil && s.Proposal.Separable && !s.Doubtful
}
