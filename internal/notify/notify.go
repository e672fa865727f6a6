// Package notify tells people on call what needs them: it sends alerts to Alertmanager for as long as they are true. Nothing is
// kept of what was sent, so that a new leader simply goes on, and nothing of it can hold up a mitigation.
package notify

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/certwatch"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/monitor/detection"
	"github.com/tidegate/tidegate/internal/signing"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

const (
	// resendEvery is how often each alert is sent while it is true.
	resendEvery = 15 * time.Second
	// endsAfter is when an alert is over of which nothing more is heard: longer than a new leader needs to hear of the attacks that go on.
	endsAfter = 5 * time.Minute
	// silentAfter is the same for the heartbeat.
	silentAfter = time.Minute
	// settle is the least time between two looks at what is true.
	settle = time.Second
	// patience is how long a node may know no leader, or not be ready, before somebody is told: an election or a start takes seconds.
	patience = 15 * time.Second
	// retryEvery is how soon alerts are sent again that somebody did not take.
	retryEvery = 2 * time.Second
	// postTimeout bounds one request.
	postTimeout = 5 * time.Second
)

// Config says whom to tell.
type Config struct {
	Cluster, Node string
	Pages         string     // address of the web pages, to which alerts link; empty: there are none
	Receivers     []Receiver // each gets every alert, as Alertmanager wants it; none: nobody is told
}

// Receiver takes alerts in the form of Alertmanager's API.
type Receiver struct {
	URL   string
	Token string // bearer token; empty: none
	Key   string // requests are signed with it, as those to our own webhooks; empty: they are not

	User, Password string // basic authentication; empty: none
}

// Alertmanager is a Receiver at the address of one, such as http://127.0.0.1:9093.
func Alertmanager(address, token string) Receiver {
	return Receiver{URL: strings.TrimSuffix(address, "/") + "/api/v2/alerts", Token: token}
}

// Cluster is what is looked at; *controller.Controller is one.
type Cluster interface {
	State() *policy.State
	Updated() <-chan struct{}
	Leader() (m controller.Member, self, known bool)
	Status() controller.Status
	Loads() []policy.LinkLoad
}

// Deps is what a Notifier works with.
type Deps struct {
	Cluster Cluster
	Unready func() []string // why this node should not be sent work; empty: it should
	Traffic *incident.Store // the attacks that detectors report
	Logger  *slog.Logger
	Client  *http.Client // nil: one that follows no redirect

	Collectors   *detection.Registry                      // the states of collectors; nil: none
	Certificates func() []certwatch.Warning               // of this node and its clients; nil: none
	MailFailures func() map[inventory.CustomerID][]string // why mail was not accepted lately; nil: none
}

// Notifier sends alerts. Make one with New.
type Notifier struct {
	cfg  Config
	deps Deps

	leads bool                 // at the last look
	ledAt time.Time            // when a leader was known last
	ready time.Time            // when this node was ready last
	sent  map[string]Alert     // by labels: what was true when it was sent last
	at    time.Time            // then
	deaf  map[string]bool      // the receivers, by URL, that did not take them
	full  map[string]time.Time // links to upstreams, by the name of the upstream, and from when on
}

// New makes an inert Notifier.
func New(cfg Config, deps Deps) *Notifier {
	if deps.Client == nil {
		deps.Client = &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	}
	return &Notifier{cfg: cfg, deps: deps, sent: make(map[string]Alert), deaf: make(map[string]bool), full: make(map[string]time.Time)}
}

// Run sends alerts until ctx is done.
func (n *Notifier) Run(ctx context.Context) error {
	if len(n.cfg.Receivers) == 0 {
		<-ctx.Done()
		return nil
	}
	n.ledAt, n.ready = time.Now(), time.Now()
	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-pause.C:
		}
		updated, attacked := n.deps.Cluster.Updated(), n.deps.Traffic.Changed() // before the look
		n.look(ctx, time.Now())
		wait := resendEvery
		if n.deps.Collectors != nil && !n.deps.Collectors.Empty() {
			wait = detection.ReportEvery // silence announces itself by no event
		}
		if len(n.deaf) > 0 {
			wait = retryEvery
		}
		again := time.NewTimer(wait)
		select {
		case <-ctx.Done():
		case <-updated:
		case <-attacked: // if nothing holds it, no State tells
		case <-again.C:
		}
		again.Stop()
		pause.Reset(settle)
	}
}

// look sends what is true now, if that is other than before, or was sent long ago.
func (n *Notifier) look(ctx context.Context, now time.Time) {
	_, leads, _ := n.deps.Cluster.Leader()
	if n.leads && !leads {
		// The next leader sends what is still true: an end from here would have people paged again. The rest ends by itself.
		clear(n.sent)
		clear(n.full) // a link may recover, and fill anew, before this node leads again
	}
	n.leads = leads
	current := make(map[string]Alert)
	for _, a := range n.alerts(now) {
		a.Labels["cluster"] = n.cfg.Cluster
		if n.cfg.Pages != "" {
			a.Page = strings.TrimSuffix(n.cfg.Pages, "/") + a.path()
		}
		k := key(a)
		a.StartsAt, a.EndsAt = now, now.Add(endsAfter)
		if a.Labels["alertname"] == Heartbeat {
			a.EndsAt = now.Add(silentAfter)
		}
		if before, known := n.sent[k]; known {
			a.StartsAt = before.StartsAt
		}
		current[k] = a
	}
	changed := false
	out := slices.Collect(maps.Values(current))
	for k, a := range n.sent {
		if _, still := current[k]; !still {
			a.EndsAt, changed = now, true
			out = append(out, a)
		}
	}
	for k := range current {
		_, known := n.sent[k]
		changed = changed || !known
	}
	if !changed && len(n.deaf) == 0 && now.Sub(n.at) < resendEvery-settle {
		return
	}
	n.sent, n.at = current, now
	n.send(ctx, out)
}

func key(a Alert) string {
	var b strings.Builder
	for _, k := range slices.Sorted(maps.Keys(a.Labels)) {
		fmt.Fprintf(&b, "%q=%q ", k, a.Labels[k])
	}
	return b.String()
}

// alerts are those that this node has to send.
func (n *Notifier) alerts(now time.Time) []Alert {
	s, st := n.deps.Cluster.State(), n.deps.Cluster.Status()
	if st.Joining || st.Removed != "" {
		return nil // it is no member
	}
	_, leads, known := n.deps.Cluster.Leader()
	if known {
		n.ledAt = now
	}
	var out []Alert
	switch {
	case leads:
		n.deps.Traffic.Lead(s, now)
		out = append(ofCluster(s, n.deps.Traffic, now), fullLinks(s, n.deps.Cluster.Loads(), n.full, now)...)
		out = append(out, n.untold(s)...)
		out = append(out, n.detectionAlerts(s)...)
	case now.Sub(n.ledAt) >= patience:
		// Every node that finds no leader says so, in the same words: Alertmanager takes that as one alert.
		out = append(out, newAlert("TidegateLeaderUnknown", page, "no leader", "A node finds no leader of tidegate: new attacks may not be mitigated.",
			"Rules that are announced stay for now. Start the nodes that are down, and check TCP between their raft addresses. tidegate cluster status"))
	}
	out = append(out, n.certificateAlerts()...)
	why := n.deps.Unready()
	if len(why) == 0 {
		n.ready = now
	}
	if now.Sub(n.ready) >= patience {
		severity := info
		if s.MemberCount() == 1 {
			severity = page
		}
		out = append(out, newAlert("TidegateNodeUnready", severity, "node "+n.cfg.Node,
			fmt.Sprintf("%s is not ready: %s.", n.cfg.Node, why[0]), strings.Join(why, "; ")).with("node", n.cfg.Node))
	}
	return out
}

// send sends alerts to all receivers at once.
func (n *Notifier) send(ctx context.Context, alerts []Alert) {
	if len(alerts) == 0 {
		return
	}
	body, err := json.Marshal(alerts)
	if err != nil {
		n.deps.Logger.Error("cannot encode alerts", "error", err)
		return
	}
	errs := make([]error, len(n.cfg.Receivers))
	var wg sync.WaitGroup
	for i, to := range n.cfg.Receivers {
		wg.Go(func() { errs[i] = n.post(ctx, to, body) })
	}
	wg.Wait()
	if ctx.Err() != nil {
		return
	}
	for i, to := range n.cfg.Receivers {
		switch err := errs[i]; {
		case err != nil && !n.deaf[to.URL]:
			n.deps.Logger.Warn("alerts are not taken", "url", to.URL, "error", err)
			n.deaf[to.URL] = true
		case err == nil && n.deaf[to.URL]:
			n.deps.Logger.Info("alerts are taken again", "url", to.URL)
			delete(n.deaf, to.URL)
		}
	}
}

func (n *Notifier) post(ctx context.Context, to Receiver, body []byte) error {
	ctx, cancel := context.WithTimeout(ctx, postTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, to.URL, bytes.NewReader(body))
	if err != nil {
		return fmt.Errorf("cannot make request: %w", err)
	}
	req.Header.Set("Content-Type", "application/json")
	if to.Token != "" {
		req.Header.Set("Authorization", "Bearer "+to.Token)
	}
	if to.User != "" {
		req.SetBasicAuth(to.User, to.Password)
	}
	if to.Key != "" {
		now := strconv.FormatFloat(float64(time.Now().UnixNano())/1e9, 'f', 6, 64)
		req.Header.Set(signing.TimestampHeader, now)
		req.Header.Set(signing.SignatureHeader, signing.Sign([]byte(to.Key), now, body))
	}
	resp, err := n.deps.Client.Do(req)
	if err != nil {
		return fmt.Errorf("cannot send alerts: %w", err)
	}
	defer func() { _ = resp.Body.Close() }() // read as far as it matters
	if resp.StatusCode/100 != 2 {
		text, err := io.ReadAll(io.LimitReader(resp.Body, 200))
		return errors.Join(fmt.Errorf("it answered %s: %s", resp.Status, text), err)
	}
	return nil
}
