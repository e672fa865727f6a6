package output_test

import (
	"bytes"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestAttackedLinkPrintsSuitableAccessLists checks that the output for an attacked link shows the
// signature, the legitimate traffic, and only the access lists that suit the network's routers.
func TestAttackedLinkPrintsSuitableAccessLists(t *testing.T) {
	// The routers run Junos and FRR. FRR runs on Linux and so takes nftables, but no router takes
	// the format of EOS.
	r := &pb.SuggestResponse{
		Link: "198.51.100.2/31", Profiles: []string{"junos-mx", "frr"},
		Suggestion: &pb.Suggestion{
			BaselineFrom: timestamppb.Now(),
			Rules:        []*pb.SuggestedRule{{Matches: []string{"proto udp sport 123"}}},
			Legitimate:   []*pb.TakenService{{Service: "tcp/443", BitsPerSecond: 29.71234e6}},
		},
		AccessLists: []*pb.AccessList{{Format: "junos", Text: "JUNOS"}, {Format: "eos", Text: "EOS"}, {Format: "nftables", Text: "NFT"}},
	}
	var b bytes.Buffer
	p := &output.Printer{W: &b, Format: output.Table}
	p.AttackedLink(r)
	for text, want := range map[string]bool{"proto udp sport 123": true, "tcp/443": true, "29.7Mbps": true, "JUNOS": true, "NFT": true, "EOS": false} {
		if strings.Contains(b.String(), text) != want {
			t.Errorf("output contains %q: %v, want %v\n%s", text, !want, want, &b)
		}
	}
	// Without a baseline, the legitimate traffic is shown as unknown.
	b.Reset()
	p.AttackedLink(&pb.SuggestResponse{})
	if !strings.Contains(b.String(), "unknown") {
		t.Errorf("without a baseline: want the legitimate traffic shown as unknown; got:\n%s", &b)
	}
}
