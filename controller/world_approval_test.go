package controller

import (
	"cmp"
	"math"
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

// pendingMitigation is the oracle's model of a mitigation that awaits approval.
type pendingMitigation struct {
	by       record.Principal // requester
	until    time.Time        // when the request times out
	source   string           // the detector, or empty for an operator's request
	lifetime time.Duration
	initial  mitigationRecord // its record once it is approved
}

// waitingOrder is an apply or bulk withdrawal that awaits approval.
type waitingOrder struct {
	by  record.Principal
	req *decide.ApplyRequest // nil for a withdrawal
}

// people returns the principals that make and approve requests.
func people() []record.Principal { return []record.Principal{operator, "approver/bo", "admin/cy"} }

// answerPending makes a random principal approve or reject a pending request, possibly their own.
func (w *world) answerPending() {
	r, s := w.r, w.newest()
	ms, orders := slices.Collect(s.Awaiting()), slices.Collect(s.OpenOrders())
	n := len(ms) + len(orders)
	if n == 0 {
		return
	}
	var m record.MitigationID
	var o record.ApprovalID
	if i := r.IntN(n); i < len(ms) {
		m = ms[i].ID
	} else {
		o = orders[i-len(ms)].ID
	}
	by := pick(r, people()...)
	if x := w.oracle.pending[m]; x != nil && x.source == "" && r.IntN(2) == 0 {
		// The requester tries to approve it.
		by = x.by
	} else if x := w.oracle.orders[o]; x != nil && r.IntN(2) == 0 {
		by = x.by
	}
	switch r.IntN(8) {
	case 0:
		w.submit(by, &decide.RejectRequest{Mitigation: m, Order: o})
	case 1:
		w.submit(by, &decide.ApproveRequest{Mitigation: m, Order: o, BreakGlass: true})
	default:
		w.submit(by, &decide.ApproveRequest{Mitigation: m, Order: o})
	}
}

// recordPending records a write that awaits approval.
func (k *oracle) recordPending(w *world, o *queuedWrite) {
	v := o.out.Decision.Verdict
	switch r := o.cmd.Request.(type) {
	case *decide.StartRequest:
		if k.pending[v.Mitigation] == nil {
			life := cmp.Or(r.Lifetime, w.model.safeguards.DefaultLifetime)
			k.pending[v.Mitigation] = &pendingMitigation{by: o.cmd.By, until: w.logTime().Add(approvalTimeout(w.model.safeguards)), lifetime: life}
		}
	case *decide.ChangeRequest:
		if k.pending[v.Mitigation] == nil {
			k.pending[v.Mitigation] = &pendingMitigation{by: o.cmd.By, until: w.logTime().Add(approvalTimeout(w.model.safeguards)), lifetime: k.replacementLifetime(w, r)}
		}
	case *decide.ExtendRequest:
		rec := k.records[r.ID]
		rec.longerBy, rec.longer = o.cmd.By, r.Lifetime
	case *decide.ApplyRequest:
		if k.orders[v.Approval] == nil {
			k.orders[v.Approval] = &waitingOrder{o.cmd.By, r}
		}
	case *decide.WithdrawAllRequest:
		if k.orders[v.Approval] == nil {
			k.orders[v.Approval] = &waitingOrder{by: o.cmd.By}
		}
	}
}

// replacementLifetime returns how long the mitigation that a change request starts may live. This
// is the requested lifetime, or else the remaining time of the replaced mitigation. If a policy
// started that one, it is the full lifetime, because reports no longer renew it.
func (k *oracle) replacementLifetime(w *world, r *decide.ChangeRequest) time.Duration {
	rec := k.records[r.ID]
	left := rec.deadline.Sub(w.logTime())
	if m, _ := w.newest().Mitigation(r.ID); m.Origin == record.FromPolicy {
		left = max(left, rec.lifetime)
	}
	return cmp.Or(r.Lifetime, left)
}

// recordChange records a successful change request. It checks that the replacement exists, and that
// it is not announced together with the replaced mitigation.
func (k *oracle) recordChange(w *world, by record.Principal, r *decide.ChangeRequest, v record.Verdict) error {
	const name = "a change leaves no gap"
	w.count["changed"]++
	s := w.newest()
	was, _ := s.Mitigation(r.ID)
	is, ok := s.Mitigation(v.Mitigation)
	switch {
	case !ok || is.ID == was.ID:
		return broken(name, "M%d was changed, but its replacement M%d is missing or is the same mitigation", r.ID, v.Mitigation)
	case was.Announced() && is.Announced():
		return broken(name, "M%d replaced M%d, but both are announced", is.ID, was.ID)
	}
	rec := &mitigationRecord{lifetime: k.replacementLifetime(w, r), causes: map[schedule.AttackKey]bool{}, allCauses: map[schedule.AttackKey]bool{}, breakGlassUntil: k.records[r.ID].breakGlassUntil}
	if v.Reason.Code == reason.BreakGlass {
		rec.breakGlassUntil = w.logTime().Add(breakGlassLifetime(w.model.safeguards))
	} else if err := w.checkNeedsNoApproval(is, string(by)); err != nil {
		return err
	}
	rec.extend(w, 0)
	k.records[is.ID] = rec
	return nil
}

func approvalTimeout(sg *inventory.Safeguards) time.Duration {
	return cmp.Or(sg.ApprovalTimeout, 15*time.Minute)
}

func breakGlassLifetime(sg *inventory.Safeguards) time.Duration {
	return cmp.Or(sg.BreakGlassLifetime, 15*time.Minute)
}

// recordPendingSignal records a signal whose mitigation awaits approval.
func (k *oracle) recordPendingSignal(w *world, s *attack.Signal, id record.MitigationID) error {
	m, ok := w.newest().Mitigation(id)
	if !ok {
		return broken("an answer is true", "the verdict for %q of %s states that M%d awaits approval, but it does not exist", s.AttackID, s.Source, id)
	}
	if k.pending[id] == nil {
		p := w.model.policies[m.Policy]
		x := &pendingMitigation{by: record.Principal("detector/" + s.Source), source: s.Source, until: w.logTime().Add(approvalTimeout(w.model.safeguards)), initial: newMitigationRecord(p)}
		if p != nil {
			x.lifetime = min(cmp.Or(p.Lifetime, w.model.safeguards.DefaultLifetime), w.model.safeguards.MaxLifetime)
		}
		k.pending[id] = x
	}
	if m.Phase != record.Pending && m.Phase != record.Over {
		// A later decision in the same batch may have ended it.
		return broken("an answer is true", "the verdict for %q of %s states that M%d awaits approval, but it is not pending", s.AttackID, s.Source, id)
	}
	return nil
}

// newMitigationRecord returns the initial record of a mitigation that policy p starts. p may be
// nil.
func newMitigationRecord(p *inventory.Policy) mitigationRecord {
	rec := mitigationRecord{causes: map[schedule.AttackKey]bool{}, allCauses: map[schedule.AttackKey]bool{}, steps: 1}
	if p != nil {
		rec.quiet, rec.relax, rec.relaxAsks, rec.steps = p.Quiet, p.Relax == inventory.RelaxAuto || p.Relax == inventory.RelaxApprove, p.Relax == inventory.RelaxApprove, max(1, len(p.Ladder))
		rec.ladder = p.Ladder
	}
	return rec
}

// recordApproval records an approval, and checks that the approver is not the requester unless it
// is a break-glass approval.
func (k *oracle) recordApproval(w *world, by record.Principal, r *decide.ApproveRequest, v record.Verdict) error {
	const name = "nobody approves what they asked for"
	w.count["approved"]++
	now := w.logTime()
	if r.Order != 0 {
		o := k.orders[r.Order]
		if o == nil {
			return broken(name, "A%d was approved but never requested", r.Order)
		}
		if o.by == by && !r.BreakGlass {
			return broken(name, "%s approved A%d of their own", by, r.Order)
		}
		delete(k.orders, r.Order)
		if o.req != nil && v.Kind == record.Mitigated {
			w.model.accepted(o.req)
			w.checks.documentsChanged = true
		}
		return nil
	}
	id := r.Mitigation
	m, _ := w.newest().Mitigation(id)
	if x := k.pending[id]; x != nil {
		if x.by == by && !r.BreakGlass {
			return broken(name, "%s approved M%d of their own", by, id)
		}
		delete(k.pending, id)
		k.startApproved(w, id, m, x, r.BreakGlass)
		return nil
	}
	rec := k.records[id]
	if rec == nil {
		return broken(name, "M%d was approved but never requested", id)
	}
	rec.approved = now
	if rec.longer != 0 && m.Lifetime == rec.longer && m.BreakGlassUntil.IsZero() {
		// The requested longer lifetime was approved.
		if rec.longerBy == by {
			return broken(name, "%s approved their own request to extend M%d", by, id)
		}
		rec.lifetime, rec.longer, rec.deadline, rec.trueEnd, rec.breakGlassUntil = rec.longer, 0, time.Time{}, 0, time.Time{}
		rec.extend(w, 0)
		rec.extendedAt = now
	}
	if r.BreakGlass {
		rec.breakGlassUntil = now.Add(breakGlassLifetime(w.model.safeguards))
	}
	return nil
}

// startApproved creates the record of a mitigation that was approved, possibly by break-glass.
func (k *oracle) startApproved(w *world, id record.MitigationID, m *record.Mitigation, x *pendingMitigation, breakGlass bool) {
	now := w.logTime()
	rec := x.initial
	rec.lifetime, rec.source, rec.stepAt, rec.wideAt, rec.approved = x.lifetime, x.source, now, now, now
	if rec.causes == nil {
		rec.causes, rec.allCauses = map[schedule.AttackKey]bool{}, map[schedule.AttackKey]bool{}
	}
	k.records[id] = &rec
	for _, c := range m.Causes {
		if key := (schedule.AttackKey{Source: c.Source, AttackID: c.AttackID}); k.ongoing[key] {
			k.detachAttack(w, key, id)
			rec.causes[key], rec.allCauses[key], k.byAttack[key] = true, true, id
		}
	}
	if len(rec.causes) == 0 && x.source != "" {
		rec.emptyAt = now
	}
	if breakGlass {
		rec.breakGlassUntil = now.Add(breakGlassLifetime(w.model.safeguards))
	}
	rec.extend(w, worldTick)
}

// reach returns the impact of a mitigation: its number of addresses (/64s for IPv6) times the
// weight of its action.
func reach(m *record.Mitigation) float64 {
	weight := map[attack.ActionKind]float64{
		attack.Mark: 0, attack.RateLimit: 1, attack.RateLimitPackets: 1, attack.Discard: 2, attack.Redirect: 2, attack.RedirectIP: 2, attack.RTBH: 4,
	}[m.Action.Kind]
	if m.Action.Copy {
		weight = 0
	}
	sum := 0.0
	for _, p := range m.Cut.Pieces {
		bits := 32
		if familyOf(p) == flowspec.IPv6 {
			bits = 64
		}
		sum += math.Pow(2, math.Max(0, float64(bits-p.Bits())))
	}
	return sum * weight
}

// checkNeedsNoApproval returns an error if m, which started without approval, requires one because
// of its reach or its policy.
func (w *world) checkNeedsNoApproval(m *record.Mitigation, by string) error {
	const name = "what takes a second person waits for one"
	if most := w.model.safeguards.ApprovalAddresses; most > 0 && reach(m) > float64(most) {
		return broken(name, "M%d (%s) was started by %s without approval and has a reach of %v, want at most %d", m.ID, m.Action, by, reach(m), most)
	}
	p := w.model.policies[m.Policy]
	if p != nil && (p.Mode == inventory.ModeApprove || len(p.Ladder) > 0 && p.Ladder[0].Mode == inventory.ModeApprove) {
		return broken(name, "M%d was started by %s without approval, but policy %s requires it", m.ID, by, p.Name)
	}
	return nil
}

// checkStepApproved returns an error if m took a step up or down that requires approval without
// getting one.
func (sc *scene) checkStepApproved(m, old *record.Mitigation, rec *mitigationRecord) error {
	const name = "what takes a second person waits for one"
	if rec.approved.Equal(sc.now) {
		return nil
	}
	if m.Step < old.Step && rec.relaxAsks {
		return broken(name, "M%d went down to step %d without the required approval", m.ID, m.Step+1)
	}
	if m.Step < old.Step {
		return nil
	}
	if m.Step < len(rec.ladder) && rec.ladder[m.Step].Mode == inventory.ModeApprove {
		return broken(name, "M%d took step %d without the required approval", m.ID, m.Step+1)
	}
	if most := sc.model.safeguards.ApprovalAddresses; most > 0 && reach(m) > float64(most) {
		return broken(name, "M%d took step %d (%s) without approval and has a reach of %v, want at most %d", m.ID, m.Step+1, m.Action, reach(m), most)
	}
	return nil
}

// checkPendingApprovals checks that pending mitigations are not announced and time out on schedule,
// and that break-glass mitigations end within their short lifetime.
func (sc *scene) checkPendingApprovals() error {
	for m := range sc.s.Pending() {
		x := sc.oracle.pending[m.ID]
		if x == nil {
			return broken("what awaits approval announces nothing", "M%d awaits approval, but no verdict reported that", m.ID)
		}
		if sc.hasLeader && sc.now.After(x.until.Add(worldSlack)) {
			return broken("what nobody approves lapses", "M%d awaits approval at %s, and had until %s", m.ID, sc.now, x.until)
		}
	}
	for m := range sc.s.Active() {
		if x := sc.oracle.pending[m.ID]; x != nil {
			return broken("what awaits approval announces nothing", "M%d, requested by %s, is announced without approval", m.ID, x.by)
		}
		if rec := sc.oracle.records[m.ID]; rec != nil && !rec.breakGlassUntil.IsZero() && sc.hasLeader && sc.now.After(rec.breakGlassUntil.Add(worldSlack)) {
			return broken("who does not wait for approval has little time", "M%d is announced at %s, but its break-glass lifetime ended at %s", m.ID, sc.now, rec.breakGlassUntil)
		}
	}
	return nil
}
