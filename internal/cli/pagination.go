package cli

import (
	"context"
	"iter"

	"github.com/tidegate/tidegate/internal/cli/client"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ListPageSize is the number of items requested per page. Most lists fit on one page, and are
// therefore printed as one table.
const ListPageSize = 1000

// Paginate returns an iterator that calls fetch for each page of a list, so that a node need not
// hold the whole list in memory for a slow client. Older nodes return the whole list as one page.
func Paginate[M interface{ GetNextPageToken() string }](ctx context.Context, fetch func(ctx context.Context, token string) (M, error)) iter.Seq2[M, error] {
	return func(yield func(M, error) bool) {
		for token := ""; ; {
			r, err := fetch(ctx, token)
			if !yield(r, err) || err != nil || r.GetNextPageToken() == "" {
				return
			}
			token = r.GetNextPageToken()
		}
	}
}

// DocumentPages returns an iterator over the pages of documents of the given kind, or of all
// documents if kind is empty.
func (a *App) DocumentPages(ctx context.Context, c *client.Client, kind string) iter.Seq2[*pb.ListDocumentsResponse, error] {
	return Paginate(ctx, func(ctx context.Context, token string) (*pb.ListDocumentsResponse, error) {
		return c.Inventory.ListDocuments(ctx, &pb.ListDocumentsRequest{Kind: kind, PageSize: ListPageSize, PageToken: token})
	})
}

// FetchAllDocuments returns all documents in the cluster.
func (a *App) FetchAllDocuments(ctx context.Context, c *client.Client) ([]*pb.Document, error) {
	var out []*pb.Document
	for r, err := range a.DocumentPages(ctx, c, "") {
		if err != nil {
			return nil, err
		}
		out = append(out, r.GetDocuments()...)
	}
	return out, nil
}

// MitigationPages returns an iterator over the pages of mitigations that req selects, up to its
// limit. It also calls onPage with the mitigations of each page.
func (a *App) MitigationPages(ctx context.Context, c *client.Client, req *pb.ListRequest, onPage func([]*pb.Mitigation)) iter.Seq2[*pb.ListResponse, error] {
	remaining := req.GetLimit()
	if remaining == 0 {
		remaining = defaultMitigationLimit
	}
	return Paginate(ctx, func(ctx context.Context, token string) (*pb.ListResponse, error) {
		if req.GetPage() < 2 {
			req.PageSize = min(remaining, ListPageSize)
			req.PageToken = token
		}
		r, err := c.Mitigations.List(ctx, req)
		if err != nil {
			return nil, err
		}
		onPage(r.GetMitigations())
		remaining -= min(remaining, uint32(len(r.GetMitigations())))
		if remaining == 0 {
			r.NextPageToken = ""
		}
		return r, nil
	})
}

// defaultMitigationLimit is the number of mitigations that are listed if --limit is not set.
const defaultMitigationLimit = 1000
