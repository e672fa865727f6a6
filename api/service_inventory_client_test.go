package api_test

import (
	"net/netip"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestOlderCLICannotEraseFieldsThatItDoesNotKnow replaces a customer that has a field of level 8.
func TestOlderCLICannotEraseFieldsThatItDoesNotKnow(t *testing.T) {
	for _, row := range []struct {
		name, agent, customer string
		refused               bool
	}{
		{"knows the field", "tidegate/level8", "uni-a", false},
		{"does not know the field", "tidegate/level7", "uni-a", true},
		{"states no level", "tidegate", "uni-a", true},
		{"adds another customer", "tidegate/level7", "uni-b", false},
		{"is another program", "curl", "uni-a", false},
	} {
		t.Run(row.name, func(t *testing.T) {
			l := newLab(t, "n1", "n2")
			stored := &inventory.Customer{
				ID: "uni-a", Name: "A", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}, ConnectionCapacity: 1000,
			}
			if err := l.fake.Put(&policy.PutLevel{Level: policy.LevelMax}, &policy.PutDocument{Document: stored}); err != nil {
				t.Fatal(err)
			}
			cfg, _, _, err := auth.ClientTLS(l.issue(auth.Admin, "ada"))
			if err != nil {
				t.Fatal(err)
			}
			conn, err := grpc.NewClient("passthrough:///"+l.nodes["n2"].addr, append(api.DialOptions(cfg), grpc.WithUserAgent(row.agent))...)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = conn.Close() }()
			official := map[string]string{"uni-a": "203.0.113.0/24", "uni-b": "192.0.2.0/24"}[row.customer]
			docs := []*pb.Document{{Document: &pb.Document_Customer{Customer: &pb.Customer{Id: row.customer, Name: "New", Official: []string{official}}}}}
			client := pb.NewInventoryServiceClient(conn)
			_, planErr := client.Plan(t.Context(), &pb.PlanRequest{Documents: docs})
			_, applyErr := client.Apply(t.Context(), &pb.ApplyRequest{Documents: docs, RequestId: "r1", Reason: "test"})
			for method, err := range map[string]error{"Plan": planErr, "Apply": applyErr} {
				switch {
				case !row.refused && err != nil:
					t.Errorf("%s() = %v, want no error", method, err)
				case row.refused && (apierror.ErrorReason(err) != apierror.ReasonClientTooOld || !strings.Contains(err.Error(), "Customer/uni-a")):
					t.Errorf("%s() = %v, want reason %s that names Customer/uni-a", method, err, apierror.ReasonClientTooOld)
				}
			}
		})
	}
}
