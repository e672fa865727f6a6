package api_test

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestForgetCollectorIsAudited checks that ForgetCollector, called on a follower, removes the
// collector from all nodes and appends one audit record.
func TestForgetCollectorIsAudited(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	if err := l.fake.Put(&policy.PutLevel{Level: policy.LevelMax}); err != nil {
		t.Fatal(err)
	}
	nodes := []string{"n1", "n2"}
	for _, node := range nodes {
		report := &pb.ReportCollectorRequest{Collector: &pb.Collector{Name: "paris", Started: timestamppb.Now()}, SentAt: timestamppb.Now()}
		if _, err := pb.NewDetectionServiceClient(l.dial(node, auth.Detector, "flows")).ReportCollector(t.Context(), report); err != nil {
			t.Fatal(err)
		}
	}
	operator := func(node string) pb.DetectionServiceClient {
		return pb.NewDetectionServiceClient(l.dial(node, auth.Operator, "olga"))
	}
	before, _ := l.fake.State().AuditHead()
	// The second call finds no collector and must not add another audit record.
	for _, want := range []codes.Code{codes.OK, codes.NotFound} {
		if _, err := operator("n2").ForgetCollector(t.Context(), &pb.ForgetCollectorRequest{Name: "paris"}); status.Code(err) != want {
			t.Fatalf("ForgetCollector(paris) error = %v, want %s", err, want)
		}
	}
	head, _ := l.fake.State().AuditHead()
	if head.Seq != before.Seq+1 || head.By != "operator/olga" || !strings.Contains(strings.Join(head.Differences, ""), "paris") {
		t.Errorf("audit record = %+v, want record %d by operator/olga that mentions paris", head, before.Seq+1)
	}
	for _, node := range nodes {
		if got, err := operator(node).GetDetection(t.Context(), &pb.GetDetectionRequest{}); err != nil || len(got.GetCollectors()) > 0 {
			t.Errorf("collectors on %s = %v, %v; want none", node, got.GetCollectors(), err)
		}
	}
}

// TestLeaderEnforcesObserveMode checks that the leader starts no mitigation for a customer in
// observe mode, even if a collector with an outdated inventory signals an attack, or another
// detector does.
func TestLeaderEnforcesObserveMode(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	_, owner, _ := l.fake.State().Owner(netip.MustParsePrefix("203.0.113.77/32"))
	observed := *owner
	observed.Detection.Mode = inventory.DetectionObserve
	if err := errors.Join(l.fake.Put(&policy.PutLevel{Level: policy.LevelMax}), l.fake.Put(&policy.PutDocument{Document: &observed})); err != nil {
		t.Fatal(err)
	}
	// Sending a collector report identifies the detector "flows" as a collector.
	report := &pb.ReportCollectorRequest{Collector: &pb.Collector{Name: "paris", Started: timestamppb.Now()}, SentAt: timestamppb.Now()}
	if _, err := pb.NewDetectionServiceClient(l.dial("n1", auth.Detector, "flows")).ReportCollector(t.Context(), report); err != nil {
		t.Fatal(err)
	}
	for _, detector := range []string{"flows", "fnm"} {
		request := &pb.ReportRequest{Signals: []*pb.Signal{signal("a", 1, pb.SignalKind_SIGNAL_KIND_START)}}
		answer, err := pb.NewSignalServiceClient(l.dial("n2", auth.Detector, detector)).Report(t.Context(), request)
		if err != nil || l.fake.State().ActiveCountOf(owner.ID) != 0 {
			t.Errorf("Report() by %s = %v, %v; want no active mitigation afterwards", detector, answer, err)
		}
	}
}
