package collectorhealth

import (
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestServicesGoToCollectorsThatLackAnExporter checks that a collector that lacks the flows of an
// exporter receives the legitimate services that a working collector with those flows has learned.
// Collectors with the same exporters or different shards exchange none.
func TestServicesGoToCollectorsThatLackAnExporter(t *testing.T) {
	for _, tc := range []struct {
		name   string
		change func(full, part *pb.Collector)
		passed int // seconds between the two reports
		shared bool
	}{
		{"the same exporters", func(_, _ *pb.Collector) {}, 0, false},
		{"one is missing", func(_, part *pb.Collector) { part.Exporters = part.GetExporters()[:1] }, 0, true},
		{"one has fallen silent", func(_, part *pb.Collector) { part.Exporters[1].LastDatagram = ago(300) }, 0, true},
		{"the other collector is down", func(_, part *pb.Collector) { part.Exporters = nil }, 60, false},
		{"other customers", func(full, part *pb.Collector) {
			part.Exporters = nil
			full.Shard = 1
			full.Shards = 2
			part.Shard = 2
			part.Shards = 2
		}, 0, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			clock := newClock()
			r := New(clock.now)
			full := healthyCollector("full")
			part := healthyCollector("part")
			full.Services = []*pb.ZoneServices{{Prefix: "198.51.100.0/24", Services: []string{"ipv4 proto udp dport 51820"}}}
			part.Services = []*pb.ZoneServices{{Prefix: "198.51.100.0/24", Services: []string{"ipv4 proto tcp dport 443"}}}
			tc.change(full, part)
			mustReport(t, r, full)
			clock.advance(tc.passed)
			mustReport(t, r, part)

			toPart := r.BuildResponse(policy.NewState(), "flows", "part")
			if got := len(toPart.GetServices()) == 1; got != tc.shared || toPart.GetServicesWanted() {
				t.Errorf("response to the collector with fewer exporters = %v, want services: %t, and none requested", toPart, tc.shared)
			}
			toFull := r.BuildResponse(policy.NewState(), "flows", "full")
			if tc.passed == 0 && (toFull.GetServicesWanted() != tc.shared || len(toFull.GetServices()) > 0) {
				t.Errorf("response to the collector with all exporters = %v, want no services, and ServicesWanted = %t", toFull, tc.shared)
			}
			shown := r.evaluate(clock.now(), nil).collectors[0]
			if advised := len(shown.GetExporters()[1].GetAdvice()) > 0; len(shown.GetServices()) > 0 || (tc.shared && !advised) {
				t.Errorf("status = %v, want no services, and advice on the second exporter if services are shared", shown.Collector)
			}
		})
	}
}

// TestServicesOfUntrustedDetectorsAreIgnored checks that the services learned by a collector are
// not passed on if its detector is quarantined or has a trust of 0. The response must list such a
// detector, and any forgotten collector.
func TestServicesOfUntrustedDetectorsAreIgnored(t *testing.T) {
	clock := newClock()
	trust := func(share float64) policy.Change {
		return &policy.PutDocument{Document: &inventory.Detector{Name: "tap", Trust: share}}
	}
	for _, tc := range []struct {
		name   string
		change policy.Change
		shared bool
	}{
		{"some trust", trust(0.1), true},
		{"no trust", trust(0), false},
		{"quarantined", &policy.PutQuarantine{Quarantine: record.Quarantine{Source: "tap", Until: clock.now().Add(time.Hour)}}, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			state, err := policy.NewState().Apply(policy.Entry{Index: 1, At: clock.now()}, []policy.Change{tc.change})
			if err != nil {
				t.Fatal(err)
			}
			r := New(clock.now)
			full := healthyCollector("full")
			full.Services = []*pb.ZoneServices{{Prefix: "198.51.100.0/24", Services: []string{"ipv4 proto udp dport 51820"}}}
			if err := r.Report("tap", full, collectorNow); err != nil {
				t.Fatal(err)
			}
			part := healthyCollector("part")
			part.Exporters = nil
			mustReport(t, r, part)

			got := r.BuildResponse(state, "flows", "part")
			if (len(got.GetServices()) > 0) != tc.shared || slices.Contains(got.GetUntrustedDetectors(), "tap") == tc.shared {
				t.Errorf("BuildResponse() = %v, want services: %t, \"tap\" untrusted: %t", got, tc.shared, !tc.shared)
			}
			r.Forget("full")
			if got := r.BuildResponse(state, "flows", "part").GetForgottenCollectors(); !slices.Equal(got, []string{"full"}) {
				t.Errorf("ForgottenCollectors = %v, want [full]", got)
			}
		})
	}
}
