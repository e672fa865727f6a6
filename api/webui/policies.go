package webui

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/config/manifest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// policiesPage returns the read-only page that shows the detectors, the policies that handle their
// signals, and the safeguards.
func policiesPage() *page {
	return &page{path: "/policies", file: "policies.tmpl", tab: "policies", static: true, show: showPolicies}
}

type policiesView struct {
	Policies   []*pb.Document // policies on the current page
	All        int
	Pager      pager
	Detectors  []*detectorRow
	Safeguards []*pb.Document
	Freeze     *pb.Freeze
}

type detectorRow struct {
	Name     string
	Document *pb.Detector // nil if the detector has no document
	Status   *pb.DetectorStatus
	Attacks  int
	// Last is the time of the detector's latest report of a current attack.
	Last time.Time
}

// listDocuments returns the documents of one kind. It does not paginate, so it suits only kinds
// with few documents.
func listDocuments(ctx context.Context, api *API, kind string) ([]*pb.Document, error) {
	l, err := api.Inventory.ListDocuments(ctx, &pb.ListDocumentsRequest{Kind: kind})
	return l.GetDocuments(), err
}

// asYAML formats a document as the YAML that `tidegate apply` accepts.
func asYAML(d *pb.Document) (string, error) {
	var b strings.Builder
	err := manifest.Write(&b, d)
	return b.String(), err
}

func showPolicies(ctx context.Context, api *API, r *pageRequest) (any, error) {
	detectors, err := listDetectorRows(ctx, api)
	if err != nil {
		return nil, err
	}
	all, err := listDocuments(ctx, api, "Policy")
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(all, func(x, y *pb.Document) int {
		return cmp.Compare(y.GetPolicy().GetPriority(), x.GetPolicy().GetPriority())
	})
	v := policiesView{
		Policies: currentPageRows(r, all, pageSize), All: len(all), Pager: r.pager(r.pageNumber()*pageSize < len(all)), Detectors: detectors, Freeze: r.Status.GetFreeze(),
	}
	v.Safeguards, err = listDocuments(ctx, api, "Safeguards")
	return v, err
}

// listDetectorRows returns the detectors that have a document, a mitigation, a quarantine or a
// current attack, sorted by name.
func listDetectorRows(ctx context.Context, api *API) ([]*detectorRow, error) {
	active, err := api.Cluster.ListDetectors(ctx, &pb.ListDetectorsRequest{})
	if err != nil {
		return nil, err
	}
	docs, err := listDocuments(ctx, api, "Detector")
	if err != nil {
		return nil, err
	}
	attacks, err := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: maxAttacks})
	if err != nil {
		return nil, err
	}
	rows := make(map[string]*detectorRow)
	row := func(name string) *detectorRow {
		rows[name] = cmp.Or(rows[name], &detectorRow{Name: name})
		return rows[name]
	}
	for _, d := range active.GetDetectors() {
		row(d.GetName()).Status = d
	}
	for _, d := range docs {
		row(d.GetDetector().GetName()).Document = d.GetDetector()
	}
	for _, a := range attacks.GetAttacks() {
		one := row(a.GetSource())
		one.Attacks++
		if utcTime(a.GetLastReported()).After(one.Last) {
			one.Last = utcTime(a.GetLastReported())
		}
	}
	return slices.SortedFunc(maps.Values(rows), func(x, y *detectorRow) int { return cmp.Compare(x.Name, y.Name) }), nil
}

// Trust returns the detector's trust level, from 0 to 1. The default is 1.
func (d *detectorRow) Trust() float64 {
	if d.Document == nil || d.Document.Trust == nil {
		return 1
	}
	return d.Document.GetTrust()
}
