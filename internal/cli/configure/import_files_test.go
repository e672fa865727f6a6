package configure

import (
	"io"
	"testing"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/config/manifest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestWriteDocumentFilesKeepsKindsApart checks that a customer and a protected block with the same
// name get separate files, and that a repeated import in another order reuses them.
func TestWriteDocumentFilesKeepsKindsApart(t *testing.T) {
	block := &pb.Document{Document: &pb.Document_ProtectedBlock{
		ProtectedBlock: &pb.ProtectedBlock{Name: "crm-links", Purpose: "link-block", Prefixes: []string{"198.51.100.0/24"}},
	}}
	customer := &pb.Document{Document: &pb.Document_Customer{Customer: &pb.Customer{Id: "crm-links", Official: []string{"203.0.113.0/24"}}}}
	a, dir := &cli.App{Stderr: io.Discard}, t.TempDir()
	for run, docs := range [][]*pb.Document{{block, customer}, {customer, block}} {
		if err := writeDocumentFiles(a, dir, docs); err != nil {
			t.Fatalf("run %d: writeDocumentFiles() = %v, want nil", run, err)
		}
		if got, _, err := manifest.Load(dir, nil); err != nil || len(got) != 2 {
			t.Errorf("run %d: the directory has %d documents and error %v, want 2 and nil", run, len(got), err)
		}
	}
}
