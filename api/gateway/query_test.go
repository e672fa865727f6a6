package gateway

import (
	"net/url"
	"testing"

	"github.com/grpc-ecosystem/grpc-gateway/v2/utilities"
	"google.golang.org/protobuf/proto"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestQueryAcceptsLeadingZeros checks that a number with leading zeros is read as decimal, and that
// text keeps its leading zeros.
func TestQueryAcceptsLeadingZeros(t *testing.T) {
	query := url.Values{"limit": {"010"}, "customer": {"007"}}
	got := &pb.ListRequest{}
	if err := (strictQuery{}).Parse(got, query, utilities.NewDoubleArray(nil)); err != nil {
		t.Fatalf("Parse(%v): %v", query, err)
	}
	if want := (&pb.ListRequest{Limit: 10, Customer: "007"}); !proto.Equal(got, want) {
		t.Errorf("Parse(%v) = %v, want %v", query, got, want)
	}
}
