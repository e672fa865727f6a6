package auth

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// LookEvery is the interval at which Keys.Run checks the TLS files for changes.
const LookEvery = 5 * time.Second

// RenewalWarning is how long before a certificate's expiry the warnings begin.
const RenewalWarning = 30 * 24 * time.Hour

// Keys holds a node's certificate, private key and CAs, and reloads them when the files change. New
// connections use the new files, and existing connections are closed if they would no longer be
// accepted (see the function Bound). If the files are inconsistent, for example because a
// certificate was replaced before its key, the old ones stay in use.
type Keys struct {
	files   Files
	cluster string
	name    string
	log     *slog.Logger

	current atomic.Pointer[tlsMaterial]
	problem atomic.Pointer[string]
	monitor atomic.Pointer[Monitor]

	// lastDigest is the digest of the files when they were last read. It is unsynchronized, so the
	// method Look must not be called concurrently.
	lastDigest        [32]byte
	lastExpiryWarning time.Time

	mu         sync.Mutex // guards connChecks
	connChecks map[*acceptedConn]func(*tlsMaterial) error
}

// LoadKeys reads the TLS files of the named cluster member. It fails if the certificate belongs to
// a different member or cluster.
func LoadKeys(f Files, cluster, name string, log *slog.Logger) (*Keys, error) {
	k := &Keys{files: f, cluster: cluster, name: name, log: log, connChecks: map[*acceptedConn]func(*tlsMaterial) error{}}
	// Compute the digest before loading, so that a change in between triggers another reload.
	seen, digestErr := k.digestFiles()
	m, err := k.loadAndVerifyName()
	if err = cmp.Or(err, digestErr); err != nil {
		return nil, err
	}
	k.lastDigest = seen
	k.current.Store(m)
	return k, nil
}

func (k *Keys) loadAndVerifyName() (*tlsMaterial, error) {
	m, err := loadMaterial(k.files, k.cluster)
	if err == nil && m.id.Name != k.name {
		err = fmt.Errorf("certificate %q names %s, but this node is %q", k.files.Cert, m.id, k.name)
	}
	return m, err
}

// digestFiles returns a SHA-256 digest of the contents of all configured TLS files.
func (k *Keys) digestFiles() ([32]byte, error) {
	h := sha256.New()
	for _, name := range []string{k.files.CA, k.files.Cert, k.files.Key, k.files.Trust.Members, k.files.Trust.Detectors, k.files.Trust.People} {
		if name == "" {
			continue
		}
		f, err := os.Open(name)
		if err != nil {
			return [32]byte{}, fmt.Errorf("cannot read %q: %w", name, errors.Unwrap(err))
		}
		n, err := io.Copy(h, f)
		if err = errors.Join(err, f.Close()); err != nil {
			return [32]byte{}, fmt.Errorf("cannot read %q: %w", name, err)
		}
		fmt.Fprintf(h, "\n%d octets\n", n)
	}
	return [32]byte(h.Sum(nil)), nil
}

// Look reloads the TLS files if they have changed, and reports whether it has put new files into
// use.
func (k *Keys) Look() bool {
	seen, err := k.digestFiles()
	if err == nil && seen == k.lastDigest {
		return false
	}
	var m *tlsMaterial
	if err == nil {
		k.lastDigest = seen
		m, err = k.loadAndVerifyName()
	}
	if err != nil {
		text := err.Error()
		if old := k.problem.Swap(&text); old == nil || *old != text {
			k.log.Error("the certificate files changed and cannot be used; the node keeps its old certificate",
				"error", err, "good_until", k.Expires().UTC().Format(time.RFC3339))
		}
		return false
	}
	k.current.Store(m)
	k.problem.Store(nil)
	k.Review()
	k.log.Info("certificate files reloaded", "identity", m.id.String(), "good_until", m.cert.Leaf.NotAfter.UTC().Format(time.RFC3339))
	return true
}

// Run checks the TLS files for changes at the interval LookEvery and on each signal from the
// channel reload, until ctx is done. It logs a daily warning while the certificate is close to
// expiry. The function now provides the wall-clock time.
func (k *Keys) Run(ctx context.Context, reload <-chan os.Signal, now func() time.Time) error {
	t := time.NewTicker(LookEvery)
	defer t.Stop()
	for {
		k.Look()
		if left := k.Expires().Sub(now()); left < RenewalWarning && now().Sub(k.lastExpiryWarning) >= 24*time.Hour {
			k.lastExpiryWarning = now()
			k.log.Warn("the node's certificate expires soon; replace its files, and the node reloads them without a restart",
				"file", k.files.Cert, "good_until", k.Expires().UTC().Format(time.RFC3339), "left", left.Round(time.Minute).String())
		}
		select {
		case <-ctx.Done():
			return nil
		case <-reload:
		case <-t.C:
		}
	}
}

// Expires returns the expiry time of the certificate in use.
func (k *Keys) Expires() time.Time { return k.current.Load().cert.Leaf.NotAfter }

// Problem returns the reason why the changed TLS files could not be loaded, or an empty string if
// there is no such problem.
func (k *Keys) Problem() string {
	if p := k.problem.Load(); p != nil {
		return *p
	}
	return ""
}

// Server returns a configuration like that of ServerTLS, which uses the current keys for each
// handshake.
func (k *Keys) Server() *tls.Config { return k.reloadingConfig((*tlsMaterial).serverConfig) }

// ServerWith is like Server, but makes the client certificate optional whenever the function tokens
// returns true, so that callers can authenticate with a bearer token.
func (k *Keys) ServerWith(tokens func() bool) *tls.Config {
	return k.reloadingConfig(func(m *tlsMaterial) *tls.Config {
		if tokens() {
			return m.optionalCertConfig()
		}
		return m.serverConfig()
	})
}

// Gateway returns a configuration like that of GatewayTLS, which uses the current keys for each
// handshake.
func (k *Keys) Gateway() *tls.Config { return k.reloadingConfig((*tlsMaterial).gatewayConfig) }

// Raft returns a configuration like the server configuration of MemberTLS, which uses the current
// keys for each handshake.
func (k *Keys) Raft() *tls.Config { return k.reloadingConfig((*tlsMaterial).raftServerConfig) }

// Client returns the client configuration of MemberTLS with the current keys and a revocation
// check. It does not pick up reloaded keys, so call it for each connection.
func (k *Keys) Client() *tls.Config {
	c := k.current.Load().memberClientConfig()
	c.VerifyPeerCertificate = func(_ [][]byte, chains [][]*x509.Certificate) error { return k.checkRevoked(chains) }
	return c
}

// reloadingConfig returns a server configuration that applies f to the current keys on each
// handshake. It also tracks the connections from a listener created by Bound, so that they can be
// closed when their certificate becomes invalid.
func (k *Keys) reloadingConfig(f func(*tlsMaterial) *tls.Config) *tls.Config {
	c := f(k.current.Load())
	c.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		m := k.current.Load()
		c := f(m)
		if conn, ok := hello.Conn.(*acceptedConn); ok {
			conn.keys.Store(k)
			verify := c.VerifyConnection
			c.VerifyConnection = func(cs tls.ConnectionState) error {
				err := verify(cs)
				if err == nil {
					err = k.trackConnection(conn, cs, m, f)
				}
				if err != nil {
					return &tls.CertificateVerificationError{UnverifiedCertificates: cs.PeerCertificates, Err: err}
				}
				return nil
			}
		}
		return c, nil
	}
	return c
}
