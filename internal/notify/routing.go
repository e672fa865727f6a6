package notify

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/internal/lib/skew"
	"github.com/tidegate/tidegate/internal/notify/mail"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	mailKind = "mail"
	// relayScheme marks the URL of a receiver that only other nodes know. Its path is the receiver's ID.
	relayScheme = "relay"
	// failureMemory is how long a node whose delivery has failed is tried last. A delivery that hangs
	// uses up the time for all nodes, so the next attempt must begin with another one.
	failureMemory = time.Minute
)

// Peers gives a Router access to the other nodes of the cluster.
type Peers interface {
	// Settings returns the last known settings of the other nodes, by name.
	Settings() map[string]*pb.GetSettingsResponse
	// Relay makes the named node deliver to one of its receivers.
	Relay(ctx context.Context, node string, req *pb.RelayAlertsRequest) error
}

// Router sends this node's alerts to the receivers of all nodes, so that the same people are paged
// whichever node leads. It delivers itself where it can, and otherwise through a node that has the
// receiver. URLs and secrets never leave the node in whose config file they are.
type Router struct {
	cfg   Config
	deps  Deps
	peers Peers
	// unusable explains, by ID, why this node cannot use one of its receivers at all.
	unusable map[string]string
	// direct never runs. It posts for other nodes, to this node's receivers only.
	direct  *Notifier
	current atomic.Pointer[Notifier]

	mu       sync.Mutex // guards failures
	failures map[route]failure
}

// route is the delivery to one receiver by one node.
type route struct{ node, receiver string }

type failure struct {
	at   time.Time
	text string
}

// NewRouter returns a Router for a node with the given receivers. The argument unusable names those
// that the node must not contact, by URL or email address, each with the reason.
func NewRouter(cfg Config, deps Deps, peers Peers, unusable map[string]string) *Router {
	r := &Router{cfg: cfg, deps: deps, peers: peers, direct: New(cfg, deps), unusable: map[string]string{}, failures: map[route]failure{}}
	for _, to := range cfg.Receivers {
		r.unusable[to.id()] = unusable[to.URL]
	}
	for _, to := range cfg.MailTo {
		r.unusable[to] = unusable[to]
	}
	r.current.Store(r.newNotifier(cfg))
	return r
}

// id identifies a receiver across nodes without revealing its URL.
func (r Receiver) id() string { return fmt.Sprintf("%x", sha256.Sum256([]byte(r.URL))) }

// Notifier returns the Notifier that currently sends this node's alerts.
func (r *Router) Notifier() *Notifier { return r.current.Load() }

// Receivers describes the receivers in this node's config file to the other nodes.
func (r *Router) Receivers() (out []*pb.AlertReceiver) {
	for _, to := range r.cfg.Receivers {
		out = append(out, &pb.AlertReceiver{Id: to.id(), Kind: to.kind(), Name: to.host()})
	}
	for _, to := range r.cfg.MailTo {
		out = append(out, &pb.AlertReceiver{Id: to, Kind: mailKind, Name: to})
	}
	for _, one := range out {
		one.Problem = cmp.Or(r.unusable[one.GetId()], r.recentFailure(route{r.cfg.Node, one.GetId()}).text)
	}
	return out
}

// Run sends alerts until ctx is done. When the cluster's receivers change, it replaces the Notifier,
// which then continues like that of a new leader.
func (r *Router) Run(ctx context.Context) error {
	check := time.NewTicker(minCheckInterval)
	defer check.Stop()
	for {
		n := r.Notifier()
		running, stop := context.WithCancel(ctx)
		ended := make(chan error, 1)
		go func() { ended <- n.Run(running) }()
		next := n.cfg
		for ctx.Err() == nil && slices.Equal(next.Receivers, n.cfg.Receivers) && slices.Equal(next.MailTo, n.cfg.MailTo) {
			select {
			case <-ctx.Done():
			case <-check.C:
				next = r.withReceiversOfPeers()
			}
		}
		stop()
		if err := <-ended; err != nil || ctx.Err() != nil {
			return err
		}
		r.current.Store(r.newNotifier(next))
	}
}

// withReceiversOfPeers returns this node's Config, with the receivers that only other nodes have.
func (r *Router) withReceiversOfPeers() Config {
	cfg := r.cfg
	cfg.Receivers, cfg.MailTo = slices.Clone(cfg.Receivers), slices.Clone(cfg.MailTo)
	known := maps.Clone(r.unusable) // It has a key for each of this node's receivers.
	peers := r.peers.Settings()
	for _, node := range slices.Sorted(maps.Keys(peers)) {
		for _, to := range peers[node].GetReceivers() {
			if _, ok := known[to.GetId()]; ok {
				continue
			}
			known[to.GetId()] = ""
			if to.GetKind() != mailKind {
				cfg.Receivers = append(cfg.Receivers, relayedReceiver(to))
				continue
			}
			if len(cfg.MailTo) == 0 {
				cfg.MailSeverity, cfg.MailDomain = peers[node].GetMailSeverity(), peers[node].GetMailDomain()
			}
			cfg.MailTo = append(cfg.MailTo, to.GetId())
		}
	}
	return cfg
}

// relayedReceiver returns the stand-in for an HTTP receiver of another node.
func relayedReceiver(to *pb.AlertReceiver) Receiver {
	out := Receiver{URL: (&url.URL{Scheme: relayScheme, Host: to.GetName(), Path: "/" + to.GetId()}).String()}
	if to.GetKind() != out.kind() {
		out.Key = relayScheme // A key makes it a webhook. The relaying node signs with the real one.
	}
	return out
}

// newNotifier returns a Notifier whose deliveries pass through r.
func (r *Router) newNotifier(cfg Config) *Notifier {
	deps, client := r.deps, *r.direct.deps.Client
	client.Transport = routedTransport{r, cmp.Or(client.Transport, http.DefaultTransport)}
	deps.Client = &client
	deps.SendMail = func(ctx context.Context, m mail.Message) error {
		req := &pb.RelayAlertsRequest{Receiver: m.To, Body: []byte(m.Body), Subject: m.Subject, MessageId: m.ID, References: m.References}
		return r.deliver(ctx, req, func() error { return r.deps.SendMail(ctx, m) })
	}
	return New(cfg, deps)
}

// routedTransport sends the requests of a Notifier through a Router.
type routedTransport struct {
	router *Router
	direct http.RoundTripper
}

// clockOffsetKey is the context key of the offset that a Notifier has added to the times in a request.
type clockOffsetKey struct{}

// relayedAlerts is the body of a request to relay alerts. It is complete in itself, because the
// relaying node may not know the sender's clock, or its latest correction.
type relayedAlerts[A any] struct {
	Now    time.Time `json:"now"` // on the same clock as the times in Alerts
	Alerts A         `json:"alerts"`
}

// RoundTrip implements http.RoundTripper. It returns the receiver's own response unless another node
// has delivered the alerts.
func (t routedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(req.Body)
	if err = errors.Join(err, req.Body.Close()); err != nil {
		return nil, err
	}
	offset, _ := req.Context().Value(clockOffsetKey{}).(time.Duration)
	dated, err := json.Marshal(relayedAlerts[json.RawMessage]{Now: t.router.direct.deps.Now().Add(offset), Alerts: body})
	if err != nil {
		return nil, fmt.Errorf("cannot encode alerts: %w", err)
	}
	relay := &pb.RelayAlertsRequest{Receiver: t.router.receiverAt(req.URL), Body: dated}
	var own *http.Response
	var ownErr error
	err = t.router.deliver(req.Context(), relay, func() error {
		again := req.Clone(req.Context())
		again.Body = io.NopCloser(bytes.NewReader(body))
		if own, ownErr = t.direct.RoundTrip(again); ownErr == nil && own.StatusCode/100 != 2 {
			ownErr = fmt.Errorf("the receiver returned %s", own.Status)
		}
		return ownErr
	})
	switch {
	case own != nil && (ownErr == nil || err != nil):
		return own, nil
	case err != nil:
		return nil, err
	case own != nil:
		_ = own.Body.Close() // The other node's success replaces this refusal.
	}
	// The other node converts the times to the receiver's clock. This date makes the Notifier drop its
	// own estimate of that clock, which it can no longer check.
	header := http.Header{"Date": {t.router.direct.deps.Now().UTC().Format(http.TimeFormat)}}
	return &http.Response{StatusCode: http.StatusOK, Header: header, Body: http.NoBody}, nil
}

// receiverAt returns the ID of the receiver with the given URL.
func (r *Router) receiverAt(u *url.URL) string {
	for _, to := range r.cfg.Receivers {
		// The text of a parsed URL may differ from the configured one.
		if parsed, err := url.Parse(to.URL); err == nil && parsed.String() == u.String() {
			return to.id()
		}
	}
	return u.Path[min(1, len(u.Path)):]
}

// deliver tries the nodes that have the receiver, beginning with this one, until one succeeds. The
// function own delivers from this node.
func (r *Router) deliver(ctx context.Context, req *pb.RelayAlertsRequest, own func() error) error {
	var routes []route
	var first error
	if problem, has := r.unusable[req.GetReceiver()]; problem != "" {
		first = errors.New(problem)
	} else if has {
		routes = append(routes, route{r.cfg.Node, req.GetReceiver()})
	}
	peers := r.peers.Settings()
	for _, node := range slices.Sorted(maps.Keys(peers)) {
		if slices.ContainsFunc(peers[node].GetReceivers(), func(to *pb.AlertReceiver) bool { return to.GetId() == req.GetReceiver() }) {
			routes = append(routes, route{node, req.GetReceiver()})
		}
	}
	slices.SortStableFunc(routes, func(a, b route) int { return r.recentFailure(a).at.Compare(r.recentFailure(b).at) })
	for _, by := range routes {
		var err error
		if by.node == r.cfg.Node {
			err = own()
		} else if err = r.peers.Relay(ctx, by.node, req); err != nil {
			err = fmt.Errorf("through node %s: %w", by.node, err)
		}
		r.record(by, err)
		if err == nil {
			return nil
		}
		if first == nil || by.node == r.cfg.Node {
			first = err
		}
		if ctx.Err() != nil {
			break
		}
	}
	return cmp.Or(first, errors.New("no node has this receiver any more"))
}

// Relay delivers for another node. It never passes the request on, so no loop can arise.
func (r *Router) Relay(ctx context.Context, req *pb.RelayAlertsRequest) (err error) {
	id := req.GetReceiver()
	if problem, has := r.unusable[id]; !has || problem != "" {
		return errors.New(cmp.Or(problem, "the node does not have this receiver"))
	}
	if i := slices.IndexFunc(r.cfg.Receivers, func(to Receiver) bool { return to.id() == id }); i >= 0 {
		var alerts []Alert
		if alerts, err = decodeAlerts(req.GetBody(), r.direct.deps.Now()); err != nil {
			return err
		}
		err = r.direct.deliver(ctx, r.direct.receivers[i], alerts)
	} else {
		text := mail.Text{Subject: req.GetSubject(), Body: string(req.GetBody())}
		err = r.deps.SendMail(ctx, mail.Message{To: id, ID: req.GetMessageId(), References: req.GetReferences(), Text: text})
	}
	r.record(route{r.cfg.Node, id}, err)
	return err
}

// decodeAlerts returns the alerts of another node, with their times on this node's clock.
func decodeAlerts(body []byte, now time.Time) ([]Alert, error) {
	var relayed relayedAlerts[[]Alert]
	if err := json.Unmarshal(body, &relayed); err != nil {
		return nil, fmt.Errorf("cannot decode alerts: %w", err)
	}
	// The request may have been under way for as long as the sender waits.
	var sender skew.Clock
	sender.Observe(relayed.Now, now.Add(-postTimeout), now)
	alerts := relayed.Alerts
	for i := range alerts {
		alerts[i].StartsAt = alerts[i].StartsAt.Add(-sender.Offset())
		alerts[i].EndsAt = alerts[i].EndsAt.Add(-sender.Offset())
	}
	return alerts, nil
}

// record remembers the result of a delivery.
func (r *Router) record(by route, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		delete(r.failures, by)
	} else if !errors.Is(err, context.Canceled) {
		r.failures[by] = failure{time.Now(), mail.OneLine(err.Error())}
	}
}

// recentFailure returns the failure of the last delivery, or the zero value if that succeeded or is
// older than failureMemory.
func (r *Router) recentFailure(by route) failure {
	r.mu.Lock()
	defer r.mu.Unlock()
	if f := r.failures[by]; time.Since(f.at) < failureMemory {
		return f
	}
	return failure{}
}
