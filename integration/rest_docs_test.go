package integration

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestStartRequestExampleInDocsParses checks that the JSON request example in docs/reference/cli.md
// parses as a StartRequest.
func TestStartRequestExampleInDocsParses(t *testing.T) {
	t.Parallel()
	examples := 0
	for _, b := range blocks("cli.md", pages(t)["../docs/reference/cli.md"]) {
		if b.lang == "json" && strings.Contains(b.text, "request_id") {
			examples++
			if err := protojson.Unmarshal([]byte(b.text), &pb.StartRequest{}); err != nil {
				t.Errorf("cli.md:%d: invalid StartRequest: %v", b.line, err)
			}
		}
	}
	if examples == 0 {
		t.Error("cli.md has no example of a request, want at least one")
	}
}
