package heartbeat

import (
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/collector"
	"github.com/tidegate/tidegate/internal/detect"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/policy"
)

// TestExporterStateIsDerivedFromHeartbeats sends a minute of heartbeat reports to a node's
// registry, and checks the state and the number of advice messages that the node derives for the
// exporter.
func TestExporterStateIsDerivedFromHeartbeats(t *testing.T) {
	// The counts are samples: all usable ones, those that concern a customer, and those that the
	// detector ignores. The field inboundElsewhere counts the inbound samples of a second exporter.
	for _, tc := range []struct {
		name                           string
		samples, forCustomers, ignored uint64 // increase per report
		outbound                       uint64 // outbound part of forCustomers
		inboundElsewhere               uint64
		noTemplate, noFlows, shedding  bool
		lost                           func(report int) float64
		want                           string
		advice                         int
	}{
		{name: "sound", samples: 100, forCustomers: 1, want: "ok"},
		{name: "tunnelled", samples: 100, want: "unused", advice: 1},
		{name: "all ignored", ignored: 100, want: "unused", advice: 1},
		{name: "most ignored", samples: 1, forCustomers: 1, ignored: 99, want: "unused", advice: 1},
		{name: "some ignored", samples: 90, forCustomers: 90, ignored: 10, want: "ok", advice: 1},
		{name: "only outbound", samples: 100, forCustomers: 100, outbound: 100, want: "unused", advice: 1},
		{name: "outbound beside inbound", samples: 100, forCustomers: 100, outbound: 100, inboundElsewhere: 1, want: "ok"},
		{name: "no template", noTemplate: true, noFlows: true, want: "unused", advice: 1},
		{name: "one template of several is missing", samples: 9, forCustomers: 9, noTemplate: true, want: "ok", advice: 1},
		{name: "no flows", noFlows: true, want: "idle"},
		{name: "shedding", samples: 9, forCustomers: 9, shedding: true, want: "ok", advice: 1},
		{name: "a standby router's own packets", samples: 1, want: "ok"},
		{name: "steady loss", samples: 9, forCustomers: 9, lost: func(int) float64 { return 0.3 }, want: "lossy"},
		{name: "a burst of loss", samples: 9, forCustomers: 9, lost: func(i int) float64 { return float64(i/6) * 0.3 }, want: "ok"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			now := time.Now()
			counts := detect.ExporterStatus{Address: netip.MustParseAddr("192.0.2.11")}
			other := detect.ExporterStatus{Address: netip.MustParseAddr("192.0.2.12")}
			lastFlow := now.Add(-time.Hour)
			lost := 0.0
			r := New(Config{Name: "c"}, Deps{
				Logger: slog.New(slog.DiscardHandler),
				Collector: func() collector.Status {
					status := decode.Status{Address: counts.Address, LastFlow: now, RateOrigin: decode.RateExported}
					if tc.noFlows {
						status.LastFlow = lastFlow
					}
					if tc.noTemplate {
						status.TemplateMissed = now
					}
					return collector.Status{Shedding: tc.shedding, Exporters: []collector.ExporterStatus{{Status: status, LastDatagram: now, Lost: lost}}}
				},
				Detector: func() detect.Status {
					return detect.Status{LastTick: now, Customers: []detect.CustomerStatus{{ID: "a"}}, Exporters: []detect.ExporterStatus{counts, other}}
				},
			})
			node := collectorhealth.New(func() time.Time { return now })
			for i := range 12 {
				now = now.Add(collectorhealth.ReportEvery)
				counts.Samples += tc.samples
				counts.ForCustomers += tc.forCustomers
				counts.Inbound += tc.forCustomers - tc.outbound
				other.ForCustomers += tc.inboundElsewhere
				other.Inbound += tc.inboundElsewhere
				counts.Ignored += tc.ignored
				if tc.lost != nil {
					lost = tc.lost(i)
				}
				if err := node.Report("flows", r.buildReport(now).GetCollector(), now); err != nil {
					t.Fatal(err)
				}
			}
			e := node.Status(policy.NewState(), "").GetCollectors()[0].GetExporters()[0]
			if e.GetState() != tc.want || len(e.GetAdvice()) != tc.advice {
				t.Errorf("exporter state = %s with advice %q, want %s with %d advice messages", e.GetState(), e.GetAdvice(), tc.want, tc.advice)
			}
		})
	}
}

// TestReportHasNoMoreExportersThanNodesAccept checks that a collector with too many exporters reports
// the busiest ones. A node would refuse the whole report otherwise, and show the collector as down.
func TestReportHasNoMoreExportersThanNodesAccept(t *testing.T) {
	var status collector.Status
	address := netip.MustParseAddr("198.18.0.0")
	for range collectorhealth.MaxExporters + 1 {
		address = address.Next()
		status.Exporters = append(status.Exporters, collector.ExporterStatus{Status: decode.Status{Address: address}})
	}
	status.Exporters[collectorhealth.MaxExporters].FlowsPerSecond = 100
	r := New(Config{Name: "c"}, Deps{
		Logger:    slog.New(slog.DiscardHandler),
		Collector: func() collector.Status { return status },
		Detector:  func() detect.Status { return detect.Status{} },
	})
	got := r.buildReport(time.Now()).GetCollector().GetExporters()
	if len(got) != collectorhealth.MaxExporters || got[0].GetAddress() != address.String() {
		t.Errorf("the report has %d exporters, first %s; want %d, first %s", len(got), got[0].GetAddress(), collectorhealth.MaxExporters, address)
	}
}
