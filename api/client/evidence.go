package client

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ReportEvidence reports how a router handled the rules that it received. Each report must list all
// of the rules. The client needs a certificate with the role router and the name of the Router
// document. The report goes to the first server that responds, and the other nodes query that
// server. A failed report is not retried, because the next one supersedes it.
func (c *Client) ReportEvidence(ctx context.Context, rules []*pb.RuleEvidence) error {
	return c.SendEvidence(ctx, &pb.ReportEvidenceRequest{Rules: rules})
}

// SendEvidence is like ReportEvidence, but accepts a complete request.
func (c *Client) SendEvidence(ctx context.Context, req *pb.ReportEvidenceRequest) error {
	err := c.callWithFailover(ctx, initialTimeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewEvidenceServiceClient(conn).ReportEvidence(ctx, req)
		return err
	})
	if status.Code(err) == codes.Unavailable {
		return fmt.Errorf("cannot report evidence: no server answers: %w", err)
	}
	return err
}
