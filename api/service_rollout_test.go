package api_test

import (
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestSetModeIsPublishedAndEnforced checks that a detection mode set through a follower is passed
// on to collectors, and that the leader enforces observe mode for a collector that ignores it.
func TestSetModeIsPublishedAndEnforced(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	rollout := pb.NewRolloutServiceClient(l.dial("n2", auth.Operator, "alice"))
	conn := l.dial("n1", auth.Detector, "flows")
	report := &pb.ReportCollectorRequest{Collector: &pb.Collector{Name: "paris", Started: timestamppb.Now()}, SentAt: timestamppb.Now()}
	if _, err := pb.NewDetectionServiceClient(conn).ReportCollector(t.Context(), report); err != nil {
		t.Fatal(err)
	}
	collector := pb.NewSignalServiceClient(conn)
	// Each step sets the mode and then signals an attack on target. The field running is the number
	// of mitigations that SetMode reports, and active is their number after the signal. Returning
	// to observe mode keeps the running mitigation but starts no other.
	for _, step := range []struct {
		name, mode, target string
		running, active    int
	}{
		{"trial", "observe", "203.0.113.77", 0, 0},
		{"live", "mitigate", "203.0.113.77", 0, 1},
		{"back", "observe", "203.0.113.99", 1, 1},
	} {
		set, err := rollout.SetMode(t.Context(), &pb.SetModeRequest{RequestId: step.name, Reason: step.name, Mode: step.mode, All: true})
		if err != nil || len(set.GetRunning()) != step.running {
			t.Fatalf("%s: SetMode() = %v, %v; want %d running mitigations", step.name, set, err, step.running)
		}
		targets, err := collector.ListTargets(t.Context(), &pb.ListTargetsRequest{})
		if err != nil || targets.GetDetection().GetMode() != step.mode {
			t.Errorf("%s: ListTargets() detection = %v, %v; want mode %s", step.name, targets.GetDetection(), err, step.mode)
		}
		signals := []*pb.Signal{signal(step.name, 1, pb.SignalKind_SIGNAL_KIND_START)}
		signals[0].Targets = []string{step.target}
		answer, err := collector.Report(t.Context(), &pb.ReportRequest{Signals: signals})
		if err != nil || l.fake.State().ActiveCount() != step.active {
			t.Errorf("%s: Report() = %v, %v; want %d active mitigations afterwards", step.name, answer, err, step.active)
		}
	}
}

// TestSetModeWarnsIfNoCollectorReported checks that SetMode warns if no collector has reported yet.
func TestSetModeWarnsIfNoCollectorReported(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	rollout := pb.NewRolloutServiceClient(l.dial("n1", auth.Operator, "alice"))
	set, err := rollout.SetMode(t.Context(), &pb.SetModeRequest{RequestId: "a", Reason: "test", Mode: "observe", All: true})
	warnings := set.GetSummary().GetWarnings()
	if err != nil || len(warnings) != 1 || warnings[0].GetKind() != "no_collector" {
		t.Errorf("SetMode() = %v, %v; want one warning of kind no_collector", set, err)
	}
}

// TestObserveModeAppliesToEveryDetector checks that a detector without a collector starts no
// mitigation in observe mode, and does once the customers are live.
func TestObserveModeAppliesToEveryDetector(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	rollout := pb.NewRolloutServiceClient(l.dial("n1", auth.Operator, "alice"))
	detector := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fastnetmon"))
	for wantActive, mode := range []string{"observe", "mitigate"} {
		if _, err := rollout.SetMode(t.Context(), &pb.SetModeRequest{RequestId: mode, Reason: "test", Mode: mode, All: true}); err != nil {
			t.Fatal(err)
		}
		answer, err := detector.Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{signal(mode, 1, pb.SignalKind_SIGNAL_KIND_START)}})
		if err != nil || l.fake.State().ActiveCount() != wantActive {
			t.Errorf("%s: Report() = %v, %v; want %d active mitigations afterwards", mode, answer, err, wantActive)
		}
	}
}
