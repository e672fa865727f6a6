package analyzer_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
	"github.com/tidegate/tidegate/internal/report"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// reportNode serves one incident to package report.
type reportNode struct {
	pb.ClusterServiceClient
	pb.IncidentServiceClient
	incident *pb.Incident
}

func (reportNode) Status(context.Context, *pb.StatusRequest, ...grpc.CallOption) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{}, nil
}

func (n reportNode) ListIncidents(context.Context, *pb.ListIncidentsRequest, ...grpc.CallOption) (*pb.ListIncidentsResponse, error) {
	return &pb.ListIncidentsResponse{Incidents: []*pb.Incident{incident.ForDisplay(n.incident)}}, nil
}

// simulatedIncident is the truth about a flood on a line of 1 Gbit/s. Its phases follow each other
// in the order of the fields, and their lengths are in seconds.
type simulatedIncident struct {
	gigabits float64
	// The customer is offline while the flood is undetected or has no rule.
	undetected, withoutRule int
	// The rule then protects the customer. No flows arrive during the gap, which may be 0.
	protected, gap int
	// The rule is withdrawn by mistake and started again, unless this phase has the length 0.
	withdrawn int
	// The flood ends after a last protected phase.
	protectedAgain int
}

func drawIncident(seed uint64) simulatedIncident {
	random := rand.New(rand.NewPCG(seed, 4))
	between := func(low, high int) int { return low + random.IntN(high-low) }
	// The lowest bits of the seed select the optional phases, so that a few seeds cover them all.
	return simulatedIncident{
		gigabits: 1.5 + random.Float64(), undetected: between(2, 25), withoutRule: between(0, 120), protected: between(90, 200),
		gap: int(seed&1) * between(20, 160), withdrawn: int(seed>>1&1) * between(50, 120), protectedAgain: between(90, 150),
	}
}

// play simulates the incident and the minutes after it. It returns the leader, whose detector still
// reports the attack, and the start and end of the flood.
func (truth simulatedIncident) play(t *testing.T) (w *testLeader, began, ended time.Time) {
	w = newTestLeader(t)
	w.put(&inventory.Customer{ID: "uni-a", Official: officialPrefixes(), Capacity: 1e9 / 8})
	scheduler := analyzer.NewScheduler(w, time.Now)
	analyzer.Watch(analyzer.Config{}, analyzer.Deps{Cluster: w.cluster(), Scheduler: scheduler, Incidents: w.incidents, Logger: slog.New(slog.DiscardHandler)})
	run := func(seconds int) {
		for range seconds {
			w.wait(time.Second)
			scheduler.Step(t.Context())
		}
	}
	flood := spoofedFlood(truth.gigabits)
	protect := func() {
		w.report(host, 0.9*truth.gigabits)
		w.startMitigation(host, chargen, discard)
		w.setFlood(flood)
	}
	began = time.Now()
	w.setFloodWithTCPLoss(0.9, flood)
	run(truth.undetected)
	w.report(host, 0.9*truth.gigabits)
	run(truth.withoutRule)
	protect()
	run(truth.protected)
	if truth.gap > 0 {
		w.editSamples = exportGap(time.Now(), time.Duration(truth.gap)*time.Second)
		run(truth.gap + 30)
	}
	if truth.withdrawn > 0 {
		w.write(&decide.WithdrawRequest{ID: 1})
		w.setFloodWithTCPLoss(0.9, flood)
		run(truth.withdrawn)
		protect()
	}
	run(truth.protectedAgain)
	ended = time.Now()
	w.setFlood()
	run(90)
	return w, began, ended
}

// exportGap returns a function for testLeader.editSamples that simulates a collector whose exporter
// sends nothing for some time.
func exportGap(start time.Time, length time.Duration) func(*flow.Samples) {
	end := start.Add(length)
	return func(s *flow.Samples) {
		var kept []flow.Record
		for _, r := range s.Records {
			if r.Time.Before(start) || !r.Time.Before(end) {
				kept = append(kept, r)
			}
		}
		s.Records = kept
		if s.To.Sub(start) > 3*time.Second && s.From.Before(end) {
			s.Silent = []string{"192.0.2.1"}
		}
	}
}

// TestPropertyReportMatchesSimulatedTruth plays random incidents through the analyzer, and compares
// the report's times, peak and outcome with what was simulated.
func TestPropertyReportMatchesSimulatedTruth(t *testing.T) {
	seeds := uint64(24)
	if testing.Short() {
		seeds = 4
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) { checkReportAgainstTruth(t, drawIncident(seed)) })
		})
	}
}

func checkReportAgainstTruth(t *testing.T, truth simulatedIncident) {
	w, began, ended := truth.play(t)
	node := reportNode{incident: w.incident()}
	r, err := report.Collect(t.Context(), report.API{Cluster: node, Incidents: node}, report.Query{OverviewOnly: true}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	got := r.Incidents[0]
	if got.Ended == nil || got.SecondsToBack == nil || r.Overview.LongestSecondsToMitigate == nil {
		t.Fatalf("%+v: incident = %+v, want an end, a time until online and a time to mitigate", truth, got)
	}
	within := func(what string, got, low, high float64) {
		t.Helper()
		if got < low || got > high {
			t.Errorf("%+v: %s = %.2f, want %.2f to %.2f", truth, what, got, low, high)
		}
	}
	// Each change is noticed by the next check (10 seconds) whose samples (20 seconds) show it.
	const checkDelay = 30
	step := incident.Step.Seconds()
	outages := float64(1 + min(truth.withdrawn, 1))
	offline := float64(truth.undetected + truth.withoutRule + truth.withdrawn)
	harm := 60 * *got.HarmMinutes
	harmedOrUnknown := harm + 60**got.UnknownMinutes
	longestWait := offline + outages*checkDelay
	if truth.gap > 0 {
		longestWait += float64(truth.gap) + checkDelay
	}
	within("error of the start", got.Began.Sub(began).Seconds(), -step, 1.5*step)
	within("error of the end", got.Ended.Sub(ended).Seconds(), -step, step)
	within("seconds of harm", harm, offline-float64(truth.undetected)-outages*checkDelay, offline+outages*checkDelay)
	within("seconds harmed or unknown", harmedOrUnknown, offline+float64(truth.gap)-outages*checkDelay, longestWait)
	within("seconds until online", *got.SecondsToBack, offline-outages*checkDelay, longestWait)
	// The time to mitigate includes the time to detect, and so has the error of the start.
	untilRule := began.Sub(got.Began).Seconds() + float64(truth.undetected+truth.withoutRule)
	within("longest seconds to mitigate", *r.Overview.LongestSecondsToMitigate, untilRule-0.001, untilRule+1)
	flood := spoofedFlood(truth.gigabits)
	within("ratio of the peak to the flood's rate", *got.Peak/(8*flood.PPS*float64(flood.Size[0][0])), 0.95, 1.15)

	want := incident.OutcomeProtected
	if truth.withdrawn > 0 {
		want = incident.OutcomeFailed
	}
	if got.Result != want.String() {
		t.Errorf("%+v: result = %q, want %q", truth, got.Result, want)
	}

	mitigationPeak := 0.0
	for id := range w.State().NextID() {
		if m, ok := w.State().Mitigation(id); ok {
			mitigationPeak = max(mitigationPeak, w.incidents.History(m).GetSummary().GetPeakBitsPerSecond())
		}
	}
	within("ratio of the mitigations' peak to the report's", mitigationPeak / *got.Peak, 0.9, 1)
	row := w.incidents.MergedAttacks(w.State(), "", time.Now())[0]
	if listed := w.incidents.ListedAttack(w.State(), &row).GetPeakBitsPerSecond(); listed != *got.Peak {
		t.Errorf("%+v: peak in the attack list = %g, want the report's %g", truth, listed, *got.Peak)
	}
}
