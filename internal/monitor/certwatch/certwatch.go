// Package certwatch tracks the certificates that clients present to one node, and warns about
// certificates that expire soon or were refused.
//
// Package node creates the Watcher, and package auth notifies it of each certificate through the
// auth.Monitor interface. The status API, alerts and metrics read the results. The data is local to
// the node and is not replicated.
package certwatch

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/lib/atomicfile"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	// maxTracked limits the number of tracked certificates. It applies separately to accepted and
	// refused ones.
	maxTracked = 10_000
	// maxWarnings is the number of warnings that are listed individually before the rest are
	// summarized.
	maxWarnings = 20
	// refusalRetention is how long a refusal is reported after the client's last attempt.
	refusalRetention = time.Hour
	// expiredRetention is how long a detector's expired certificate is still reported. It is long
	// because a detector may connect only during attacks.
	expiredRetention = 7 * 24 * time.Hour
	// saveInterval is the interval at which changes are written to the file.
	saveInterval = time.Minute
)

// Cluster provides the replicated state, which holds the certificate revocation list. It is
// implemented by *controller.Controller.
type Cluster interface {
	State() *policy.State
	Updated() <-chan struct{}
}

// Use describes a certificate that this node has accepted, with the times of its first and last
// use.
type Use struct {
	auth.Certificate
	First time.Time `json:"first"`
	Last  time.Time `json:"last"`

	openConns int // number of open connections
}

// Warning describes a certificate that expires soon, has expired or was refused.
type Warning struct {
	Identity record.Principal // empty if unknown, or for a summary
	Refused  bool             // false for an expiry warning
	Revoked  bool
	// Urgent is true if a detector or a node is locked out.
	Urgent bool
	Text   string
}

type certKey struct {
	identity record.Principal
	serial   string
}

// refusal records the latest rejection of a certificate, and when a rejection was last logged.
type refusal struct {
	Warning
	revoked      bool
	last, logged time.Time
}

// Watcher records the client certificates that a node accepts and refuses. It implements
// auth.Monitor and is safe for concurrent use.
type Watcher struct {
	path    string
	cluster Cluster
	log     *slog.Logger

	mu      sync.Mutex // guards the fields below
	used    map[certKey]*Use
	refused map[certKey]refusal
	changed bool // true if the map used has unsaved changes
}

// New returns a Watcher that persists the accepted certificates in the file at path, so that expiry
// warnings survive a restart.
func New(path string, cluster Cluster, log *slog.Logger) *Watcher {
	w := &Watcher{path: path, cluster: cluster, log: log, used: map[certKey]*Use{}, refused: map[certKey]refusal{}}
	var saved []Use
	data, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(data, &saved)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read the list of certificates in use; it is rebuilt as clients connect", "file", path, "error", err)
		return w
	}
	for _, u := range saved {
		w.used[certKey{u.Identity, u.Serial}] = &u
	}
	return w
}

// Run calls the function review whenever the number of revoked certificates changes. It also saves
// the accepted certificates to the file periodically and on exit. It returns when ctx is done.
func (w *Watcher) Run(ctx context.Context, review func()) error {
	defer w.save()
	tick := time.NewTicker(saveInterval)
	defer tick.Stop()
	for known := 0; ; {
		updated := w.cluster.Updated()
		if n := w.cluster.State().RevokedCertificateCount(); n != known {
			known = n
			review()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-updated:
		case <-tick.C:
			w.save()
		}
	}
}

// save drops outdated entries, and writes the accepted certificates to the file if they have
// changed.
func (w *Watcher) save() {
	w.mu.Lock()
	changed := w.changed
	w.changed = false
	maps.DeleteFunc(w.used, func(_ certKey, u *Use) bool { return time.Since(u.Expires) > expiredRetention })
	maps.DeleteFunc(w.refused, func(_ certKey, r refusal) bool { return time.Since(r.last) > refusalRetention })
	w.mu.Unlock()
	if !changed {
		return
	}
	err := atomicfile.Stream(w.path, atomicfile.NoSync, func(out io.Writer) error {
		return json.NewEncoder(out).Encode(w.InUse())
	})
	if err != nil {
		w.log.Warn("cannot save the list of certificates in use", "error", err)
	}
}

// Revoked reports whether c is on the cluster's revocation list. It implements auth.Monitor.
func (w *Watcher) Revoked(c auth.Certificate) bool {
	return w.cluster.State().CertificateRevoked(c.Identity, c.Serial)
}

// Accepted records a new connection that uses c, and returns a function to call when the connection
// closes. It implements auth.Monitor.
func (w *Watcher) Accepted(c auth.Certificate) (closed func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	k, now := certKey{c.Identity, c.Serial}, time.Now()
	u := w.used[k]
	if u == nil {
		u = &Use{First: now}
		if len(w.used) < maxTracked {
			w.used[k] = u
		}
		// The client has a new certificate, so its earlier refusals are resolved, except those for
		// revocation.
		maps.DeleteFunc(w.refused, func(old certKey, r refusal) bool { return old.identity == c.Identity && !r.revoked })
		if c.Expires.Sub(now) < auth.RenewalWarning {
			w.log.Warn("a certificate in use expires soon", "identity", c.Identity, "serial", c.Serial, "expires", c.Expires)
		}
	}
	u.Certificate = c
	u.Last = now
	w.changed = true
	u.openConns++
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		u.openConns--
	}
}

// Refused records that c was rejected. It implements auth.Monitor. Each certificate is logged at
// most once a minute, and all untrusted certificates share one entry.
func (w *Watcher) Refused(c auth.Certificate, from string, cause error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	k, now := certKey{c.Identity, c.Serial}, time.Now()
	r, known := w.refused[k]
	if !known && len(w.refused) >= maxTracked {
		return
	}
	r.last = now
	r.revoked = errors.Is(cause, auth.ErrRevoked) || w.Revoked(c)
	r.Warning = Warning{Identity: c.Identity, Refused: true, Revoked: r.revoked, Urgent: !r.revoked && (hasRole(c, auth.Detector) || hasRole(c, auth.Member))}
	if host, _, err := net.SplitHostPort(from); err == nil {
		from = host
	}
	r.Text = fmt.Sprintf("refused the certificate of %s from %s: ", c.Identity, from)
	switch {
	case c.Identity == "":
		r.Text = fmt.Sprintf("refused a certificate from %s: no trusted CA issued it for this cluster", from)
	case r.revoked:
		r.Text += "it is revoked"
	case now.After(c.Expires):
		r.Text += "it " + expiryText(c, now)
	default:
		r.Text += cause.Error()
	}
	if now.Sub(r.logged) >= time.Minute {
		r.logged = now
		w.log.Warn("refused a client certificate", "identity", c.Identity, "serial", c.Serial, "from", from, "error", cause)
	}
	w.refused[k] = r
}

// InUse returns the accepted certificates that are not revoked, sorted by identity and then by
// expiry time.
func (w *Watcher) InUse() []Use {
	w.mu.Lock()
	defer w.mu.Unlock()
	var out []Use
	for _, u := range w.used {
		if !w.Revoked(u.Certificate) {
			out = append(out, *u)
		}
	}
	slices.SortFunc(out, func(a, b Use) int {
		return cmp.Or(cmp.Compare(a.Identity, b.Identity), a.Expires.Compare(b.Expires), a.First.Compare(b.First))
	})
	return out
}

// Warnings returns the warnings about refused and expiring certificates, the most urgent first.
func (w *Watcher) Warnings() []Warning {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	var out []Warning
	for _, r := range w.refused {
		if now.Sub(r.last) <= refusalRetention {
			out = append(out, r.Warning)
		}
	}
	newest := make(map[record.Principal]*Use)
	for _, u := range w.used {
		if n := newest[u.Identity]; n == nil || u.First.After(n.First) {
			newest[u.Identity] = u
		}
	}
	for k, u := range w.used {
		left, n := u.Expires.Sub(now), newest[u.Identity]
		switch {
		case left >= auth.RenewalWarning, left < -expiredRetention, w.Revoked(u.Certificate):
		case hasRole(u.Certificate, auth.Member) && w.isClusterNode(u.Identity):
			// Each node reports the expiry of its own certificate.
		case u.openConns == 0 && n.First.After(u.Last) && !n.Expires.Before(u.Expires):
			// The client has switched to a renewed certificate.
		case left < 0 && (!hasRole(u.Certificate, auth.Detector) || now.Sub(w.refused[k].last) <= refusalRetention):
		default:
			out = append(out, Warning{Identity: u.Identity, Text: fmt.Sprintf("the certificate of %s %s", u.Identity, expiryText(u.Certificate, now))})
		}
	}
	slices.SortFunc(out, func(a, b Warning) int {
		return cmp.Or(cmp.Compare(a.sortRank(), b.sortRank()), cmp.Compare(a.Text, b.Text))
	})
	if more := len(out) - maxWarnings; more > 1 {
		out = append(out[:maxWarnings], Warning{Text: fmt.Sprintf("%d more certificates expire or were refused; see tidegate pki status and the log", more)})
	}
	return out
}

func (w *Watcher) isClusterNode(p record.Principal) bool {
	_, ok := w.cluster.State().Member(strings.TrimPrefix(string(p), "member/"))
	return ok
}

// sortRank returns the sort key of w. Urgent warnings come first, then those about detectors, then
// refusals, then the rest.
func (w Warning) sortRank() int {
	return slices.Index([]bool{w.Urgent, strings.HasPrefix(string(w.Identity), "detector/"), w.Refused, true}, true)
}

func hasRole(c auth.Certificate, r auth.Role) bool {
	return strings.HasPrefix(string(c.Identity), string(r)+"/")
}

func expiryText(c auth.Certificate, now time.Time) string {
	verb := "expires"
	if now.After(c.Expires) {
		verb = "expired"
	}
	return verb + c.Expires.UTC().Format(" 2006-01-02 15:04 UTC") + "; renew it"
}
