// Package mail emails the technical contacts of customers about mitigations, about attacks on their
// links, and about their use of link addresses.
//
// Pending notices are stored in the replicated state. On the leader, a Sender renders them with the
// templates in Texts, sends them over SMTP, and records the outcome in the raft log. No mitigation
// waits for email: if the mail server hangs or refuses everything, the notices stay queued.
//
// Package internal/node runs the Sender. Package notify sends staff alerts as a Message, and
// packages api and cmd/tidegate use Texts for previews.
package mail

import (
	"cmp"
	"context"
	"crypto/x509"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/oauth2"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// minCheckInterval and maxCheckInterval are the minimum and the maximum wait between two checks
	// for due emails.
	minCheckInterval, maxCheckInterval = time.Second, 15 * time.Second
	// An email that the server does not accept is retried after initialBackoff, and then with
	// doubling delays of up to maxBackoff. It is abandoned after giveUpAfter.
	initialBackoff, maxBackoff = 5 * time.Second, 15 * time.Minute
	giveUpAfter                = 24 * time.Hour
	// noServerWait is how long notices are kept while the leader has no mail server, in case a
	// later leader has one. They are then dropped, so that customers receive no email about old
	// attacks when mail is configured. Notices of customers with quiet hours are kept for
	// giveUpAfter, because such a leader does not know the time zone of these hours.
	noServerWait = time.Hour
	// Outcomes are recorded after maxBatch emails or after batchTime. If the leader fails before
	// that, its successor sends these emails again.
	maxBatch, batchTime = 10, time.Second
	// maxSendTime is how long emails are sent over one connection before the next check for due
	// emails.
	maxSendTime = 10 * time.Second
	// maxNotices is the maximum number of notices in one write to the raft log. A single email with
	// more notices is still written whole.
	maxNotices = 5000
	// recordTimeout is the timeout of one write to the raft log.
	recordTimeout = 10 * time.Second
)

// Config holds the settings of the section "mail" in a node's config file.
type Config struct {
	Cluster, Node string
	Server        string // host:port; empty disables email
	// From and ReplyTo are email addresses, with or without a display name. ReplyTo is optional.
	From, ReplyTo string
	// TLS is the encryption mode. If it is empty, the mode is chosen from the server's address.
	TLS TLSMode
	// ServerName is the name expected in the server's certificate. The default is the host of
	// Server.
	ServerName string
	// Roots returns the trusted CAs, and is called for each connection. If it is nil, the system's
	// CAs are used.
	Roots          func() (*x509.CertPool, error)
	User, Password string // empty for no authentication
	// OAuth enables XOAUTH2 if it is set. Password is then the client secret.
	OAuth *OAuth
	EHLO  string // defaults to the host name
	Texts *Texts
	// Zone is the time zone of quiet hours and of the times in emails.
	Zone *time.Location
	// OnlyLinkUsage restricts a Sender to the emails about the use of link addresses, which an
	// operator requests. It drops the emails about attacks as if there were no server.
	OnlyLinkUsage bool
	// Unusable says why the server cannot be used, if so. Emails then fail as if it were down.
	Unusable string
}

// sends reports whether the configuration provides a server for the email l.
func (c *Config) sends(l *customerMail) bool {
	isAboutLinkUsage := l.link != nil && l.link.Kind != record.LetterAttack
	return c.Server != "" && (isAboutLinkUsage || !c.OnlyLinkUsage)
}

// Cluster provides the pending notices and records their outcomes. *controller.Controller
// implements it.
type Cluster interface {
	State() *policy.State
	Updated() <-chan struct{}
	Leader() (m controller.Member, self, known bool)
	Barrier(ctx context.Context) error
	Write(ctx context.Context, cmd controller.Command) (controller.Outcome, error)
}

// Resolver looks up the mail servers of a domain. *net.Resolver implements it.
type Resolver interface {
	LookupMX(ctx context.Context, name string) ([]*net.MX, error)
	LookupHost(ctx context.Context, host string) ([]string, error)
}

// Deps holds the dependencies of a Sender.
type Deps struct {
	Cluster  Cluster
	Resolver Resolver
	Logger   *slog.Logger
	// Dial opens the connection to the mail server. The default is the DialContext method of
	// net.Dialer.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Unreached returns the mitigations whose rules no router receives, each with the reason. If it
	// is nil, all rules are assumed to be received.
	Unreached func(context.Context, *policy.State, []*record.Mitigation) map[record.MitigationID]incident.Unreached
	// Attacks provides the reported attacks. If it is nil, attacks on links are not recorded.
	Attacks Attacks
	// IncidentOf returns the incident of a mitigation, or nil. If IncidentOf is nil, emails are not
	// threaded.
	IncidentOf func(*record.Mitigation) *pb.Incident
}

// Sender emails customers while this node is the leader. Create one with New.
type Sender struct {
	cfg  Config
	deps Deps

	serverBackoff backoff              // backoff of the whole mail server
	mailBackoffs  map[string]backoff   // backoff of each email, by Message-ID
	routes        map[string]mailRoute // cached mail servers, by domain
	// skipDNS is true after a lookup has timed out. No further lookups are made for the emails of
	// the same connection.
	skipDNS bool
	// unrecorded holds the outcomes that are not yet in the raft log. No further batch of emails is
	// sent until they have been written.
	unrecorded []mailOutcome
	// token is the cached OAuth token. It is nil at first, and after a failed connection attempt.
	token *oauth2.Token

	mu sync.Mutex // guards the fields below
	// unreached is true for the mitigations with pending notices whose rules were seen to reach no
	// router.
	unreached map[record.MitigationID]bool
	failures  map[contact]failure
}

// New returns a Sender that sends nothing until Run is called.
func New(cfg Config, deps Deps) *Sender {
	if deps.Dial == nil {
		deps.Dial = (&net.Dialer{}).DialContext
	}
	return &Sender{cfg: cfg, deps: deps, mailBackoffs: make(map[string]backoff), routes: make(map[string]mailRoute), failures: make(map[contact]failure)}
}

// backoff is the retry state after a failure of the mail server or of one email.
type backoff struct {
	until  time.Time
	length time.Duration
	err    error // the last error
}

func (p backoff) next(now time.Time, err error) backoff {
	length := min(max(2*p.length, initialBackoff), maxBackoff)
	return backoff{until: now.Add(length), length: length, err: err}
}

// Run sends emails until ctx is done.
func (s *Sender) Run(ctx context.Context) error {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	if s.cfg.Server != "" && !s.cfg.OnlyLinkUsage && s.deps.Unreached != nil {
		watcher.Go(func() { s.watchRuleDelivery(ctx) })
	}
	if s.deps.Attacks != nil {
		watcher.Go(func() { s.watchLinkAttacks(ctx) })
	}
	for ctx.Err() == nil {
		// The channel is obtained before the check, so that no update is missed.
		updated, wait := s.deps.Cluster.Updated(), maxCheckInterval
		if s.cfg.Server == "" {
			updated, wait = nil, noServerWait/60
		}
		for s.processDueMails(ctx) && ctx.Err() == nil {
			// The loop repeats while it makes progress, because more emails may be due.
		}
		waitForUpdate(ctx, updated, wait)
	}
	return nil
}

// waitForUpdate waits until the channel is ready or the given duration has passed. It then waits
// for another minCheckInterval, so that a burst of changes is handled together.
func waitForUpdate(ctx context.Context, updated <-chan struct{}, wait time.Duration) {
	select {
	case <-ctx.Done():
	case <-updated:
	case <-time.After(wait):
	}
	select {
	case <-ctx.Done():
	case <-time.After(minCheckInterval):
	}
}

// processDueMails sends the due emails and records their outcomes, if this node is the leader. It
// reports whether it recorded any outcome.
func (s *Sender) processDueMails(ctx context.Context) bool {
	if _, leads, _ := s.deps.Cluster.Leader(); !leads {
		s.serverBackoff = backoff{}
		clear(s.mailBackoffs)
		return false
	}
	if len(s.unrecorded) > 0 {
		return s.recordOutcomes(ctx)
	}
	if ended, open := s.partitionDueMails(s.deps.Cluster.State()); len(ended)+len(open) == 0 {
		return false
	}
	// Without the barrier, a leader that was deposed without noticing would send the same emails as
	// its successor.
	if err := s.deps.Cluster.Barrier(ctx); err != nil {
		return false
	}
	st := s.deps.Cluster.State()
	var open []*customerMail
	s.unrecorded, open = s.partitionDueMails(st)
	open = s.filterSendable(ctx, st, open)
	if len(open) > 0 {
		s.sendBatch(ctx, st, open)
	}
	return s.recordOutcomes(ctx)
}

// partitionDueMails returns the outcomes of the due emails that are abandoned, and the emails to
// send now. Emails that must wait, for example because of a backoff, are in neither result.
func (s *Sender) partitionDueMails(st *policy.State) (ended []mailOutcome, open []*customerMail) {
	waits, now := make(map[string]backoff), time.Now()
	dropped := make(map[record.NoticeKey]bool)
	for _, l := range s.cfg.dueMails(st) {
		old, p := st.At().Sub(l.due), s.mailBackoffs[l.id]
		if p.length > 0 {
			waits[l.id] = p
		}
		switch {
		case l.to == "" && l.link != nil:
			ended = append(ended, l.failedOutcome("the customer is not in the inventory any more"))
		case l.link != nil && isLinkMailOutdated(st, l):
			ended = append(ended, l.failedOutcome("the email was outdated when it became due"))
		case l.to == "":
			ended = append(ended, mailOutcome{Mailed: record.Mailed{Notices: l.noticeKeys()}})
		case !s.cfg.sends(l) && l.link != nil:
			if old > l.maxWaitForServer() {
				ended = append(ended, l.failedOutcome("the leader has no mail server"))
			}
		case !s.cfg.sends(l):
			keys := slices.DeleteFunc(l.noticeKeys(), func(k record.NoticeKey) bool { return dropped[k] })
			if old <= l.maxWaitForServer() || len(keys) == 0 {
				continue
			}
			for _, k := range keys {
				dropped[k] = true
			}
			// An outcome without an address applies to all recipients.
			ended = append(ended, mailOutcome{Mailed: record.Mailed{Notices: keys}})
		case old > giveUpAfter:
			ended = append(ended, l.failedOutcome("delivery abandoned after a day"+s.lastErrorSuffix(p)))
		case !p.until.After(now) && !s.serverBackoff.until.After(now):
			open = append(open, l)
		}
	}
	// Emails that have failed come last, so that one that makes the server disconnect does not
	// block the others.
	slices.SortStableFunc(open, func(a, b *customerMail) int { return cmp.Compare(waits[a.id].length, waits[b.id].length) })
	s.mailBackoffs = waits // This drops the backoffs of emails that are no longer pending.
	return ended, open
}

// lastErrorSuffix returns ": " followed by the last error of an email, or else of the server. It
// returns "" if this leader has seen no error.
func (s *Sender) lastErrorSuffix(p backoff) string {
	if p.err == nil {
		p.err = s.serverBackoff.err
	}
	if p.err == nil {
		return ""
	}
	return ": " + smtpErrorText(p.err)
}

// recordOutcomes writes a batch of s.unrecorded to the raft log, and reports whether it wrote any.
func (s *Sender) recordOutcomes(ctx context.Context) bool {
	n, notices := 0, 0
	for n < len(s.unrecorded) && (n == 0 || notices+len(s.unrecorded[n].Notices) <= maxNotices) {
		notices += len(s.unrecorded[n].Notices)
		n++
	}
	if n == 0 {
		return false
	}
	req := &decide.MailedRequest{}
	for _, o := range s.unrecorded[:n] {
		if o.link != nil {
			req.Letters = append(req.Letters, *o.link)
		} else {
			req.Mails = append(req.Mails, o.Mailed)
		}
	}
	if !s.writeToLog(ctx, req) {
		return false
	}
	s.unrecorded = slices.Clone(s.unrecorded[n:])
	return true
}

// writeToLog writes req to the raft log, and reports whether it succeeded.
func (s *Sender) writeToLog(ctx context.Context, req *decide.MailedRequest) bool {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	_, err := s.deps.Cluster.Write(ctx, controller.Command{By: record.Principal("member/" + s.cfg.Node), Reason: format.AuditMailed, Request: req})
	if err != nil {
		s.deps.Logger.Debug("cannot record email status in the raft log; will retry", "error", err)
	}
	return err == nil
}
