package report

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// API holds the gRPC clients from which a report's data is collected.
//
// If Links is nil, attacked links are omitted. If Incidents is nil, a report on a period has no
// overview.
type API pb.Clients

// Query specifies the subject of a report: some mitigations, one incident or a period.
type Query struct {
	IDs []string // mitigation IDs, or one incident ID
	// Since is the start of the period, if IDs is empty. The report covers the mitigations that had
	// not ended by then.
	Since time.Time
	// Until is the exclusive end of the period. The zero value means now.
	Until time.Time
	// Customer names the customer whose version is wanted, which covers only its own
	// mitigations. If it is empty, the report is the operator's version.
	Customer string

	// OverviewOnly omits the details from a report on a period.
	OverviewOnly bool
}

// hasEndedAt reports whether the period has ended at time t.
func (q Query) hasEndedAt(t time.Time) bool { return !q.Until.IsZero() && !t.Before(q.Until) }

// isFuture reports whether q selects a period that has not begun at the given time.
func (q Query) isFuture(now time.Time) bool { return len(q.IDs) == 0 && q.Since.After(now) }

// WrongCustomerError is the error for a requested mitigation that belongs to another customer. The
// field Customer is the customer of the query, and Of is the mitigation's actual customer.
type WrongCustomerError struct{ ID, Customer, Of string }

// Error implements error.
func (e *WrongCustomerError) Error() string {
	return fmt.Sprintf("mitigation %s belongs to customer %s, not to %s", e.ID, e.Of, e.Customer)
}

// Collect fetches the data that q selects from the API, and builds the report. With a customer's
// credentials, it returns that customer's version.
func Collect(ctx context.Context, api API, q Query, now time.Time) (*Report, error) {
	var err error
	if q.Customer, err = api.customerID(ctx, q.Customer); err != nil {
		return nil, err
	}
	st, err := api.Cluster.Status(ctx, &pb.StatusRequest{})
	full, pause := maxDetailed, time.Duration(0)
	if status.Code(err) == codes.PermissionDenied {
		full, pause = maxDetailedForCustomer, customerPause
		q.Customer, err = api.callerCustomer(ctx, q.Customer, err)
	}
	if err != nil {
		return nil, err
	}
	subject, mitigations, err := api.fetchSelection(ctx, q, now, full, pause)
	if err != nil {
		return nil, err
	}
	customers, err := api.fetchCustomers(ctx, q.Customer, mitigations)
	if err != nil {
		return nil, err
	}
	if customers[q.Customer], err = api.withForeignPrefixes(ctx, customers[q.Customer]); err != nil {
		return nil, err
	}
	records := map[string][]*pb.AuditRecord{}
	if q.Customer == "" && len(mitigations) > 0 {
		if records, err = api.fetchAuditRecords(ctx, mitigations); err != nil {
			return nil, err
		}
	}
	older := 0
	if len(q.IDs) == 0 {
		older = max(0, len(mitigations)-full)
	}
	var sources []Source
	for i, m := range mitigations {
		s := Source{Mitigation: m, Customer: customers[m.GetCustomer()].Name, Audit: records["Mitigation/"+m.GetId()]}
		if i >= older {
			select {
			case <-ctx.Done():
				return nil, ctx.Err()
			case <-time.After(pause):
			}
			if err := api.addTrafficAndCounters(ctx, &s); err != nil {
				return nil, err
			}
		}
		if i >= max(older, len(mitigations)-maxWithComposition) {
			if err := api.addAttack(ctx, &s); err != nil {
				return nil, err
			}
		}
		sources = append(sources, s)
	}
	out := New(st.GetCluster(), now, sources)
	if q.Customer != "" {
		out = ForCustomer(st.GetCluster(), customers[q.Customer], now, sources)
	}
	out.Older = older
	if !q.Since.IsZero() {
		out.Since = new(q.Since.UTC())
	}
	switch {
	case subject != nil:
		err = api.addSubject(ctx, out, subject, q, customers[q.Customer])
	case len(q.IDs) == 0:
		err = api.addPeriodSections(ctx, out, q, customers[q.Customer], pause)
	}
	return out, err
}

// fetchSelection returns the incident that q names, if any, and the mitigations that the report
// covers. limit and pause apply to the mitigations of an incident.
func (api API) fetchSelection(ctx context.Context, q Query, now time.Time, limit int, pause time.Duration) (*pb.GetIncidentResponse, []*pb.Mitigation, error) {
	subject, err := api.fetchSubject(ctx, q)
	var mitigations []*pb.Mitigation
	switch {
	case err != nil, q.isFuture(now):
	case subject != nil:
		mitigations, err = api.fetchMitigationsOf(ctx, subject.GetIncident(), limit, pause)
	default:
		mitigations, err = api.fetchMitigations(ctx, q)
	}
	return subject, mitigations, err
}

// addPeriodSections adds the parts that only a report on a period has: incidents, attacked links
// and unmitigated attacks. c is the customer if q selects a customer's version.
func (api API) addPeriodSections(ctx context.Context, r *Report, q Query, c Customer, pause time.Duration) (err error) {
	r.OverviewOnly = q.OverviewOnly
	if !q.Until.IsZero() {
		r.Until = new(q.Until.UTC())
	}
	if api.Incidents != nil {
		err = api.addIncidents(ctx, r, q, c)
	}
	if err != nil || q.OverviewOnly || q.isFuture(r.Made) {
		return err
	}
	if api.Links != nil {
		r.LinkAttacks, err = api.fetchLinkAttacks(ctx, q)
	}
	if err == nil {
		err = api.addUnmitigated(ctx, r, q, c, pause)
	}
	return err
}

// linkPageSize is the largest page that the API allows, because a node sorts all links for each page.
const linkPageSize = 10_000

// fetchLinkAttacks returns the attacks on links from the day of q.Since to the end of the period,
// oldest first.
func (api API) fetchLinkAttacks(ctx context.Context, q Query) ([]LinkAttack, error) {
	var out []LinkAttack
	since := q.Since.UTC().Format(time.DateOnly)
	for req := (&pb.ListLinksRequest{Customer: q.Customer, PageSize: linkPageSize}); ; {
		r, err := api.Links.ListLinks(ctx, req)
		if status.Code(err) == codes.NotFound {
			// The customer was deleted.
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		for _, l := range r.GetLinks() {
			for _, a := range l.GetAttacks() {
				if a.GetDay() >= since && !q.hasEndedAt(a.GetBegan().AsTime()) {
					out = append(out, LinkAttack{
						Customer: cmp.Or(l.GetCustomerName(), l.GetCustomer()), Link: l.GetPrefix(), Vector: strings.ReplaceAll(a.GetVector(), "_", " "),
						Began: a.GetBegan().AsTime(), Peak: a.PeakBitsPerSecond,
					})
				}
			}
		}
		req.PageToken = r.GetNextPageToken()
		if req.GetPageToken() == "" {
			slices.SortStableFunc(out, func(a, b LinkAttack) int { return a.Began.Compare(b.Began) })
			return out, nil
		}
	}
}

// customerID returns the ID of the customer that an ID, a name or an address selects. It returns an
// unknown one unchanged, because a deleted customer may still have incidents.
func (api API) customerID(ctx context.Context, customer string) (string, error) {
	if customer == "" {
		return "", nil
	}
	r, err := api.Inventory.GetDocument(ctx, &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Customer", Name: customer}, ResolveCustomer: true})
	if status.Code(err) == codes.NotFound {
		return customer, nil
	}
	return r.GetDocument().GetCustomer().GetId(), err
}

// callerCustomer returns the ID of the customer whose credentials make the calls. It is used after
// access to the cluster status was denied. A customer is recognised by the fact that it sees
// exactly one customer document. For any other caller, the original error (the last argument) is
// returned. It is an error if the query has named a different customer.
func (api API) callerCustomer(ctx context.Context, named string, denied error) (string, error) {
	r, err := api.Inventory.ListDocuments(ctx, &pb.ListDocumentsRequest{Kind: "Customer"})
	if err != nil || len(r.GetDocuments()) != 1 {
		return "", denied
	}
	own := r.GetDocuments()[0].GetCustomer().GetId()
	if named != "" && named != own {
		return "", status.Errorf(codes.NotFound, "customer %q not found: your credentials give access only to %s", named, own)
	}
	return own, nil
}

// maxDetailed is the number of the newest mitigations that a report on a period describes in
// detail. Each needs up to three API calls, and a node allows a staff user 1,000 calls per second.
const maxDetailed = 500

// These constants limit and pace the calls with a customer's credentials. A node allows a customer
// 20 calls per second, and each mitigation needs up to three.
const maxDetailedForCustomer, customerPause = 50, 150 * time.Millisecond

// maxWithComposition is the number of the newest mitigations, and of the newest unmitigated
// attacks, for which a report shows the attack's composition. Each composition fills a page.
const maxWithComposition = 20

// addAttack adds the summary of the mitigation's latest attack to s. A manual mitigation may have
// none.
func (api API) addAttack(ctx context.Context, s *Source) error {
	r, err := api.Traffic.GetAttack(ctx, &pb.GetAttackRequest{Mitigation: s.Mitigation.GetId()})
	if status.Code(err) == codes.NotFound {
		return nil
	}
	s.Attack = r.GetSummary()
	return err
}

// addTrafficAndCounters adds the traffic history and the router counters to s. Counters exist only
// while the routers have the rules.
func (api API) addTrafficAndCounters(ctx context.Context, s *Source) error {
	m := s.Mitigation
	if p := m.GetPhase(); p == pb.PhaseActive || p == pb.PhaseEnding {
		r, err := api.Mitigations.Get(ctx, &pb.GetRequest{Id: m.GetId(), WithEvidence: true})
		if err != nil {
			return err
		}
		s.Evidence = r.GetEvidence()
	}
	var err error
	s.Traffic, err = api.Traffic.GetTraffic(ctx, &pb.GetTrafficRequest{Mitigation: m.GetId(), History: true, Last: durationpb.New(time.Hour)})
	return err
}

// fetchMitigations returns the mitigations that q.IDs names. Without IDs, it returns those that
// overlap the period, oldest first, or none for an overview.
func (api API) fetchMitigations(ctx context.Context, q Query) ([]*pb.Mitigation, error) {
	var out []*pb.Mitigation
	for _, id := range q.IDs {
		r, err := api.Mitigations.Get(ctx, &pb.GetRequest{Id: id})
		if err != nil {
			return nil, err
		}
		if of := r.GetMitigation().GetCustomer(); q.Customer != "" && of != q.Customer {
			return nil, &WrongCustomerError{ID: id, Customer: q.Customer, Of: of}
		}
		out = append(out, r.GetMitigation())
	}
	if len(q.IDs) > 0 || q.OverviewOnly {
		return out, nil
	}
	for req := (&pb.ListRequest{Customer: q.Customer, IncludeOver: true, Page: 1, PageSize: listPageSize}); ; req.Page++ {
		r, err := api.Mitigations.List(ctx, req)
		if err != nil {
			return nil, err
		}
		for _, m := range r.GetMitigations() {
			endedEarlier := m.GetPhase() == pb.PhaseOver && m.GetEndedAt().AsTime().Before(q.Since)
			if !endedEarlier && !q.hasEndedAt(m.GetCreated().AsTime()) {
				out = append(out, m)
			}
		}
		req.PageToken = r.GetNextPageToken()
		if req.GetPageToken() == "" {
			slices.Reverse(out)
			return out, nil
		}
	}
}

// listPageSize is the number of items requested per page. It equals the API's default for a request
// without a limit.
const listPageSize = 1000

// fetchAuditRecords returns the audit records of mitigations, keyed by object name, such as
// "Mitigation/M17".
func (api API) fetchAuditRecords(ctx context.Context, mitigations []*pb.Mitigation) (map[string][]*pb.AuditRecord, error) {
	out := make(map[string][]*pb.AuditRecord, len(mitigations))
	for _, m := range mitigations {
		out["Mitigation/"+m.GetId()] = nil
	}
	for req := (&pb.AuditServiceListRequest{Limit: listPageSize}); ; {
		r, err := api.Audit.List(ctx, req)
		if err != nil {
			return nil, err
		}
		for _, rec := range r.GetRecords() {
			for _, o := range rec.GetObjects() {
				if _, asked := out[o]; asked {
					out[o] = append(out[o], rec)
				}
			}
			req.After = rec.GetSeq()
		}
		if !r.GetMore() {
			return out, nil
		}
	}
}

// fetchCustomers returns the customers of the given mitigations by ID. If customerID is not empty,
// that customer is included too. A deleted customer has its ID as its name, and no prefixes.
func (api API) fetchCustomers(ctx context.Context, customerID string, mitigations []*pb.Mitigation) (map[string]Customer, error) {
	out := map[string]Customer{}
	if customerID != "" {
		out[customerID] = Customer{ID: customerID, Name: customerID}
	}
	for _, m := range mitigations {
		out[m.GetCustomer()] = Customer{ID: m.GetCustomer(), Name: m.GetCustomer()}
	}
	if len(out) > maxDetailed { // Listing all customers is faster than this many single requests.
		return out, api.forEachCustomer(ctx, func(doc *pb.Customer) {
			if _, asked := out[doc.GetId()]; asked {
				out[doc.GetId()] = customerOf(doc)
			}
		})
	}
	for id := range out {
		r, err := api.Inventory.GetDocument(ctx, &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Customer", Name: id}})
		if status.Code(err) == codes.NotFound {
			continue
		}
		if err != nil {
			return nil, err
		}
		out[id] = customerOf(r.GetDocument().GetCustomer())
	}
	return out, nil
}

// forEachCustomer calls f for each customer that the caller may see.
func (api API) forEachCustomer(ctx context.Context, f func(*pb.Customer)) error {
	for req := (&pb.ListDocumentsRequest{Kind: "Customer", PageSize: listPageSize}); ; {
		r, err := api.Inventory.ListDocuments(ctx, req)
		if err != nil {
			return err
		}
		for _, d := range r.GetDocuments() {
			f(d.GetCustomer())
		}
		req.PageToken = r.GetNextPageToken()
		if req.GetPageToken() == "" {
			return nil
		}
	}
}
