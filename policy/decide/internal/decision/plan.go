package decision

import (
	"fmt"
	"net/netip"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// Difference describes a document field whose value is changed by an apply.
type Difference struct {
	Document inventory.DocumentRef
	// Field is the field's name in document syntax, such as "approval_addresses" or
	// "quarantine.for".
	Field string
	// Was and Now are the values before and after the change, and are empty for an unset value. For
	// a list, each holds the entries that the other side lacks.
	Was, Now string
}

func (d Difference) String() string {
	return fmt.Sprintf("%s/%s %s: %s -> %s", d.Document.Kind, d.Document.Name, d.Field, orNone(d.Was), orNone(d.Now))
}

func orNone(s string) string {
	if s == "" {
		return "(none)"
	}
	return s
}

// Reset identifies a router whose BGP sessions an apply closes, on all nodes at once. The router
// holds none of the cluster's rules until the sessions are re-established.
type Reset struct {
	Router string
	// Why describes the change to the router's document that causes the reset.
	Why string
}

// Text returns the router's name and the reason for the reset.
func (r Reset) Text() string { return fmt.Sprintf("%s (%s)", r.Router, r.Why) }

// ApplyPlan describes the effect of an Request.
type ApplyPlan struct {
	Added, Changed, Removed, Unchanged []inventory.DocumentRef
	// Differences lists the changed fields of the added, changed and removed documents, up to
	// 1,000.
	Differences             []Difference
	LinksBefore, LinksAfter int
	LinksRemoved            []netip.Prefix
	// ProtectedRemoved holds the addresses of protected blocks that lose their protection, as a
	// minimal list of CIDRs.
	ProtectedRemoved []netip.Prefix
	// RemovalsToAllow is the value that Request.AllowRemovals must have: the number of removed
	// links, of block prefixes that are no longer fully protected, and of router groups that lose
	// their last router. It is 0 if no confirmation is required.
	RemovalsToAllow int
	// Narrowed lists the mitigations that the apply recomputes and changes, for example because
	// protection was added.
	Narrowed []record.MitigationID
	// Ended lists the mitigations that the apply ends, for example because no destination remains.
	Ended []record.MitigationID
	// GivesUp describes each way in which a mitigation lets more traffic through than before.
	GivesUp []string
	// Unenforced lists the active mitigations that no router receives after the change.
	Unenforced []record.MitigationID
	// Resets lists the routers whose BGP sessions are closed and reopened.
	Resets []Reset
	// GroupsGone lists the router groups whose last router is removed. Each counts toward
	// RemovalsToAllow.
	GroupsGone []string
	// Cautions holds warnings about changes that are valid but may not have the intended effect.
	Cautions []string
}
