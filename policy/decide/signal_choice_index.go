package decide

import (
	"iter"
	"math"
	"slices"

	"github.com/tidegate/tidegate/policy/inventory"
)

// policyIndex indexes the policies for one vector. Each policy is filed under its narrowest
// selector (customers, else tags, else detectors), and within that by its minimum rate.
type policyIndex struct {
	byCustomer   map[inventory.CustomerID]rateBands
	byTag        map[string]rateBands
	bySource     map[string]rateBands
	unrestricted rateBands
	all          []*compiledPolicy // in evaluation order
}

// rateBands groups policies by their minimum rate, in ascending order.
type rateBands []rateBand

// rateBand holds, in evaluation order, the policies whose minimum rate is at least 2^band bits per
// second and less than twice that. Band 0 also holds those without a minimum.
type rateBand struct {
	band int
	list []*compiledPolicy
}

func newPolicyIndex() *policyIndex {
	return &policyIndex{byCustomer: map[inventory.CustomerID]rateBands{}, byTag: map[string]rateBands{}, bySource: map[string]rateBands{}}
}

// add adds a policy to the index. Policies must be added in evaluation order.
func (r *policyIndex) add(c *compiledPolicy) {
	r.all = append(r.all, c)
	switch {
	case len(c.Customers) > 0:
		addUnderKeys(r.byCustomer, c.Customers, c)
	case len(c.Tags) > 0:
		addUnderKeys(r.byTag, c.Tags, c)
	case len(c.Sources) > 0:
		addUnderKeys(r.bySource, c.Sources, c)
	default:
		r.unrestricted = r.unrestricted.insert(c)
	}
}

func addUnderKeys[K comparable](m map[K]rateBands, keys []K, c *compiledPolicy) {
	for i, k := range keys {
		if !slices.Contains(keys[:i], k) {
			m[k] = m[k].insert(c)
		}
	}
}

// rateBandOf returns the base-2 logarithm of a rate in bits per second, rounded down. It returns 0
// for rates below 1.
func rateBandOf(bps float64) int {
	if !(bps >= 1) {
		return 0
	}
	return math.Ilogb(bps)
}

func (l rateBands) insert(c *compiledPolicy) rateBands {
	band := rateBandOf(float64(c.MinRate) * 8)
	i, found := slices.BinarySearchFunc(l, band, func(x rateBand, b int) int { return x.band - b })
	if !found {
		l = slices.Insert(l, i, rateBand{band: band})
	}
	l[i].list = append(l[i].list, c)
	return l
}

// candidatesFor yields, in evaluation order, the policies that may select the signal: those whose
// indexed selector matches, and whose minimum rate is in the signal's rate band or a lower one.
func (r *policyIndex) candidatesFor(sig *reportedAttack, c *inventory.Customer) iter.Seq[*compiledPolicy] {
	return func(yield func(*compiledPolicy) bool) {
		var stack [8][]*compiledPolicy
		heads, band := stack[:0], rateBandOf(sig.BitsPerSecond)
		add := func(l rateBands) {
			for i := range l {
				if l[i].band > band {
					return
				}
				heads = append(heads, l[i].list)
			}
		}
		add(r.unrestricted)
		add(r.byCustomer[c.ID])
		add(r.bySource[sig.Source])
		if len(r.byTag) > 0 {
			for _, t := range c.Tags {
				add(r.byTag[t])
			}
		}
		for last := -1; ; {
			next := -1
			for i, h := range heads {
				if len(h) > 0 && (next < 0 || h[0].rank < heads[next][0].rank) {
					next = i
				}
			}
			if next < 0 {
				return
			}
			cand := heads[next][0]
			heads[next] = heads[next][1:]
			if cand.rank == last { // The policy is indexed under several of the customer's tags.
				continue
			}
			last = cand.rank
			if !yield(cand) {
				return
			}
		}
	}
}
