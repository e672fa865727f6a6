package main

import (
	"context"
	"iter"

	"github.com/tidegate/tidegate/internal/cli/client"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// listedPage is how many things of a list are asked for at a time. Most lists are that short, and print as one table.
const listedPage = 1000

// pagesOf asks for a list page by page, so that no node has to hold all of it for a slow line. Older nodes answer with everything.
func pagesOf[M interface{ GetNextPageToken() string }](ctx context.Context, ask func(ctx context.Context, token string) (M, error)) iter.Seq2[M, error] {
	return func(yield func(M, error) bool) {
		for token := ""; ; {
			r, err := ask(ctx, token)
			if !yield(r, err) || err != nil || r.GetNextPageToken() == "" {
				return
			}
			token = r.GetNextPageToken()
		}
	}
}

// documentPages asks for the documents of a kind; empty: for all.
func (a *app) documentPages(ctx context.Context, c *client.Client, kind string) iter.Seq2[*pb.ListDocumentsResponse, error] {
	return pagesOf(ctx, func(ctx context.Context, token string) (*pb.ListDocumentsResponse, error) {
		return c.ListDocuments(ctx, &pb.ListDocumentsRequest{Kind: kind, PageSize: listedPage, PageToken: token})
	})
}

// documents returns all documents.
func (a *app) documents(ctx context.Context, c *client.Client) ([]*pb.Document, error) {
	var out []*pb.Document
	for r, err := range a.documentPages(ctx, c, "") {
		if err != nil {
			return nil, err
		}
		out = append(out, r.GetDocuments()...)
	}
	return out, nil
}

// mitigationPages asks for the mitigations that req selects, and calls each with every page.
func (a *app) mitigationPages(ctx context.Context, c *client.Client, req *pb.ListRequest, each func([]*pb.Mitigation)) iter.Seq2[*pb.ListResponse, error] {
	left := req.GetLimit()
	if left == 0 {
		left = defaultListed
	}
	return pagesOf(ctx, func(ctx context.Context, token string) (*pb.ListResponse, error) {
		if req.GetPage() < 2 {
			req.PageSize = min(left, listedPage)
			req.PageToken = token
		}
		r, err := c.Mitigations.List(ctx, req)
		if err != nil {
			return nil, err
		}
		each(r.GetMitigations())
		if left -= min(left, uint32(len(r.GetMitigations()))); left == 0 {
			r.NextPageToken = ""
		}
		return r, nil
	})
}

// defaultListed is how many mitigations are on a page of a list that names no limit.
const defaultListed = 1000
