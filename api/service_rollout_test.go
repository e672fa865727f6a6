package api_test

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy/reason"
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

// TestDetectorOnTrialStartsNoRule checks a detector whose document sets observe mode. Without
// collectors it must stay in that mode when customers go live, and its verdicts must say so. With
// collectors, the document only sets the mode of the network, which a command overrides.
func TestDetectorOnTrialStartsNoRule(t *testing.T) {
	for name, tt := range map[string]struct {
		all, hasCollector bool
		wantActive        int
	}{
		"a live customer":                {},
		"all customers live":             {all: true},
		"a live customer of a collector": {hasCollector: true, wantActive: 1},
		"all customers of a collector":   {all: true, hasCollector: true, wantActive: 1},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t, "n1")
			l.loadSample()
			document := &pb.Detector{Name: "new", Detection: &pb.DetectionSettings{Mode: "observe"}}
			if _, err := putDocument(t, l, "trial", &pb.Document{Document: &pb.Document_Detector{Detector: document}}); err != nil {
				t.Fatal(err)
			}
			conn := l.dial("n1", auth.Detector, "new")
			if tt.hasCollector {
				report := &pb.ReportCollectorRequest{Collector: &pb.Collector{Name: "paris", Started: timestamppb.Now()}, SentAt: timestamppb.Now()}
				if _, err := pb.NewDetectionServiceClient(conn).ReportCollector(t.Context(), report); err != nil {
					t.Fatal(err)
				}
			}
			live := &pb.SetModeRequest{RequestId: "live", Reason: "test", Mode: "mitigate", All: tt.all}
			if !tt.all {
				for c := range l.fake.State().Customers() {
					live.Customers = append(live.Customers, string(c.ID))
				}
			}
			set, err := pb.NewRolloutServiceClient(l.dial("n1", auth.Operator, "alice")).SetMode(t.Context(), live)
			warned := slices.ContainsFunc(set.GetSummary().GetWarnings(), func(a *pb.Advice) bool { return a.GetKind() == "detector_on_trial" })
			if err != nil || warned == tt.hasCollector {
				t.Errorf("SetMode() = %v, %v; want a warning of the trial = %v", set, err, !tt.hasCollector)
			}
			request := &pb.ReportRequest{Signals: []*pb.Signal{signal("a", 1, pb.SignalKind_SIGNAL_KIND_START)}}
			answer, err := pb.NewSignalServiceClient(conn).Report(t.Context(), request)
			if err != nil || l.fake.State().ActiveCount() != tt.wantActive {
				t.Fatalf("Report() = %v, %v; want %d active mitigations afterwards", answer, err, tt.wantActive)
			}
			const want = "observe mode: it would have been mitigated"
			if v := answer.GetVerdicts()[0]; !tt.hasCollector && (v.GetCode() != string(reason.Drill) || !strings.HasPrefix(v.GetText(), want)) {
				t.Errorf("verdict = %v, want the code %s and a text that begins with %q", v, reason.Drill, want)
			}
		})
	}
}
