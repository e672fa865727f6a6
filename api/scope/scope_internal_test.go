package scope

import (
	"testing"

	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestApprovalUnknownToNodeHidesScrubberName checks that scrubber names are hidden in descriptions
// of pending approvals that this node cannot regenerate, because they come from a preview or from a
// leader that is ahead of this node.
func TestApprovalUnknownToNodeHidesScrubberName(t *testing.T) {
	// A description that contains the scrubber's name is replaced by the kind of approval, "step".
	tests := []struct{ scrubber, what, want string }{
		{"dc1", "step 2 of 2, scrubber dc1", "step"},
		{"dc1", `divert to "dc1" as the second step`, "step"},
		{"dc1", "step 2 of 2, discard", "step 2 of 2, discard"},
		{pb.UndisclosedScrubber, "step 2 of 2, scrubber (undisclosed)", "step 2 of 2, scrubber (undisclosed)"},
	}
	o := New(policy.NewState(), "uni-a")
	for _, tt := range tests {
		got := o.FilterMitigation(&pb.Mitigation{
			Id:       "M1",
			Customer: "uni-a",
			Action:   &pb.Action{Scrubber: tt.scrubber},
			Awaits:   &pb.Awaiting{Kind: "step", What: tt.what},
		}).GetAwaits().GetWhat()
		if got != tt.want {
			t.Errorf("filterMitigation(awaits.what %q) = %q, want %q", tt.what, got, tt.want)
		}
	}
}
