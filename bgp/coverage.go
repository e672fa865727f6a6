package bgp

import (
	"net/netip"
	"slices"

	"github.com/gaissmai/bart"
)

// maxLinearScans is the number of linear searches after which pendingDestinations moves its list
// into the prefix table.
const maxLinearScans = 64

// pendingDestinations is a multiset of the destination prefixes of announcements that have not been
// written yet. The withdrawal of a rule is delayed while its destination overlaps one of these
// prefixes, because the pending announcement may be the rule's replacement.
//
// A new session adds all its rules and then removes them in the same order as they are written,
// which a plain list handles cheaply. Destinations are therefore kept in a list first, and are
// indexed after maxLinearScans searches. All prefixes must be valid and masked.
type pendingDestinations struct {
	table     bart.Table[int]
	unindexed []netip.Prefix // not yet in table; oldest first
	// scans counts the linear searches of the list unindexed since that list was last empty.
	scans int
}

func (c *pendingDestinations) add(p netip.Prefix) {
	if len(c.unindexed) == 0 {
		c.unindexed, c.scans = nil, 0 // Release the memory of a list that was long.
	}
	c.unindexed = append(c.unindexed, p)
}

func (c *pendingDestinations) remove(p netip.Prefix) {
	if len(c.unindexed) > 0 && c.unindexed[0] == p {
		c.unindexed = c.unindexed[1:]
		return
	}
	if i := slices.Index(c.prefixesForLinearSearch(), p); i >= 0 {
		c.unindexed = slices.Delete(c.unindexed, i, i+1)
	} else if n, _ := c.table.Get(p); n > 1 {
		c.table.Insert(p, n-1)
	} else {
		c.table.Delete(p)
	}
}

func (c *pendingDestinations) overlaps(p netip.Prefix) bool {
	return slices.ContainsFunc(c.prefixesForLinearSearch(), p.Overlaps) || c.table.OverlapsPrefix(p)
}

// prefixesForLinearSearch counts one linear search and returns the unindexed prefixes for the caller
// to search. After maxLinearScans searches it moves them into the prefix table and returns an empty
// list.
func (c *pendingDestinations) prefixesForLinearSearch() []netip.Prefix {
	c.scans++
	if c.scans > maxLinearScans {
		c.buildIndex()
	}
	return c.unindexed
}

// buildIndex moves the unindexed destinations into the prefix table.
func (c *pendingDestinations) buildIndex() {
	for _, p := range c.unindexed {
		n, _ := c.table.Get(p)
		c.table.Insert(p, n+1)
	}
	c.unindexed, c.scans = nil, 0
}

func (c *pendingDestinations) clear() { *c = pendingDestinations{} }
