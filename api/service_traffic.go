package api

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/monitor/summary"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type trafficService struct {
	tidegatev1.UnimplementedTrafficServiceServer
	*Server
}

// ListAttacks shows the attacks that detectors report now, as this node knows them.
func (s *trafficService) ListAttacks(_ context.Context, req *tidegatev1.ListAttacksRequest) (*tidegatev1.ListAttacksResponse, error) {
	v := &convert.Violations{}
	if req.GetOverlapping() && req.GetMitigation() == "" {
		v.Add("overlapping", "it needs a mitigation", "name one, such as M17")
	}
	if req.GetLimit() > MaxListed {
		v.Add("limit", fmt.Sprintf("%d is too great", req.GetLimit()), fmt.Sprintf("ask for at most %d", MaxListed))
	}
	st, now := s.ctrl.State(), s.deps.Now()
	customer, mitigation, err := trafficOf(v, st, req)
	if err != nil {
		return nil, err
	}
	out := &tidegatev1.ListAttacksResponse{AsOf: convert.TimeProto(s.deps.Traffic.AsOf()), Read: s.readInfo(st)}
	if _, leads, _ := s.ctrl.Leader(); leads { // it hears of each signal
		out.AsOf = convert.TimeProto(now)
	}
	var around []netip.Prefix
	if m, ok := st.Mitigation(mitigation); ok && req.GetOverlapping() {
		around = m.Targets
	}
	attacks, effects := s.deps.Traffic.Merged(st, customer, now), map[*traffic.Effect]*tidegatev1.Effect{}
	for _, a := range attacks {
		if mitigation != 0 && !slices.Contains(a.Mitigations, mitigation) && !traffic.Overlap(around, a.Targets) {
			continue
		}
		if a.Hit {
			out.TotalHit++
		}
		if a.State == traffic.Open {
			out.TotalOpen++
		}
		if out.Total++; len(out.GetAttacks()) == pageSize(req.GetLimit()) {
			continue
		}
		if effects[a.Effect] == nil {
			effects[a.Effect] = effectProto(a.Effect)
		}
		out.Attacks = append(out.Attacks, listedAttack(st, &a, effects[a.Effect]))
	}
	for _, m := range s.deps.Traffic.Unreported(st, s.deps.Traffic.List(st, customer, now)) {
		if (customer == "" || m.Customer == customer) && (mitigation == 0 || m.ID == mitigation) {
			out.Unreported = append(out.Unreported, &tidegatev1.MitigationEffect{
				Mitigation: convert.FormatID(m.ID), Customer: string(m.Customer), Targets: convert.PrefixText(m.Targets[:min(len(m.Targets), traffic.MaxTargets)]),
				Effect: effectProto(s.deps.Traffic.Effects().OfMitigation(m.ID)),
			})
		}
	}
	if req.GetSince() != nil && s.deps.Summaries != nil {
		q := summary.Query{Customer: string(customer), Mitigation: convert.FormatID(mitigation)}
		out.Recorded = s.deps.Summaries.List(q, req.GetSince().AsTime())
	}
	return out, nil
}

// listedAttack is an attack and what is done about it.
func listedAttack(st *policy.State, a *traffic.Merged, effect *tidegatev1.Effect) *tidegatev1.Attack {
	one := attackProto(a.Attack)
	if c, ok := st.Customer(a.Customer); ok {
		one.CustomerName = c.Name
	}
	one.State, one.Mitigation, one.WhyCode, one.Why = tidegatev1.AttackState(a.State), convert.FormatID(a.Mitigation), string(a.Why.Code), format.RoundRates(a.Why.Text)
	if a.Share >= 0 && a.Bits > 0 && !a.Estimated {
		one.ThroughBitsPerSecond = new(a.Bits * a.Share)
	}
	one.Effect = effect
	one.Hit = a.Hit
	one.Estimated = a.Estimated
	one.InboundBitsPerSecond = a.Inbound
	one.PassedShare = figureProto(a.Share)
	addMerged(one, st, a)
	return one
}

// trafficOf reads whose traffic is asked for, and refuses what there is not.
func trafficOf(v *convert.Violations, st *policy.State, req interface {
	GetCustomer() string
	GetMitigation() string
},
) (customer inventory.CustomerID, mitigation policy.MitigationID, err error) {
	if req.GetMitigation() != "" {
		mitigation = v.MitigationID("mitigation", req.GetMitigation())
	}
	if err := v.Err(); err != nil {
		return "", 0, err
	}
	customer = inventory.CustomerID(req.GetCustomer())
	if _, ok := st.Customer(customer); customer != "" && !ok {
		return "", 0, noCustomer(st, req.GetCustomer())
	}
	if _, ok := st.Mitigation(mitigation); mitigation != 0 && !ok {
		return "", 0, noMitigation(mitigation)
	}
	return customer, mitigation, nil
}

// attackProto is an attack as its detector reported it.
func attackProto(a *traffic.Attack) *tidegatev1.Attack {
	out := &tidegatev1.Attack{
		Source: a.Source, AttackId: a.ID, Customer: string(a.Customer), Vector: string(a.Vector), TargetCount: uint32(a.TargetCount), Explanation: a.Explanation,
		BitsPerSecond: a.Bits, PacketsPerSecond: a.Packets, FirstReported: convert.TimeProto(a.First), LastReported: convert.TimeProto(a.Last),
		PeakBitsPerSecond: a.Peak, Confidence: a.Confidence, PartOf: a.PartOf, Signatures: a.Signatures, Proposal: proposalProto(a.Proposal),
		SignatureEffect: signatureEffectProto(a.SignatureEffect),
	}
	if a.Link.IsValid() {
		out.Link = a.Link.String()
	}
	for _, t := range a.Targets {
		out.Targets = append(out.Targets, t.String())
	}
	return out
}

// GetTraffic is traffic over time, as this node knows it.
func (s *trafficService) GetTraffic(_ context.Context, req *tidegatev1.GetTrafficRequest) (*tidegatev1.GetTrafficResponse, error) {
	v, last := &convert.Violations{}, traffic.Span
	if req.GetLast() != nil {
		last = v.Duration("last", req.GetLast(), true)
	}
	if req.GetHistory() && req.GetMitigation() == "" {
		v.Add("history", "it needs a mitigation", "name one, such as M17")
	}
	st, book := s.ctrl.State(), s.deps.Traffic
	customer, mitigation, err := trafficOf(v, st, req)
	if err != nil {
		return nil, err
	}
	start, step, points := book.Curve(customer, mitigation, last, s.deps.Now())
	out := &tidegatev1.GetTrafficResponse{Estimated: book.EstimatedSince(customer, mitigation, start)}
	if m, ok := st.Mitigation(mitigation); ok && (customer == "" || customer == m.Customer) {
		if m.Announced() {
			out.Effect = effectProto(book.Effects().OfMitigation(m.ID))
		}
		history, recorded := book.History(m)
		if recorded {
			out.Summary, out.Estimated = summaryProto(history.Summary), history.Estimated
		}
		if book.FillRestored(m, start, points); req.GetHistory() {
			start, step, points = cmp.Or(history.Start, m.Created), cmp.Or(history.Step, traffic.Step), nil
			for _, p := range history.Points {
				one := pointProto(p.Point)
				one.LegitimateLostShare, one.ServiceLostShare = figureProto(p.Lost), figureProto(p.ServiceLost)
				out.Points = append(out.Points, one)
			}
		}
	}
	out.Start, out.Step = convert.TimeProto(start), durationpb.New(step)
	for _, p := range points {
		out.Points = append(out.Points, pointProto(p))
	}
	return out, nil
}

func pointProto(p traffic.Point) *tidegatev1.TrafficPoint {
	return &tidegatev1.TrafficPoint{Arrives: figureProto(p.Arrives), Through: figureProto(p.Through)}
}
