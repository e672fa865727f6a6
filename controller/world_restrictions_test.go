package controller

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// restrictions is the oracle's model of the freeze and the quarantines. Automatic quarantines are
// validated against the detector's behaviour; see detectorHistory.
type restrictions struct {
	frozen      bool
	frozenUntil time.Time // zero for a freeze without a time limit
	frozenAt    time.Time
	quarantined map[string]time.Time // end time by source, or zero for no time limit
}

func (h *restrictions) isFrozen(t time.Time) bool {
	return h.frozen && (h.frozenUntil.IsZero() || t.Before(h.frozenUntil))
}

func (h *restrictions) isQuarantined(source string, t time.Time) bool {
	until, ok := h.quarantined[source]
	return ok && (until.IsZero() || t.Before(until))
}

// recordRequest records a request that starts or ends a freeze or quarantine.
func (h *restrictions) recordRequest(r decide.Request, now time.Time) {
	until := func(d time.Duration) (t time.Time) {
		if d > 0 {
			t = now.Add(d)
		}
		return t
	}
	switch r := r.(type) {
	case *decide.WithdrawAllRequest: // the freeze applies even if the withdrawal awaits approval
		if r.Freeze {
			h.frozen, h.frozenUntil, h.frozenAt = true, until(r.FreezeFor), now
		}
	case *decide.FreezeRequest:
		h.frozen, h.frozenUntil, h.frozenAt = true, until(r.Duration), now
	case *decide.UnfreezeRequest:
		h.frozen = false
	case *decide.QuarantineRequest:
		h.quarantined[r.Source] = until(r.Duration)
	case *decide.ReleaseRequest:
		delete(h.quarantined, r.Source)
	}
}

// changeRestrictions submits a random request that starts or ends a freeze or quarantine.
func (w *world) changeRestrictions() {
	r := w.r
	source := pick(r, w.detectors...).name
	if w.oracle.restrictions.frozen {
		w.submit(operator, &decide.UnfreezeRequest{})
		return
	}
	w.submit(operator, pick[decide.Request](r,
		&decide.FreezeRequest{Duration: 20 * time.Minute}, &decide.FreezeRequest{},
		&decide.QuarantineRequest{Source: source, Duration: 30 * time.Minute}, &decide.QuarantineRequest{Source: source}, &decide.ReleaseRequest{Source: source}))
}

// services returns random allowed services for c, on all of its space or on a part.
func (w *world) services(c *inventory.Customer) (out []attack.Service) {
	r := w.r
	for range r.IntN(3) {
		s := attack.Service{Protocol: pick[uint8](r, 6, 17, 17, 47)}
		if s.Protocol != 47 {
			s.Ports = pick(r, []flowspec.Range{{Lo: 53, Hi: 53}}, []flowspec.Range{{Lo: 80, Hi: 80}, {Lo: 443, Hi: 443}}, []flowspec.Range{{Lo: 5000, Hi: 5100}})
		}
		if len(c.Official) > 0 && r.IntN(3) > 0 {
			s.Prefixes = []netip.Prefix{narrower(r, pick(r, c.Official...), 0, 8)}
		}
		out = append(out, s)
	}
	return out
}

// checkStartAllowed checks that a policy did not start or revive a mitigation during a freeze, for
// a quarantined detector, or for a customer that opted out of automatic mitigation.
func (w *world) checkStartAllowed(s *attack.Signal, v record.Verdict, m *record.Mitigation) error {
	const name = "what is held back does not start"
	now := w.logTime()
	if v.Reason.Code != reason.Mitigated && v.Reason.Code != reason.Revived {
		return nil
	}
	if w.oracle.restrictions.isFrozen(now) {
		return broken(name, "M%d is %s for %q of %s, and the cluster is frozen", m.ID, v.Reason.Code, s.AttackID, s.Source)
	}
	if w.oracle.restrictions.isQuarantined(s.Source, now) {
		return broken(name, "M%d is %s for %q of %s, which is in quarantine", m.ID, v.Reason.Code, s.AttackID, s.Source)
	}
	c, ok := w.model.docs[inventory.DocumentRef{Kind: inventory.KindCustomer, Name: string(m.Customer)}].(*inventory.Customer)
	if ok && (c.Mitigation != inventory.ConsentAuto || slices.Contains(c.ManualVectors, s.Vector)) {
		return broken(name, "M%d is %s for customer %s, which allows no automatic mitigation of this attack", m.ID, v.Reason.Code, c.ID)
	}
	return nil
}

// checkServicesPass checks that no discard, redirect or blackhole affects packets to an allowed
// service. Rate limits may affect them.
func (sc *scene) checkServicesPass() error {
	const name = "allowed services pass"
	for _, m := range sc.unchecked() {
		c, ok := sc.model.docs[inventory.DocumentRef{Kind: inventory.KindCustomer, Name: string(m.Customer)}].(*inventory.Customer)
		if !ok || m.Action.Holds() != attack.HoldAll || m.Action.Scrubber != "" {
			// A scrubber forwards service traffic.
			continue
		}
		for i := range m.Rules {
			dst, _ := m.Rules[i].Match.Destination()
			for _, s := range c.Services {
				at := []netip.Prefix{dst}
				if len(s.Prefixes) > 0 {
					at = nil
					for _, p := range s.Prefixes {
						if p.Overlaps(dst) && p.Bits() > dst.Bits() {
							at = append(at, p)
						} else if p.Overlaps(dst) {
							at = append(at, dst)
						}
					}
				}
				for _, p := range at {
					if err := sc.checkServiceNotMatched(name, m, &m.Rules[i], &s, p); err != nil {
						return err
					}
				}
			}
		}
	}
	return nil
}

// checkServiceNotMatched returns an error if r matches a packet to the service s at an address in
// p.
func (sc *scene) checkServiceNotMatched(name string, m *record.Mitigation, r *flowspec.Rule, s *attack.Service, p netip.Prefix) error {
	if m.Action.Kind == attack.RTBH && !m.Action.GivesUp() && s.Protocol != 17 {
		// The simulation's only upstream class is UDP.
		return nil
	}
	if m.Action.Kind == attack.RTBH {
		return broken(name, "M%d blackholes %s, where customer %s has the allowed service %s", m.ID, p, m.Customer, s.Text())
	}
	packet := flowspec.Packet{Src: netip.MustParseAddr("8.8.8.8"), Dst: addressIn(sc.w.r, p), Protocol: s.Protocol, HasPorts: s.Protocol != 47, SrcPort: 4000, DstPort: 7, Length: 900}
	if !packet.Dst.Is4() {
		packet.Src = netip.MustParseAddr("2600::1")
	}
	for i := range r.Match.Components { // make the packet as similar to the attack as possible
		switch c := &r.Match.Components[i]; c.Type {
		case flowspec.SourcePrefix:
			packet.Src = c.Prefix.Addr()
		case flowspec.SourcePort:
			packet.SrcPort = uint16(c.Ops[0].Value)
		case flowspec.PacketLength:
			packet.Length = uint32(c.Ops[0].Value)
		case flowspec.TCPFlags:
			packet.TCPFlags = uint16(c.Ops[0].Value)
		default:
		}
	}
	ports := []uint16{packet.DstPort}
	for _, q := range s.Ports {
		ports = append(ports, uint16(q.Lo), uint16(q.Hi))
	}
	if len(s.Ports) > 0 {
		ports = ports[1:]
	}
	for _, packet.DstPort = range ports {
		if r.Match.Matches(&packet) {
			return broken(name, "M%d matches %+v with the rule %s, but customer %s has the allowed service %s", m.ID, packet, r, m.Customer, s.Text())
		}
	}
	return nil
}

// checkOperatorShare checks that policies do not use the share of the mitigation limit that is
// reserved for operators.
func (sc *scene) checkOperatorShare() error {
	share, limit := sc.model.safeguards.OperatorShare, sc.model.safeguards.MaxMitigations
	if share == 0 || sc.documentsChanged {
		return nil
	}
	total, began := 0, false
	for m := range sc.s.Active() {
		total++
		if sc.before[m.ID] == nil {
			if m.Origin == record.FromOperator {
				return nil
			}
			began = true
		}
	}
	if most := limit - int(float64(limit)*share/100); began && total > len(sc.before) && total > most {
		return broken("a share is kept for operators", "policies brought the number of mitigations to %d; of %d %v %% are kept for operators", total, limit, share)
	}
	return nil
}
