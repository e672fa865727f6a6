package api_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/rest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// runConcurrently runs all calls at the same time and returns their errors.
func runConcurrently(calls ...func() error) []error {
	errs := make([]error, len(calls))
	var all sync.WaitGroup
	for i, call := range calls {
		all.Go(func() { errs[i] = call() })
	}
	all.Wait()
	return errs
}

// planJSON returns a function that posts body to the plan endpoint at url. The request has a
// Content-Length header only if the argument sized is true.
func planJSON(t *testing.T, c *http.Client, url, body string, sized bool) func() error {
	return func() error {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(body))
		if err != nil {
			return err
		}
		if !sized {
			req.ContentLength = -1
		}
		resp, err := c.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		if err == nil && resp.StatusCode != http.StatusOK {
			err = fmt.Errorf("%d: %.300s", resp.StatusCode, text)
		}
		return err
	}
}

// TestConcurrentLargeRequestsDoNotDeadlock sends large requests from one principal concurrently
// over all transports, to the leader and to a follower. It also checks that small requests do not
// wait for an unfinished multipart request. Every request must succeed.
func TestConcurrentLargeRequestsDoNotDeadlock(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	// An unknown field makes the request large but cheap to process.
	long := &pb.PlanRequest{Documents: manyCustomers(1)}
	long.ProtoReflect().SetUnknown([]byte(field(1000, strings.Repeat("x", 2*api.PartSize))))
	const short = `{"documents":[{"customer":{"id":"one","name":"One","official":["10.1.0.0/24"]}}]}`
	text := short + strings.Repeat(" ", 2*api.PartSize)
	web := l.httpClient(auth.Admin, "root")
	var calls []func() error
	for _, node := range []string{"n1", "n2"} { // n2 forwards
		conn, url := l.dial(node, auth.Admin, "root"), l.startGateway(node, rest.Config{})
		calls = append(calls,
			func() error {
				r, err := pb.NewInventoryServiceClient(conn).Plan(t.Context(), long)
				if n := len(r.GetPlan().GetAdded()); err == nil && n != 1 {
					err = fmt.Errorf("plan adds %d documents, want 1", n)
				}
				return err
			},
			func() error {
				return api.Invoke(t.Context(), conn, pb.InventoryService_Plan_FullMethodName, long, &pb.PlanResponse{})
			},
			planJSON(t, web, url+"/v1/documents:plan", text, true),
			planJSON(t, web, url+"/v1/documents:plan", text, false),
			planJSON(t, web, url+"/v1/documents:plan_parts", `{"part":`+short+`}`, true),
		)
	}
	if err := errors.Join(runConcurrently(calls...)...); err != nil {
		t.Error(err)
	}

	// Leave a multipart request unfinished, and send small requests as the same principal.
	idle, err := pb.NewInventoryServiceClient(l.dial("n1", auth.Admin, "root")).PlanParts(t.Context())
	if err == nil {
		err = idle.Send(&pb.PlanPartsRequest{Part: &pb.PlanRequest{Documents: manyCustomers(1)}})
	}
	if err != nil {
		t.Fatal(err)
	}
	url := l.startGateway("n1", rest.Config{}) + "/v1/documents:plan"
	err = errors.Join(runConcurrently(planJSON(t, web, url, short, true), planJSON(t, web, url, short, false), func() error {
		_, err := pb.NewInventoryServiceClient(l.dial("n1", auth.Admin, "root")).Plan(t.Context(), &pb.PlanRequest{Documents: manyCustomers(1)})
		return err
	})...)
	if err != nil {
		t.Errorf("small requests during a multipart request: error = %v, want nil", err)
	}
	if _, err := idle.CloseAndRecv(); err != nil {
		t.Error(err)
	}
}
