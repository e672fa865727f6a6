package webui

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// TestRoutersPageShowsQualificationTestResult checks that the routers page shows a router as not
// qualified at first, and later shows the result and the date of its qualification test.
func TestRoutersPageShowsQualificationTestResult(t *testing.T) {
	s := newSite(t)
	s.checkPage("operator/olga", "/routers", "Not qualified")
	router, _ := s.cluster.State().Router("edge1")
	for outcome, want := range map[record.CheckOutcome]string{
		record.CheckExact:       "Qualified",
		record.CheckTooMuch:     "edge1 failed its qualification",
		record.CheckNotMeasured: "Incomplete",
	} {
		q := record.Qualification{Router: router.Name, Address: router.Address, At: time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)}
		q.Checks = []record.CheckResult{{Family: flowspec.IPv4, Outcome: outcome}, {Family: flowspec.IPv6, Outcome: record.CheckExact}}
		if err := s.cluster.Put(&policy.PutQualification{Qualification: q}); err != nil {
			t.Fatal(err)
		}
		s.checkPage("operator/olga", "/routers", want, "measured 2026-05-04")
	}
}
