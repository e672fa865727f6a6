// Package notify alerts the operator's staff about incidents and about conditions that need a
// person.
//
// A Notifier derives the firing Alerts from the cluster state and the incident store. It sends them
// repeatedly to each Receiver (an Alertmanager or a webhook), and emails the staff when an alert
// starts or stops firing. The leader sends the alerts about the cluster, and every node sends those
// about itself. No mitigation waits for a notification.
//
// Package internal/node runs the Notifier, and internal/collector/replay calls TrafficAlerts. Email to
// customers is handled by package mail.
package notify

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/skew"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/internal/monitor/certwatch"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/internal/monitor/members"
	"github.com/tidegate/tidegate/internal/notify/mail"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// resendInterval is how often a firing alert is sent again.
	resendInterval = 15 * time.Second
	// alertTTL is the time after which a receiver resolves an alert that was not sent again. It is
	// longer than a new leader needs to learn of the ongoing attacks.
	alertTTL = 5 * time.Minute
	// heartbeatTTL replaces alertTTL for the heartbeat alert.
	heartbeatTTL = time.Minute
	// minCheckInterval is the minimum time between two evaluations of the alerts.
	minCheckInterval = time.Second
	// pollInterval is the longest wait for an event before the next evaluation. With
	// minCheckInterval, three such rounds make up resendInterval.
	pollInterval = 4 * time.Second
	// nodeGracePeriod is how long a node may have no leader, or be unready, before an alert fires.
	// An election or a start takes a few seconds.
	nodeGracePeriod = 15 * time.Second
	// retryInterval is the time until the next evaluation while a receiver fails or an alert waits
	// for its incident.
	retryInterval = 2 * time.Second
	// postTimeout is the timeout of one HTTP request to a receiver.
	postTimeout = 5 * time.Second
	// incidentWait is how long a new alert about a victim is delayed until its incident exists. The
	// incident determines the alert's thread and web page.
	incidentWait = 3 * time.Second
	// deliveryValidity is how long DeliversToAlertmanager returns true after an Alertmanager has accepted alerts.
	// It is long enough to cover a change of leader.
	deliveryValidity = 3 * resendInterval
)

// Config specifies where alerts are sent.
type Config struct {
	Cluster, Node string
	// Pages is the base URL of the web UI, to which alerts link. If it is empty, alerts have no
	// link.
	Pages string
	// FallbackPages is the base URL of another node's web UI, or empty. Alerts also link to it,
	// because this node may be down when an operator reads them.
	FallbackPages string
	// Receivers lists the HTTP endpoints. Each of them gets every alert, as Alertmanager expects.
	Receivers []Receiver

	MailTo []string // staff email addresses
	// MailSeverity is the lowest severity that is emailed. The default is "info".
	MailSeverity string
	MailDomain   string // domain part of Message-IDs
}

// fallbackAnnotation is the annotation that holds an alert's link to another node's web UI.
const fallbackAnnotation = "fallback_url"

// addLinks links an alert to a page of the web UI, on this node and on the fallback node.
func (c *Config) addLinks(a *Alert, path string) {
	a.Page = webURL(c.Pages, path)
	if c.FallbackPages != "" {
		a.Annotations[fallbackAnnotation] = webURL(c.FallbackPages, path)
	}
}

// webURL returns the URL of a page of the web UI at base, or "" if base is empty.
func webURL(base, path string) string {
	if base == "" {
		return ""
	}
	return strings.TrimSuffix(base, "/") + path
}

// Receiver is an HTTP endpoint that accepts alerts in the format of Alertmanager's API.
type Receiver struct {
	URL   string
	Token string // optional bearer token
	// Key is the secret with which requests are signed, in the same way as requests to tidegate's
	// own webhooks. If it is empty, requests are not signed.
	Key string

	User, Password string // optional basic authentication
}

// Alertmanager returns the Receiver for the Alertmanager at address, such as http://127.0.0.1:9093.
func Alertmanager(address, token string) Receiver {
	return Receiver{URL: strings.TrimSuffix(address, "/") + "/api/v2/alerts", Token: token}
}

// isAlertmanager reports whether r is an Alertmanager rather than a webhook. Webhooks always have a
// signing key.
func (r Receiver) isAlertmanager() bool { return r.Key == "" }

// Cluster provides the cluster state from which alerts are derived. *controller.Controller
// implements it.
type Cluster interface {
	mail.Cluster
	Status() controller.Status
	Loads() []record.LinkLoad
}

// Deps holds the dependencies of a Notifier.
type Deps struct {
	Cluster Cluster
	// Unready returns the reasons why this node is not ready, or none if it is ready.
	Unready func() []string
	Traffic *incident.Store // reported attacks and incidents
	Logger  *slog.Logger
	// Client sends the HTTP requests. The default is a client that does not follow redirects.
	Client *http.Client

	Collectors *collectorhealth.Registry // collector states; may be nil
	Members    *members.Tracker          // states of the other nodes; may be nil
	// Now reads the wall clock. The default is time.Now.
	Now func() time.Time
	// Certificates returns the warnings about the certificates of this node and its clients. It may
	// be nil.
	Certificates func() []certwatch.Warning
	// MailFailures returns the recent failures of email to each customer. It may be nil.
	MailFailures func() map[inventory.CustomerID][]string
	// LastingGaps describes the settings that have long differed between the nodes. It may be nil.
	LastingGaps func() []string
	// SendMail sends one email. It is required if Config.MailTo is set.
	SendMail func(context.Context, mail.Message) error
}

// Notifier evaluates and sends alerts. Create one with New.
type Notifier struct {
	cfg  Config
	deps Deps

	wasLeader    bool      // leadership at the last evaluation
	leaderSeenAt time.Time // when a leader was last known
	readyAt      time.Time // when this node was last ready
	// sent holds the alerts that were firing when alerts were last sent, by fingerprint.
	sent      map[string]Alert
	sentAt    time.Time // when alerts were last sent
	receivers []*receiver

	// awaitingIncident maps the fingerprint of each new alert that waits for its incident to the
	// time when the wait began.
	awaitingIncident map[string]time.Time
	mailers          []*staffMailer
	firing           atomic.Pointer[firingAlerts] // latest alerts, read by the mailers
	// deliveredAt is the time when an Alertmanager last accepted the cluster's alerts.
	deliveredAt atomic.Pointer[time.Time]
}

// firingAlerts is the immutable result of one evaluation of the alerts.
type firingAlerts struct {
	alerts    map[string]Alert        // keyed by fingerprint
	incidents map[string]*pb.Incident // by ID, including recently ended ones
}

// New returns a Notifier that sends nothing until Run is called.
func New(cfg Config, deps Deps) *Notifier {
	if deps.Client == nil {
		deps.Client = &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	}
	if deps.Now == nil {
		deps.Now = time.Now
	}
	n := &Notifier{cfg: cfg, deps: deps, sent: make(map[string]Alert)}
	for _, to := range cfg.Receivers {
		n.receivers = append(n.receivers, &receiver{Receiver: to, resolved: map[string]Alert{}})
	}
	n.firing.Store(&firingAlerts{})
	for _, to := range cfg.MailTo {
		n.mailers = append(n.mailers, newStaffMailer(to, cfg, deps))
	}
	return n
}

// DeliversToAlertmanager reports whether an Alertmanager has recently accepted the cluster's alerts from this
// node. If so, the Prometheus rules suppress their own copies of these alerts.
func (n *Notifier) DeliversToAlertmanager() bool {
	at := n.deliveredAt.Load()
	return at != nil && time.Since(*at) < deliveryValidity
}

// Run sends alerts until ctx is done.
func (n *Notifier) Run(ctx context.Context) error {
	if len(n.cfg.Receivers)+len(n.mailers) == 0 {
		<-ctx.Done()
		return nil
	}
	var background sync.WaitGroup
	defer background.Wait()
	for _, m := range n.mailers {
		// Each mailer has its own goroutine, so that a slow mail server does not delay other
		// alerts.
		background.Go(func() {
			for sleep.For(ctx, minCheckInterval) == nil {
				m.sendDueMails(ctx, n.firing.Load())
			}
		})
	}
	n.leaderSeenAt = n.deps.Now()
	n.readyAt = n.leaderSeenAt
	pauses := &pauseWatch{now: n.deps.Now, ranAt: n.deps.Now()}
	background.Go(func() { pauses.run(ctx) })
	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-pause.C:
		}
		n.waitAfterPause(ctx, pauses)
		// The channels are obtained before the evaluation, so that no change is missed.
		updated, attacked := n.deps.Cluster.Updated(), n.deps.Traffic.Changed()
		n.evaluateAndSend(ctx, n.deps.Now())
		wait := resendInterval
		if n.deps.Collectors != nil || n.deps.Members != nil {
			// No event signals the loss of a collector, a node or a router, so this must be polled.
			wait = pollInterval
		}
		if n.hasFailingReceiver() || len(n.awaitingIncident) > 0 {
			wait = retryInterval
		}
		again := time.NewTimer(wait)
		select {
		case <-ctx.Done():
		case <-updated:
		case <-attacked: // An unmitigated attack does not change the replicated state.
		case <-again.C:
		}
		again.Stop()
		pause.Reset(minCheckInterval)
	}
}

// evaluateAndSend evaluates the alerts and sends them, together with those that have resolved. It
// skips sending if the set of alerts is unchanged, was sent recently, and was accepted by all
// receivers.
func (n *Notifier) evaluateAndSend(ctx context.Context, now time.Time) {
	_, leads, _ := n.deps.Cluster.Leader()
	if n.wasLeader && !leads {
		// The next leader sends the alerts that still fire, and the others expire by themselves.
		// Resolving them here would page the staff a second time.
		n.sent = nil
		for _, to := range n.receivers {
			clear(to.resolved)
		}
	}
	n.wasLeader = leads
	firing := n.prepareAlerts(n.collectAlerts(now), now)
	n.firing.Store(firing)
	current := firing.alerts
	resolved := map[string]Alert{}
	for k, a := range n.sent {
		if _, still := current[k]; !still {
			a.EndsAt = now
			resolved[k] = a
		}
	}
	changed := len(resolved) > 0
	for k := range current {
		_, known := n.sent[k]
		changed = changed || !known
	}
	if !changed && !n.hasFailingReceiver() && now.Sub(n.sentAt) < resendInterval-minCheckInterval {
		return
	}
	n.sent = current
	n.sentAt = now
	n.postToReceivers(ctx, current, resolved)
}

// prepareAlerts adds the thread, links, incident status and times to alerts. It holds back a new
// alert about a victim for up to incidentWait if its incident does not exist yet, and for as long
// as that incident waits for the load of the transit circuits.
func (n *Notifier) prepareAlerts(alerts []Alert, now time.Time) *firingAlerts {
	out := &firingAlerts{alerts: map[string]Alert{}, incidents: map[string]*pb.Incident{}}
	snapshot := n.deps.Traffic.Snapshot()
	for _, one := range snapshot {
		out.incidents[one.GetId()] = one
	}
	byVictim := groupByVictim(snapshot)
	if n.deps.Traffic.CatchingUp() {
		// The wait for incidents starts only after the store has caught up.
		clear(n.awaitingIncident)
	}
	held := map[string]time.Time{}
	measuresCircuits := len(n.deps.Cluster.Loads()) > 0
	for _, a := range alerts {
		about := byVictim.incidentFor(a)
		a.addIncidentStatus(about)
		a.addRunbook()
		a.Labels["cluster"] = n.cfg.Cluster
		a.Labels[threadLabel] = cmp.Or(threadOf(about), a.Labels["incident"])
		n.cfg.addLinks(&a, a.webPath(about))
		a.StartsAt = skew.Rebase(cmp.Or(a.StartsAt, now), now)
		a.EndsAt = now.Add(alertTTL)
		if a.Labels["alertname"] == Heartbeat {
			a.EndsAt = now.Add(heartbeatTTL)
		}
		fingerprint := a.fingerprint()
		since := cmp.Or(n.awaitingIncident[fingerprint], now)
		hasVictim := a.Labels["customer"] != "" || a.Labels["incident"] == "infrastructure"
		// Until an ended incident has resumed, it is unknown whether a circuit pages in its place.
		awaitsIncident := about == nil || (measuresCircuits && a.IsPage() && about.GetEnded() != nil)
		if before, known := n.sent[fingerprint]; known {
			a.StartsAt = skew.Rebase(before.StartsAt, now)
			// A changed label would make it a new alert, which would page again.
			a.Labels[threadLabel] = before.Labels[threadLabel]
		} else if (hasVictim && awaitsIncident && now.Sub(since) < incidentWait) || awaitsCircuitLoad(about) {
			held[fingerprint] = since
			continue
		}
		out.alerts[fingerprint] = a
	}
	n.awaitingIncident = held
	return out
}

// collectAlerts returns the alerts that this node has to send: those about itself and, if it is the
// leader, those about the cluster.
func (n *Notifier) collectAlerts(now time.Time) []Alert {
	s, st := n.deps.Cluster.State(), n.deps.Cluster.Status()
	if st.Joining || st.Removed != "" {
		return nil // This node is not a member of the cluster.
	}
	_, leads, known := n.deps.Cluster.Leader()
	if known {
		n.leaderSeenAt = now
	}
	var out []Alert
	switch {
	case leads:
		n.deps.Traffic.DropReportsAfterLeaderlessPeriod(s, now)
		out = append(TrafficAlerts(s, n.deps.Traffic, now), heartbeatAlert())
		out = append(out, n.customerMailAlerts(s)...)
		out = append(out, n.staffMailAlerts()...)
		out = append(out, n.detectionAlerts(s)...)
		out = append(out, n.nodeDownAlerts(now)...)
		out = append(out, n.clockAlerts()...)
		out = append(out, n.settingsAlerts()...)
	case now.Sub(n.leaderSeenAt) >= nodeGracePeriod:
		// Every node without a leader sends this alert with the same labels, so Alertmanager treats
		// them as one alert.
		out = append(out, newAlert(alertLeaderUnknown, severityPage, "no leader",
			"A tidegate node cannot find a cluster leader: new attacks may not be mitigated.",
			"Announced rules remain for now. Start the nodes that are down, and check TCP connectivity between their raft addresses. "+
				"See: tidegate cluster status"))
	}
	out = append(out, n.certificateAlerts()...)
	problems := n.deps.Unready()
	if len(problems) == 0 {
		n.readyAt = now
	}
	if now.Sub(n.readyAt) >= nodeGracePeriod {
		severity := severityInfo
		if s.MemberCount() == 1 {
			severity = severityPage
		}
		out = append(out, newAlert("TidegateNodeUnready", severity, "node "+n.cfg.Node,
			fmt.Sprintf("%s is not ready: %s.", n.cfg.Node, problems[0]), strings.Join(problems, "; ")).withLabel("node", n.cfg.Node))
	}
	return out
}
