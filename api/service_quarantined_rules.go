package api

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/internal/delivery"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/monitor/canary"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ruleReportInterval is how often the speaker is polled for quarantined rules and for the results
// of canary trials. If reporting a quarantine to the leader fails, the next poll waits for
// ruleReportRetryInterval instead.
const (
	ruleReportInterval      = 500 * time.Millisecond
	ruleReportRetryInterval = 10 * time.Second
)

// runRuleReporter runs until ctx ends, and reports two things to the leader: the results of canary
// trials, and the rules that this node's speaker has quarantined because a router rejected them.
// Until the quarantine of a rule is committed to the raft log, it applies only on this node.
func (s *Server) runRuleReporter(ctx context.Context) {
	if s.deps.OwnQuarantined == nil {
		return
	}
	var canaries canary.Monitor
	t := time.NewTimer(ruleReportInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		next := ruleReportInterval
		for _, result := range canaries.Poll(s.ctrl, s.deps.Now()) {
			s.sendCanaryResult(ctx, result)
		}
		for _, k := range s.deps.OwnQuarantined() {
			st := s.ctrl.State()
			_, wanted := st.Route(k.Key)
			wanted = wanted || len(st.ProviderClaims(k.Router, k.Key)) > 0
			if !wanted || st.IsQuarantined(k.Router, k.Key) || !record.BlamesRule(k.Why) {
				// There is nothing to report. Either the speaker is about to learn that the rule
				// was withdrawn or quarantined, or it is an older version that wrongly blames the
				// rule for a BGP Cease notification.
				continue
			}
			if err := s.quarantineRule(ctx, k); err != nil && ctx.Err() == nil {
				s.log.WarnContext(ctx, "cannot report a quarantined rule to the leader; the quarantine applies only on this node",
					"router", k.Router, "rule", k.Key.String(), "error", err)
				next = ruleReportRetryInterval
			}
		}
		t.Reset(next)
	}
}

// quarantineRule asks the leader to quarantine a rule that a router does not accept.
func (s *Server) quarantineRule(ctx context.Context, k wanted.Withheld) error {
	req := &pb.ConvictRuleRequest{Router: k.Router, Key: delivery.RuleKeyHex(k.Key), Said: k.Why}
	return s.callLeaderAsMember(ctx, func(ctx context.Context, c pb.MemberServiceClient) error {
		_, err := c.ConvictRule(ctx, req)
		return err
	}, func(ctx context.Context, m *memberService) error {
		_, err := m.ConvictRule(ctx, req)
		return err
	})
}

// callLeaderAsMember calls the leader's MemberService with this node's own identity. It runs the
// function local if this node is the leader, and the function remote otherwise.
func (s *Server) callLeaderAsMember(ctx context.Context, remote func(context.Context, pb.MemberServiceClient) error, local func(context.Context, *memberService) error) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.ForwardTimeout)
	defer cancel()
	leader, self, known := s.ctrl.Leader()
	switch {
	case !known:
		return &controller.NotLeaderError{}
	case self:
		me := auth.Identity{Role: auth.Member, Name: s.ctrl.Status().NodeID}
		return local(auth.WithCaller(ctx, auth.Caller{Identity: me}), &memberService{Server: s})
	}
	conn, err := s.dialMember(leader)
	if err != nil {
		return err
	}
	return remote(ctx, pb.NewMemberServiceClient(conn))
}

// ConvictRule quarantines a rule that a router does not accept. It succeeds only on the leader.
func (s *memberService) ConvictRule(ctx context.Context, req *pb.ConvictRuleRequest) (*pb.ConvictRuleResponse, error) {
	c, err := authenticatedCaller(ctx)
	if err != nil {
		return nil, err
	}
	key, err := hex.DecodeString(req.GetKey())
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, "the key is not hexadecimal")
	}
	out, err := s.ctrl.Write(ctx, controller.Command{
		By: c.Principal(), RequestID: policy.RequestID("convict-" + rand.Text()), Reason: "the router ended its session after the rule",
		Request: &decide.QuarantineRuleRequest{Router: req.GetRouter(), Key: flowspec.Key(key), Said: req.GetSaid()},
	})
	if err != nil {
		return nil, err
	}
	if err := apierror.RefusalError(out.Decision); err != nil {
		return nil, err
	}
	return &pb.ConvictRuleResponse{Text: out.Decision.Verdict.Reason.Text}, nil
}

// ReleaseRules ends the quarantine of rules at a router, which then receives them again.
func (s *ruleService) ReleaseRules(ctx context.Context, req *pb.ReleaseRulesRequest) (*pb.ReleaseRulesResponse, error) {
	v := &convert.Violations{}
	key, err := hex.DecodeString(req.GetKey())
	if err != nil {
		v.Add("key", fmt.Sprintf("%s is not hexadecimal", convert.Quote(req.GetKey())),
			"send the key as tidegate rules -o json shows it, or omit it")
	}
	out, err := s.submitRequest(ctx, v, req, &decide.ReleaseRulesRequest{Router: req.GetRouter(), Key: flowspec.Key(key)})
	if err != nil {
		return nil, err
	}
	return &pb.ReleaseRulesResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
}

// quarantinesByRule returns, for each quarantined rule key, the routers at which the rule is
// quarantined.
func quarantinesByRule(st *policy.State) map[flowspec.Key][]*pb.KeptOff {
	if st.QuarantinedRuleCount() == 0 {
		return nil
	}
	out := make(map[flowspec.Key][]*pb.KeptOff)
	for u := range st.QuarantinedRules() {
		out[u.Key] = append(out[u.Key], &pb.KeptOff{Router: u.Router, Said: u.Said, By: string(u.By), Since: convert.TimeProto(u.Since), Until: convert.TimeProto(u.Until)})
	}
	return out
}
