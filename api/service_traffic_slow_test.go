//go:build slow

package api_test

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestTrafficSeriesSurvivesLeaderChange checks that router counters sent to one member and signals
// sent to the leader form a traffic series on another member, and that a new leader continues the
// series.
func TestTrafficSeriesSurvivesLeaderChange(t *testing.T) {
	l := newLab(t, "n1", "n2", "n3")
	l.loadSample()
	steps := 0
	// The function step advances the clocks by 10 s. A router passes a tenth of the traffic that
	// matches M1, and a detector reports another attack of 1 Gbit/s.
	step := func(leader, other, vector string) {
		t.Helper()
		steps++
		l.elapsedOffset.Add(int64(10 * time.Second))
		report := func() {
			var said []*pb.RuleEvidence
			for key := range l.fake.State().Routes() {
				said = append(said, &pb.RuleEvidence{
					Key: hex.EncodeToString([]byte(key)), State: pb.EvidenceState_EVIDENCE_STATE_HITTING, Bytes: uint64(steps) * 1000, DiscardedBytes: uint64(steps) * 900,
				})
			}
			if _, err := pb.NewEvidenceServiceClient(l.dial("n3", auth.Router, "edge1")).ReportEvidence(t.Context(), &pb.ReportEvidenceRequest{Rules: said}); err != nil {
				t.Fatal(err)
			}
		}
		report()
		l.wallOffset.Add(int64(8 * time.Second))
		s := &pb.Signal{
			AttackId: strconv.Itoa(steps), Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"203.0.113.77"}, Vector: vector, BitsPerSecond: 1e9,
		}
		if _, err := pb.NewSignalServiceClient(l.dial(leader, auth.Detector, "fnm")).Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{s}}); err != nil {
			t.Fatal(err)
		}
		waitForAttacks(t, l, other, func(all []*pb.Attack) bool { return len(all) == steps })
		report() // A router reports again for a new rule. The first count is only a baseline.
		l.wallOffset.Add(int64(2 * time.Second))
	}
	// The function until waits until a node's last points equal want. Each point is written as the
	// arriving and the passing rate in Gbit/s, separated by a slash.
	until := func(node string, want ...string) {
		t.Helper()
		client := pb.NewTrafficServiceClient(l.dial(node, auth.Viewer, "v"))
		for deadline := time.Now().Add(20 * time.Second); ; <-time.After(50 * time.Millisecond) {
			r, err := client.GetTraffic(t.Context(), &pb.GetTrafficRequest{Customer: "uni-a", Last: durationpb.New(time.Duration(len(want)) * 10 * time.Second)})
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for _, p := range r.GetPoints() {
				text := "-"
				if p.Through != nil {
					text = fmt.Sprintf("%.1f", p.GetThrough()/1e9)
				}
				got = append(got, fmt.Sprintf("%.1f/%s", p.GetArrives()/1e9, text))
			}
			if slices.Equal(got, want) {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("traffic series on %s = %v, want %v", node, got, want)
			}
		}
	}
	// Each step adds 1 Gbit/s. Only the DNS attack has a policy, so 0.1 Gbit/s of it passes, and
	// all of the other two. The first point has no passing rate, as counters need a baseline.
	step("n1", "n2", "dns_amplification")
	until("n2", "1.0/-")
	step("n1", "n2", "gre_flood")
	until("n2", "1.0/-", "2.0/1.1")
	l.fake.Lead("n2")
	step("n2", "n1", "esp_flood")
	until("n1", "1.0/-", "2.0/1.1", "3.0/2.1")
}
