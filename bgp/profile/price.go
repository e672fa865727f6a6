package profile

import (
	"fmt"
	"math"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/format"
)

// Price is the cost of a rule in a router's table.
type Price struct {
	Entries int    // number of table entries
	Unit    string // kind of entry, e.g. "TCAM entries"
	// Parts explains the price. The field Entries is the product of the parts' factors.
	Parts []Part
}

// A Part is the factor by which one component multiplies the price of a rule.
type Part struct {
	Component flowspec.ComponentType // 0 for the rule as a whole
	Factor    int
	Why       string // one-sentence explanation
	Basis     Basis
	Source    Source
}

// A costModel describes how a router stores rules in its table.
type costModel uint8

const (
	modelRoutes costModel = iota + 1 // one route per rule in a daemon's RIB
	// modelTernary is a TCAM, in which a rule costs the product of the numbers of entries that its
	// components need.
	modelTernary
	modelNft // nftables rules that use sets
	// modelMessage counts the octets of the single UPDATE in which a router propagates the rules.
	modelMessage
)

// unit returns the name of the model's entries, in the plural.
func (m costModel) unit() string {
	switch m {
	case modelRoutes:
		return "routes"
	case modelTernary:
		return "TCAM entries"
	case modelNft:
		return "filter rules"
	case modelMessage:
		return "octets of an UPDATE"
	}
	return "entries"
}

// fragmentFactor is the number of TCAM entries that each fragment condition used on the only router
// for which measurements exist.
const fragmentFactor = 2

// Price returns the cost of r on the router. On routers with a TCAM, a rule needs an entry for each
// combination of its components' entries. A range needs one entry per prefix that it decomposes
// into (15 for length >= 257), a flag list needs one per mask, and a fragment condition needs two
// per mask.
//
// Lists are priced as written, because routers program them that way: ports 162|163 cost two
// entries, and 162-163 costs one. Actions cost no entries. The match should be valid. A component
// that matches no value counts as one entry.
func (p *Profile) Price(r flowspec.Rule) Price {
	out := Price{Entries: 1, Unit: p.costModel.unit()}
	add := func(part Part) {
		out.Parts = append(out.Parts, part)
		if part.Factor > 0 && out.Entries > math.MaxInt32/part.Factor {
			out.Entries = math.MaxInt32 // saturate; larger than any table
			return
		}
		out.Entries *= part.Factor
	}
	switch p.costModel {
	case modelRoutes:
		add(Part{
			Factor: 1, Why: "a rule is one route in the daemon's table, regardless of its conditions",
			Basis: Published, Source: rfc8955Source("4"),
		})
	case modelMessage:
		b, err := flowspec.AppendComponents(nil, r.Match)
		if err != nil {
			b = make([]byte, flowspec.MaxNLRILength)
		}
		add(Part{Factor: 2 + len(b), Why: "the rule's size in octets, including its length field", Basis: Published, Source: rfc8955Source("4")})
	case modelNft:
		for i := range r.Match.Components {
			add(nftPriceFactor(r.Match.Components[i]))
		}
	case modelTernary:
		for i := range r.Match.Components {
			add(p.ternaryPriceFactor(r.Match.Components[i]))
		}
	}
	return out
}

// ternaryPriceFactor returns the factor by which one component multiplies the number of TCAM
// entries of a rule.
func (p *Profile) ternaryPriceFactor(c flowspec.Component) Part {
	part := Part{Component: c.Type, Factor: 1, Basis: p.priceBasis(), Source: ncs5500TestsSource("Verification of the resource used with complex rules")}
	switch {
	case c.Type.IsPrefix():
		part.Why = "an address prefix is one entry"
	case c.Type == flowspec.Fragment:
		n := max(1, len(maskEntries(c)))
		part.Factor = n * fragmentFactor
		part.Why = fmt.Sprintf("%s, and each uses %d entries", format.Plural(n, "combination")+" of fragment bits", fragmentFactor)
	case c.Type == flowspec.TCPFlags:
		part.Factor = max(1, len(maskEntries(c)))
		part.Why = format.Plural(part.Factor, "combination") + " of flags, an entry each"
	case c.Type == flowspec.Port:
		n := max(1, len(numericEntries(c)))
		part.Factor = 2 * n
		part.Basis = Assumed
		part.Source = rfc8955Source("4.2.2.4")
		part.Why = fmt.Sprintf("%s, for the source port and again for the destination port", format.Plural(n, "prefix"))
	default:
		part.Factor = max(1, len(numericEntries(c)))
		part.Why = fmt.Sprintf("the values are %s of %d bits", format.Plural(part.Factor, "prefix"), fieldBits(c.Type))
	}
	return part
}

// priceBasis returns the Basis of the TCAM cost model for this router. The model is published only
// for the NCS 5500.
func (p *Profile) priceBasis() Basis {
	if p.Base() == nameNCS5500 {
		return Published
	}
	return Assumed
}

func nftPriceFactor(c flowspec.Component) Part {
	if c.Type == flowspec.Port {
		return Part{
			Component: c.Type, Factor: 2, Why: "either port: one rule for the source port, one for the destination port",
			Basis: Assumed, Source: nftManual("TCP HEADER EXPRESSION"),
		}
	}
	return Part{
		Component: c.Type, Factor: 1, Why: "a list of values is one lookup in an interval set",
		Basis: Assumed, Source: nftManual("SETS"),
	}
}
