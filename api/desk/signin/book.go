package signin

import (
	"crypto/rand"
	"crypto/sha256"
	"sync"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy"
)

// entry is somebody who was authenticated.
type entry struct {
	who     auth.Identity
	choices []auth.Identity  // that it may take; of an account at the provider only
	cert    auth.Certificate // that requested the sign-in URL; zero: none

	index policy.Index // of the state when it was proven: what is revoked later ends it
	ends  time.Time    // at the latest
	used  time.Time
}

// book keeps entries, each by a secret of which it knows only the hash. It is safe for concurrent use.
type book struct {
	state      func() *policy.State
	most       int
	idle, life time.Duration

	mu  sync.Mutex // guards all
	all map[[32]byte]entry
}

func newBook(state func() *policy.State, most int, idle, life time.Duration) *book {
	return &book{state: state, most: most, idle: idle, life: life, all: make(map[[32]byte]entry)}
}

// put adds e and returns its secret, which has 130 random bits. Where e has an end or an index already they stay. If there are too
// many, the one that was not used for longest gives way; of an identity with maxOfOne it is one of its own.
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

// get returns the entry of a secret, if it still counts; used: it counts for longer by that.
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

// take returns the entry of a secret, if it still counts, and removes it.
func (b *book) take(secret string) (entry, bool) {
	k := sha256.Sum256([]byte(secret))
	b.mu.Lock()
	defer b.mu.Unlock()
	e, ok := b.all[k]
	delete(b.all, k)
	return e, ok && b.good(&e)
}

// good reports whether an entry still counts.
func (b *book) good(e *entry) bool {
	now := time.Now()
	st := b.state()
	timedOut := !now.Before(e.ends) || now.Sub(e.used) >= b.idle
	certExpired := !e.cert.Expires.IsZero() && !now.Before(e.cert.Expires)
	if timedOut || certExpired {
		return false
	}
	if id := e.who.CustomerID(); id != "" && e.choices != nil { // the claim named a customer that existed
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
