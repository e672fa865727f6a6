package qualify

import (
	"context"
	"crypto/rand"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Remote implements Cluster by calling the cluster's gRPC API.
type Remote struct {
	Qualify pb.QualificationServiceClient
	Rules   pb.RuleServiceClient
	Router  string
	Run     string // unique ID of this run
	Reason  string
	Timeout time.Duration // timeout of each API call
}

// Start reserves the router for this run, and returns the number of test rules that it may hold.
func (c *Remote) Start(ctx context.Context) (maxRules int, err error) {
	resp, err := c.setTestRules(ctx, true, nil)
	return int(resp.GetMaxRules()), err
}

// Announce implements Cluster.
func (c *Remote) Announce(ctx context.Context, rules []flowspec.Rule) error {
	_, err := c.setTestRules(ctx, false, rules)
	if st := status.Convert(err); st.Code() == codes.FailedPrecondition {
		return &RefusedError{Text: st.Message(), Err: err}
	}
	return err
}

func (c *Remote) setTestRules(ctx context.Context, start bool, rules []flowspec.Rule) (*pb.SetTestRulesResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	return c.Qualify.SetTestRules(ctx, &pb.SetTestRulesRequest{
		RequestId: rand.Text(),
		Reason:    c.Reason,
		Router:    c.Router,
		Run:       c.Run,
		Start:     start,
		Rules:     ruleTexts(rules),
	})
}

// Sessions implements Cluster.
func (c *Remote) Sessions(ctx context.Context) (Sessions, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	resp, err := c.Rules.ListPeers(ctx, &pb.ListPeersRequest{})
	sessions := Sessions{}
	for _, p := range resp.GetPeers() {
		switch {
		case p.GetRouter() != c.Router || p.GetOut():
		case p.GetState() == "established":
			sessions[p.GetNode()] = Session{Since: p.GetSince().AsTime()}
		case sessionUnknown(p):
			sessions[p.GetNode()] = Session{Unknown: true}
		default:
			sessions[p.GetNode()] = Session{}
		}
	}
	return sessions, err
}

// Finish withdraws the test rules and stores the results, even if ctx is already done. If checks is
// empty, it cancels the run.
func (c *Remote) Finish(ctx context.Context, checks []*pb.QualificationCheck, install time.Duration) (*pb.Qualification, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.Timeout)
	defer cancel()
	req := &pb.FinishQualificationRequest{RequestId: rand.Text(), Reason: c.Reason, Router: c.Router, Run: c.Run, Checks: checks}
	if install > 0 {
		req.InstallTime = durationpb.New(install)
	}
	resp, err := c.Qualify.FinishQualification(ctx, req)
	return resp.GetQualification(), err
}

func ruleTexts(rules []flowspec.Rule) (texts []string) {
	for _, r := range rules {
		texts = append(texts, r.String())
	}
	return texts
}
