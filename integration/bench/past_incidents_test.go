package bench_test

import (
	"fmt"
	"log/slog"
	"os"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/history"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// The past incidents are spread over historySpan. Each lasted pastDuration, and has pastSources
// sampled sources until they expire.
const (
	historySpan  = 365 * 24 * time.Hour
	pastDuration = 5 * time.Minute
	pastSources  = 50
)

// writeHistory fills the history in the data directory of a node that has not started yet. It returns
// the IDs of the first customer's latest incident, and of the incident of a full circuit.
func writeHistory(b *testing.B, dir string, size installationSize) (past, circuit string) {
	b.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		b.Fatal(err)
	}
	h := history.New(history.Config{Dir: dir}, history.Deps{Incidents: incident.New(incident.Config{}), Now: time.Now, Logger: slog.Default()})
	h.Open()
	latest := time.Now().Add(-2 * time.Hour)
	full := &pb.Incident{
		Id: incidentID(latest, size.incidents), Kind: pb.IncidentKind_INCIDENT_KIND_CIRCUIT, Upstream: "transit",
		Began: timestamppb.New(latest), Ended: timestamppb.New(latest.Add(pastDuration)), Circuit: &pb.CongestedCircuit{CapacityBitsPerSecond: 1e11},
	}
	batch := []*pb.HistoryEntry{incident.NewHistoryEntry(full)}
	for i := size.incidents - 1; i >= 0; i-- {
		in := pastIncident(i, i%size.customers, latest.Add(-historySpan/time.Duration(size.incidents)*time.Duration(i)))
		batch = append(batch, incident.NewHistoryEntry(in))
		past = in.GetId()
		if i%1000 == 0 {
			if err := h.Merge(batch); err != nil {
				b.Fatal(err)
			}
			batch = nil
		}
	}
	// Compact the file now, so that the node does not do so during the measurements.
	if err := h.Expire(); err != nil {
		b.Fatal(err)
	}
	if err := h.Close(); err != nil {
		b.Fatal(err)
	}
	return past, full.GetId()
}

func incidentID(began time.Time, n int) string {
	return fmt.Sprintf("I%s-%08x", began.UTC().Format("20060102-150405"), n)
}

// pastIncident returns incident number n: a mitigated flood with its charts, timeline and sources.
func pastIncident(n, customer int, began time.Time) *pb.Incident {
	const peak = 1e9
	start := timestamppb.New(began)
	end := timestamppb.New(began.Add(pastDuration))
	targets := []string{target(customer, 0).String()}
	mitigations := []string{fmt.Sprint("M", 1_000_000+n)}
	name := fmt.Sprint("Customer ", customer)
	chart := &pb.GetTrafficResponse{Start: timestamppb.New(began.Truncate(incident.Step)), Step: durationpb.New(incident.Step), Estimated: true}
	for range pastDuration / incident.Step {
		chart.Points = append(chart.Points, &pb.TrafficPoint{Arrives: new(peak), Through: new(0.0)})
	}
	sources := &pb.SampledSources{}
	if time.Since(began) < history.DefaultKeepSources {
		for i := range pastSources {
			sources.Sources = append(sources.Sources, &pb.SampledSource{
				Address: fmt.Sprint("198.51.100.", i), Protocol: 17, SourcePort: 123, Destination: target(customer, 0).Addr().String(),
				FirstSeen: start, LastSeen: end, Samples: 10, SamplingRate: 1000, Packets: 1e4, Bytes: 1e7,
			})
		}
	}
	return &pb.Incident{
		Id: incidentID(began, n), Group: incidentID(began, n), Kind: pb.IncidentKind_INCIDENT_KIND_ATTACK, Customer: customerID(customer), CustomerName: name,
		Began: start, Mitigated: start, Ended: end, Followed: durationpb.New(pastDuration), Status: "ended", State: pb.AttackState_ATTACK_STATE_HELD,
		Targets: targets, Vectors: []string{string(benchVector)}, Mitigations: mitigations, Detectors: []string{"flowmon"},
		PeakBitsPerSecond: peak, PeakPacketsPerSecond: 1e5, Traffic: chart, Sources: sources,
		Series: []*pb.Series{{Name: "offered/" + string(benchVector), Chart: chart}},
		Timeline: []*pb.IncidentEvent{
			{At: start, What: "attack", Text: "flowmon reports a UDP flood on " + targets[0] + " at 1 Gbit/s"},
			{At: start, What: "mitigation", Text: mitigations[0] + " started by the policy floods", Mitigation: mitigations[0]},
			{At: end, What: "ended", Text: "the incident ended"},
		},
		Attacks: []*pb.AttackSummary{{Ended: end, Traffic: chart, Attack: &pb.Attack{
			Source: "flowmon", AttackId: fmt.Sprint("past-", n), Customer: customerID(customer), CustomerName: name, Vector: string(benchVector),
			Targets: targets, TargetCount: 1, PeakBitsPerSecond: peak, FirstReported: start, LastReported: end, Detectors: []string{"flowmon"},
			State: pb.AttackState_ATTACK_STATE_HELD, Mitigation: mitigations[0], Mitigations: mitigations,
		}}},
	}
}
