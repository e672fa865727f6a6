package main

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/internal/node"
)

// TestUpstreamRequestSendsWhatItPrints checks, with a whole node and a webhook, that the provider gets
// the printed text once, and that a failed delivery or a mistaken command does not look like success.
func TestUpstreamRequestSendsWhatItPrints(t *testing.T) {
	posts := make(chan string, 10)
	provider := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var body struct{ Subject, Text string }
		if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
			t.Error(err)
		}
		posts <- "Subject: " + body.Subject + "\n\n" + body.Text
	}))
	defer provider.Close()
	secret := filepath.Join(t.TempDir(), "url")
	if err := os.WriteFile(secret, []byte(provider.URL+"/hunter2\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := newShell(t, func(c *node.Config) { c.Secrets = map[string]string{"hook": secret} })
	run := func(stdin, line string, wantCode int, want string) (stdout string) {
		t.Helper()
		code, stdout, stderr := s.run(s.pki.Admin, stdin, strings.Fields(line)...)
		output := strings.Join(strings.Fields(stdout+stderr), " ")
		if code != wantCode || !strings.Contains(output, want) || strings.Contains(output, "hunter2") {
			t.Errorf("%s: exit code %d and output %q, want %d, %q and no secret", line, code, output, wantCode, want)
		}
		return stdout
	}
	run("{kind: Upstream, name: a, capacity: 10Gbps, circuit_id: IC-1, request_webhook: hook}\n---\n"+
		"{kind: Upstream, name: b, capacity: 10Gbps, request_to: [noc@provider.example]}", "apply -f -", 0, "has no mail section")
	for _, name := range []string{"a", "b"} {
		run("", "upstream load "+name+" 10Gbps", 0, "are full")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 25*time.Second)
	defer cancel()
	if err := sleep.Until(ctx, 100*time.Millisecond, func(context.Context) error {
		if code, _, stderr := s.run(s.pki.Admin, "", "upstream", "request", "b"); code != 0 {
			return errors.New(stderr)
		}
		return nil
	}); err != nil {
		t.Fatalf("no request for a full circuit: %v", err)
	}
	run("", "upstream request a", 0, "Nothing was sent. Add --send")
	run("", "upstream request a --yes", 2, "no effect without --send")
	run("", "upstream request a --send --format junos", 2, "omit --format")
	run("", "upstream request a --format junos", 2, "there is no filter")
	run("", "upstream request a --remove --send", 3, "nothing to send")
	printed := run("", "upstream request a --send --request-id r", 0, "The webhook hook accepted request 1")
	run("", "upstream request a --send --request-id r", 0, "Nothing was sent now")
	if len(posts) != 1 || <-posts != printed || !strings.Contains(printed, "(AS65001, circuit IC-1)") {
		t.Errorf("want one post with the printed text, which names the AS and the circuit:\n%s", printed)
	}
	run("", "upstream show a", 0, "accepted request 1")
	run("", "upstream request b --send", 1, "has not reached the provider")
}
