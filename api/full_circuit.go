package api

import (
	"context"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// addProviderAdviceToRefusal rewrites the refusal of a mitigation for protected addresses if the flood on them
// fills a transit circuit. The usual text advises an access list, which would be behind that
// circuit. Customers keep the usual text, because they must not learn about the circuit.
func (s *Server) addProviderAdviceToRefusal(ctx context.Context, verdict *pb.Verdict, order decide.Request) {
	start, starts := order.(*decide.StartRequest)
	by, _ := auth.CallerFrom(ctx)
	if !starts || by.Role == auth.Customer || verdict.GetCode() != string(reason.TargetProtected) {
		return
	}
	if upstream := s.deps.Traffic.FullUpstreamFor(s.ctrl.State(), start.Targets, s.deps.Now()); upstream != "" {
		verdict.Text = "protected addresses get no rule or blackhole, and the transit circuit is full. " + incident.ProviderRequestAdvice(upstream)
	}
}

// warnOfFullCircuit adds a caution to the verdict on a signal if its text advises an access list
// behind a full circuit. The text itself must stay, because detectors and policy tests may match it.
func (s *Server) warnOfFullCircuit(by auth.Caller, verdict *pb.Verdict, targets []netip.Prefix) {
	isFull := func(in *pb.Incident) bool { return in.GetCircuit().GetFull() }
	if by.Role == auth.Customer || !slices.ContainsFunc(s.deps.Traffic.CircuitIncidents(), isFull) || format.WithoutACLAdvice(verdict.GetText()) == verdict.GetText() {
		return
	}
	if upstream := s.deps.Traffic.FullUpstreamFor(s.ctrl.State(), targets, s.deps.Now()); upstream != "" {
		verdict.Caution = "the transit circuit is full. " + incident.ProviderRequestAdvice(upstream)
	}
}
