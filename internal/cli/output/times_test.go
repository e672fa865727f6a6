package output

import (
	"strings"
	"testing"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestTimesInUserTextAreNotReformatted checks that MitigationHistory leaves a timestamp in the
// user's reason unchanged, and reformats one in a text of the cluster.
func TestTimesInUserTextAreNotReformatted(t *testing.T) {
	const why = "flow log 2026-12-21T04:03:42Z"
	var out strings.Builder
	m := &pb.Mitigation{Reason: why, History: []*pb.Event{{What: "started", Text: why}, {What: "extended", Text: "until 2026-12-21T05:00:00Z"}}}
	if err := (&Printer{W: &out, Format: Table}).MitigationHistory(&pb.GetResponse{Mitigation: m}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{why, "until 2026-12-21 05:00:00 UTC"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("output does not contain %q:\n%s", want, &out)
		}
	}
}
