package webhook_test

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/lib/signing"
)

// TestStalledUploadsDoNotBlockValidRequests starts 40 unauthenticated requests to a webhook and
// never finishes their bodies. It checks that valid requests to the same webhook and to another one
// still succeed.
func TestStalledUploadsDoNotBlockValidRequests(t *testing.T) {
	l := newLab(t)
	begun := make(chan struct{}, 100)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		begun <- struct{}{}
		l.handler.ServeHTTP(w, r)
	}))
	defer s.Close()
	stamp := strconv.FormatInt(startTime.Unix(), 10)
	for range 40 {
		c, err := net.Dial("tcp", s.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		fmt.Fprintf(c, "POST /v1/webhooks/signed HTTP/1.1\r\nHost: x\r\n%s: %s\r\n%s: sha256=%064d\r\nContent-Length: 9\r\n\r\n{",
			signing.TimestampHeader, stamp, signing.SignatureHeader, 0)
		<-begun
	}
	body := `{"events":[]}`
	for _, row := range []struct{ hook, body, key, value string }{
		{"signed", body, signing.SignatureHeader, signing.Sign([]byte(key), stamp, []byte(body))},
		{"flat", flat, "Authorization", "Bearer " + token},
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.URL+"/v1/webhooks/"+row.hook, strings.NewReader(row.body))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set(signing.TimestampHeader, stamp)
		req.Header.Set(row.key, row.value)
		resp, err := (&http.Client{Timeout: 4 * time.Second}).Do(req)
		if err != nil {
			t.Fatalf("request to webhook %s failed: %v", row.hook, err)
		}
		if resp.Body.Close(); resp.StatusCode != http.StatusOK {
			t.Errorf("POST to %s: status %s, want 200", row.hook, resp.Status)
		}
	}
}
