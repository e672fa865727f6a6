package signin

import (
	"crypto/rand"
	"crypto/sha256"
	"sync"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy"
)

// session holds an authenticated identity, for a browser's sign-in or for an unused sign-in link.
type entry struct {
	who auth.Identity
	// choices lists the identities that an OIDC account may use. It is nil for other sessions.
	choices []auth.Identity
	// cert is the client certificate with which the sign-in link was requested, if any.
	cert auth.Certificate

	// index is the log index at the time of authentication. A revocation at a later index ends the
	// session.
	index policy.Index
	ends  time.Time // expiry time, regardless of use
	used  time.Time
}

// sessionStore holds sessions in memory, keyed by the SHA-256 of their secrets. It is safe for
// concurrent use.
type book struct {
	state      func() *policy.State
	most       int
	idle, life time.Duration

	mu  sync.Mutex // guards sessions
	all map[[32]byte]entry
}

func newBook(state func() *policy.State, most int, idle, life time.Duration) *book {
	return &book{state: state, most: most, idle: idle, life: life, all: make(map[[32]byte]entry)}
}

// add stores a session and returns its new secret, which has 130 random bits. It keeps the
// session's expiry time and index if they are set. If the identity already has maxPerIdentity
// sessions, add evicts the least recently used of those. Otherwise, if the store is full, it evicts
// the least recently used of all.
func (b *book) put(e entry) (secret string) {
	e.used = time.Now()
	if e.ends.IsZero() {
		e.ends = e.used.Add(b.life)
	}
	if e.index == 0 {
		e.index = b.state().Index()
	}
	secret = rand.Text()
	b.mu.Lock()
	defer b.mu.Unlock()
	var ofOne int
	var oldest, oldestOfOne [32]byte
	for k, other := range b.all {
		if !b.good(&other) {
			delete(b.all, k)
			continue
		}
		if first, ok := b.all[oldest]; !ok || other.used.Before(first.used) {
			oldest = k
		}
		if other.who == e.who {
			ofOne++
			if first, ok := b.all[oldestOfOne]; !ok || other.used.Before(first.used) {
				oldestOfOne = k
			}
		}
	}
	switch {
	case ofOne >= maxOfOne:
		delete(b.all, oldestOfOne)
	case len(b.all) >= b.most:
		delete(b.all, oldest)
	}
	b.all[sha256.Sum256([]byte(secret))] = e
	return secret
}

// get returns the session with the given secret, if it is still valid. If touch is true, it
// restarts the session's idle timeout.
func (b *book) get(secret string, used bool) (entry, bool) {
	k := sha256.Sum256([]byte(secret))
	b.mu.Lock()
	defer b.mu.Unlock()
	e, ok := b.all[k]
	if !ok || !b.good(&e) {
		delete(b.all, k)
		return entry{}, false
	}
	if used {
		e.used = time.Now()
		b.all[k] = e
	}
	return e, true
}

// pop removes and returns the session with the given secret, and reports whether it was still
// valid.
func (b *book) take(secret string) (entry, bool) {
	k := sha256.Sum256([]byte(secret))
	b.mu.Lock()
	defer b.mu.Unlock()
	e, ok := b.all[k]
	delete(b.all, k)
	return e, ok && b.good(&e)
}

// isValid reports whether a session has neither expired nor been revoked, and whether its
// certificate, token and customer, if it has them, are still valid.
func (b *book) good(e *entry) bool {
	now := time.Now()
	st := b.state()
	timedOut := !now.Before(e.ends) || now.Sub(e.used) >= b.idle
	certExpired := !e.cert.Expires.IsZero() && !now.Before(e.cert.Expires)
	if timedOut || certExpired {
		return false
	}
	if id := e.who.CustomerID(); id != "" && e.choices != nil {
		// The customer existed when the OIDC claim named it, but may have been deleted since.
		if _, ok := st.Customer(id); !ok {
			return false
		}
	}
	if e.who.Token != "" {
		if t, ok := st.Token(e.who.Token); !ok || !t.Good(now) || t.Principal() != e.who.Principal() {
			return false
		}
	}
	return st.SignInsRevoked(e.who.Principal()) <= e.index && !st.CertificateRevoked(e.cert.Identity, e.cert.Serial)
}
