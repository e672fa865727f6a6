package webui

import (
	"context"
	"strings"

	"github.com/tidegate/tidegate/internal/display"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// auditPage returns the page that lists the audit log, newest record first.
func auditPage() *page {
	return &page{path: "/audit", file: "audit.tmpl", tab: "audit", static: true, show: showAudit}
}

type auditView struct {
	By, Object string
	Newest     uint64
	Records    []*pb.AuditRecord
	Pager      pager
}

func showAudit(ctx context.Context, api *API, r *pageRequest) (any, error) {
	q := r.URL.Query()
	v := auditView{By: q.Get("by"), Object: q.Get("object")}
	l, err := api.Audit.List(ctx, &pb.AuditServiceListRequest{Limit: uint32(r.pageNumber() * pageSize), By: v.By, Object: v.Object, NewestFirst: true, WithoutLeases: true})
	v.Newest = l.GetNewest()
	v.Records = currentPageRows(r, l.GetRecords(), pageSize)
	v.Pager = r.pager(l.GetMore())
	return v, err
}

// outcomeText formats the outcome of the mitigations or requests in an audit record for display.
func outcomeText(outcome string) string {
	all := strings.Fields(outcome) // A record may have several outcomes.
	for i := range all {
		all[i] = capitalize(strings.ReplaceAll(display.EventTitle(all[i]), "_", " "))
	}
	return strings.Join(all, "; ")
}
