package client

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ReportEvidence tells what a router made of the rules that it heard: all of them, each time. It takes a certificate of
// role router, whose name is that of the Router document. The first server that answers takes it; the others ask that one.
// It is not tried again: the next report says more.
func (c *Client) ReportEvidence(ctx context.Context, rules []*pb.RuleEvidence) error {
	return c.SendEvidence(ctx, &pb.ReportEvidenceRequest{Rules: rules})
}

// SendEvidence is ReportEvidence with all fields of the request.
func (c *Client) SendEvidence(ctx context.Context, req *pb.ReportEvidenceRequest) error {
	err := c.ask(ctx, silence, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewEvidenceServiceClient(conn).ReportEvidence(ctx, req)
		return err
	})
	if status.Code(err) == codes.Unavailable {
		return fmt.Errorf("cannot report evidence: no server answers: %w", err)
	}
	return err
}
