package scrubber

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// rates returns the reported attack rate behind each diversion. An attack counts once, however many report it.
// Without a report a rate is 0 if the book is complete, and else left out.
func rates(st *policy.State, book *incident.Store, complete bool, now time.Time) []policy.DiversionRate {
	all := slices.Collect(st.Diversions())
	if len(all) == 0 {
		return nil
	}
	byCustomer := map[inventory.CustomerID][]*policy.Mitigation{}
	carried := map[policy.MitigationID][]*incident.SignalRecord{}
	for _, m := range all {
		byCustomer[m.Customer] = append(byCustomer[m.Customer], m)
	}
	for _, a := range book.Attacks(st, now) {
		for _, m := range carriers(st, a, byCustomer[a.Customer]) {
			carried[m.ID] = append(carried[m.ID], a)
		}
	}
	var out []policy.DiversionRate
	for _, m := range all {
		if len(carried[m.ID]) > 0 || complete || m.Phase != policy.Active {
			bits, _ := incident.Total(carried[m.ID])
			out = append(out, policy.DiversionRate{ID: m.ID, Rate: flowspec.BytesPerSecond(bits / 8)})
		}
	}
	return out
}

// carriers returns the one diverted mitigation that takes an attack to a scrubber, or else all in standby that would.
func carriers(st *policy.State, a *incident.SignalRecord, of []*policy.Mitigation) []*policy.Mitigation {
	if len(of) == 0 {
		return nil
	}
	known, _ := st.Attack(a.Source, a.ID)
	own, ok := st.Mitigation(known.Mitigation)
	discarded := ok && own.Announced() && own.Action.Kind == attack.Discard
	if discarded && own.Diversion.Scrubber == "" {
		return nil // a discard wins over a scrubber
	}
	if slices.Contains(of, own) && own.Diversion.Standby.Code == "" {
		return []*policy.Mitigation{own}
	}
	var standby []*policy.Mitigation
	for _, m := range of {
		switch {
		case m != own && !slices.ContainsFunc(a.Targets, func(t netip.Prefix) bool { return slices.ContainsFunc(m.Cut.Pieces, t.Overlaps) }):
		case m.Diversion.Standby.Code == "":
			return []*policy.Mitigation{m}
		default:
			standby = append(standby, m)
		}
	}
	return standby
}
