//go:build !race || slow

package api_test

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/rest"
	"github.com/tidegate/tidegate/api/webhook"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// isTooLargeError reports whether err rejects a request because of its size.
func isTooLargeError(err error) bool {
	return err != nil && regexp.MustCompile("too_large|too large to decode at once|too many elements|larger than max|more than 20000 signals").MatchString(err.Error())
}

// TestLargestRequestsStayWithinMemoryLimit checks that the largest accepted request of each shape
// uses at most 200 MiB, over gRPC, REST and webhooks, and that a request that is 10 % larger is
// rejected. With -short it sends only the shape that uses the most memory.
func TestLargestRequestsStayWithinMemoryLimit(t *testing.T) {
	const most, secret = 200 << 20, "a secret of a webhook"
	l := newLab(t, "n1")
	l.loadSample()
	hooks, err := webhook.New(webhook.Config{Cluster: testCluster, Hooks: []webhook.Hook{
		{Name: "am", Kind: webhook.Alertmanager, Source: "prometheus", Proof: webhook.Bearer, Secret: secret},
	}}, webhook.Deps{Inside: l.nodes["n1"].server.Inside(), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer hooks.Close()
	url := l.startGatewayWithWebhooks("n1", rest.Config{Timeout: time.Minute}, hooks)
	call := func(role auth.Role, method string) func(body string) error {
		conn := l.dial("n1", role, "eve")
		return func(body string) error {
			return conn.Invoke(t.Context(), method, body, nil, grpc.ForceCodecV2(rawCodec{}))
		}
	}
	post := func(role auth.Role, path, bearer string) func(body string) error {
		web := l.httpClient(role, "eve")
		return func(body string) error {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url+path, strings.NewReader(body))
			if err != nil {
				return err
			}
			if bearer != "" {
				req.Header.Set("Authorization", "Bearer "+bearer)
			}
			resp, err := web.Do(req)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			text, err := io.ReadAll(io.LimitReader(resp.Body, 1000))
			if err == nil && resp.StatusCode != http.StatusOK {
				err = fmt.Errorf("%d: %s", resp.StatusCode, text)
			}
			return err
		}
	}
	plan := call(auth.Viewer, pb.InventoryService_Plan_FullMethodName)
	planJSON := post(auth.Viewer, "/v1/documents:plan", "")
	// The field n is an element count just below the limit, and body builds a request with n
	// elements. The gRPC requests are in protobuf wire format. In a PlanRequest, field 1 is a
	// document, whose field 1 is a customer with an ID (1), official prefixes (3) and links (5).
	for _, row := range []struct {
		name string
		send func(body string) error
		n    int
		body func(n int) string
	}{
		{"customers", plan, 65_000, func(n int) string {
			return concatN(n, func(i int) string { return field(1, field(1, field(1, fmt.Sprint("c", i))+field(3, host(i<<8)+"/24"))) })
		}},
		{"links", plan, 32, func(n int) string {
			return concatN(n, func(i int) string {
				return field(1, field(1, field(1, fmt.Sprint("c", i))+field(3, host(i<<12)+"/20")+concatN(4090, func(j int) string { return field(5, field(1, host(i<<12+j)+"/32")) })))
			})
		}},
		{"prefixes", plan, 120, func(n int) string {
			return concatN(n, func(i int) string {
				return field(1, field(1, field(1, fmt.Sprint("c", i))+concatN(4096, func(j int) string { return field(3, host(i<<15+j<<3)+"/29") })))
			})
		}},
		{"empty documents", plan, 145_000, func(n int) string { return strings.Repeat(field(1, ""), n) }},
		{"signals", call(auth.Detector, pb.SignalService_Report_FullMethodName), 700, func(n int) string {
			return concatN(n, func(i int) string {
				// A signal has an attack ID (1), seq 1 and kind START (the four bytes), a vector
				// (5) and 1000 targets (4).
				return field(1, field(1, fmt.Sprint(i))+"\x10\x01\x18\x01"+field(5, "dns_amplification")+concatN(1000, func(j int) string { return field(4, host(j)) }))
			})
		}},
		{"customers as JSON", planJSON, 45_000, func(n int) string {
			return `{"documents":[` + strings.TrimSuffix(concatN(n, func(i int) string {
				return fmt.Sprintf(`{"customer":{"id":"c%d","official":["%s/24"]}},`, i, host(i<<8))
			}), ",") + `]}`
		}},
		{"prefixes as JSON", planJSON, 113, func(n int) string {
			return `{"documents":[` + strings.TrimSuffix(concatN(n, func(i int) string {
				return fmt.Sprintf(`{"customer":{"id":"c%d","official":[%s]}},`, i, strings.TrimSuffix(concatN(4096, func(j int) string { return `"` + host(i<<15+j<<3) + `/29",` }), ","))
			}), ",") + `]}`
		}},
		{"alerts", post("", "/v1/webhooks/am", secret), 19_900, func(n int) string {
			return `{"version":"4","alerts":[{}` + concatN(n, func(i int) string { return fmt.Sprintf(`,{"fingerprint":"%05d","status":"resolved"}`, i) }) + `]}`
		}},
	} {
		if testing.Short() && row.name != "customers" {
			continue
		}
		t.Run(row.name, func(t *testing.T) {
			body := row.body(row.n)
			var err error
			took := heapPeak(func() { err = row.send(body) })
			if took > most || isTooLargeError(err) {
				t.Errorf("request of %d bytes used %d MiB with error %v, want at most %d MiB and no size error", len(body), took>>20, err, most>>20)
			}
			t.Logf("request of %d bytes used %d MiB", len(body), took>>20)
			if err := row.send(row.body(row.n * 11 / 10)); !isTooLargeError(err) {
				t.Errorf("request that is a tenth larger: error = %v, want a size error", err)
			}
		})
	}
}
