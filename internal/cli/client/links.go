package client

import (
	"context"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// LinksOf returns all links of a customer with their measured states, the largest sender first.
func (c *Client) LinksOf(ctx context.Context, customer string) ([]*pb.LinkRecord, error) {
	var all []*pb.LinkRecord
	for req := (&pb.ListLinksRequest{Customer: customer}); ; {
		r, err := c.Links.ListLinks(ctx, req)
		if err != nil {
			return nil, err
		}
		all = append(all, r.GetLinks()...)
		req.PageToken = r.GetNextPageToken()
		if req.GetPageToken() == "" {
			return all, nil
		}
	}
}
