package output

import (
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestDetectionOutageWarningIsPrintedEvenWithoutCause checks that the warning names the first
// problem, and is also printed for a summary that lists none.
func TestDetectionOutageWarningIsPrintedEvenWithoutCause(t *testing.T) {
	for want, problems := range map[string][]*pb.DetectionProblem{
		"no collector works":       {{Text: "no collector works"}},
		"detection is not working": nil,
	} {
		var out strings.Builder
		p := &Printer{W: &out, Format: Table, Width: 120}
		p.WarnDetectionLost(&pb.DetectionSummary{State: collectorhealth.Lost, Problems: problems})
		if !strings.Contains(out.String(), "Attacks may be missing: "+want) {
			t.Errorf("problems %v: output = %q, want a warning with %q", problems, out.String(), want)
		}
	}
}
