//go:build slow

package controller

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// alterMitigations returns a fault that calls change on a copy of each mitigation that an entry
// stores, and substitutes the copy if change returns true.
func alterMitigations(change func(*record.Mitigation) bool) func(*codec.Envelope) bool {
	return func(e *codec.Envelope) (changed bool) {
		for _, it := range e.Items {
			for i, c := range it.Changes {
				put, ok := c.(*policy.PutMitigation)
				if !ok {
					continue
				}
				m := *put.Mitigation
				if change(&m) {
					it.Changes[i], changed = &policy.PutMitigation{Mitigation: &m}, true
				}
			}
		}
		return changed
	}
}

// alterDocuments returns a fault that replaces each document in an entry with the result of change,
// unless that is nil.
func alterDocuments(change func(inventory.Document) inventory.Document) func(*codec.Envelope) bool {
	return func(e *codec.Envelope) (changed bool) {
		for _, it := range e.Items {
			for i, c := range it.Changes {
				if put, ok := c.(*policy.PutDocument); ok {
					if d := change(put.Document); d != nil {
						it.Changes[i], changed = &policy.PutDocument{Document: d}, true
					}
				}
			}
		}
		return changed
	}
}

// rewrite calls change on a copy of each rule of m, and stores the copies in m.
func rewrite(m *record.Mitigation, change func(*flowspec.Rule)) {
	m.Rules = slices.Clone(m.Rules)
	for i := range m.Rules {
		m.Rules[i].Actions = slices.Clone(m.Rules[i].Actions)
		change(&m.Rules[i])
	}
}

// widen makes every destination one bit wider.
func widen(m *record.Mitigation) {
	m.Cut.Pieces = slices.Clone(m.Cut.Pieces)
	for i, p := range m.Cut.Pieces {
		m.Cut.Pieces[i] = netip.PrefixFrom(p.Addr(), max(0, p.Bits()-1)).Masked()
	}
	rewrite(m, func(r *flowspec.Rule) {
		p, _ := r.Match.Destination()
		rest := flowspec.Match{Family: r.Match.Family, Components: slices.DeleteFunc(slices.Clone(r.Match.Components), func(c flowspec.Component) bool {
			return c.Type == flowspec.DestinationPrefix
		})}
		if wide, err := rest.WithDestination(netip.PrefixFrom(p.Addr(), max(0, p.Bits()-1)).Masked()); err == nil {
			r.Match = wide
		}
	})
}

// reviveWithdrawn returns a fault that restores each withdrawn mitigation in the next entry.
func reviveWithdrawn() func(*codec.Envelope) bool {
	alive := map[record.MitigationID]*record.Mitigation{}
	var back []policy.Change
	return func(e *codec.Envelope) bool {
		changed := len(back) > 0
		if changed {
			e.Items = append(e.Items, codec.Item{By: "node/leader", Changes: back})
			back = nil
		}
		for _, it := range e.Items {
			for _, c := range it.Changes {
				switch c := c.(type) {
				case *policy.PutMitigation:
					alive[c.Mitigation.ID] = c.Mitigation
				case *policy.EndMitigation:
					if m := alive[c.ID]; m != nil && c.Cause == record.EndWithdrawn {
						back = append(back, &policy.PutMitigation{Mitigation: m})
					}
				}
			}
		}
		return changed
	}
}

// TestPropertyWorldFaults injects one fault at a time into the simulation and checks that the
// expected invariant detects it. An invariant that cannot fail would prove nothing.
func TestPropertyWorldFaults(t *testing.T) {
	// Each row names a fault, the invariant that must report it, and where it is injected; see the
	// type faults.
	for _, row := range []struct {
		name, invariant string
		fault           faults
	}{
		{"a new link does not narrow mitigations", "nothing protected is acted on", faults{entry: func(e *codec.Envelope) bool {
			if !slices.ContainsFunc(e.Items, func(it codec.Item) bool {
				return slices.ContainsFunc(it.Changes, func(c policy.Change) bool { _, ok := c.(*policy.PutDocument); return ok })
			}) {
				return false
			}
			return withoutChanges(func(c policy.Change) bool {
				put, narrowed := c.(*policy.PutMitigation)
				return narrowed && len(put.Mitigation.History) > 0 || isEnd(record.EndNothingLeft)(c)
			})(e)
		}}},
		{"narrowing after an apply drops a rule", "a re-cut does no less than before", faults{entry: alterMitigations(func(m *record.Mitigation) bool {
			n := len(m.History)
			if n == 0 || m.History[n-1].What != record.EventNarrowed || m.History[n-1].Code != reason.Applied || len(m.Rules) < 2 {
				return false
			}
			m.Rules = m.Rules[1:]
			return true
		})}},
		{"narrowing after an apply gives each destination the whole rate", "a re-cut does no less than before", faults{entry: alterMitigations(func(m *record.Mitigation) bool {
			n := len(m.History)
			if n == 0 || m.History[n-1].What != record.EventNarrowed || m.History[n-1].Code != reason.Applied || len(m.Rules) < 2 || m.Action.Kind != attack.RateLimit {
				return false
			}
			rewrite(m, func(r *flowspec.Rule) { r.Actions = []flowspec.Action{flowspec.RateLimit(m.Action.Rate)} })
			return true
		})}},
		{"redirects and sources are not revalidated", "nothing protected is aimed at", faults{entry: withoutChanges(isEnd(record.EndNothingLeft))}},
		{"links are not stored", "nothing protected is acted on", faults{entry: alterDocuments(func(d inventory.Document) inventory.Document {
			if c, ok := d.(*inventory.Customer); ok && len(c.Links) > 0 {
				cp := *c
				cp.Links = nil
				return &cp
			}
			return nil
		})}},
		{"a destination is two bits too wide", "packets to protected space pass", faults{entry: alterMitigations(func(m *record.Mitigation) bool {
			widen(m)
			widen(m)
			return true
		})}},
		{"a destination is one bit too wide", "nothing is acted on but the customer's own official prefixes", faults{entry: alterMitigations(func(m *record.Mitigation) bool {
			widen(m)
			return true
		})}},
		{"services are not stored", "allowed services pass", faults{entry: alterDocuments(func(d inventory.Document) inventory.Document {
			if c, ok := d.(*inventory.Customer); ok && len(c.Services) > 0 {
				cp := *c
				cp.Services = nil
				return &cp
			}
			return nil
		})}},
		{"link plans are not stored", "customers that moved are not cut off", faults{latest: true, entry: withoutChanges(func(c policy.Change) bool {
			_, ok := c.(*policy.PutLinkPlan)
			return ok
		})}},
		{"a freeze is not stored", "what is held back does not start", faults{entry: withoutChanges(func(c policy.Change) bool {
			_, ok := c.(*policy.PutFreeze)
			return ok
		})}},
		{"a quarantine is not stored", "what is held back does not start", faults{entry: withoutChanges(func(c policy.Change) bool {
			_, ok := c.(*policy.PutQuarantine)
			return ok
		})}},
		{"the operator share is ignored", "a share is kept for operators", faults{entry: alterDocuments(func(d inventory.Document) inventory.Document {
			if s, ok := d.(*inventory.Safeguards); ok && s.OperatorShare > 0 {
				cp := *s
				cp.OperatorShare = 0
				return &cp
			}
			return nil
		})}},
		{"a rule without an action", "rules are what routers survive", faults{entry: alterMitigations(func(m *record.Mitigation) bool {
			rewrite(m, func(r *flowspec.Rule) { r.Actions = nil })
			return m.Action.Kind != attack.RTBH
		})}},
		{"a rate that grows when it is shared", "a total rate is not exceeded", faults{entry: alterMitigations(func(m *record.Mitigation) bool {
			rewrite(m, func(r *flowspec.Rule) {
				for i := range r.Actions {
					r.Actions[i].Rate *= 1.5
				}
			})
			return true
		})}},
		{"a rule goes missing", "every rule has a live owner, and the reverse", faults{set: func(s *wanted.Set) { s.Routes = s.Routes[min(1, len(s.Routes)):] }}},
		{"the wrong owner's action", "every rule has a live owner, and the reverse", faults{set: func(s *wanted.Set) {
			if len(s.Routes) > 0 {
				r := *s.Routes[0]
				r.Rule.Actions = []flowspec.Action{flowspec.Mark(63)}
				s.Routes = append([]*wanted.Route{&r}, s.Routes[1:]...)
			}
		}}},
		{"quotas are not stored", "budgets are kept", faults{entry: alterDocuments(func(d inventory.Document) inventory.Document {
			switch d := d.(type) {
			case *inventory.Customer:
				cp := *d
				cp.MaxMitigations = 0
				return &cp
			case *inventory.Safeguards:
				cp := *d
				cp.MaxMitigations = 1000
				return &cp
			}
			return nil
		})}},
		{"router limits are too high", "router budgets are kept", faults{entry: alterDocuments(func(d inventory.Document) inventory.Document {
			if r, ok := d.(*inventory.Router); ok {
				cp := *r
				cp.MaxPrefix *= 100
				return &cp
			}
			return nil
		})}},
		{"a further cause widens", "nothing gets wider", faults{entry: alterMitigations(func(m *record.Mitigation) bool {
			if len(m.History) > 0 {
				widen(m)
			}
			return len(m.History) > 0
		})}},
		{"rules change without a step", "a pulsing attack does not flap", faults{entry: alterMitigations(func(m *record.Mitigation) bool {
			if len(m.History) == 0 || len(m.Rules) < 2 {
				return false
			}
			m.Rules = m.Rules[1:]
			return true
		})}},
		{"a hold-down time is cut short", "a pulsing attack does not flap", faults{entry: alterMitigations(func(m *record.Mitigation) bool {
			if m.Phase != record.Ending {
				return false
			}
			m.EndsAt = m.EndsAt.Add(-m.QuietTime() / 2)
			return true
		})}},
		{"a withdrawn mitigation returns", "what is over stays over", faults{entry: reviveWithdrawn()}},
		{"nothing expires", "nothing outlives its lifetime", faults{entry: withoutChanges(isEnd(record.EndExpired))}},
		{"lifetimes are longer than they were asked for", "nothing outlives its lifetime", faults{entry: alterMitigations(func(m *record.Mitigation) bool {
			m.Expires = m.Expires.Add(time.Hour)
			return true
		})}},
		{"the end of an attack ends nothing", "after the attack all is clean", faults{entry: withoutChanges(isEnd(record.EndAttackOver))}},
		{"one replica stores another lifetime", "same input, same decision", faults{one: alterMitigations(func(m *record.Mitigation) bool {
			m.Lifetime += time.Second
			return true
		})}},
		{"one replica stores another reason", "replicas agree", faults{one: alterMitigations(func(m *record.Mitigation) bool {
			m.Reason.Text += "."
			return true
		})}},
		{"a node forgets the deadline", "every node keeps to the lifetime", faults{wire: func(p *replica) {
			later := make([]*wanted.Route, len(p.announced.Routes))
			for i, r := range p.announced.Routes {
				cp := *r
				cp.NotAfter += wanted.Instant(24 * time.Hour)
				later[i] = &cp
			}
			p.announced.Routes = later
		}}},
		{"an incremental set loses a route", "a set made of the one before is the set", faults{wire: func(p *replica) {
			p.announced.Routes = p.announced.Routes[:max(0, len(p.announced.Routes)-1)]
		}}},
		{"a mitigation without rules", "what is promised is done", faults{entry: alterMitigations(func(m *record.Mitigation) bool {
			m.Rules = nil
			return true
		})}},
		{"a drill is taken for an attack", "a drill changes nothing", faults{signal: func(s *attack.Signal) { s.Drill = false }}},
	} {
		t.Run(row.name, func(t *testing.T) { expectViolation(t, row.invariant, row.fault) })
	}
}
