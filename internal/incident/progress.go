package incident

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// update records one tick of an incident that goes on.
func (t *tick) update(r *record, a *activity) {
	in := r.brief
	if in.GetEnded() != nil && !r.restored {
		r.log(&pb.IncidentEvent{At: timestamppb.New(t.now), What: "resumed", Text: "the incident resumed"})
	}
	in.Ended = nil
	r.seen = t.now
	r.restored = false
	r.changed = true
	if c, ok := t.state.Customer(inventory.CustomerID(in.GetCustomer())); ok {
		in.CustomerName = c.Name
	}
	r.followRows(t.state, a, t.now)
	for _, m := range a.mitigations {
		r.addMitigation(m.ID)
		if len(a.rows) == 0 {
			in.Targets = union(in.GetTargets(), prefixTexts(m.Targets[:min(len(m.Targets), MaxTargets)])...)
			in.Vectors = union(in.GetVectors(), string(m.Vector))
		}
	}
	r.addRates(t.total(a), t.now)
	if a.harm != nil {
		r.addHarm(a.harm)
	}
	t.updateState(r, a)
}

// addHarm records a finding of the harm check. An unverified finding does not overwrite a proven harm.
func (r *record) addHarm(harm *pb.Harm) {
	in := r.brief
	if !Unverified(harm) || in.GetHarm() == nil || Unverified(in.GetHarm()) {
		in.Harm = harm
	}
}

// updateState sets the state, and whether a person is needed.
func (t *tick) updateState(r *record, a *activity) {
	in := r.brief
	status := Status{State: Unproven, Why: UnprovenCode.Textf("rules are announced, and no detector reports an attack")}
	need := pb.IncidentNeed_INCIDENT_NEED_UNSPECIFIED
	if len(a.rows) > 0 {
		row := slices.MaxFunc(a.rows, func(x, y *Row) int { return cmp.Compare(x.need(), y.need()) })
		status = row.Status
		need = row.need()
		if row.Why.Code == HarmedCode || row.Why.Code == UnverifiedCode { // the harm check has no mode
			in.ObserveMode = in.GetObserveMode() || slices.ContainsFunc(a.rows, func(other *Row) bool { return other.ObserveMode })
		} else {
			in.ObserveMode = row.ObserveMode
		}
		in.Infrastructure = row.Infrastructure()
	}
	for id := range r.logged {
		// Without an attack, a manual rule may be meant to block a service.
		if e := t.effects.Mitigations[id]; e != nil && e.Harms && e.HarmedBy == id && in.GetKind() == kindAttack {
			status.Why = reason.Reason{Code: HarmsCode, Text: e.Harm()}
			need = pb.IncidentNeed_INCIDENT_NEED_RULE_HARMS
		}
	}
	found := Status{State: Open, Why: reason.Reason{Code: HarmCode(a.harm), Text: a.harm.GetText()}}
	switch {
	case a.harm == nil:
	case !Unverified(a.harm):
		status = found
		need = pb.IncidentNeed_INCIDENT_NEED_HARMED
	case need == pb.IncidentNeed_INCIDENT_NEED_UNSPECIFIED:
		status = found
		need = pb.IncidentNeed_INCIDENT_NEED_UNVERIFIED
	}
	in.State = pb.AttackState(status.State)
	in.WhyCode = string(status.Why.Code)
	in.Why = format.RoundRates(status.Why.Text)
	if need == in.GetNeed() {
		return
	}
	in.Need = need
	event := &pb.IncidentEvent{At: timestamppb.New(t.now), What: "relief", Text: "it no longer needs a person"}
	if need != pb.IncidentNeed_INCIDENT_NEED_UNSPECIFIED {
		event.What = "need"
		event.Text = "it needs a person: " + NeedText(need)
		event.Detail = format.WithoutOptions(in.GetWhy())
	}
	if event.GetText() != r.lastNeed() { // a restored record has forgotten its need
		r.log(event)
	}
}

// need says why a row needs a person.
func (row *Row) need() pb.IncidentNeed {
	switch {
	case row.Customer == "" && !row.Infrastructure():
		return pb.IncidentNeed_INCIDENT_NEED_UNSPECIFIED
	case row.Effect.Harms:
		return pb.IncidentNeed_INCIDENT_NEED_RULE_HARMS
	case row.State == Awaiting:
		return pb.IncidentNeed_INCIDENT_NEED_APPROVAL
	case row.State == Open && row.Why.Code == GetsThroughCode:
		return pb.IncidentNeed_INCIDENT_NEED_LEAKS
	case row.State == Open, row.ObservedOnProtected():
		return pb.IncidentNeed_INCIDENT_NEED_NOT_MITIGATED
	case row.NeedsPerson && row.Why.Code != reason.SourceQuarantined && row.Why.Code != reason.Excepted:
		return pb.IncidentNeed_INCIDENT_NEED_REVIEW
	default:
		return pb.IncidentNeed_INCIDENT_NEED_UNSPECIFIED
	}
}

// attackRate is the attack traffic of an incident at one tick.
type attackRate struct {
	total
	packets   float64
	estimated []netip.Prefix // the targets whose rates come from flow samples
	sampled   time.Time      // the end of the latest of those samples
}

// settled is the age at which a row's rate is added to those of older rows. Rates are means of the last step, so until then an attack
// that has moved still counts at its previous target.
const settled = 2 * Step

// total is what was measured of an incident in the last moments.
func (t *tick) total(a *activity) attackRate {
	var older, young attackRate
	for _, row := range a.rows {
		sum := &older
		if t.now.Sub(row.First) < settled {
			sum = &young
		}
		switch {
		case row.Effect.Bits >= 0 || row.Effect.Paused:
			sum.addEstimate(row.Effect, row.Targets)
		case row.Bits+row.Packets > 0 && t.now.Sub(row.Measured) <= Step:
			sum.add(row.reportedPoint())
			sum.packets += row.Packets
		}
	}
	if len(a.rows) == 0 {
		for _, m := range a.mitigations {
			older.addEstimate(t.effects.OfMitigation(m.ID), m.Targets)
		}
	}
	if cmp.Or(cmp.Compare(young.Arrives, older.Arrives), cmp.Compare(young.packets, older.packets)) > 0 {
		return young
	}
	return older
}

// addEstimate counts no address twice: an estimate covers all attacks on its targets.
func (sum *attackRate) addEstimate(e *Effect, targets []netip.Prefix) {
	if e.Bits >= 0 && !e.Paused && !impact.Overlap(targets, sum.estimated) {
		sum.add(Point{e.Bits, e.PassedBits})
		sum.packets += max(e.Packets, 0)
		sum.estimated = append(sum.estimated, targets...)
		if e.At.After(sum.sampled) {
			sum.sampled = e.At
		}
	}
}

// reportedPoint is what the detector and the routers say.
func (row *Row) reportedPoint() Point {
	switch {
	case row.Bits <= 0:
		return Point{Unknown, Unknown}
	case row.Share < 0:
		return Point{row.Bits, Unknown}
	default:
		return Point{row.Bits, row.Bits * row.Share}
	}
}

func (r *record) addRates(sum attackRate, now time.Time) {
	in := r.brief
	in.BitsPerSecond = sum.Arrives
	in.PeakBitsPerSecond = max(in.GetPeakBitsPerSecond(), sum.Arrives)
	in.PeakPacketsPerSecond = max(in.GetPeakPacketsPerSecond(), sum.packets)
	if sum.known {
		point := rates(sum.Arrives, sum.point().Through)
		if from := sum.sampled.Add(-Step); from.After(in.GetBegan().AsTime()) { // the sampled period reaches into the previous step
			r.chart.set(stepAt(from), point)
		}
		r.chart.set(stepAt(cmp.Or(sum.sampled, now)), point)
		r.estimated = r.estimated || len(sum.estimated) > 0
	}
}

// end notes that nothing goes on any more.
func (r *record) end() {
	if r.brief.GetEnded() != nil {
		return
	}
	setEnded(r.brief, r.seen)
	r.endAttacks(nil)
	r.log(&pb.IncidentEvent{At: r.brief.GetEnded(), What: "ended", Text: "the incident ended"})
	r.urgent = true
}

func setEnded(in *pb.Incident, at time.Time) {
	in.Ended = timestamppb.New(at)
	in.Need = pb.IncidentNeed_INCIDENT_NEED_UNSPECIFIED
	in.BitsPerSecond = 0
}
