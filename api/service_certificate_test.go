package api_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestListCertificatesOfAllNodes checks that ListCertificates includes the certificates seen by any
// reachable node, followed by the revoked ones. Revoking all certificates of a user relies on that
// list.
func TestListCertificatesOfAllNodes(t *testing.T) {
	l := newLab(t, "n1", "n2", "n3")
	for node, serials := range map[string][]string{"n1": {"a"}, "n2": {"a", "b"}, "n3": {"c", "d"}} {
		for _, serial := range serials {
			l.nodes[node].clients.Accepted(auth.Certificate{Identity: "operator/dave", Serial: serial, Expires: labStart})
		}
	}
	if err := l.fake.Put(&policy.RevokeCertificate{Identity: "operator/dave", Serial: "c", At: labStart}); err != nil {
		t.Fatal(err)
	}
	expect := func(want ...string) {
		t.Helper()
		r, err := pb.NewCertificateServiceClient(l.dial("n1", auth.Viewer, "v")).ListCertificates(t.Context(), &pb.ListCertificatesRequest{})
		var got []string
		for _, c := range r.GetCertificates() {
			got = append(got, c.GetSerial())
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("serial numbers from ListCertificates (-want +got):\n%serror: %v", diff, err)
		}
	}
	// The revoked certificate c comes last.
	expect("a", "b", "d", "c")
	// Only n3 has seen d. The revocation of c is in the shared state, so c is still listed.
	l.nodes["n3"].stop()
	expect("a", "b", "c")
}
