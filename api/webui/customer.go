package webui

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/health"
	"github.com/tidegate/tidegate/internal/report/plot"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// customerPage returns the page of one customer. It shows the customer's attacks, line load,
// contacts, links, services and prefixes.
func customerPage() *page {
	return &page{path: "/customers/{id}", file: "customer.tmpl", tab: "customers", show: showCustomer}
}

// maxRecentRows limits the mitigations on a customer's page and the attacks on a mitigation's page.
// maxShownLinks limits the links on a customer's page.
const (
	maxRecentRows = 20
	maxShownLinks = 100
)

type customerView struct {
	C        *pb.Customer
	Contacts []contact
	Links    []*pb.LinkRecord
	LinksAll int
	Alarm    alarm
	Stale    bool          // true if the attack list is outdated
	Step     *actionButton // next action for the alarm, or nil
	Attacks  []*pb.Attack
	Past     []*pb.Mitigation
	PastAll  int
	Merged   []*pb.MergedCoverage
	Curve    plot.Curve
	Load     *loadView
}

func showCustomer(ctx context.Context, api *API, r *pageRequest) (any, error) {
	id := r.PathValue("id")
	d, err := api.Inventory.GetDocument(ctx, &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Customer", Name: id}, ResolveCustomer: true})
	if err != nil {
		return nil, err
	}
	c := d.GetDocument().GetCustomer()
	id = c.GetId()
	c.Name = cmp.Or(c.GetName(), id)
	v := customerView{C: c, Contacts: contactsOf(c), LinksAll: len(c.GetLinks())}
	if v.Links, _, err = listLinks(ctx, api, &pb.ListLinksRequest{Customer: c.GetId()}, maxShownLinks); err != nil {
		return nil, err
	}
	attacks, err := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Customer: id, Limit: pageSize, HideHarmless: true})
	if err != nil {
		return nil, err
	}
	v.Attacks = attacks.GetAttacks()
	v.Stale = health.IsStale(attacks, r.Now)
	if v.Alarm.Attacks, err = health.UrgentAttacks(ctx, api.Incidents, attacks, id); err != nil {
		return nil, err
	}
	v.Alarm.Hit = firstN(1, v.Alarm.Attacks)
	for _, a := range v.Alarm.Hit {
		if next := nextActionButton(api, a, v.Alarm.Attacks); next != nil && string(next.Href) != r.URL.Path {
			v.Step = next
		}
	}
	past, err := api.Mitigations.List(ctx, &pb.ListRequest{Customer: id, IncludeOver: true, Limit: maxRecentRows})
	if err != nil {
		return nil, err
	}
	v.Past, v.PastAll = past.GetMitigations(), int(past.GetTotal())
	v.Merged = past.GetMerged()
	v.Curve, _, err = fetchTrafficCurve(ctx, api, &pb.GetTrafficRequest{Customer: id, Last: durationpb.New(time.Hour)})
	if err != nil {
		return nil, err
	}
	v.Load = fetchLoad(ctx, api, &pb.GetLoadRequest{Customer: id})
	return v, nil
}
