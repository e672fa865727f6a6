package notify

import (
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/notify/mail"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// batchQuiet and batchLimit control batching. An email waits until its thread has had no change
	// for batchQuiet, but no longer than batchLimit, so that many victims appear in one message.
	batchQuiet = 10 * time.Second
	batchLimit = 30 * time.Second
	// threadInterval is the minimum time between two emails of a thread, unless the second one
	// contains an alert with severity "page".
	threadInterval = time.Minute
	// resolveAfter is how long an alert must have stopped firing before its resolution is emailed,
	// so that a flapping alert is emailed once.
	resolveAfter = 20 * time.Second
	// flapGap is how long an alert that has not been emailed yet may stop firing before its pending
	// email is dropped.
	flapGap = 5 * time.Second
	// maxUnmailed is the number of alerts that may wait for a failing mail server. Above it, alerts
	// that no longer fire are dropped.
	maxUnmailed = 1000
	// leaderWarmUp is how long a new leader needs to rediscover the conditions that its predecessor
	// had measured. The harm check takes up to 90 s.
	leaderWarmUp = 2 * time.Minute
	// mailRetry is the delay before the next attempt after an email to an address has failed.
	mailRetry = 30 * time.Second
	// recordTimeout and maxRecorded limit the duration and the number of alerts of one write to the
	// raft log.
	recordTimeout = 5 * time.Second
	maxRecorded   = 500
)

// staffMailer emails the changes of the firing alerts to one staff address. The leader records the
// emailed alerts in the raft log, so that its successor does not repeat them.
type staffMailer struct {
	to   string
	cfg  Config
	deps Deps

	leaderSince time.Time                 // zero if this node is not the leader
	mailed      map[string]*mailedAlert   // keyed by fingerprint
	unmailed    map[string]*unmailedAlert // keyed by fingerprint
	threads     map[string]*mailThread
	unrecorded  []record.MailedAlert
	retryAt     time.Time
	failure     atomic.Pointer[string] // error of the last email, or nil
}

type mailedAlert struct {
	record.MailedAlert
	// local is true for an alert about this node, which is not recorded in the raft log.
	local bool
	// inherited is true if an earlier leader emailed the alert, and this node has not yet seen it
	// fire.
	inherited  bool
	lastFiring time.Time
}

type unmailedAlert struct {
	Alert
	lastFiring time.Time
	// delayed is true if a mail server failure has delayed the alert. It is then emailed even if it
	// has stopped firing.
	delayed bool
}

// mailThread holds the state that determines when a thread's next email is due.
type mailThread struct {
	pendingChanges          int // number of changes not yet emailed
	firstChange, lastChange time.Time
	lastMail                time.Time
}

// threadChanges holds the new and the resolved alerts for a thread's next email.
type threadChanges struct {
	thread   string
	firing   []Alert
	resolved []*mailedAlert
}

func newStaffMailer(to string, cfg Config, deps Deps) *staffMailer {
	return &staffMailer{
		to: to, cfg: cfg, deps: deps,
		mailed: map[string]*mailedAlert{}, unmailed: map[string]*unmailedAlert{}, threads: map[string]*mailThread{},
	}
}

// sendDueMails sends the emails that are due, and records them in the raft log.
func (m *staffMailer) sendDueMails(ctx context.Context, current *firingAlerts) {
	m.loadRecordsOnBecomingLeader(ctx)
	all := m.changesByThread(current, time.Now())
	for name, t := range m.threads {
		if all[name] != nil {
			continue
		}
		t.pendingChanges = 0
		if time.Since(t.lastMail) > threadInterval {
			delete(m.threads, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if m.isMailDue(all[name], time.Now()) {
			m.sendThreadMail(ctx, all[name], current.incidents)
		}
	}
	m.recordMailed(ctx)
}

// loadRecordsOnBecomingLeader loads the previous leader's records of emailed alerts when this node becomes the
// leader. While the node is not the leader, it discards the state of all alerts except those about
// the node itself.
func (m *staffMailer) loadRecordsOnBecomingLeader(ctx context.Context) {
	if _, leads, _ := m.deps.Cluster.Leader(); !leads {
		m.leaderSince = time.Time{}
		m.unrecorded = nil
		maps.DeleteFunc(m.mailed, func(_ string, a *mailedAlert) bool { return !a.local })
		maps.DeleteFunc(m.unmailed, func(_ string, a *unmailedAlert) bool { return !a.isNodeLocal() })
		return
	}
	if !m.leaderSince.IsZero() || m.deps.Cluster.Barrier(ctx) != nil {
		return
	}
	m.leaderSince = time.Now()
	for a := range m.deps.Cluster.State().MailedAlerts() {
		switch {
		case a.To == m.to:
			m.mailed[a.Fingerprint] = &mailedAlert{MailedAlert: a, inherited: true, lastFiring: m.leaderSince}
		case m.to == m.cfg.MailTo[0] && !slices.Contains(m.cfg.MailTo, a.To):
			// The address was removed from the config file, so the first mailer deletes its
			// records.
			m.unrecorded = append(m.unrecorded, record.MailedAlert{To: a.To, Fingerprint: a.Fingerprint})
		}
	}
}

// changesByThread compares the firing alerts with those that were already emailed, and returns the
// new and the resolved alerts of each thread.
func (m *staffMailer) changesByThread(current *firingAlerts, now time.Time) map[string]*threadChanges {
	all := map[string]*threadChanges{}
	of := func(thread string) *threadChanges {
		if all[thread] == nil {
			all[thread] = &threadChanges{thread: thread}
		}
		return all[thread]
	}
	for fingerprint, a := range current.alerts {
		if known := m.mailed[fingerprint]; known != nil {
			known.lastFiring = now
			known.inherited = false
			continue
		}
		responsible := a.isNodeLocal() || !m.leaderSince.IsZero()
		// An alert that email to this address fails is not emailed to this address, because it has
		// resolved by the time that is possible.
		ownFailure := a.Labels["address"] == m.to
		if responsible && !ownFailure && severityRank(a.Labels["severity"]) >= severityRank(cmp.Or(m.cfg.MailSeverity, severityInfo)) {
			m.unmailed[fingerprint] = &unmailedAlert{Alert: a, lastFiring: now}
		}
	}
	for fingerprint, a := range m.unmailed {
		a.delayed = a.delayed || m.failure.Load() != nil
		kept := a.delayed && len(m.unmailed) <= maxUnmailed
		if !kept && now.Sub(a.lastFiring) > flapGap {
			delete(m.unmailed, fingerprint)
			continue
		}
		n := of(a.Labels[threadLabel])
		n.firing = append(n.firing, a.Alert)
	}
	for _, a := range m.mailed {
		wait := resolveAfter
		// An incident that was loaded after a restart has an end time, although it may be ongoing.
		endSeen := current.incidents[a.Incident].GetEnded().AsTime().After(m.leaderSince)
		if a.inherited && !endSeen {
			wait = leaderWarmUp
		}
		if now.Sub(a.lastFiring) >= wait {
			n := of(a.Thread)
			n.resolved = append(n.resolved, a)
		}
	}
	return all
}

// isMailDue updates the thread's batching state with the changes in n, and reports whether its
// email should be sent now.
func (m *staffMailer) isMailDue(n *threadChanges, now time.Time) bool {
	t := m.threads[n.thread]
	if t == nil {
		t = &mailThread{}
		m.threads[n.thread] = t
	}
	if t.pendingChanges == 0 {
		t.firstChange = now
	}
	if count := len(n.firing) + len(n.resolved); count != t.pendingChanges {
		t.pendingChanges = count
		t.lastChange = now
	}
	complete := now.Sub(t.lastChange) >= batchQuiet || now.Sub(t.firstChange) >= batchLimit
	spaced := n.severity() == severityPage || now.Sub(t.lastMail) >= threadInterval
	return complete && spaced && !now.Before(m.retryAt)
}

// sendThreadMail emails the changes of one thread. On success, it updates the set of emailed
// alerts. On failure, it delays the next attempt by mailRetry.
func (m *staffMailer) sendThreadMail(ctx context.Context, n *threadChanges, incidents map[string]*pb.Incident) {
	n.sort()
	id := rand.Text() + "@" + m.cfg.MailDomain
	subject := ""
	if len(n.firing) > 0 {
		subject = mail.OneLine(n.firing[0].Annotations["summary"])
	}
	references := ""
	if len(n.firing) > 0 && n.firing[0].Labels["incident"] != n.thread {
		// The reference is derived from the thread's name, so that a resumed incident continues its
		// email thread.
		references = mail.ThreadReference(m.cfg.Cluster+" staff "+n.thread, m.cfg.MailDomain)
	}
	laterReferences := strings.TrimSpace(references + " <" + id + ">")
	var earlier []string
	var threadSubject string
	stillFiring := -len(n.resolved)
	for _, a := range m.mailed {
		if a.Thread == n.thread {
			earlier = append(earlier, a.Incident)
			threadSubject = a.Subject
			references = a.References
			laterReferences = a.References
			stillFiring++
		}
	}
	// An email with a paging alert keeps its own subject, because the paging alerts of one thread
	// may concern different customers.
	switch {
	case slices.ContainsFunc(n.firing, Alert.IsPage):
	case len(n.resolved) > 0 && n.resolved[0].Incident == "":
		subject = n.resolved[0].Summary
	default:
		subject = cmp.Or(threadSubject, subject)
	}
	subject = cmp.Or(n.subject(incidents, earlier), subject)
	text := mail.Text{Subject: n.subjectTag(stillFiring) + " " + subject, Body: n.body(m.cfg, incidents, stillFiring)}
	if err := m.deps.SendMail(ctx, mail.Message{To: m.to, ID: id, References: references, Text: text}); err != nil {
		if m.failure.Swap(new(err.Error())) == nil && ctx.Err() == nil {
			m.deps.Logger.Warn("cannot email alerts", "to", m.to, "error", err)
		}
		m.retryAt = time.Now().Add(mailRetry)
		return
	}
	m.failure.Store(nil)
	m.threads[n.thread] = &mailThread{lastMail: time.Now()}
	for _, a := range n.firing {
		rec := record.MailedAlert{
			To: m.to, Fingerprint: a.fingerprint(), Thread: n.thread, Subject: subject, References: laterReferences,
			Incident: a.Labels[incidentIDLabel], Summary: mail.OneLine(a.Annotations["summary"]),
		}
		m.mailed[rec.Fingerprint] = &mailedAlert{MailedAlert: rec, local: a.isNodeLocal(), lastFiring: time.Now()}
		delete(m.unmailed, rec.Fingerprint)
		if !a.isNodeLocal() {
			m.unrecorded = append(m.unrecorded, rec)
		}
	}
	for _, a := range n.resolved {
		delete(m.mailed, a.Fingerprint)
		if !a.local {
			m.unrecorded = append(m.unrecorded, record.MailedAlert{To: m.to, Fingerprint: a.Fingerprint})
		}
	}
}

// recordMailed writes a batch of the emailed alerts to the raft log. Sending never waits for this,
// because a repeated alert is better than none.
func (m *staffMailer) recordMailed(ctx context.Context) {
	if len(m.unrecorded) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	count := min(len(m.unrecorded), maxRecorded)
	_, err := m.deps.Cluster.Write(ctx, controller.Command{
		By: record.Principal("member/" + m.cfg.Node), Reason: "mail to staff", Request: &decide.MailedRequest{Alerts: m.unrecorded[:count:count]},
	})
	if err != nil {
		m.deps.Logger.Debug("cannot record emailed alerts in the raft log; will retry", "error", err)
		return
	}
	m.unrecorded = m.unrecorded[count:]
}
