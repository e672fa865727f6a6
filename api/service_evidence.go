package api

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/internal/delivery"
	"github.com/tidegate/tidegate/api/internal/limit"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/monitor/counters"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type evidenceService struct {
	pb.UnimplementedEvidenceServiceServer
	*Server
}

// ReportEvidence stores the calling router's report on its rules. The report is not verified,
// because a router is the authority on its own rules and can report only under its own name.
func (s *evidenceService) ReportEvidence(ctx context.Context, req *pb.ReportEvidenceRequest) (*pb.ReportEvidenceResponse, error) {
	caller, _ := auth.CallerFrom(ctx)
	if err := s.checkRouterExists(caller.Name); err != nil {
		return nil, err
	}
	v := &convert.Violations{}
	v.RejectIfTooLong("incomplete", req.GetIncomplete(), limit.MaxReason)
	for i, r := range req.GetRules() {
		validateEvidence(v, fmt.Sprintf("rules[%d]", i), r)
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	if err := s.routerCounters.Put(caller.Name, req, s.deps.Elapsed()); err != nil {
		return nil, status.Errorf(codes.FailedPrecondition,
			"cannot accept the report of %s: %v; remove the router from counters in the config file", caller.Name, err)
	}
	return &pb.ReportEvidenceResponse{}, nil
}

// validateEvidence validates a router's report on one rule, and adds any violations to v.
func validateEvidence(v *convert.Violations, field string, r *pb.RuleEvidence) {
	if raw, err := hex.DecodeString(r.GetKey()); err != nil || len(raw) == 0 || delivery.RuleKeyHex(flowspec.Key(raw)) != r.GetKey() {
		v.Add(field+".key", convert.Quote(r.GetKey())+" is not a valid rule key", "write the key in lower-case hex, as in Rule.key")
	}
	if st := r.GetState(); st != pb.EvidenceState_EVIDENCE_STATE_UNKNOWN &&
		(st < pb.EvidenceState_EVIDENCE_STATE_REFUSED || st > pb.EvidenceState_EVIDENCE_STATE_HITTING) {
		v.Add(field+".state", fmt.Sprintf("%s is not a valid state for a reported rule", st),
			"use unknown, refused, accepted, installed or hitting")
	}
	if d := r.GetSinceHit(); d != nil && (d.CheckValid() != nil || d.AsDuration() < 0) {
		v.Add(field+".since_hit", "it is negative or not a valid duration",
			"give the time since a packet last matched the rule, or omit it")
	}
	v.RejectIfTooLong(field+".detail", r.GetDetail(), limit.MaxReason)
}

// checkRouterExists returns a not-found error if the router has no document, since its reports
// would never be read.
func (s *evidenceService) checkRouterExists(name string) error {
	var known []string
	for r := range s.ctrl.State().Routers() {
		if r.Name == name {
			return nil
		}
		known = append(known, r.Name)
	}
	return &apierror.NotFoundError{Message: fmt.Sprintf("there is no router %s; %s", convert.Quote(name), apierror.DescribeKnownNames("router", known))}
}

// annotateRule adds to rule what routers have reported about it. It covers the routers on the
// rule's sessions and their route reflector clients, in session order. It also sets the textual
// summary in the field RouterEvidence.
func annotateRule(p *delivery.EvidenceIndex, rule *pb.Rule) {
	var routers, words []string
	for _, s := range rule.GetSessions() {
		if slices.Contains(routers, s.GetRouter()) {
			continue
		}
		routers = append(routers, s.GetRouter())
		for _, client := range p.Clients[s.GetRouter()] {
			if !slices.Contains(routers, client) {
				routers = append(routers, client)
			}
		}
	}
	for _, router := range routers {
		e := p.EvidenceForRule(router, rule.GetKey())
		rule.Evidence = append(rule.Evidence, e)
		words = append(words, router+" "+evidenceStateName(e.GetState()))
	}
	rule.RouterEvidence = noEvidence
	if hasRouterReport(rule) {
		rule.RouterEvidence = strings.Join(words, ", ")
	}
}

// hasRouterReport reports whether any router in the evidence of rule has reported its counters.
func hasRouterReport(rule *pb.Rule) bool {
	return slices.ContainsFunc(rule.GetEvidence(), func(e *pb.RouterEvidence) bool {
		return e.GetReported() != nil
	})
}

// mergeCounterSources returns one counter source per router, sorted by name. It uses the source
// from the node that polls the router, or to which the router reported last.
func mergeCounterSources(nodes []delivery.NodeStatus) []*pb.CounterSource {
	best := make(map[string]*pb.CounterSource)
	for _, n := range nodes {
		for _, s := range n.Counters {
			old := best[s.GetRouter()]
			preferred := s.GetState() != counters.Waiting || n.Node.GetLeader()
			replacesWaiting := old.GetState() == counters.Waiting && preferred
			newer := s.GetLastAnswer().AsTime().After(old.GetLastAnswer().AsTime())
			if old == nil || replacesWaiting || newer {
				best[s.GetRouter()] = s
			}
		}
	}
	return slices.SortedFunc(maps.Values(best), func(a, b *pb.CounterSource) int { return cmp.Compare(a.GetRouter(), b.GetRouter()) })
}

func evidenceStateName(s pb.EvidenceState) string {
	return strings.ToLower(strings.TrimPrefix(s.String(), "EVIDENCE_STATE_"))
}
