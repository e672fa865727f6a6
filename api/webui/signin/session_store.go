package signin

import (
	"crypto/rand"
	"crypto/sha256"
	"sync"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// session holds an authenticated identity, for a browser's sign-in or for an unused sign-in link.
type session struct {
	identity auth.Identity
	// choices lists the identities that an OIDC account may use. It is nil for other sessions.
	choices []auth.Identity
	// cert is the client certificate with which the sign-in link was requested, if any.
	cert auth.Certificate

	// index is the raft log index at the time of authentication. A revocation at a later index ends
	// the session.
	index    record.Index
	expires  time.Time // expiry time, regardless of use
	lastUsed time.Time
}

// sessionStore holds sessions in memory, keyed by the SHA-256 of their secrets. It is safe for
// concurrent use.
type sessionStore struct {
	state                 func() *policy.State
	maxSessions           int
	idleTimeout, lifetime time.Duration

	mu       sync.Mutex // guards sessions
	sessions map[[32]byte]session
}

func newSessionStore(state func() *policy.State, maxSessions int, idleTimeout, lifetime time.Duration) *sessionStore {
	return &sessionStore{state: state, maxSessions: maxSessions, idleTimeout: idleTimeout, lifetime: lifetime, sessions: make(map[[32]byte]session)}
}

// add stores a session and returns its new secret, which has 130 random bits. It sets the session's
// expiry time and log index only if they are zero. If the identity already has maxPerIdentity
// sessions, add evicts the least recently used of those. Otherwise, if the store is full, it evicts
// the least recently used of all.
func (b *sessionStore) add(e session) (secret string) {
	e.lastUsed = time.Now()
	if e.expires.IsZero() {
		e.expires = e.lastUsed.Add(b.lifetime)
	}
	if e.index == 0 {
		e.index = b.state().Index()
	}
	secret = rand.Text()
	b.mu.Lock()
	defer b.mu.Unlock()
	var ofIdentity int
	var oldest, oldestOfIdentity [32]byte
	for k, other := range b.sessions {
		if !b.isValid(&other) {
			delete(b.sessions, k)
			continue
		}
		if first, ok := b.sessions[oldest]; !ok || other.lastUsed.Before(first.lastUsed) {
			oldest = k
		}
		if other.identity == e.identity {
			ofIdentity++
			if first, ok := b.sessions[oldestOfIdentity]; !ok || other.lastUsed.Before(first.lastUsed) {
				oldestOfIdentity = k
			}
		}
	}
	switch {
	case ofIdentity >= maxPerIdentity:
		delete(b.sessions, oldestOfIdentity)
	case len(b.sessions) >= b.maxSessions:
		delete(b.sessions, oldest)
	}
	b.sessions[sha256.Sum256([]byte(secret))] = e
	return secret
}

// get returns the session with the given secret, if it is still valid. If touch is true, it
// restarts the session's idle timeout.
func (b *sessionStore) get(secret string, touch bool) (session, bool) {
	k := sha256.Sum256([]byte(secret))
	b.mu.Lock()
	defer b.mu.Unlock()
	e, ok := b.sessions[k]
	if !ok || !b.isValid(&e) {
		delete(b.sessions, k)
		return session{}, false
	}
	if touch {
		e.lastUsed = time.Now()
		b.sessions[k] = e
	}
	return e, true
}

// pop removes and returns the session with the given secret, and reports whether it was still
// valid.
func (b *sessionStore) pop(secret string) (session, bool) {
	k := sha256.Sum256([]byte(secret))
	b.mu.Lock()
	defer b.mu.Unlock()
	e, ok := b.sessions[k]
	delete(b.sessions, k)
	return e, ok && b.isValid(&e)
}

// isValid reports whether a session may still be used. The session must not have expired or been
// revoked, and its certificate, token and customer, if it has them, must still be valid.
func (b *sessionStore) isValid(e *session) bool {
	now := time.Now()
	st := b.state()
	timedOut := !now.Before(e.expires) || now.Sub(e.lastUsed) >= b.idleTimeout
	certExpired := !e.cert.Expires.IsZero() && !now.Before(e.cert.Expires)
	if timedOut || certExpired {
		return false
	}
	if id := e.identity.CustomerID(); id != "" && e.choices != nil {
		// The customer existed when the OIDC claim named it, but may have been deleted since.
		if _, ok := st.Customer(id); !ok {
			return false
		}
	}
	if e.identity.Token != "" {
		if t, ok := st.Token(e.identity.Token); !ok || !t.Good(now) || t.Principal() != e.identity.Principal() {
			return false
		}
	}
	return st.SignInsRevoked(e.identity.Principal()) <= e.index && !st.CertificateRevoked(e.cert.Identity, e.cert.Serial)
}
