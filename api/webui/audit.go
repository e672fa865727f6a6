package webui

import (
	"context"
	"fmt"
	"net/url"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/display"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// auditPage returns the page that lists the audit log, newest record first.
func auditPage() *page {
	return &page{path: "/audit", file: "audit.tmpl", tab: "audit", static: true, show: showAudit}
}

type auditView struct {
	By, Object string
	Problem    string // why the filter was refused
	Newest     uint64
	Records    []*pb.AuditRecord
	Pager      pager
}

func showAudit(ctx context.Context, api *API, r *pageRequest) (any, error) {
	q := r.URL.Query()
	v := auditView{By: q.Get("by"), Object: q.Get("object")}
	l, err := api.Audit.List(ctx, &pb.AuditServiceListRequest{Limit: uint32(r.pageNumber() * pageSize), By: v.By, Object: v.Object, NewestFirst: true, WithoutLeases: true})
	if code := status.Code(err); code == codes.InvalidArgument || code == codes.NotFound {
		v.Problem = status.Convert(err).Message()
		return v, nil
	}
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

// auditActionText says what an audit record did. If the node no longer knows the outcome, it lists
// the kinds of change.
func auditActionText(r *pb.AuditRecord) string {
	if note := r.GetNote(); note != "" {
		return capitalize(note)
	}
	if r.GetOutcome() != "" {
		return outcomeText(r.GetOutcome())
	}
	var kinds []string
	for _, c := range r.GetChanges() {
		text := display.ChangeKind(c.GetKind())
		if c.GetCount() > 1 {
			text += fmt.Sprintf(" × %d", c.GetCount())
		}
		kinds = append(kinds, text)
	}
	return capitalize(strings.Join(kinds, ", "))
}

// auditSubjectURL returns the URL of the page that shows the subject of an audit record. For a
// subject without a page, or one that the node no longer has, it is that of the subject's records.
func auditSubjectURL(s *pb.AuditSubject) string {
	name := url.PathEscape(s.GetName())
	switch kind := s.GetKind(); {
	case kind == "Mitigation" && s.GetTargetCount() > 0:
		return "/attacks/" + name
	case kind == "Incident":
		return "/incidents/" + name
	case (kind == "Customer" || kind == "Letter" || kind == "LinkPlan") && s.GetCustomerName() != "":
		return "/customers/" + name
	case kind == "Router":
		return "/routers#r-" + name
	case kind == "Policy":
		return "/policies"
	case kind == "Exception":
		return "/exceptions"
	default:
		return "/audit?object=" + url.QueryEscape(kind+"/"+s.GetName())
	}
}

// auditTargetsText returns the first target of a subject, followed by the number of the others.
func auditTargetsText(s *pb.AuditSubject) string {
	return firstTargetText(&pb.Attack{Targets: s.GetTargets(), TargetCount: s.GetTargetCount()})
}
