package api

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/history"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type trafficService struct {
	pb.UnimplementedTrafficServiceServer
	*Server
}

// ListAttacks returns this node's view of the attacks that detectors currently report. If the
// request has a start time, it also returns recorded attacks.
func (s *trafficService) ListAttacks(ctx context.Context, req *pb.ListAttacksRequest) (*pb.ListAttacksResponse, error) {
	v := &convert.Violations{}
	if req.GetOverlapping() && req.GetMitigation() == "" {
		v.Add("overlapping", "it requires a mitigation", "specify a mitigation ID, such as M17")
	}
	if req.GetLimit() > MaxListed {
		v.Add("limit", fmt.Sprintf("%d is too large", req.GetLimit()), fmt.Sprintf("request at most %d", MaxListed))
	}
	st, now := s.ctrl.State(), s.deps.Now()
	customer, mitigation, err := parseTrafficSelector(v, st, req)
	if err != nil {
		return nil, err
	}
	out := &pb.ListAttacksResponse{AsOf: convert.TimeProto(s.deps.Traffic.LastCompleteAt()), Read: s.readInfo(st)}
	if _, leads, _ := s.ctrl.Leader(); leads {
		// The leader receives every signal, so its data is current.
		out.AsOf = convert.TimeProto(now)
	}
	s.addCurrentAttacks(out, st, req, mitigation)
	s.addCircuitRequests(ctx, out.GetAttacks()...)
	if customer == "" && mitigation == 0 {
		out.Circuits = s.circuitIncidents(req)
	}
	out.Unchecked = s.deps.Traffic.HarmCheckFailure()
	for _, harm := range s.deps.Traffic.Harms() {
		if mitigation == 0 && (customer == "" || harm.GetCustomer() == string(customer)) {
			out.Harmed = append(out.Harmed, harm)
		}
	}
	for _, m := range s.deps.Traffic.UnreportedMitigations(st, s.deps.Traffic.List(st, customer, now)) {
		customerSelected := customer == "" || m.Customer == customer
		mitigationSelected := mitigation == 0 || m.ID == mitigation
		if customerSelected && mitigationSelected {
			out.Unreported = append(out.Unreported, &pb.MitigationEffect{
				Mitigation: convert.FormatID(m.ID), Customer: string(m.Customer), Targets: convert.PrefixText(m.Targets[:min(len(m.Targets), incident.MaxTargets)]),
				Effect: s.deps.Traffic.Effects().OfMitigation(m.ID).Proto(),
			})
		}
	}
	if req.GetSince() != nil {
		f := history.Filter{Customer: string(customer), Since: req.GetSince().AsTime(), HideHarmless: req.GetHideHarmless()}
		f.Until = incident.TimeFrom(req.GetUntil())
		s.addRecordedAttacks(out, narrowToMitigation(f, st, mitigation))
	}
	return out, nil
}

// circuitIncidents returns the ongoing incidents of congested circuits or, if req has a start time,
// all those of the requested period.
func (s *trafficService) circuitIncidents(req *pb.ListAttacksRequest) []*pb.Incident {
	if req.GetSince() == nil {
		return slices.DeleteFunc(incidentsForDisplay(s.deps.Traffic.CircuitIncidents()), func(in *pb.Incident) bool { return in.GetEnded() != nil })
	}
	f := history.Filter{Since: req.GetSince().AsTime(), Until: incident.TimeFrom(req.GetUntil()), WithCircuits: true, OnlyCircuits: true}
	return incidentsForDisplay(s.deps.History.List(f, pageSize(req.GetLimit())))
}

// addCurrentAttacks adds the current attacks that req selects to out, up to the requested limit.
// The totals in out count all selected attacks.
func (s *trafficService) addCurrentAttacks(out *pb.ListAttacksResponse, st *policy.State, req *pb.ListAttacksRequest, mitigation record.MitigationID) {
	var around []netip.Prefix
	if m, ok := st.Mitigation(mitigation); ok && req.GetOverlapping() {
		around = m.Targets
	}
	for _, row := range s.deps.Traffic.AllMergedAttacks(st, inventory.CustomerID(req.GetCustomer()), s.deps.Now()) {
		if mitigation != 0 && !slices.Contains(row.Mitigations, mitigation) && !impact.Overlap(around, row.Targets) {
			continue
		}
		if row.Harmless && req.GetHideHarmless() {
			out.HiddenHarmless++
			continue
		}
		out.Total++
		if row.Hit {
			out.TotalHit++
		}
		if row.State == incident.Open {
			out.TotalOpen++
		}
		if len(out.GetAttacks()) < pageSize(req.GetLimit()) {
			one := s.deps.Traffic.ListedAttack(st, &row)
			addPreparedRules(one, st, &row)
			out.Attacks = append(out.Attacks, one)
		}
	}
}

// addPreparedRules adds the rules that were prepared for an attack to out, with the command that an
// operator can run to start them.
func addPreparedRules(out *pb.Attack, st *policy.State, row *incident.MergedAttack) {
	if row.Prepared == nil {
		return
	}
	if rules := row.Prepared.PreparedRules(st); rules != nil {
		out.Prepared = convert.PreparedProto(rules.Targets, rules.Match(), rules.Action)
		out.StartCommands = []string{rules.Command(row.ID)}
	}
}

// addRecordedAttacks adds the latest incidents that f selects, and their attacks, to out.
func (s *trafficService) addRecordedAttacks(out *pb.ListAttacksResponse, f history.Filter) {
	const maxRecorded = 2000 // about 2 MB
	out.Incidents = incidentsForDisplay(s.deps.History.List(f, maxRecorded))
	for summary, in := range s.deps.History.Attacks(out.GetIncidents(), f) {
		incident.SetDisplayedEnd(summary)
		listed := attackSummaryForList(summary)
		listed.Attack.Mark = incident.FalseAlarmMark(in)
		out.Recorded = append(out.Recorded, listed)
		if len(out.GetRecorded()) == maxRecorded {
			break
		}
	}
	slices.SortStableFunc(out.GetRecorded(), compareLatestFirst)
	out.Missing = s.deps.History.IncompleteReasons(f.Since)
	if len(out.GetIncidents()) == maxRecorded || len(out.GetRecorded()) == maxRecorded {
		out.Missing = append(out.Missing,
			fmt.Sprintf("only the latest %d are listed: select one customer or a shorter period", maxRecorded))
	}
}

// parseTrafficSelector returns the optional customer and mitigation that req selects. It returns an
// error if v has violations, or if the customer or the mitigation does not exist.
func parseTrafficSelector(v *convert.Violations, st *policy.State, req interface {
	GetCustomer() string
	GetMitigation() string
},
) (customer inventory.CustomerID, mitigation record.MitigationID, err error) {
	if req.GetMitigation() != "" {
		mitigation = v.ParseMitigationID("mitigation", req.GetMitigation())
	}
	if err := v.Err(); err != nil {
		return "", 0, err
	}
	customer = inventory.CustomerID(req.GetCustomer())
	if _, ok := st.Customer(customer); customer != "" && !ok {
		return "", 0, apierror.CustomerNotFound(st, req.GetCustomer())
	}
	if _, ok := st.Mitigation(mitigation); mitigation != 0 && !ok {
		return "", 0, apierror.MitigationNotFound(mitigation)
	}
	return customer, mitigation, nil
}

// GetTraffic returns a traffic time series from this node's records, optionally for one customer or
// mitigation.
func (s *trafficService) GetTraffic(_ context.Context, req *pb.GetTrafficRequest) (*pb.GetTrafficResponse, error) {
	v, last := &convert.Violations{}, incident.Span
	if req.GetLast() != nil {
		last = v.ParseDuration("last", req.GetLast(), true)
	}
	if req.GetHistory() && req.GetMitigation() == "" {
		v.Add("history", "it requires a mitigation", "specify a mitigation ID, such as M17")
	}
	st := s.ctrl.State()
	store := s.deps.Traffic
	customer, mitigation, err := parseTrafficSelector(v, st, req)
	if err != nil {
		return nil, err
	}
	start, step, points := store.Curve(customer, mitigation, last, s.deps.Now())
	out := &pb.GetTrafficResponse{Estimated: store.HasEstimatedRatesSince(customer, mitigation, start)}
	if m, ok := st.Mitigation(mitigation); ok && (customer == "" || customer == m.Customer) {
		if m.Announced() {
			out.Effect = store.Effects().OfMitigation(m.ID).Proto()
		}
		life := s.deps.History.Mitigation(m)
		if life != nil {
			out.Summary = life.GetSummary()
			out.Estimated = life.GetEstimated()
		}
		if req.GetHistory() {
			out.Start = cmp.Or(life.GetStart(), convert.TimeProto(m.Created))
			out.Step = cmp.Or(life.GetStep(), durationpb.New(incident.Step))
			out.Points = life.GetPoints()
			return out, nil
		}
		store.FillFromHistory(life, start, points)
	}
	out.Start = convert.TimeProto(start)
	out.Step = durationpb.New(step)
	for _, p := range points {
		out.Points = append(out.Points, p.Proto())
	}
	return out, nil
}
