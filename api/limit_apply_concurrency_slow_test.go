//go:build slow

package api_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/rest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestConcurrentLargeRequestsUseBoundedMemory checks that concurrent large requests from one
// principal, over gRPC and REST, use little more memory than a single request.
func TestConcurrentLargeRequestsUseBoundedMemory(t *testing.T) {
	// The heap limit is 80 MiB, and one request uses 30 MB.
	const most, open, customers = 80 << 20, 4, 11_000
	l := newLab(t, "n1")
	l.loadSample()
	url := l.startGateway("n1", rest.Config{Timeout: time.Minute}) + "/v1/documents:plan"
	conn, web := l.dial("n1", auth.Admin, "greedy"), l.httpClient(auth.Admin, "greedy")
	// The same PlanRequest is built in protobuf wire format and as JSON. Each customer has an ID
	// (field 1) and an official /24 (field 3).
	documents := concatN(customers, func(i int) string { return field(1, field(1, field(1, fmt.Sprint("c", i))+field(3, host(i<<8)+"/24"))) })
	text := `{"documents":[` + strings.TrimSuffix(concatN(customers, func(i int) string {
		return fmt.Sprintf(`{"customer":{"id":"c%d","official":["%s/24"]}},`, i, host(i<<8))
	}), ",") + `]}`
	// There are four gRPC and four REST requests. Two of the latter have a Content-Length.
	var calls []func() error
	for i := range open {
		calls = append(calls, func() error {
			return conn.Invoke(t.Context(), pb.InventoryService_Plan_FullMethodName, documents, nil, grpc.ForceCodecV2(rawCodec{}))
		}, planJSON(t, web, url, text, i%2 == 0))
	}
	var errs []error
	took := heapPeak(func() { errs = runConcurrently(calls...) })
	// The server may reject some of the requests, but at least one must succeed.
	answered := 0
	for _, err := range errs {
		if err == nil {
			answered++
		} else if !strings.Contains(err.Error(), "has too many large requests or responses in progress") {
			t.Error(err)
		}
	}
	if took > most || answered == 0 {
		t.Errorf("%d requests used %d MiB and %d succeeded, want at most %d MiB and at least 1 success", len(calls), took>>20, answered, most>>20)
	}
}
