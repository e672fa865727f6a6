// Package mail tells the technical contacts of customers what is done about attacks on them. The notices wait in the replicated State, and
// the leader sends them. Nothing waits for it: a mail server that hangs or refuses everything lets the notices wait, and no more.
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
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// settle is the least time between two looks at what is due, and lookEvery the longest.
	settle, lookEvery = time.Second, 15 * time.Second
	// A mail that is not taken is tried again after firstPause, then after ever longer pauses up to lastPause, and given up after patience.
	firstPause, lastPause = 5 * time.Second, 15 * time.Minute
	patience              = 24 * time.Hour
	// unconfigured is how long notices wait for a leader that sends mail, if this one does not: customers are not told of old attacks
	// when mail is set up. Those of customers with quiet hours wait for patience: this leader does not know when these hours are.
	unconfigured = time.Hour
	// After so many mails, or so long, it is recorded what became of them. Until then a leader that dies leaves them to be sent again.
	maxBatch, batchTime = 10, time.Second
	// lookTime is how long mails are sent before the next look at what is due.
	lookTime = 10 * time.Second
	// maxNotices bounds what one record names, beyond its first mail.
	maxNotices = 5000
	// recordTimeout bounds one attempt to record.
	recordTimeout = 10 * time.Second
)

// Config is the section mail of a node's file.
type Config struct {
	Cluster, Node  string
	Server         string                         // host:port; empty: no mail is sent
	From, ReplyTo  string                         // addresses, with or without a name; ReplyTo may be empty
	TLS            TLSMode                        // empty: by the server's address
	ServerName     string                         // in the server's certificate; empty: its host
	Roots          func() (*x509.CertPool, error) // called for each connection; nil: those of the system
	User, Password string                         // empty: without
	OAuth          *OAuth                         // if set, Password is the client secret
	EHLO           string                         // empty: the host name
	Texts          *Texts
	Zone           *time.Location // of quiet hours, and of the times in mails
}

// Cluster is what the notices are taken from; *controller.Controller is one.
type Cluster interface {
	State() *policy.State
	Updated() <-chan struct{}
	Leader() (m controller.Member, self, known bool)
	Barrier(ctx context.Context) error
	Write(ctx context.Context, cmd controller.Command) (controller.Outcome, error)
}

// Resolver looks up where a domain's mail goes; *net.Resolver is one.
type Resolver interface {
	LookupMX(ctx context.Context, name string) ([]*net.MX, error)
	LookupHost(ctx context.Context, host string) ([]string, error)
}

// Deps is what a Sender works with.
type Deps struct {
	Cluster  Cluster
	Resolver Resolver
	Logger   *slog.Logger
	Dial     func(ctx context.Context, network, address string) (net.Conn, error) // nil: over the network
	// Unreached says of which mitigations no router receives the rules, and why; nil: all are received.
	Unreached func(context.Context, *policy.State, []*policy.Mitigation) map[policy.MitigationID]incident.Unreached
	Attacks   Attacks // nil: attacks on links are not recorded
	// IncidentOf returns the incident of a mitigation, or nil. Without it, mails are in no thread.
	IncidentOf func(*policy.Mitigation) *pb.Incident
}

// Sender sends mail to customers while this node leads. Make one with New.
type Sender struct {
	cfg  Config
	deps Deps

	server     pause                // of the mail server as a whole
	tries      map[string]pause     // of single mails, by Message-ID
	routes     map[string]mailRoute // by domain
	noDNS      bool                 // a lookup took too long: none is made for the other mails of the same look
	unrecorded []outcome            // what is done and not in the log yet: nothing else is sent until it is
	token      *oauth2.Token        // nil: none yet, or the last connection failed

	mu        sync.Mutex                   // guards the fields below
	unreached map[policy.MitigationID]bool // seen without a router, while their notices wait
	failures  map[contact]failure
}

// New makes an inert Sender.
func New(cfg Config, deps Deps) *Sender {
	if deps.Dial == nil {
		deps.Dial = (&net.Dialer{}).DialContext
	}
	return &Sender{cfg: cfg, deps: deps, tries: make(map[string]pause), routes: make(map[string]mailRoute), failures: make(map[contact]failure)}
}

// pause is how long something that failed is left alone.
type pause struct {
	until  time.Time
	length time.Duration
	err    error // why
}

func (p pause) longer(now time.Time, err error) pause {
	length := min(max(2*p.length, firstPause), lastPause)
	return pause{until: now.Add(length), length: length, err: err}
}

// Run sends mail until ctx is done.
func (s *Sender) Run(ctx context.Context) error {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	if s.cfg.Server != "" && s.deps.Unreached != nil {
		watcher.Go(func() { s.watchRules(ctx) })
	}
	if s.deps.Attacks != nil {
		watcher.Go(func() { s.watchLinks(ctx) })
	}
	for ctx.Err() == nil {
		updated, wait := s.deps.Cluster.Updated(), lookEvery // before the look
		if s.cfg.Server == "" {
			updated, wait = nil, unconfigured/60
		}
		for s.look(ctx) && ctx.Err() == nil { // there may be more
		}
		await(ctx, updated, wait)
	}
	return nil
}

// await waits for an update, at most for wait, and then for further changes to settle.
func await(ctx context.Context, updated <-chan struct{}, wait time.Duration) {
	select {
	case <-ctx.Done():
	case <-updated:
	case <-time.After(wait):
	}
	select {
	case <-ctx.Done():
	case <-time.After(settle):
	}
}

// look sends what is due, and records what became of it. It reports whether it did anything.
func (s *Sender) look(ctx context.Context) bool {
	if _, leads, _ := s.deps.Cluster.Leader(); !leads {
		s.server = pause{}
		clear(s.tries)
		return false
	}
	if len(s.unrecorded) > 0 {
		return s.record(ctx)
	}
	if ended, open := s.sort(s.deps.Cluster.State()); len(ended)+len(open) == 0 {
		return false
	}
	// A leader that was replaced without knowing it would send what another one sends.
	if err := s.deps.Cluster.Barrier(ctx); err != nil {
		return false
	}
	st := s.deps.Cluster.State()
	var open []*letter
	s.unrecorded, open = s.sort(st)
	if open = s.tellable(ctx, st, open); len(open) > 0 {
		s.send(ctx, st, open)
	}
	return s.record(ctx)
}

// sort returns what is over without being sent, and what is to be sent now.
func (s *Sender) sort(st *policy.State) (ended []outcome, open []*letter) {
	waits, now := make(map[string]pause), time.Now()
	dropped := make(map[policy.NoticeKey]bool)
	for _, l := range s.cfg.due(st) {
		old, p := st.At().Sub(l.due), s.tries[l.id]
		if p.length > 0 {
			waits[l.id] = p
		}
		switch {
		case l.to == "" && l.link != nil:
			ended = append(ended, l.notTold("the customer is not in the inventory any more"))
		case l.link != nil && isMoot(st, l):
			ended = append(ended, l.notTold("it was not true any more when it was due"))
		case l.to == "":
			ended = append(ended, outcome{Mailed: policy.Mailed{Notices: l.keys()}})
		case s.cfg.Server == "" && l.link != nil:
			if old > l.kept() {
				ended = append(ended, l.notTold("the leader has no mail server"))
			}
		case s.cfg.Server == "":
			keys := slices.DeleteFunc(l.keys(), func(k policy.NoticeKey) bool { return dropped[k] })
			if old <= l.kept() || len(keys) == 0 {
				continue
			}
			for _, k := range keys {
				dropped[k] = true
			}
			ended = append(ended, outcome{Mailed: policy.Mailed{Notices: keys}}) // of all addresses
		case old > patience:
			ended = append(ended, l.notTold("given up after a day"+s.lastError(p)))
		case !p.until.After(now) && !s.server.until.After(now):
			open = append(open, l)
		}
	}
	// A mail at which the server hangs up must not keep back the others.
	slices.SortStableFunc(open, func(a, b *letter) int { return cmp.Compare(waits[a.id].length, waits[b.id].length) })
	s.tries = waits // nothing is kept of what waits no more
	return ended, open
}

// lastError is why a mail was not taken, as far as this leader knows.
func (s *Sender) lastError(p pause) string {
	if p.err == nil {
		p.err = s.server.err
	}
	if p.err == nil {
		return ""
	}
	return ": " + why(p.err)
}

// record writes down what became of mails. It reports whether it did.
func (s *Sender) record(ctx context.Context) bool {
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
	if !s.write(ctx, req) {
		return false
	}
	s.unrecorded = slices.Clone(s.unrecorded[n:])
	return true
}

// write reports whether req is in the log.
func (s *Sender) write(ctx context.Context, req *decide.MailedRequest) bool {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	_, err := s.deps.Cluster.Write(ctx, controller.Command{By: policy.Principal("member/" + s.cfg.Node), Reason: format.AuditMailed, Request: req})
	if err != nil {
		s.deps.Logger.Debug("cannot record the state of mail yet", "error", err)
	}
	return err == nil
}
