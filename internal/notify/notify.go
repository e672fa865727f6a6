// Package notify tells the staff what happens and what needs them. It sends alerts to Alertmanager and webhooks for as long as they
// are true, and mails their beginning and end. Nothing of it can hold up a mitigation.
package notify

import (
	"bytes"
	"cmp"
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
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/monitor/certwatch"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/internal/notify/mail"
	"github.com/tidegate/tidegate/internal/signing"
	"github.com/tidegate/tidegate/internal/sleep"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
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
	// incidentWait is how long a new alert about a victim waits for its incident, which gives it its thread and its page.
	incidentWait = 3 * time.Second
	// deliveredFor is how long Alertmanager counts as served after it has accepted alerts. It spans a change of leader.
	deliveredFor = 3 * resendEvery
)

// Config says whom to tell.
type Config struct {
	Cluster, Node string
	Pages         string     // address of the web pages, to which alerts link; empty: there are none
	Receivers     []Receiver // each gets every alert, as Alertmanager wants it

	MailTo       []string // staff addresses
	MailSeverity string   // the lowest that is mailed; empty: info
	MailDomain   string   // ends message identifiers
}

// pageAt is the address of a web page; empty if there are none.
func (c *Config) pageAt(path string) string {
	if c.Pages == "" {
		return ""
	}
	return strings.TrimSuffix(c.Pages, "/") + path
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

// isAlertmanager tells it from a webhook, whose requests are always signed.
func (r Receiver) isAlertmanager() bool { return r.Key == "" }

// Cluster is what is looked at; *controller.Controller is one.
type Cluster interface {
	mail.Cluster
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

	Collectors   *collectorhealth.Registry                 // the states of collectors; nil: none
	Certificates func() []certwatch.Warning                // of this node and its clients; nil: none
	MailFailures func() map[inventory.CustomerID][]string  // why mail was not accepted lately; nil: none
	SendMail     func(context.Context, mail.Message) error // needed with Config.MailTo
}

// Notifier sends alerts. Make one with New.
type Notifier struct {
	cfg  Config
	deps Deps

	leads bool                 // at the last look
	ledAt time.Time            // when a leader was known last
	ready time.Time            // when this node was ready last
	sent  map[string]Alert     // by fingerprint: what was true when it was sent last
	at    time.Time            // then
	deaf  map[string]bool      // the receivers, by URL, that did not take them
	full  map[string]time.Time // links to upstreams, by the name of the upstream, and from when on

	held      map[string]time.Time // new alerts that wait for their incident, by fingerprint, and since when
	mailers   []*staffMailer
	firing    atomic.Pointer[firingAlerts] // for the mailers
	delivered atomic.Pointer[time.Time]    // when an Alertmanager last accepted the cluster's alerts
}

// firingAlerts is the result of one look. It is not changed afterwards.
type firingAlerts struct {
	alerts    map[string]Alert        // by fingerprint
	incidents map[string]*pb.Incident // by ID, with those that ended lately
}

// New makes an inert Notifier.
func New(cfg Config, deps Deps) *Notifier {
	if deps.Client == nil {
		deps.Client = &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	}
	n := &Notifier{cfg: cfg, deps: deps, sent: make(map[string]Alert), deaf: make(map[string]bool), full: make(map[string]time.Time)}
	n.firing.Store(&firingAlerts{})
	for _, to := range cfg.MailTo {
		n.mailers = append(n.mailers, newStaffMailer(to, cfg, deps))
	}
	return n
}

// Delivers reports whether an Alertmanager gets the cluster's alerts from this node. Prometheus then leaves out its own copies.
func (n *Notifier) Delivers() bool {
	at := n.delivered.Load()
	return at != nil && time.Since(*at) < deliveredFor
}

// Run sends alerts until ctx is done.
func (n *Notifier) Run(ctx context.Context) error {
	if len(n.cfg.Receivers)+len(n.mailers) == 0 {
		<-ctx.Done()
		return nil
	}
	var mailing sync.WaitGroup
	defer mailing.Wait()
	for _, m := range n.mailers { // apart, so that a slow mail server delays no alert
		mailing.Go(func() {
			for sleep.For(ctx, settle) == nil {
				m.step(ctx, n.firing.Load())
			}
		})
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
			wait = collectorhealth.ReportEvery // silence announces itself by no event
		}
		if len(n.deaf)+len(n.held) > 0 {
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
	firing := n.prepare(n.alerts(now), now)
	n.firing.Store(firing)
	current := firing.alerts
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
	n.sent = current
	n.at = now
	n.send(ctx, out)
}

// prepare gives alerts their thread, page and times.
func (n *Notifier) prepare(alerts []Alert, now time.Time) *firingAlerts {
	out := &firingAlerts{alerts: map[string]Alert{}, incidents: map[string]*pb.Incident{}}
	snapshot := n.deps.Traffic.Snapshot()
	for _, one := range snapshot {
		out.incidents[one.GetId()] = one
	}
	byVictim := groupByVictim(snapshot)
	if n.deps.Traffic.CatchingUp() { // the wait for incidents begins afterwards
		clear(n.held)
	}
	held := map[string]time.Time{}
	for _, a := range alerts {
		about := byVictim.of(a)
		a.annotate(about)
		a.addRunbook()
		a.Labels["cluster"] = n.cfg.Cluster
		a.Labels[threadLabel] = cmp.Or(about.GetGroup(), a.Labels["incident"])
		a.Page = n.cfg.pageAt(a.path(about))
		a.StartsAt = now
		a.EndsAt = now.Add(endsAfter)
		if a.Labels["alertname"] == Heartbeat {
			a.EndsAt = now.Add(silentAfter)
		}
		fingerprint := a.fingerprint()
		since := cmp.Or(n.held[fingerprint], now)
		hasVictim := a.Labels["customer"] != "" || a.Labels["incident"] == "infrastructure"
		if before, known := n.sent[fingerprint]; known {
			a.StartsAt = before.StartsAt
			a.Labels[threadLabel] = before.Labels[threadLabel] // with another label it would page again
		} else if hasVictim && about == nil && now.Sub(since) < incidentWait {
			held[fingerprint] = since
			continue
		}
		out.alerts[fingerprint] = a
	}
	n.held = held
	return out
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
		out = append(TrafficAlerts(s, n.deps.Traffic, now), heartbeat())
		out = append(out, fullLinks(s, n.deps.Cluster.Loads(), n.full, now)...)
		out = append(out, n.untold(s)...)
		out = append(out, n.unmailedStaff()...)
		out = append(out, n.detectionAlerts(s)...)
	case now.Sub(n.ledAt) >= patience:
		// Every node that finds no leader says so, in the same words: Alertmanager takes that as one alert.
		out = append(out, newAlert(leaderUnknown, page, "no leader", "A node finds no leader of tidegate: new attacks may not be mitigated.",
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
	forCluster := slices.ContainsFunc(alerts, func(a Alert) bool { return a.Labels["node"] == "" })
	for i, to := range n.cfg.Receivers {
		if errs[i] == nil && forCluster && to.isAlertmanager() {
			n.delivered.Store(new(time.Now()))
		}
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
