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
	"github.com/tidegate/tidegate/policy/schedule"
)

// oracle is the simulation's independent model of the mitigations. It is derived from requests and
// verdicts, and tracks until when each mitigation may be announced, which attacks keep it active,
// and how long it may remain after they end.
type oracle struct {
	records      map[record.MitigationID]*mitigationRecord
	byAttack     map[schedule.AttackKey]record.MitigationID
	restrictions restrictions
	ongoing      map[schedule.AttackKey]bool // attacks that were reported and have not ended
	pending      map[record.MitigationID]*pendingMitigation
	orders       map[record.ApprovalID]*waitingOrder
	signals      map[schedule.AttackKey][]timedSignal // recent signals of each attack since its last end
	starts       []policyAction                       // automatic starts and steps
	conduct      map[string]*detectorHistory
	// moved holds the prefixes that customers use instead of their link addresses.
	moved map[inventory.CustomerID][]netip.Prefix
	// lastFull holds the time at which each upstream's link was last reported as full.
	lastFull map[string]time.Time
}

// timedSignal is a signal with the time of its verdict.
type timedSignal struct {
	attack.Signal
	at time.Time
}

// mitigationRecord is the oracle's model of one mitigation. Times are in log time unless stated
// otherwise.
type mitigationRecord struct {
	lifetime   time.Duration
	deadline   time.Time     // latest time at which it may be announced
	trueEnd    time.Duration // the deadline in simulated real time
	longest    time.Duration // highest trueEnd so far, as a lagging node may miss a shortening
	causes     map[schedule.AttackKey]bool
	quiet      time.Duration // quiet, steps and relax are from the policy at the start
	steps      int
	relax      bool
	pulses     int
	extendedAt time.Time // when an operator last extended it
	emptyAt    time.Time // when its last attack ended; zero if one continues or it never had one
	stepAt     time.Time // when its step was taken, or an attack returned
	wideAt     time.Time // when it started or last narrowed
	narrowed   time.Time // when a verdict last reported that it narrowed
	// The remaining fields record input from operators and detectors.
	source          string // detector that started it, or empty for an operator
	ladder          []inventory.Step
	allCauses       map[schedule.AttackKey]bool // attacks that are or were its causes
	relaxAsks       bool
	approved        time.Time        // time of the latest approval
	breakGlassUntil time.Time        // latest expiry if an approval was bypassed, otherwise zero
	longer          time.Duration    // longer lifetime that awaits approval
	longerBy        record.Principal // requester of that lifetime
	reported        []netip.Prefix   // all targets reported for it
	reportedInexact bool             // whether reported no longer matches its targets, as after narrowing
	space           float64          // its destinations as a fraction of the address space
	seenWide        int              // reports since wideSince that cover less than half of it
	wideSince       time.Time
	hold            time.Duration // duration of its current or last upstream hold, or 0
	askedAt         time.Time     // start of that hold
	liftedAt        time.Time     // when the upstream blackhole was last lifted
	frozenAt        time.Time     // when it was last seen holding during a freeze, which lifts nothing
}

func newOracle() *oracle {
	return &oracle{
		records: map[record.MitigationID]*mitigationRecord{}, byAttack: map[schedule.AttackKey]record.MitigationID{}, restrictions: restrictions{quarantined: map[string]time.Time{}}, ongoing: map[schedule.AttackKey]bool{},
		pending: map[record.MitigationID]*pendingMitigation{}, orders: map[record.ApprovalID]*waitingOrder{}, signals: map[schedule.AttackKey][]timedSignal{}, conduct: map[string]*detectorHistory{},
		moved: map[inventory.CustomerID][]netip.Prefix{}, lastFull: map[string]time.Time{},
	}
}

// extend allows the mitigation to be announced for its lifetime plus slack from now.
func (k *mitigationRecord) extend(w *world, slack time.Duration) {
	if until := w.logTime().Add(k.lifetime + slack); until.After(k.deadline) {
		k.deadline = until
	}
	k.trueEnd = max(k.trueEnd, w.now+k.lifetime+slack)
	k.longest = max(k.longest, k.trueEnd)
}

// cleanupDeadline returns the time by which the mitigation must have ended after its attacks. It
// allows one hold-down time for each step that the mitigation may go down.
func (k *mitigationRecord) cleanupDeadline() time.Time {
	quiet := k.holdDown()
	if k.relax {
		quiet *= time.Duration(k.steps)
	}
	if k.hold > 0 { // an end signal proves nothing until the upstream blackhole is lifted
		quiet += k.hold + worldProbe
	}
	from := k.emptyAt
	for _, at := range [...]time.Time{k.extendedAt, k.frozenAt} {
		if at.After(from) {
			from = at
		}
	}
	return from.Add(quiet)
}

// holdDown returns the hold-down time, which doubles with each pulse up to a factor of eight.
func (k *mitigationRecord) holdDown() time.Duration {
	d := k.quiet
	for range min(k.pulses, 3) {
		d *= 2
	}
	return d
}

// recordWrite updates the oracle with the outcome of a write, and returns an error if the outcome
// violates an invariant.
func (k *oracle) recordWrite(w *world, o *queuedWrite) error {
	v := o.out.Decision.Verdict
	if v.Kind == record.Mitigated || v.Kind == record.Ended || v.Kind == record.AwaitsApproval {
		k.restrictions.recordRequest(o.cmd.Request, w.logTime())
	}
	if o.out.Repeated {
		return nil
	}
	if r, ok := o.cmd.Request.(*decide.PlanLinksRequest); ok && v.Reason.Code == reason.LinksPlanned {
		k.recordMove(r)
	}
	if r, ok := o.cmd.Request.(*decide.ApproveRequest); ok && (v.Reason.Code == reason.Approved || v.Reason.Code == reason.BreakGlass) {
		return k.recordApproval(w, o.cmd.By, r, v)
	}
	if v.Kind == record.AwaitsApproval {
		k.recordPending(w, o)
	}
	if v.Kind != record.Mitigated {
		return nil
	}
	switch r := o.cmd.Request.(type) {
	case *decide.ApplyRequest:
		w.model.accepted(r)
		w.checks.documentsChanged = true
	case *decide.StartRequest:
		rec := &mitigationRecord{lifetime: r.Lifetime, causes: map[schedule.AttackKey]bool{}, allCauses: map[schedule.AttackKey]bool{}}
		if v.Reason.Code == reason.BreakGlass {
			rec.breakGlassUntil = w.logTime().Add(breakGlassLifetime(w.model.safeguards))
		} else if m, ok := w.newest().Mitigation(v.Mitigation); ok {
			if err := w.checkNeedsNoApproval(m, string(o.cmd.By)); err != nil {
				return err
			}
		}
		if rec.lifetime == 0 {
			rec.lifetime = w.model.safeguards.DefaultLifetime
		}
		rec.extend(w, 0)
		k.records[v.Mitigation] = rec
	case *decide.ChangeRequest:
		return k.recordChange(w, o.cmd.By, r, v)
	case *decide.ExtendRequest:
		rec := k.records[r.ID]
		rec.lifetime, rec.deadline, rec.trueEnd = r.Lifetime, time.Time{}, 0
		rec.extend(w, 0)
		rec.extendedAt = w.logTime() // a hold-down time that the lifetime had truncated restarts
	}
	return nil
}

// recordVerdict updates the oracle with the verdict on a signal, and returns an error if the
// verdict violates an invariant.
func (k *oracle) recordVerdict(w *world, s *attack.Signal, v record.Verdict) error {
	key := schedule.AttackKey{Source: s.Source, AttackID: s.AttackID}
	k.recordSignal(w, key, s, v)
	standsDown := v.Reason.Code == reason.NoSafeRule || v.Reason.Code == reason.Doubtful
	if v.Kind == record.Ended || standsDown {
		k.detachAttack(w, key, 0)
		return nil
	}
	if v.Kind == record.AwaitsApproval {
		return k.recordPendingSignal(w, s, v.Mitigation)
	}
	if v.Mitigation == 0 || v.Kind != record.Mitigated && v.Kind != record.Merged {
		late := v.Reason.Code == reason.Stale || v.Reason.Code == reason.SourceQuarantined
		if rec := k.records[v.Mitigation]; rec != nil && late && s.Kind != attack.SignalEnd && !s.Drill {
			// The signal still shows that the attack continues.
			rec.extend(w, worldTick)
		}
		return nil
	}
	if s.Drill {
		return broken("a drill changes nothing", "the drill %q of %s got M%d, want no mitigation: %s", s.AttackID, s.Source, v.Mitigation, v.Reason.Text)
	}
	m, ok := w.newest().Mitigation(v.Mitigation)
	if !ok {
		return broken("an answer is true", "the verdict names M%d, which does not exist: %s", v.Mitigation, v.Reason.Text)
	}
	if err := w.checkStartAllowed(s, v, m); err != nil {
		return err
	}
	if err := w.checkMatchesProposal(s, v, m); err != nil {
		return err
	}
	rec := k.records[v.Mitigation]
	if rec == nil {
		page := newMitigationRecord(w.model.policies[m.Policy])
		if m.Policy == proposalPolicy && m.Action.Kind == attack.Discard {
			page.quiet = min(page.quiet, proposedDiscardQuiet)
		}
		rec = &page
		rec.stepAt, rec.wideAt, rec.source = w.logTime(), w.logTime(), s.Source
		k.records[v.Mitigation] = rec
	}
	if v.Reason.Code != reason.Repetition {
		if p := w.model.policies[m.Policy]; p != nil {
			life := p.Lifetime
			if life == 0 {
				life = w.model.safeguards.DefaultLifetime
			}
			rec.lifetime = max(rec.lifetime, min(life, w.model.safeguards.MaxLifetime))
		}
	}
	if v.Reason.Code == reason.Narrowed {
		rec.narrowed = w.logTime()
	}
	if v.Reason.Code == reason.Revived {
		rec.pulses++
		rec.stepAt = w.logTime()
	}
	k.detachAttack(w, key, v.Mitigation)
	rec.causes[key], rec.allCauses[key], rec.emptyAt = true, true, time.Time{}
	k.byAttack[key] = v.Mitigation
	for _, c := range m.Causes { // confirming attacks, too uncertain alone, also keep it active
		if other := (schedule.AttackKey{Source: c.Source, AttackID: c.AttackID}); k.ongoing[other] && !rec.causes[other] {
			k.detachAttack(w, other, v.Mitigation)
			rec.causes[other], rec.allCauses[other], k.byAttack[other] = true, true, v.Mitigation
		}
	}
	rec.extend(w, worldTick)
	if v.Reason.Code != reason.Mitigated {
		return k.checkNarrows(w, rec, m, s)
	}
	for _, check := range [...]func(*world, *attack.Signal, record.Verdict, *record.Mitigation) error{
		func(w *world, s *attack.Signal, _ record.Verdict, m *record.Mitigation) error {
			return w.checkMatchesAttack(s, m)
		},
		func(w *world, s *attack.Signal, _ record.Verdict, m *record.Mitigation) error {
			return w.checkNeedsNoApproval(m, s.Source)
		},
		(*world).checkQuorum, (*world).checkConfidence, (*world).checkStartRate, (*world).checkAggregate,
	} {
		if err := check(w, s, v, m); err != nil {
			return err
		}
	}
	return nil
}

// detachAttack removes an attack from the causes of its mitigation, unless that is the mitigation
// with the given ID.
func (k *oracle) detachAttack(w *world, key schedule.AttackKey, but record.MitigationID) {
	id := k.byAttack[key]
	rec := k.records[id]
	if rec == nil || id == but {
		return
	}
	delete(k.byAttack, key)
	if delete(rec.causes, key); len(rec.causes) == 0 && rec.emptyAt.IsZero() {
		rec.emptyAt = w.logTime()
	}
}

// checkMatchesAttack checks that a new mitigation matches the packets that the signal describes, at
// the targets that may be mitigated.
func (w *world) checkMatchesAttack(s *attack.Signal, m *record.Mitigation) error {
	if m.Policy == proposalPolicy { // checked by checkMatchesProposal
		return nil
	}
	p, ok := packetOf(s)
	var keeps []attack.Service
	if c, known := w.model.docs[inventory.DocumentRef{Kind: inventory.KindCustomer, Name: string(m.Customer)}].(*inventory.Customer); known {
		keeps = c.Services
	}
	for _, old := range w.replacedBy(m.ID) { // services removed since then stay exempt
		keeps = slices.Concat(keeps, old.Services)
	}
	if !ok || slices.ContainsFunc(keeps, func(v attack.Service) bool {
		return v.Protocol == p.Protocol && (len(v.Ports) == 0 || slices.ContainsFunc(v.Ports, func(r flowspec.Range) bool { return r.Lo <= uint64(p.DstPort) && uint64(p.DstPort) <= r.Hi }))
	}) {
		return nil // such packets belong to an allowed service
	}
	for _, t := range s.Targets {
		for _, p.Dst = range []netip.Addr{t.Addr(), lastOf(t), addressIn(w.r, t)} {
			one := netip.PrefixFrom(p.Dst, p.Dst.BitLen())
			_, protected := w.model.protectedOverlap(one)
			holds := func(q netip.Prefix) bool { return q.Contains(p.Dst) }
			if protected || w.model.owner(p.Dst) != m.Customer || slices.ContainsFunc(m.Cut.Unprotected, holds) {
				continue
			}
			if !slices.ContainsFunc(m.Rules, func(r flowspec.Rule) bool {
				dst, _ := r.Match.Destination()
				return r.Match.Matches(&p) || m.Action.Kind == attack.RTBH && dst.Contains(p.Dst)
			}) {
				return broken("what is promised is done", "M%d of policy %s does not match the packet to %s (%+v) of attack %q of %s; its rules are %v", m.ID, m.Policy, p.Dst, p, s.AttackID, s.Source, m.Rules)
			}
		}
	}
	return nil
}

// packetOf returns a packet, without a destination address, of the attack that the signal
// describes.
func packetOf(s *attack.Signal) (p flowspec.Packet, ok bool) {
	infos := attack.Vectors() // the documented properties of each vector
	i := slices.IndexFunc(infos, func(v attack.VectorInfo) bool { return v.Name == s.Vector })
	if i < 0 {
		return p, false
	}
	info := infos[i]
	p = flowspec.Packet{Src: netip.MustParseAddr("8.8.8.8"), Protocol: 17, HasPorts: true, SrcPort: 4000, DstPort: 9999, Length: 900, TCPFlags: info.FlagsSet, ICMPType: 8}
	if len(s.Protocols) > 0 {
		p.Protocol = s.Protocols[0]
	}
	if len(info.Protocols) > 0 {
		p.Protocol = info.Protocols[0]
	}
	if len(info.SourcePorts) > 0 {
		p.SrcPort = uint16(info.SourcePorts[0].Lo)
	}
	if info.OnlyFragments {
		p.Fragment, p.HasPorts = flowspec.IsFragment, false
	}
	if !s.Targets[0].Addr().Is4() {
		if p.Src = netip.MustParseAddr("2600::1"); p.Protocol == 1 {
			p.Protocol, p.ICMPType = 58, 128
		}
	}
	if len(s.SourcePorts) > 0 {
		return p, false // only lying detectors report source ports
	}
	if len(s.DestinationPorts) > 0 {
		p.DstPort = uint16(s.DestinationPorts[0].Lo)
	}
	if len(s.PacketLengths) > 0 {
		p.Length = uint32(s.PacketLengths[0].Hi)
	}
	if len(s.SourcePrefixes) > 0 {
		p.Src = s.SourcePrefixes[0].Addr()
	}
	return p, true
}
