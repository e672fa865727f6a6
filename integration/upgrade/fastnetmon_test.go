package upgrade

import (
	"context"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/internal/detect/fastnetmon"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// signalRecorder acknowledges every signal, and records the attacks that are ended.
type signalRecorder struct{ ended []string }

func (r *signalRecorder) Report(_ context.Context, in *pb.ReportRequest, _ ...grpc.CallOption) (*pb.ReportResponse, error) {
	out := &pb.ReportResponse{}
	for _, s := range in.GetSignals() {
		if s.GetKind() == pb.SignalKind_SIGNAL_KIND_END {
			r.ended = append(r.ended, fmt.Sprintf("%s %d", s.GetAttackId(), s.GetSeq()))
		}
		out.Verdicts = append(out.Verdicts, &pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_ENDED})
	}
	return out, nil
}

// TestUnbanEndsAttacksOfEarlierBuilds checks that FastNetMon's unban ends the attacks that each
// build stored for a ban, with the next sequence number.
func TestUnbanEndsAttacksOfEarlierBuilds(t *testing.T) {
	eachBuild(t, func(t *testing.T, b build) {
		b.record(t, recordFastNetMon)
		dir := t.TempDir()
		must(t, os.CopyFS(dir, os.DirFS(b.path("fastnetmon", "state"))))
		store, err := fastnetmon.OpenStore(dir)
		must(t, err)
		call, details, err := fastnetmon.Parse([]string{"203.0.113.10", "incoming", "0", "unban"}, nil)
		must(t, err)
		var got signalRecorder
		out, err := (&fastnetmon.Notifier{Store: store, Reporter: &got, Now: time.Now}).Notify(t.Context(), call, details)
		if err != nil || len(out.Notices) > 0 {
			t.Fatalf("Notify(unban) = %+v, %v; want neither a notice nor an error", out, err)
		}
		slices.Sort(got.ended)
		if diff := cmp.Diff(b.readLines(t, "fastnetmon", "ends.txt"), got.ended); diff != "" {
			t.Errorf("ended attacks with their sequence numbers (-want +got):\n%s", diff)
		}
	})
}
