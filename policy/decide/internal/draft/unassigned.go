package draft

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// This file holds the conditions for rules toward unassigned addresses. Such an address may be a link
// that the inventory lacks, so it needs the setting mitigate_unassigned and evidence that it is
// silent (policy.Entry.Outbound). The mitigations have the customer record.UnassignedID, and are
// otherwise like those of customers.

const (
	// outboundFreshness is the age up to which a check permits new rules. It spans several checks,
	// so that one slow query refuses nothing.
	outboundFreshness = 30 * time.Second
	// OutboundGrace is how long running rules outlast the evidence. It covers the restart of a
	// collector, which then needs a minute of flows.
	OutboundGrace = 3 * time.Minute
)

// refuseUnassigned returns a refusal for unassigned targets. It ends with the remedy that needs no
// rule of ours.
func refuseUnassigned(targets []netip.Prefix, problem string) reason.Reason {
	return reason.TargetUnassigned.Textf("%s is unassigned space, %s"+format.OptionsSeparator+
		"if the addresses are in use, add them to a Customer or ProtectedBlock document; "+
		"to have the provider filter a flood, run tidegate upstream request", space.List(targets), problem)
}

// unassignedCustomer is the counterpart of CustomerOf for targets in unassigned space.
func unassignedCustomer(s *policy.State, targets []netip.Prefix, sg *inventory.Safeguards) (*inventory.Customer, reason.Reason) {
	if len(s.MitigableUnassignedIn(targets)) == 0 {
		return nil, refuseUnassigned(targets, "where rules need mitigate_unassigned: true in the Network document")
	}
	for _, t := range targets {
		if r := checkTargetWidth(t, sg); r.Code != "" {
			return nil, r
		}
	}
	placeholder, _ := s.CustomerOrUnassigned(record.UnassignedID)
	return placeholder, reason.Reason{}
}

// restrictToUnassigned is the counterpart of ExcludeProtectedSpace for unassigned space.
func restrictToUnassigned(s *policy.State, targets []netip.Prefix) record.Cut {
	cut := record.Cut{Pieces: s.MitigableUnassignedIn(targets)}
	for _, t := range targets {
		cut.Exempt = append(cut.Exempt, s.ProtectedOverlapping(t)...)
		if official, owner, owned := s.Owner(t); owned {
			cut.Exempt = append(cut.Exempt, space.Exemption{Prefix: official, Kind: space.ExemptNested, Name: string(owner.ID)})
		}
		for official, id := range s.OfficialInside(t) {
			cut.Exempt = append(cut.Exempt, space.Exemption{Prefix: official, Kind: space.ExemptNested, Name: string(id)})
		}
	}
	cut.Exempt = space.SortedSet(cut.Exempt, space.CompareExemptions)
	return cut
}

// checkUnassignedAction refuses a blackhole in unassigned space, because it would cut off an unknown
// link completely, and with it the traffic by which that link could be noticed.
func (p *Draft) checkUnassignedAction() reason.Reason {
	if p.Customer.ID == record.UnassignedID && p.Action.RouteKind() != wanted.FlowSpec {
		return refuseUnassigned(p.Targets, "which is never blackholed; use a FlowSpec rule")
	}
	return reason.Reason{}
}

// OutboundCheckProblem returns the reason why e does not show that the destinations are silent, or "" if it
// does. A lack of data is tolerated for the duration grace, but a sender never is.
func OutboundCheckProblem(destinations []netip.Prefix, e policy.Entry, grace time.Duration) string {
	check := e.Outbound
	if check == nil {
		return "this node has not checked the outbound flows yet; try again in a few seconds"
	}
	for _, sender := range check.Senders {
		if slices.ContainsFunc(destinations, sender.Network.Overlaps) {
			return fmt.Sprintf("flows show traffic from %s, so %s is in use", sender.Address, sender.Network)
		}
	}
	age := e.At.Sub(check.At)
	gap, hasGap := check.Gaps[space.FamilyOfFirst(destinations)]
	switch {
	case age > outboundFreshness+grace:
		return fmt.Sprintf("the last check of the outbound flows is %s old; check that the flow store responds", age.Round(time.Second))
	case hasGap && gap.For >= grace:
		return gap.Problem
	case grace == 0 && !space.Covered(destinations, check.Checked):
		return "the outbound flows have not been checked for these addresses yet; try again in a few seconds"
	}
	return ""
}

// CheckUnassignedIsUnused returns d, or a refusal if d would bring rules to unassigned addresses that
// are not known to be silent. It examines the changes, so that it covers every kind of request.
func CheckUnassignedIsUnused(s *policy.State, d decision.Decision, e policy.Entry) decision.Decision {
	for _, change := range d.Changes {
		put, ok := change.(*policy.PutMitigation)
		if !ok || put.Mitigation.Customer != record.UnassignedID {
			continue
		}
		m := put.Mitigation
		if old, known := s.Mitigation(m.ID); known {
			approved := old.Phase == record.Pending && m.Phase == record.Active
			if !approved && TargetsWithin(m.Cut.Pieces, old.Cut.Pieces) {
				continue
			}
		}
		if problem := OutboundCheckProblem(m.Cut.Pieces, e, 0); problem != "" {
			return decision.Refuse(refuseUnassigned(m.Targets, "where rules need outbound flows that show no traffic from it, but "+problem))
		}
	}
	return d
}
