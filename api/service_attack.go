package api

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/monitor/summary"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/policy"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// GetAttack shows an attack as this node has recorded it.
func (s *trafficService) GetAttack(_ context.Context, req *tidegatev1.GetAttackRequest) (*tidegatev1.GetAttackResponse, error) {
	st := s.ctrl.State()
	q, err := attackQuery(st, req)
	if err != nil {
		return nil, err
	}
	out := &tidegatev1.GetAttackResponse{Read: s.readInfo(st)}
	if s.deps.Summaries != nil {
		out.Summary, out.Earlier = s.deps.Summaries.Find(q)
	}
	if past := out.GetSummary(); past == nil || (past.GetEnded() != nil && q.At.IsZero()) {
		if current := s.unrecorded(st, q); current != nil {
			out.Summary = current
			out.Earlier = nil
		}
	}
	if out.GetSummary() == nil {
		return nil, WithReason(codes.NotFound, ReasonNotFound,
			fmt.Sprintf("this node has no record of an attack for %s%s: it keeps them for 7 days", req.GetTarget(), req.GetMitigation())).Err()
	}
	out.Summary.Actions = actionsAgainst(st, out.GetSummary().GetAttack())
	return out, nil
}

func attackQuery(st *policy.State, req *tidegatev1.GetAttackRequest) (summary.Query, error) {
	v := &convert.Violations{}
	q := summary.Query{Customer: req.GetCustomer()}
	if (req.GetTarget() == "") == (req.GetMitigation() == "") {
		v.Add("target", "exactly one of target and mitigation is required", "name an address, a prefix, or a mitigation such as M17")
	} else if req.GetTarget() != "" {
		if targets := v.Prefixes("target", []string{req.GetTarget()}); len(targets) > 0 {
			q.Target = targets[0]
		}
	}
	if req.GetAt() != nil {
		q.At = req.GetAt().AsTime()
	}
	_, mitigation, err := trafficOf(v, st, req)
	q.Mitigation = convert.FormatID(mitigation)
	return q, err
}

// unrecorded returns a current attack that has no summary: it is seconds old, or there are too many. It returns nil if there is none.
func (s *trafficService) unrecorded(st *policy.State, q summary.Query) *tidegatev1.AttackSummary {
	for _, a := range s.deps.Traffic.Merged(st, "", s.deps.Now()) {
		brief := &tidegatev1.Attack{Customer: string(a.Customer), FirstReported: convert.TimeProto(a.First)}
		for _, id := range a.Mitigations {
			brief.Mitigations = append(brief.Mitigations, convert.FormatID(id))
		}
		if q.Selects(brief, a.Targets) {
			return &tidegatev1.AttackSummary{
				Attack:  ListedAttack(st, &a),
				Missing: []string{"its traffic is not recorded yet: it has just begun, or too many attacks are more urgent"},
			}
		}
	}
	return nil
}

// ListedAttack is an attack as ListAttacks shows it.
func ListedAttack(st *policy.State, a *traffic.Merged) *tidegatev1.Attack {
	return listedAttack(st, a, effectProto(a.Effect))
}

// actionsAgainst returns when the rules of an attack's mitigations changed.
func actionsAgainst(st *policy.State, a *tidegatev1.Attack) []*tidegatev1.AttackAction {
	var out []*tidegatev1.AttackAction
	for _, id := range a.GetMitigations() {
		m, ok := st.Mitigation((&convert.Violations{}).MitigationID("mitigation", id))
		if !ok || string(m.Customer) != a.GetCustomer() {
			continue
		}
		for _, e := range convert.MitigationProto(st, m).GetHistory() {
			switch e.GetWhat() {
			case "requested", "started", "approved", "escalated", "relaxed", "narrowed", "changed", "ended":
				out = append(out, &tidegatev1.AttackAction{At: e.GetAt(), Mitigation: id, What: e.GetWhat()})
			}
		}
	}
	slices.SortStableFunc(out, func(x, y *tidegatev1.AttackAction) int { return x.GetAt().AsTime().Compare(y.GetAt().AsTime()) })
	return out
}

// summary is what a customer sees of an attack on it: no router, and no traffic if some of it goes to the addresses of others.
func (o *owner) summary(in *tidegatev1.AttackSummary) *tidegatev1.AttackSummary {
	a := o.attack(in.GetAttack())
	if a == nil {
		return nil
	}
	a.Confidence = in.GetAttack().GetConfidence()
	out := &tidegatev1.AttackSummary{Attack: a, Ended: in.GetEnded(), CapacityBitsPerSecond: in.GetCapacityBitsPerSecond(), Actions: in.GetActions()}
	if len(a.GetTargets()) < len(in.GetAttack().GetTargets()) {
		out.Missing = []string{"its traffic is not shown, since some of it goes to other addresses: ask the operator"}
		return out
	}
	out.Traffic = in.GetTraffic()
	out.UsualBitsPerSecond = in.UsualBitsPerSecond
	out.Sampled = in.GetSampled()
	out.Services = in.GetServices()
	out.Missing = in.GetMissing()
	for _, b := range in.GetComposition() {
		if b.GetDimension() != impact.RouterDimension && b.GetDimension() != impact.InterfaceDimension {
			out.Composition = append(out.Composition, b)
		}
	}
	return out
}

// summaries is summary for a list.
func (o *owner) summaries(all []*tidegatev1.AttackSummary) []*tidegatev1.AttackSummary {
	var out []*tidegatev1.AttackSummary
	for _, one := range all {
		if own := o.summary(one); own != nil {
			out = append(out, own)
		}
	}
	return out
}
