package collector

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/internal/lib/format"
)

// maxRoutersInText is the number of routers that an error names, chosen to fit on one line.
const maxRoutersInText = 5

// standing is the main criterion of the order in which a Pool queries collectors. Lower is better.
type standing int

const (
	sound standing = iota
	impaired
	// A divided collector lacks a router that exports to another candidate. If all are divided, the
	// operator's choice stands.
	dividedConfigured
	dividedAttached
	recentlyFailed
)

// candidate is a collector that may answer a query.
type candidate struct {
	store    *Store
	standing standing
	lacks    int // number of routers that only other candidates have
}

// candidates returns the collectors that may answer a query, in order of preference. It always includes
// those in the config file. The error explains why another was left out.
func (p *Pool) candidates(withAttached bool) (all []candidate, leftOut error) {
	stores := p.configured
	if withAttached {
		var attached []*Store
		attached, leftOut = p.substitutes()
		stores = slices.Concat(stores, attached)
	}
	ids := idsOf(stores)
	for i, store := range stores {
		hasFault, lacks := p.cfg.Assess(ids[i], ids)
		c := candidate{store: store, lacks: len(lacks)}
		switch {
		case p.failedRecently(store):
			c.standing = recentlyFailed
		case c.lacks > 0 && store.offeredBy == "":
			c.standing = dividedConfigured
		case c.lacks > 0:
			c.standing = dividedAttached
		case hasFault:
			c.standing = impaired
		}
		all = append(all, c)
	}
	slices.SortStableFunc(all, func(a, b candidate) int {
		if a.standing == dividedAttached && b.standing == dividedAttached {
			return cmp.Compare(a.lacks, b.lacks)
		}
		return cmp.Compare(a.standing, b.standing)
	})
	return all, leftOut
}

// substitutes returns the attached collectors that can stand in for those in the config file. One that
// lacks any of their routers cannot, because it would understate attacks. The error names the first
// such collector.
func (p *Pool) substitutes() (stores []*Store, leftOut error) {
	configured := idsOf(p.configured)
	for _, s := range p.trustedAttached() {
		// A collector that works at its URL need not be asked twice.
		duplicate := slices.ContainsFunc(p.configured, func(c *Store) bool { return c.id() == s.id() && !p.failedRecently(c) })
		if duplicate {
			continue
		}
		if _, lacks := p.cfg.Assess(s.id(), configured); len(lacks) == 0 {
			stores = append(stores, s)
		} else if leftOut == nil {
			leftOut = fmt.Errorf("collector %s cannot stand in, because it lacks the flows from %s", s.name(), format.ListAtMost(lacks, maxRoutersInText))
		}
	}
	return stores, leftOut
}

// routersMissingAt returns the routers that export to another trusted collector, but not to s.
func (p *Pool) routersMissingAt(s *Store) []string {
	_, lacks := p.cfg.Assess(s.id(), idsOf(slices.Concat(p.configured, p.trustedAttached())))
	return lacks
}

// trustedAttached returns the attached collectors that may answer queries.
func (p *Pool) trustedAttached() []*Store {
	if p.cfg.Trusts == nil {
		return nil
	}
	p.mu.Lock()
	attached := slices.Clone(p.attached)
	p.mu.Unlock()
	return slices.DeleteFunc(attached, func(s *Store) bool { return !p.cfg.Trusts(s.id()) })
}

func idsOf(stores []*Store) (ids []string) {
	for _, s := range stores {
		ids = append(ids, s.id())
	}
	return ids
}
