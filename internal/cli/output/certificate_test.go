package output

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestCertificateWarnings checks that the cluster status warns if a node's certificate expires
// within auth.RenewalWarning, has expired, or has unusable files. The warnings that the node itself
// reports must be printed too.
func TestCertificateWarnings(t *testing.T) {
	now := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	for _, row := range []struct {
		name string
		node *pb.Node
		want string
	}{
		{"expires in 31 days", &pb.Node{CertificateEnds: timestamppb.New(now.Add(31 * 24 * time.Hour))}, ""},
		{"unknown expiry", &pb.Node{}, ""},
		{"expires in 13 days", &pb.Node{CertificateEnds: timestamppb.New(now.Add(13 * 24 * time.Hour))}, "the certificate expires 2026-03-14"},
		{"expired", &pb.Node{CertificateEnds: timestamppb.New(now.Add(-time.Hour))}, "(1h ago)"},
		{"a warning about a client", &pb.Node{CertificateWarnings: []string{"refused a certificate"}}, "n1: refused a certificate."},
		{"unusable files", &pb.Node{CertificateProblem: "no key"}, "cannot be used, and the node keeps its old certificate: no key"},
	} {
		var b strings.Builder
		p := &Printer{W: &b, Format: Table, Now: now, Width: 100}
		row.node.Id, row.node.Answered, row.node.Serving = "n1", true, true
		if err := p.Cluster(&pb.StatusResponse{Nodes: []*pb.Node{row.node}}); err != nil {
			t.Fatal(err)
		}
		got := strings.Join(strings.Fields(b.String()), " ")
		if row.want == "" && strings.Contains(got, "certificate") || !strings.Contains(got, row.want) {
			t.Errorf("%s: output = %q, want %q in it (empty means no certificate warning)", row.name, got, row.want)
		}
	}
}
