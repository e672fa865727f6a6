package notify

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/url"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/notify/mail"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// testAlertDuration is how long a test alert fires. It exceeds the group_wait of common
	// Alertmanager routes, because an alert that ends sooner is never delivered.
	testAlertDuration = 2 * time.Minute
	// testTimeout is short enough for the result to arrive before a forwarded API call times out.
	testTimeout = 8 * time.Second
)

// Test sends a test alert to all receivers and staff addresses, and returns which of them accepted
// it.
func (n *Notifier) Test(ctx context.Context, severity, by string) []*pb.AlertDelivery {
	ctx, cancel := context.WithTimeout(ctx, testTimeout)
	defer cancel()
	// Without a unique label, Alertmanager would treat a second test as a repetition of the first.
	id := rand.Text()
	a := newAlert("TidegateTest", severity, "test", fmt.Sprintf("Test alert from %s. No action is needed.", by), "It was sent with: tidegate cluster test-alert").
		withLabel("cluster", n.cfg.Cluster).withLabel(threadLabel, "test "+id)
	n.cfg.addLinks(&a, "/")
	a.addRunbook()
	a.StartsAt = n.deps.Now()
	a.EndsAt = a.StartsAt.Add(testAlertDuration)

	var out []*pb.AlertDelivery
	var wg sync.WaitGroup
	deliver := func(kind, receiver string, send func() error) {
		delivery := &pb.AlertDelivery{Kind: kind, Receiver: receiver}
		out = append(out, delivery)
		wg.Go(func() {
			err := send()
			if err != nil && ctx.Err() != nil {
				delivery.Error = fmt.Sprintf("no response within %s", testTimeout)
			} else if err != nil {
				delivery.Error = mail.OneLine(err.Error())
			}
		})
	}
	for _, to := range n.receivers {
		deliver(to.kind(), to.host(), func() error { return n.deliver(ctx, to, []Alert{a}) })
	}
	news := &threadChanges{firing: []Alert{a}}
	text := mail.Text{Subject: news.subjectTag(0) + " " + mail.OneLine(a.Annotations["summary"]), Body: news.body(n.cfg, nil, 0)}
	for _, to := range n.cfg.MailTo {
		deliver("mail", to, func() error {
			return n.deps.SendMail(ctx, mail.Message{To: to, ID: rand.Text() + "@" + n.cfg.MailDomain, Text: text})
		})
	}
	wg.Wait()
	return out
}

func (r Receiver) kind() string {
	if r.isAlertmanager() {
		return "alertmanager"
	}
	return "webhook"
}

func (r Receiver) host() string {
	u, err := url.Parse(r.URL)
	if err != nil {
		return ""
	}
	return u.Host
}
