package convert

import (
	"testing"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestMergeRulesIsTheDefaultWithFlowSpec checks the default, and that an exported document keeps its
// setting when it is applied again.
func TestMergeRulesIsTheDefaultWithFlowSpec(t *testing.T) {
	peers := []string{"peer"}
	for _, row := range []struct {
		name string
		in   *pb.Upstream
		want bool
	}{
		{"unset", &pb.Upstream{Flowspec: peers}, true},
		{"opted out", &pb.Upstream{Flowspec: peers, MergeRules: new(false)}, false},
		{"opted in", &pb.Upstream{Flowspec: peers, MergeRules: new(true)}, true},
		{"without FlowSpec", &pb.Upstream{}, false},
	} {
		stored := upstreamFromProto(&Violations{}, row.in)
		again := upstreamFromProto(&Violations{}, upstreamProto(stored))
		if stored.MergeRules != row.want || again.MergeRules != row.want {
			t.Errorf("%s: MergeRules = %t, and %t after an export, want %t", row.name, stored.MergeRules, again.MergeRules, row.want)
		}
	}
}
