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
	"github.com/tidegate/tidegate/policy/record"
)

// diversionRates returns the reported attack rate of each diversion to a scrubber. An attack counts
// once, even if several detectors report it. The argument complete is true if the store has had
// time to receive all current attacks. An active diversion without reports then has the rate 0, and
// is otherwise omitted.
func diversionRates(st *policy.State, incidents *incident.Store, complete bool, now time.Time) []record.DiversionRate {
	all := slices.Collect(st.Diversions())
	if len(all) == 0 {
		return nil
	}
	byCustomer := map[inventory.CustomerID][]*record.Mitigation{}
	carried := map[record.MitigationID][]*incident.SignalRecord{}
	for _, m := range all {
		byCustomer[m.Customer] = append(byCustomer[m.Customer], m)
	}
	for _, a := range incidents.Attacks(st, now) {
		for _, m := range divertingMitigations(st, a, byCustomer[a.Customer]) {
			carried[m.ID] = append(carried[m.ID], a)
		}
	}
	var out []record.DiversionRate
	for _, m := range all {
		if len(carried[m.ID]) > 0 || complete || m.Phase != record.Active {
			bits, _ := incident.TotalRate(carried[m.ID])
			out = append(out, record.DiversionRate{ID: m.ID, Rate: flowspec.BytesPerSecond(bits / 8)})
		}
	}
	return out
}

// divertingMitigations returns the one mitigation among the candidates that diverts the given
// attack to a scrubber. If there is none, it returns all standby mitigations that would divert the
// attack.
func divertingMitigations(st *policy.State, a *incident.SignalRecord, candidates []*record.Mitigation) []*record.Mitigation {
	if len(candidates) == 0 {
		return nil
	}
	known, _ := st.Attack(a.Source, a.ID)
	own, ok := st.Mitigation(known.Mitigation)
	discarded := ok && own.Announced() && own.Action.Kind == attack.Discard
	if discarded && own.Diversion.Scrubber == "" {
		return nil // A discard rule takes precedence over a diversion.
	}
	if slices.Contains(candidates, own) && own.Diversion.Standby.Code == "" {
		return []*record.Mitigation{own}
	}
	var standby []*record.Mitigation
	for _, m := range candidates {
		switch {
		case m != own && !slices.ContainsFunc(a.Targets, func(t netip.Prefix) bool { return slices.ContainsFunc(m.Cut.Pieces, t.Overlaps) }):
		case m.Diversion.Standby.Code == "":
			return []*record.Mitigation{m}
		default:
			standby = append(standby, m)
		}
	}
	return standby
}
