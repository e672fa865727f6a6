package client

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Targets returns the prefixes and capacities of all customers, with all pages merged into one
// response. It does not retry.
func (c *Client) Targets(ctx context.Context) (*pb.ListTargetsResponse, error) {
	var all *pb.ListTargetsResponse
	for all == nil || all.GetNextPageToken() != "" {
		page, err := c.targetsPage(ctx, all.GetNextPageToken())
		if err != nil {
			return nil, fmt.Errorf("cannot list targets: %w", err)
		}
		if all == nil {
			all = page // Only the first page contains the routers and the protected prefixes.
			continue
		}
		all.Targets = append(all.Targets, page.GetTargets()...)
		all.NextPageToken = page.GetNextPageToken()
		all.Index = min(all.GetIndex(), page.GetIndex())
		all.Stale = all.GetStale() || page.GetStale()
	}
	return all, nil
}

// targetsPage fetches one page of targets from the first node that is up to date. If all responding
// nodes are stale, it returns the page with the highest log index.
func (c *Client) targetsPage(ctx context.Context, token string) (best *pb.ListTargetsResponse, err error) {
	err = c.callWithFailover(ctx, maxWait, func(ctx context.Context, conn *grpc.ClientConn) error {
		page, err := pb.NewSignalServiceClient(conn).ListTargets(ctx, &pb.ListTargetsRequest{PageToken: token})
		if err != nil {
			return err
		}
		if !page.GetStale() || page.GetIndex() >= best.GetIndex() {
			best = page
		}
		if page.GetStale() {
			return status.Error(codes.Unavailable, "the node's inventory may be stale")
		}
		return nil
	})
	if best != nil {
		return best, nil
	}
	return nil, err
}

// Transits returns the measured loads of the transit circuits. It does not retry. The result is
// empty for a cluster whose version does not report them.
func (c *Client) Transits(ctx context.Context) ([]*pb.TransitLoad, error) {
	var loads []*pb.TransitLoad
	err := c.callWithFailover(ctx, maxWait, func(ctx context.Context, conn *grpc.ClientConn) error {
		answer, err := pb.NewSignalServiceClient(conn).ListTargets(ctx, &pb.ListTargetsRequest{TransitsOnly: true})
		loads = answer.GetTransits()
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("cannot list transits: %w", err)
	}
	return loads, nil
}
