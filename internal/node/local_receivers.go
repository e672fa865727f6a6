package node

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/url"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/lib/plaintext"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// localReceiverInterval is long, because mail servers log every connection.
	localReceiverInterval = 10 * time.Minute
	// missingReceiverInterval applies while a receiver is missing.
	missingReceiverInterval = 10 * time.Second
)

// localReceivers checks that the receivers of alerts on a loopback address are running. Equal config
// files name a different server on each machine there, and a follower sends nothing that would reveal
// a missing one before it has to page.
type localReceivers struct {
	// addresses holds the address to dial by the host of a receiver's URL, and under "" that of the
	// mail server.
	addresses map[string]string
	next      time.Time // of the next check

	mu       sync.Mutex // guards problems
	problems map[string]string
}

func newLocalReceivers(cfg *Config) *localReceivers {
	l := &localReceivers{addresses: map[string]string{}}
	if host, _, err := net.SplitHostPort(cfg.Mail.Server); err == nil && len(cfg.Alerts.MailTo) > 0 && plaintext.IsLoopback(host) {
		l.addresses[""] = cfg.Mail.Server
	}
	add := func(text string) {
		if u, err := url.Parse(text); err == nil && plaintext.IsLoopback(u.Hostname()) {
			l.addresses[u.Host] = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), u.Scheme))
		}
	}
	for _, text := range cfg.Alerts.Alertmanagers {
		add(text)
	}
	for _, hook := range cfg.Alerts.Webhooks {
		add(hook.URL)
	}
	return l
}

// checkIfDue connects to each receiver, unless it has done so recently.
func (l *localReceivers) checkIfDue(ctx context.Context) {
	if time.Now().Before(l.next) {
		return
	}
	problems, interval := map[string]string{}, localReceiverInterval
	dialer := net.Dialer{Timeout: time.Second}
	for key, address := range l.addresses {
		conn, err := dialer.DialContext(ctx, "tcp", address)
		if err != nil {
			problems[key], interval = fmt.Sprintf("nothing on its machine listens on %s", address), missingReceiverInterval
			continue
		}
		_ = conn.Close() // Nothing was sent.
	}
	l.next = time.Now().Add(interval)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.problems = problems
}

// addProblems sets the problem of the receivers that the last check did not find, and returns them all.
func (l *localReceivers) addProblems(receivers []*pb.AlertReceiver) []*pb.AlertReceiver {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, to := range receivers {
		key := to.GetName()
		if to.GetKind() == "mail" {
			key = ""
		}
		to.Problem = cmp.Or(to.GetProblem(), l.problems[key])
	}
	return receivers
}
