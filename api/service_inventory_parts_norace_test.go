//go:build !race || slow

package api_test

import (
	"crypto/rand"
	"encoding/base64"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestPlanPartsRejectsOversizedRequest checks that a multipart request is rejected once its parts
// exceed the limit on the uncompressed size, the compressed size or the decoded memory.
func TestPlanPartsRejectsOversizedRequest(t *testing.T) {
	l := newLab(t, "n1")
	// The three kinds of part are 7 MiB that compress well, 3 MiB of random data, and 100,000 empty
	// documents that are large only when decoded.
	long := &pb.Document{Document: &pb.Document_ProtectedBlock{ProtectedBlock: &pb.ProtectedBlock{Name: "b", Note: strings.Repeat("x", 7<<20)}}}
	noise := make([]byte, 3<<20)
	_, _ = rand.Read(noise) // never fails
	noisy := &pb.Document{Document: &pb.Document_ProtectedBlock{ProtectedBlock: &pb.ProtectedBlock{Name: "b", Note: base64.StdEncoding.EncodeToString(noise)}}}
	empty := make([]*pb.Document, 100_000)
	for i := range empty {
		empty[i] = &pb.Document{}
	}
	for _, row := range []struct {
		name string
		part []*pb.Document
		most int // number of parts within the limit
		text string
	}{
		{"uncompressed", []*pb.Document{long}, 9, "64 MiB uncompressed"},
		{"compressed", []*pb.Document{noisy}, 2, "8 MiB compressed"},
		{"memory", empty, 3, "exceed the memory limit of one request (80 MiB"},
	} {
		stream, err := pb.NewInventoryServiceClient(l.dial("n1", auth.Viewer, "eve")).PlanParts(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for range row.most + 1 {
			if stream.Send(&pb.PlanPartsRequest{Part: &pb.PlanRequest{Documents: row.part}}) != nil {
				break
			}
		}
		if _, err = stream.CloseAndRecv(); apierror.ErrorReason(err) != apierror.ReasonTooLarge || !strings.Contains(err.Error(), row.text) {
			t.Errorf("%s: PlanParts() error = %v, want reason %s with %q", row.name, err, apierror.ReasonTooLarge, row.text)
		}
	}
}
