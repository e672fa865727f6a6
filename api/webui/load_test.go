package webui

import (
	"context"
	"net/http"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/lab/sim"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// floodedStore is a flow store that simulates a reflection flood on every address, except the one
// in the field missing, for which it has no flows. It counts the queries.
type floodedStore struct {
	sim.Store
	missing netip.Addr
	queries atomic.Int64
}

func (s *floodedStore) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	s.queries.Add(1)
	if q.Targets[0].Contains(s.missing) {
		return nil, flow.ErrNoFlows
	}
	return s.Store.Sample(ctx, q)
}

// newClinicSite returns a site with the customer clinic, which is nested in uni-a and has two
// links.
func newClinicSite(t *testing.T) (*site, *floodedStore) {
	t.Helper()
	began := time.Now().Truncate(time.Second).Add(-20 * time.Second)
	store := &floodedStore{
		Store:   sim.Store{Since: began.Add(-time.Minute), Streams: sim.OfficeTrafficWith(began, sim.ReflectionFlood())},
		missing: netip.MustParseAddr("198.18.0.1"),
	}
	s := newSiteWithFlows(t, store)
	s.apply(&pb.Document{Document: &pb.Document_Customer{Customer: &pb.Customer{
		Id: "clinic", Within: "uni-a", Official: []string{"203.0.113.128/25"}, Links: []*pb.Link{{Prefix: "198.18.0.0/31"}, {Prefix: "198.18.0.2/31"}},
	}}})
	return s, store
}

// TestAddressSearchShowsInboundTraffic checks that searching for an address shows its inbound
// traffic, that the result is cached, and that a customer does not see the traffic of a nested
// customer.
func TestAddressSearchShowsInboundTraffic(t *testing.T) {
	// The nested customer clinic owns 203.0.113.128/25. The store shows a flood from UDP port 19 on
	// every address except 198.18.0.1. A phrase with the prefix "!" must be absent.
	s, store := newClinicSite(t)
	s.checkPage("viewer/vera", "/customers?q=203.0.113.200", "udp/19 replies")
	asked := store.queries.Load()
	s.checkPage("operator/olga", "/customers?q=203.0.113.200", "udp/19 replies")
	s.checkPage("customer/uni-a/carl", "/customers?q=203.0.113.200", "Inbound traffic is unknown", "!udp/19")
	if more := store.queries.Load() - asked; more > 0 {
		t.Errorf("a repeated and a denied request made %d flow queries, want 0", more)
	}
	// For its whole /24, uni-a sees only the half that does not belong to clinic.
	s.checkPage("customer/uni-a/carl", "/customers?q=203.0.113.0/24", "udp/19 replies", "203.0.113.0/25")
	s.checkPage("customer/uni-a/carl", "/", "!Most utilised lines")
	s.checkPage("viewer/vera", "/customers?q=198.18.0.1", "Inbound traffic is unknown", "no flows")
}

// TestAccessListSkipsLinkWithoutFlows checks that an access list suggested for three links has
// entries for the two with flow data, and notes that the third is not covered.
func TestAccessListSkipsLinkWithoutFlows(t *testing.T) {
	// The store has no flows for 198.18.0.1, and a flood from UDP port 19 on the other two links.
	s, _ := newClinicSite(t)
	s.checkPage("viewer/vera", "/suggest?target=198.18.0.1,198.18.0.3,203.0.113.5",
		"One access list for 3 links", "this link is not covered", "eq 19 198.18.0.3/32", "eq 19 203.0.113.5/32", "!eq 19 198.18.0.1/32")
}

// TestReportPageValidatesInclusivePeriod checks that a report includes the whole last day of its
// period, and that a period without an end, or one that ends before it starts, gets status 409.
func TestReportPageValidatesInclusivePeriod(t *testing.T) {
	s := newSite(t)
	s.checkPage("viewer/vera", "/report?from=2026-11-01&to=2026-11-30&as=overview", "Until 2026-12-01 00:00:00", "False alarms", "!in detail")
	for _, query := range []string{"from=2026-11-02&to=2026-11-01", "from=yesterday&to=2026-11-01", "from=2026-11-01"} {
		if code, _, _ := s.do("viewer/vera", http.MethodGet, "/report?"+query, nil); code != http.StatusConflict {
			t.Errorf("GET /report?%s = %d, want 409", query, code)
		}
	}
}
