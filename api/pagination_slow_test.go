//go:build slow

package api_test

import (
	"sync"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestResponsesAreBoundedInLargeCluster checks a cluster with 20,000 customers and mitigations. The
// status stays small, rules must be requested in pages, and 100 concurrent large lists use bounded
// memory.
func TestResponsesAreBoundedInLargeCluster(t *testing.T) {
	l := newLab(t, "n1", "n2", "n3")
	l.populate(20_000, 50, 20_000)
	conn := l.dial("n2", auth.Viewer, "v")
	rules, mitigations := pb.NewRuleServiceClient(conn), pb.NewMitigationServiceClient(conn)
	st, err := pb.NewClusterServiceClient(conn).Status(t.Context(), &pb.StatusRequest{})
	if err != nil || proto.Size(st) > 2000 || st.GetRules() != 20_000 {
		t.Errorf("Status(): got %d bytes, %d rules, error %v; want at most 2000 bytes and 20000 rules", proto.Size(st), st.GetRules(), err)
	}
	refused := heapPeak(func() {
		if _, err := rules.ListRules(t.Context(), &pb.ListRulesRequest{}); apierror.ErrorReason(err) != apierror.ReasonAnswerTooLarge {
			t.Errorf("unpaged ListRules() error = %v, want reason %s", err, apierror.ReasonAnswerTooLarge)
		}
	})
	if refused > 100<<20 {
		t.Errorf("rejecting an unpaged ListRules() used %d MiB, want at most 100", refused>>20)
	}
	page, err := rules.ListRules(t.Context(), &pb.ListRulesRequest{PageSize: 10_000})
	if err != nil || len(page.GetRules()) == 0 || proto.Size(page) > 4<<20 {
		t.Errorf("page of rules: got %d bytes, error %v; want a non-empty page of at most 4 MiB", proto.Size(page), err)
	}
	const calls = 100
	grown := heapPeak(func() {
		var all sync.WaitGroup
		for range calls {
			all.Go(func() {
				_, err := mitigations.List(t.Context(), &pb.ListRequest{Limit: 10_000})
				if err != nil && apierror.ErrorReason(err) != apierror.ReasonRateLimited {
					t.Errorf("concurrent List() error = %v, want nil or reason rate_limited", err)
				}
			})
		}
		all.Wait()
	})
	t.Logf("%d concurrent lists used %d MiB in client and server", calls, grown>>20)
	if grown > 1<<30 {
		t.Errorf("%d concurrent lists used %d MiB, want at most 1024", calls, grown>>20)
	}
}
