package rest

import (
	"net/url"
	"slices"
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

// TestQueryAcceptsOnlyDefinedEnumValues checks that an enum value may be given by its name or its
// decimal number, and that no spelling of an undefined number is accepted.
func TestQueryAcceptsOnlyDefinedEnumValues(t *testing.T) {
	parse := func(text string) ([]pb.LinkUse, error) {
		req := &pb.ListLinksRequest{}
		err := (strictQuery{}).Parse(req, url.Values{"uses": {text}}, utilities.NewDoubleArray(nil))
		return req.GetUses(), err
	}
	want := []pb.LinkUse{pb.LinkUse_LINK_USE_SENDING}
	for _, text := range []string{"LINK_USE_SENDING", "2", "02", "+2"} {
		if got, err := parse(text); err != nil || !slices.Equal(got, want) {
			t.Errorf("uses=%q gives %v (error %v), want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "SENDING", "99", "099", "99.0", "1e2", "-1", "4294967298"} {
		if got, err := parse(text); err == nil {
			t.Errorf("uses=%q gives %v, want an error", text, got)
		}
	}
}
