//go:build !race || slow

package api_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestViolationListIsTruncatedAndCounted checks that an error lists at most 100 violations, so that
// it fits into a header, and that its message counts the others.
func TestViolationListIsTruncatedAndCounted(t *testing.T) {
	l := newLab(t, "n1")
	client := pb.NewInventoryServiceClient(l.dial("n1", auth.Admin, "root"))
	customer := &pb.Customer{Id: "c", Name: "C"}
	for i := range 5000 {
		customer.Official = append(customer.Official, fmt.Sprintf("bad-%d-%s", i, strings.Repeat("x", 500)))
	}
	_, err := client.Apply(t.Context(), &pb.ApplyRequest{RequestId: "r", Reason: "r", Documents: []*pb.Document{
		{Document: &pb.Document_Customer{Customer: customer}},
	}})
	// The message states the first of the 5000 violations and counts the other 4999.
	if n := len(apierror.FieldViolations(err)); status.Code(err) != codes.InvalidArgument || n != 100 || !strings.Contains(err.Error(), "(and 4999 more)") {
		t.Errorf("Apply() returned %d violations and error %.300v, want 100 and InvalidArgument with \"(and 4999 more)\"", n, err)
	}
}
