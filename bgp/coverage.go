package bgp

import (
	"net/netip"
	"slices"

	"github.com/gaissmai/bart"
)

// maxLinearScans is the number of linear searches after which pendingDestinations moves its list
// into the prefix table.
const mostScans = 64

// pendingDestinations is a multiset of the destination prefixes of announcements that have not been
// written yet. The withdrawal of a rule is delayed while its destination overlaps one of them: a
// replacement for a rule matches some of the same packets, so their destinations overlap.
//
// A new session adds all its rules and then removes them in the same order as they are written,
// which a plain list handles cheaply. Destinations are therefore kept in a list first, and are
// indexed after maxLinearScans searches. All prefixes must be valid and masked.
type coverage struct {
	table  bart.Table[int]
	listed []netip.Prefix // not yet in table; oldest first
	// scans counts the searches of unindexed since it was last empty.
	scans int
}

func (c *coverage) add(p netip.Prefix) {
	if len(c.listed) == 0 {
		c.listed, c.scans = nil, 0 // Release the memory of a list that was long.
	}
	c.listed = append(c.listed, p)
}

func (c *coverage) remove(p netip.Prefix) {
	if len(c.listed) > 0 && c.listed[0] == p {
		c.listed = c.listed[1:]
		return
	}
	if i := slices.Index(c.scan(), p); i >= 0 {
		c.listed = slices.Delete(c.listed, i, i+1)
	} else if n, _ := c.table.Get(p); n > 1 {
		c.table.Insert(p, n-1)
	} else {
		c.table.Delete(p)
	}
}

func (c *coverage) overlaps(p netip.Prefix) bool {
	return slices.ContainsFunc(c.scan(), p.Overlaps) || c.table.OverlapsPrefix(p)
}

// listForSearch counts one linear search and returns the list to search. After maxLinearScans
// searches it moves the list into the table and returns an empty list.
func (c *coverage) scan() []netip.Prefix {
	if c.scans++; c.scans > mostScans {
		c.index()
	}
	return c.listed
}

// buildIndex moves the unindexed destinations into the prefix table.
func (c *coverage) index() {
	for _, p := range c.listed {
		n, _ := c.table.Get(p)
		c.table.Insert(p, n+1)
	}
	c.listed, c.scans = nil, 0
}

func (c *coverage) clear() { *c = coverage{} }
