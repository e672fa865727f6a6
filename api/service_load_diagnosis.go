package api

import (
	"context"
	"slices"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/health"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// diagnosisReserve is the time before the caller's deadline at which GetLoad stops waiting for the
// flow store and the leader. The caller then still gets a diagnosis from the other facts.
const diagnosisReserve = 300 * time.Millisecond

// withDiagnosisReserve returns a context that ends diagnosisReserve before ctx does.
func withDiagnosisReserve(ctx context.Context) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithDeadline(ctx, deadline.Add(-diagnosisReserve))
	}
	return context.WithCancel(ctx)
}

// transitCircuits returns the state of the transit circuits. It returns nil if that is not
// available in time, or if the caller is a customer, who must not learn about them.
func (s *loadService) transitCircuits(ctx context.Context) *pb.ListUpstreamsResponse {
	if who, _ := auth.CallerFrom(ctx); who.Role == auth.Customer {
		return nil
	}
	// The diagnosis reports a missing result as unknown.
	out, _ := (&upstreamService{Server: s.Server}).ListUpstreams(ctx, &pb.ListUpstreamsRequest{})
	return out
}

// diagnose completes f with the attacks and the rules of customer c, and returns the diagnosis.
func (s *loadService) diagnose(ctx context.Context, st *policy.State, c *inventory.Customer, f health.CustomerFacts) (*pb.Diagnosis, error) {
	req := &pb.ListAttacksRequest{Customer: string(c.ID), HideHarmless: true}
	attacks, err := (&trafficService{Server: s.Server}).ListAttacks(ctx, req)
	if err != nil {
		return nil, err
	}
	// An incident may need a person although no listed attack does, and the harm check may find the
	// customer harmed although none is listed.
	urgent := slices.ContainsFunc(attacks.GetAttacks(), func(a *pb.Attack) bool { return a.GetStatus() == incident.NeedsYou })
	onlyHarmed := len(attacks.GetAttacks()) == 0 && len(attacks.GetHarmed()) > 0
	for _, in := range s.deps.Traffic.Snapshot() {
		if in.GetCustomer() == string(c.ID) && in.GetEnded() == nil && (onlyHarmed || !urgent && in.GetStatus() == incident.NeedsYou) {
			attacks.Attacks = append(attacks.Attacks, health.IncidentAsAttack(incident.ForDisplay(in)))
		}
	}
	active := &pb.ListResponse{}
	for m := range st.ActiveOf(c.ID) {
		if m.Announced() {
			active.Mitigations = append(active.Mitigations, convert.MitigationProto(st, m))
		}
	}
	who, _ := auth.CallerFrom(ctx)
	if attacks, err = visibleTo(s.Server, who, attacks); err != nil {
		return nil, err
	}
	if active, err = visibleTo(s.Server, who, active); err != nil {
		return nil, err
	}
	f.Now = s.deps.Now()
	f.ForCustomer = who.Role == auth.Customer
	f.Attacks = attacks
	f.Active = active.GetMitigations()
	f.Detection = s.deps.Collectors.Summary(st)
	return health.Diagnose(f), nil
}

// visibleTo returns the part of a response that the caller would get from the API.
func visibleTo[T any](s *Server, who auth.Caller, resp *T) (*T, error) {
	scoped, err := s.scopeResponse(who, resp)
	out, _ := scoped.(*T) // scopeResponse keeps the type, unless it fails.
	return out, err
}
