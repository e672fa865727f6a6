package notify

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/internal/notify/mail"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// providerFixture is a cluster of two nodes that run ProviderSenders, with a fake provider.
type providerFixture struct {
	*apitest.Cluster
	t *testing.T

	mu sync.Mutex // guards the fields below
	// down makes the provider's mail server and webhook fail.
	down  bool
	mails []mail.Message
	posts []providerPayload
	log   strings.Builder
}

// newProviderFixture starts the senders, which have url as the webhook's secret. Node n1 leads.
func newProviderFixture(t *testing.T, url string) *providerFixture {
	t.Helper()
	f := &providerFixture{Cluster: apitest.NewCluster(time.Now(), controller.Member{ID: "n1"}, controller.Member{ID: "n2"}), t: t}
	f.Lead("n1")
	u := &inventory.Upstream{Name: "a", CircuitID: "IC-1", ReplyTo: "call +49 30 1234, or <soc@example.net>.", RequestTo: []string{"noc@provider.example"}, RequestWebhook: "hook"}
	if err := f.Put(&policy.PutDocument{Document: u}); err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	logger := slog.New(slog.NewTextHandler(f, nil))
	for _, node := range []string{"n1", "n2"} {
		s := NewProviderSender(ProviderDeps{
			Cluster: f.Node(node), Node: node, Requester: transit.Requester{ASN: 64500}, SendMail: f.sendMail, MailDomain: "example.net",
			Secret: func(string) (string, bool) { return url, true }, Now: time.Now, Logger: logger,
		})
		s.poster.deps.Client = &http.Client{Transport: f}
		running.Go(func() { _ = s.Run(t.Context()) }) // Run returns only nil.
	}
	return f
}

// Write collects the log.
func (f *providerFixture) Write(line []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.log.Write(line)
}

func (f *providerFixture) sendMail(_ context.Context, m mail.Message) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.down {
		return errors.New("connection refused")
	}
	f.mails = append(f.mails, m)
	return nil
}

// RoundTrip is the provider's webhook. Its error page repeats a part of the URL.
func (f *providerFixture) RoundTrip(r *http.Request) (*http.Response, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case strings.HasSuffix(r.URL.Host, ".invalid"):
		return nil, fmt.Errorf("lookup %s: no such host", r.URL.Host)
	case f.down:
		return &http.Response{StatusCode: http.StatusForbidden, Body: io.NopCloser(strings.NewReader("wrong token hunter2"))}, nil
	}
	var payload providerPayload
	err := json.NewDecoder(r.Body).Decode(&payload)
	f.posts = append(f.posts, payload)
	return &http.Response{StatusCode: http.StatusAccepted, Body: http.NoBody}, err
}

func (f *providerFixture) setDown(down bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.down = down
}

func (f *providerFixture) ask(node string, remove bool) {
	f.t.Helper()
	request := &decide.AskProviderRequest{Upstream: "a", Remove: remove, Text: "Subject: Urgent\n\nPlease:\n  dst 192.0.2.1/32 => discard\n"}
	if _, err := f.Node(node).Write(f.t.Context(), controller.Command{By: "operator/olga", Reason: "test", Request: request}); err != nil {
		f.t.Fatal(err)
	}
}

// after lets the time d pass, and returns the deliveries of the first request and what the provider has
// received.
func (f *providerFixture) after(d time.Duration) ([]record.ProviderDelivery, []mail.Message, []providerPayload) {
	time.Sleep(d)
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.State().ProviderRequests("a")[0].Deliveries, f.mails, f.posts
}

// TestNextLeaderDeliversARequestOnce checks that a request survives an outage and a change of leader,
// arrives once at each recipient, and that its removal continues the mail's thread.
func TestNextLeaderDeliversARequestOnce(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		f := newProviderFixture(t, "https://hooks.example/t/hunter2")
		f.setDown(true)
		f.ask("n1", false)
		if d, _, _ := f.after(time.Second); d[0].Problem != "connection refused" || !strings.Contains(d[1].Problem, "403") || !d[0].IsPending() {
			t.Fatalf("deliveries during the outage = %+v, want both pending with their problems", d)
		}
		f.Lead("n2")
		f.setDown(false)
		d, mails, posts := f.after(5 * time.Minute)
		if !d[0].IsAccepted() || !d[1].IsAccepted() || len(mails) != 1 || len(posts) != 1 {
			t.Fatalf("deliveries = %+v with %d mails and %d posts, want one of each, accepted", d, len(mails), len(posts))
		}
		const body = "Please:\n  dst 192.0.2.1/32 => discard\n"
		if m := mails[0]; m.Subject != "Urgent" || m.Body != body || m.ReplyTo != "soc@example.net" || !m.FromPerson || m.References != "" {
			t.Errorf("mail = %+v, want the request's text from a person, with replies to soc@example.net", m)
		}
		if p := posts[0]; p.Kind != "filter" || p.Text != body || p.ASN != 64500 || p.CircuitID != "IC-1" || len(p.Filters) != 1 {
			t.Errorf("post = %+v, want the request's text, AS, circuit and filter", p)
		}
		f.ask("n2", true)
		_, mails, posts = f.after(time.Second)
		if len(mails) != 2 || mails[1].References != "<"+mails[0].ID+">" || posts[1].Kind != "remove" || posts[1].ID == posts[0].ID {
			t.Errorf("mails = %+v and posts = %+v, want a removal with an ID of its own in the same thread", mails, posts)
		}
	})
}

// TestUndeliverableRequestIsAbandonedWithoutLeakingTheURL checks the stored problem and the log for each
// way in which a webhook can fail, and that the request does not arrive long after it was sent.
func TestUndeliverableRequestIsAbandonedWithoutLeakingTheURL(t *testing.T) {
	for url, want := range map[string]string{
		"https://user:hunter2@hooks.example/t/hunter2?key=hunter2": "403 Forbidden",
		"https://hunter2.invalid/":                                 "no such host",
		"http://hunter2.example/hunter2":                           "in clear",
		"hunter2":                                                  "is not an https URL",
		"https://hooks.example/%hunter2":                           "is not an https URL",
	} {
		faketime.Test(t, func(t *testing.T) {
			f := newProviderFixture(t, url)
			f.setDown(true)
			f.ask("n1", false)
			f.after(record.ProviderRequestRetry + 2*time.Minute)
			f.setDown(false)
			d, mails, posts := f.after(5 * time.Minute)
			if !d[1].Abandoned || !strings.Contains(d[1].Problem, want) || len(mails)+len(posts) > 0 {
				t.Errorf("%s: delivery = %+v with %d messages, want it abandoned because of %q", url, d[1], len(mails)+len(posts), want)
			}
			f.mu.Lock()
			defer f.mu.Unlock()
			if shown := d[1].Problem + f.log.String(); strings.Contains(shown, "hunter2") {
				t.Errorf("%s: the problem and the log contain the secret: %s", url, shown)
			}
		})
	}
}
