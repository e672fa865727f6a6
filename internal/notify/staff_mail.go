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
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// A mail waits until its thread has had no news for batchQuiet, but no longer than batchLimit, so that many victims are one message.
	batchQuiet = 10 * time.Second
	batchLimit = 30 * time.Second
	// threadInterval is the least time between two mails of a thread, unless the second one needs a person.
	threadInterval = time.Minute
	// resolveAfter is how long an alert must be gone before its end is mailed, so that one that flaps is mailed once.
	resolveAfter = 20 * time.Second
	// flapGap is how long an alert that waits for its mail may pause.
	flapGap = 5 * time.Second
	// maxUnmailed is how many alerts may wait for a failing mail server before those that are over are given up.
	maxUnmailed = 1000
	// leaderWarmUp is how long a new leader needs to find again what its predecessor had measured. The harm check takes up to 90 s.
	leaderWarmUp = 2 * time.Minute
	// mailRetry is the pause after the mail server has failed for an address.
	mailRetry = 30 * time.Second
	// recordTimeout and maxRecorded bound one write to the log.
	recordTimeout = 5 * time.Second
	maxRecorded   = 500
)

// staffMailer mails the changes of the firing alerts to one address. The leader records in the log what it has mailed.
type staffMailer struct {
	to   string
	cfg  Config
	deps Deps

	ledSince   time.Time                 // zero: this node does not lead
	mailed     map[string]*mailedAlert   // by fingerprint
	unmailed   map[string]*unmailedAlert // the same
	threads    map[string]*mailThread
	unrecorded []policy.MailedAlert
	retryAt    time.Time
	failure    atomic.Pointer[string] // why the last mail failed; nil: it did not
}

type mailedAlert struct {
	policy.MailedAlert
	local      bool // it is this node's own, and not in the log
	inherited  bool // an earlier leader mailed it, and this one has not seen it fire
	lastFiring time.Time
}

type unmailedAlert struct {
	Alert
	lastFiring time.Time
	delayed    bool // by the mail server, so it is mailed even if it is over by then
}

// mailThread is the timing of a thread's next mail.
type mailThread struct {
	waiting             int // changes
	firstNews, lastNews time.Time
	lastMail            time.Time
}

// mailNews is what a thread's next mail says.
type mailNews struct {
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

// step sends the mails that are due.
func (m *staffMailer) step(ctx context.Context, current *firingAlerts) {
	m.followLeadership(ctx)
	all := m.news(current, time.Now())
	for name, t := range m.threads {
		if all[name] != nil {
			continue
		}
		t.waiting = 0
		if time.Since(t.lastMail) > threadInterval {
			delete(m.threads, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if m.due(all[name], time.Now()) {
			m.send(ctx, all[name], current.incidents)
		}
	}
	m.record(ctx)
}

// followLeadership takes over the previous leader's records, or leaves them to the next.
func (m *staffMailer) followLeadership(ctx context.Context) {
	if _, leads, _ := m.deps.Cluster.Leader(); !leads {
		m.ledSince = time.Time{}
		m.unrecorded = nil
		maps.DeleteFunc(m.mailed, func(_ string, a *mailedAlert) bool { return !a.local })
		maps.DeleteFunc(m.unmailed, func(_ string, a *unmailedAlert) bool { return !a.local() })
		return
	}
	if !m.ledSince.IsZero() || m.deps.Cluster.Barrier(ctx) != nil {
		return
	}
	m.ledSince = time.Now()
	for a := range m.deps.Cluster.State().MailedAlerts() {
		switch {
		case a.To == m.to:
			m.mailed[a.Fingerprint] = &mailedAlert{MailedAlert: a, inherited: true, lastFiring: m.ledSince}
		case m.to == m.cfg.MailTo[0] && !slices.Contains(m.cfg.MailTo, a.To): // the address has left the config file
			m.unrecorded = append(m.unrecorded, policy.MailedAlert{To: a.To, Fingerprint: a.Fingerprint})
		}
	}
}

// news compares the firing alerts with those that were mailed, by thread.
func (m *staffMailer) news(current *firingAlerts, now time.Time) map[string]*mailNews {
	all := map[string]*mailNews{}
	of := func(thread string) *mailNews {
		if all[thread] == nil {
			all[thread] = &mailNews{thread: thread}
		}
		return all[thread]
	}
	for fingerprint, a := range current.alerts {
		if known := m.mailed[fingerprint]; known != nil {
			known.lastFiring = now
			known.inherited = false
			continue
		}
		responsible := a.local() || !m.ledSince.IsZero()
		ownFailure := a.Labels["address"] == m.to // it is over by the time that it can be mailed
		if responsible && !ownFailure && urgency(a.Labels["severity"]) >= urgency(cmp.Or(m.cfg.MailSeverity, info)) {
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
		// An incident that was loaded after a restart has an end, although it may go on.
		endSeen := current.incidents[a.Incident].GetEnded().AsTime().After(m.ledSince)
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

// due notes the news of a thread, and reports whether its mail has waited long enough.
func (m *staffMailer) due(n *mailNews, now time.Time) bool {
	t := m.threads[n.thread]
	if t == nil {
		t = &mailThread{}
		m.threads[n.thread] = t
	}
	if t.waiting == 0 {
		t.firstNews = now
	}
	if count := len(n.firing) + len(n.resolved); count != t.waiting {
		t.waiting = count
		t.lastNews = now
	}
	complete := now.Sub(t.lastNews) >= batchQuiet || now.Sub(t.firstNews) >= batchLimit
	spaced := n.severity() == page || now.Sub(t.lastMail) >= threadInterval
	return complete && spaced && !now.Before(m.retryAt)
}

func (m *staffMailer) send(ctx context.Context, n *mailNews, incidents map[string]*pb.Incident) {
	n.sort()
	id := rand.Text() + "@" + m.cfg.MailDomain
	subject := ""
	if len(n.firing) > 0 {
		subject = mail.OneLine(n.firing[0].Annotations["summary"])
	}
	references := ""
	if len(n.firing) > 0 && n.firing[0].Labels["incident"] != n.thread { // an incident that resumes returns to its thread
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
	switch { // the pages of one thread may be about different customers
	case slices.ContainsFunc(n.firing, Alert.IsPage):
	case len(n.resolved) > 0 && n.resolved[0].Incident == "":
		subject = n.resolved[0].Summary
	default:
		subject = cmp.Or(threadSubject, subject)
	}
	subject = cmp.Or(n.subject(incidents, earlier), subject)
	text := mail.Text{Subject: n.tag(stillFiring) + " " + subject, Body: n.body(m.cfg, incidents, stillFiring)}
	if err := m.deps.SendMail(ctx, mail.Message{To: m.to, ID: id, References: references, Text: text}); err != nil {
		if m.failure.Swap(new(err.Error())) == nil && ctx.Err() == nil {
			m.deps.Logger.Warn("cannot mail alerts", "to", m.to, "error", err)
		}
		m.retryAt = time.Now().Add(mailRetry)
		return
	}
	m.failure.Store(nil)
	m.threads[n.thread] = &mailThread{lastMail: time.Now()}
	for _, a := range n.firing {
		record := policy.MailedAlert{
			To: m.to, Fingerprint: a.fingerprint(), Thread: n.thread, Subject: subject, References: laterReferences,
			Incident: a.Labels[incidentIDLabel], Summary: mail.OneLine(a.Annotations["summary"]),
		}
		m.mailed[record.Fingerprint] = &mailedAlert{MailedAlert: record, local: a.local(), lastFiring: time.Now()}
		delete(m.unmailed, record.Fingerprint)
		if !a.local() {
			m.unrecorded = append(m.unrecorded, record)
		}
	}
	for _, a := range n.resolved {
		delete(m.mailed, a.Fingerprint)
		if !a.local {
			m.unrecorded = append(m.unrecorded, policy.MailedAlert{To: m.to, Fingerprint: a.Fingerprint})
		}
	}
}

// record writes to the log what was mailed. Mail never waits for that: a repeated alert is better than none.
func (m *staffMailer) record(ctx context.Context) {
	if len(m.unrecorded) == 0 || m.deps.Cluster.State().Level() < policy.LevelIncident {
		m.unrecorded = nil
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	count := min(len(m.unrecorded), maxRecorded)
	_, err := m.deps.Cluster.Write(ctx, controller.Command{
		By: policy.Principal("member/" + m.cfg.Node), Reason: "mail to staff", Request: &decide.MailedRequest{Alerts: m.unrecorded[:count:count]},
	})
	if err != nil {
		m.deps.Logger.Debug("cannot record mailed alerts yet", "error", err)
		return
	}
	m.unrecorded = m.unrecorded[count:]
}
