package notify

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	netmail "net/mail"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/internal/lib/plaintext"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/internal/notify/mail"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	// providerTimeout limits one attempt to deliver a request. It is long, because a server that is only
	// slow gets the request again with the next attempt.
	providerTimeout = time.Minute
	// A failed attempt is repeated after providerFirstRetry, and then with doubling delays of up to
	// providerLastRetry.
	providerFirstRetry, providerLastRetry = 5 * time.Second, time.Minute
	// providerScanPause is the minimum time between two searches for pending deliveries, and
	// providerScanInterval is the maximum.
	providerScanPause, providerScanInterval = 100 * time.Millisecond, 2 * time.Second
	// providerRecordTimeout limits one write of an outcome to the raft log.
	providerRecordTimeout = 5 * time.Second
)

// ProviderDeps holds the dependencies of a ProviderSender.
type ProviderDeps struct {
	Cluster mail.Cluster
	Node    string
	// Requester holds the AS and the contact from the node's config file.
	Requester transit.Requester
	// SendMail sends one email, and MailDomain is the domain part of its Message-ID. SendMail is nil if
	// the node has no mail server.
	SendMail   func(context.Context, mail.Message) error
	MailDomain string
	// Secret returns the secret of that name from the node's config file.
	Secret func(name string) (string, bool)
	Now    func() time.Time
	Logger *slog.Logger
}

// ProviderSender delivers the queued requests to providers while this node is the leader, and records
// the outcomes in the raft log. If a leader fails between the two, its successor delivers the request
// again, with the same ID.
type ProviderSender struct {
	deps   ProviderDeps
	poster *Notifier
	// running holds the deliveryKey of each delivery that has a goroutine.
	running sync.Map
}

// deliveryKey identifies the delivery of one request to one recipient.
type deliveryKey struct {
	upstream      string
	number, index uint32
}

// NewProviderSender returns a ProviderSender that sends nothing until Run is called.
func NewProviderSender(deps ProviderDeps) *ProviderSender {
	return &ProviderSender{deps: deps, poster: New(Config{}, Deps{Now: deps.Now})}
}

// Run delivers requests until ctx is done. Each recipient has a goroutine, so that a dead mail server
// does not delay a webhook.
func (s *ProviderSender) Run(ctx context.Context) error {
	var deliveries sync.WaitGroup
	defer deliveries.Wait()
	for {
		// The channel is obtained before the search, so that no update is missed.
		updated := s.deps.Cluster.Updated()
		for _, key := range s.pendingDeliveries() {
			if _, isRunning := s.running.LoadOrStore(key, true); !isRunning {
				deliveries.Go(func() {
					defer s.running.Delete(key)
					s.deliver(ctx, key)
				})
			}
		}
		select {
		case <-ctx.Done():
		case <-updated:
		case <-time.After(providerScanInterval):
		}
		if sleep.For(ctx, providerScanPause) != nil {
			return nil
		}
	}
}

// pendingDeliveries returns the deliveries that this node must make, which are none on a follower.
func (s *ProviderSender) pendingDeliveries() (keys []deliveryKey) {
	if _, leads, _ := s.deps.Cluster.Leader(); !leads {
		return nil
	}
	for r := range s.deps.Cluster.State().AllProviderRequests() {
		for i, d := range r.Deliveries {
			if d.IsPending() {
				keys = append(keys, deliveryKey{r.Upstream, r.Number, uint32(i)})
			}
		}
	}
	return keys
}

// deliver makes attempts until the delivery has ended, or this node has lost the leadership.
func (s *ProviderSender) deliver(ctx context.Context, key deliveryKey) {
	// Without the barrier, a leader that was deposed without noticing would send the same request as its
	// successor.
	for pause := providerFirstRetry; s.deps.Cluster.Barrier(ctx) == nil; pause = min(2*pause, providerLastRetry) {
		st := s.deps.Cluster.State()
		r, ok := st.ProviderRequest(key.upstream, key.number)
		if !ok || !r.Deliveries[key.index].IsPending() {
			return
		}
		d := r.Deliveries[key.index]
		u, ok := st.Upstream(key.upstream)
		isRecipient := func(other record.ProviderDelivery) bool { return other.To == d.To && other.Webhook == d.Webhook }
		switch {
		case !ok || !slices.ContainsFunc(decide.ProviderDeliveries(u), isRecipient):
			s.record(ctx, key, "the Upstream document no longer names this recipient", true)
			return
		case s.deps.Now().Sub(r.Queued) > record.ProviderRequestRetry:
			s.record(ctx, key, cmp.Or(d.Problem, "no leader could send it in time"), true)
			return
		}
		err := s.send(ctx, st, u, r, d)
		if err == nil {
			s.record(ctx, key, "", false)
			return
		}
		if problem := mail.OneLine(err.Error()); problem != d.Problem && ctx.Err() == nil {
			s.deps.Logger.Warn("cannot deliver a request to a provider", "upstream", u.Name, "to", d.Recipient(), "error", err)
			s.record(ctx, key, problem, false)
		}
		if sleep.For(ctx, pause) != nil {
			return
		}
	}
}

// record writes the outcome of an attempt to the raft log. It repeats a failed write for as long as the
// delivery is pending, so that this node does not send the request twice if it is elected again.
func (s *ProviderSender) record(ctx context.Context, key deliveryKey, problem string, abandon bool) {
	command := controller.Command{
		By: record.Principal("member/" + s.deps.Node), Reason: "delivery of a request to a provider",
		Request: &decide.ProviderDeliveryRequest{Upstream: key.upstream, Number: key.number, Delivery: key.index, Problem: problem, Abandon: abandon},
	}
	for {
		// A node that is stopping still records what it has sent.
		write, cancel := context.WithTimeout(context.WithoutCancel(ctx), providerRecordTimeout)
		_, err := s.deps.Cluster.Write(write, command)
		cancel()
		if err == nil || sleep.For(ctx, time.Second) != nil {
			return
		}
		if r, ok := s.deps.Cluster.State().ProviderRequest(key.upstream, key.number); !ok || !r.Deliveries[key.index].IsPending() {
			return
		}
	}
}

// Check returns an error if this node's config file lacks what a delivery needs.
func (s *ProviderSender) Check(d record.ProviderDelivery) error {
	if d.Webhook {
		_, err := s.webhookURL(d.To)
		return err
	}
	if s.deps.SendMail == nil {
		return fmt.Errorf("the config file of node %s has no mail section", s.deps.Node)
	}
	return nil
}

// send makes one attempt to deliver the request r.
func (s *ProviderSender) send(ctx context.Context, st *policy.State, u *inventory.Upstream, r *record.ProviderRequest, d record.ProviderDelivery) error {
	if err := s.Check(d); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, providerTimeout)
	defer cancel()
	subject, body := r.SubjectAndBody()
	from := transit.RequesterOf(st, u, s.deps.Requester)
	var err error
	if d.Webhook {
		payload := providerPayload{
			ID: requestReference(r), Kind: "filter", Subject: subject, Text: body,
			ASN: uint32(from.ASN), CircuitID: from.CircuitID, Filters: append([]string{}, r.Filters()...),
		}
		if r.Remove {
			payload.Kind = "remove"
		}
		err = s.post(ctx, d.To, payload)
	} else {
		err = s.deps.SendMail(ctx, mail.Message{
			Text: mail.Text{Subject: subject, Body: body}, To: d.To, ID: s.messageID(r, d.To),
			References: s.references(st, r, d.To), ReplyTo: firstMailAddress(u.ReplyTo), FromPerson: true,
		})
	}
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("no response within %s", providerTimeout)
	}
	return err
}

// requestReference returns the ID by which a recipient recognises a request that it gets twice. All
// nodes compute the same one.
func requestReference(r *record.ProviderRequest) string {
	sum := sha256.Sum256(fmt.Appendln(nil, r.Upstream, r.Number, r.Queued.UnixNano(), r.RequestID))
	return fmt.Sprintf("%x", sum[:16])
}

func (s *ProviderSender) messageID(r *record.ProviderRequest, to string) string {
	sum := sha256.Sum256([]byte(to))
	return fmt.Sprintf("request.%s.%x@%s", requestReference(r), sum[:4], s.deps.MailDomain)
}

// references returns the Message-ID of the first request since the last removal before r, so that the
// provider's ticket system adds r to that ticket. It returns "" if r is that request.
func (s *ProviderSender) references(st *policy.State, r *record.ProviderRequest, to string) string {
	first := ""
	for _, earlier := range st.ProviderRequests(r.Upstream) {
		switch {
		case earlier.Number >= r.Number:
		case !earlier.Remove:
			first = cmp.Or(first, "<"+s.messageID(earlier, to)+">")
		case earlier.IsDelivered():
			first = ""
		}
	}
	return first
}

// firstMailAddress returns the first mail address in a free text, or "".
func firstMailAddress(text string) string {
	for word := range strings.FieldsSeq(text) {
		if a, err := netmail.ParseAddress(strings.Trim(word, ",;.()")); err == nil {
			return a.Address
		}
	}
	return ""
}

// providerPayload is the body of a request to a provider's webhook.
type providerPayload struct {
	ID        string   `json:"id"`
	Kind      string   `json:"kind"` // "filter" or "remove"
	Subject   string   `json:"subject"`
	Text      string   `json:"text"`
	ASN       uint32   `json:"asn"`
	CircuitID string   `json:"circuit_id"`
	Filters   []string `json:"filters"`
}

// webhookURL returns the URL in the named secret. Its errors quote no part of the secret.
func (s *ProviderSender) webhookURL(secret string) (*url.URL, error) {
	text, ok := s.deps.Secret(secret)
	if !ok {
		return nil, fmt.Errorf("the config file of node %s has no secret %q", s.deps.Node, secret)
	}
	u, err := url.Parse(strings.TrimSpace(text))
	if err != nil || u.Hostname() == "" || u.Scheme != "https" && u.Scheme != "http" {
		return nil, fmt.Errorf("the secret %q of node %s is not an https URL", secret, s.deps.Node)
	}
	if plaintext.CheckURL(u, true, "") != nil {
		return nil, fmt.Errorf("the URL in the secret %q of node %s would cross the network in clear; use https", secret, s.deps.Node)
	}
	return u, nil
}

// post sends the payload to the URL in the named secret. All staff can read its error, so that omits
// the response's body and the URL's host, which is the secret part with some services.
func (s *ProviderSender) post(ctx context.Context, secret string, payload providerPayload) error {
	u, err := s.webhookURL(secret)
	if err != nil {
		return err
	}
	body, err := json.Marshal(payload)
	if err != nil {
		return fmt.Errorf("cannot encode the request: %w", err)
	}
	to := &receiver{Receiver: Receiver{URL: u.String()}, timeout: providerTimeout, hidesResponse: true}
	if err := s.poster.post(ctx, to, body); err != nil {
		return errors.New(strings.ReplaceAll(err.Error(), u.Hostname(), "…"))
	}
	return nil
}
