package auth

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"

	"github.com/tidegate/tidegate/internal/config/strict"
)

// tlsMaterial is a snapshot of a node's certificate, private key and CA pools.
type tlsMaterial struct {
	cluster                    string
	cert                       tls.Certificate
	id                         Identity
	members, detectors, people *x509.CertPool
	all                        *x509.CertPool
	// separateCAs is true if a dedicated CA is configured for members, detectors or people.
	separateCAs bool
}

// loadMaterial reads the TLS files of a member of the cluster, including the CAs for each kind of
// caller.
func loadMaterial(f Files, cluster string) (*tlsMaterial, error) {
	if f.Trust.Members != "" {
		f.CA = f.Trust.Members // Nodes verify each other against this CA.
	}
	cert, members, err := loadMemberFiles(f, cluster)
	if err != nil {
		return nil, err
	}
	id, _, err := certificateIdentity(cert.Leaf)
	if err != nil {
		return nil, err
	}
	m := &tlsMaterial{cluster: cluster, cert: cert, id: id, members: members, separateCAs: f.Trust != Trust{}, all: x509.NewCertPool()}
	if err := addCAFile(m.all, f.CA); err != nil {
		return nil, err
	}
	for _, k := range []struct {
		path string
		pool **x509.CertPool
	}{{f.Trust.Detectors, &m.detectors}, {f.Trust.People, &m.people}} {
		if k.path == "" {
			k.path = f.CA
		}
		*k.pool = x509.NewCertPool()
		if err := addCAFile(*k.pool, k.path); err != nil {
			return nil, err
		}
		if err := addCAFile(m.all, k.path); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// loadCAPool returns a pool with the CA certificates in the PEM file at path.
func loadCAPool(path string) (*x509.CertPool, error) {
	pool := x509.NewCertPool()
	return pool, addCAFile(pool, path)
}

func addCAFile(pool *x509.CertPool, path string) error {
	pem, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("cannot read CA: %w", err)
	}
	if !pool.AppendCertsFromPEM(strict.DecodeUnicode(pem)) {
		return fmt.Errorf("cannot read CA %q: no certificate in PEM form", path)
	}
	return nil
}

// caPoolFor returns the CAs that may issue certificates for role r.
func (m *tlsMaterial) caPoolFor(r Role) *x509.CertPool {
	switch r {
	case Member:
		return m.members
	case Detector:
		return m.detectors
	default:
		return m.people
	}
}

func (m *tlsMaterial) serverConfig() *tls.Config {
	return &tls.Config{
		MinVersion:       tls.VersionTLS13,
		Certificates:     []tls.Certificate{m.cert},
		ClientAuth:       tls.RequireAndVerifyClientCert,
		ClientCAs:        m.all,
		VerifyConnection: m.verifyRoleCA,
		// A resumed session would stay valid after its certificate or CA is no longer trusted.
		SessionTicketsDisabled: true,
	}
}

// optionalCertConfig is like serverConfig, but also accepts clients without a certificate, which
// may present a token instead.
func (m *tlsMaterial) optionalCertConfig() *tls.Config {
	c := m.serverConfig()
	c.ClientAuth = tls.VerifyClientCertIfGiven
	return c
}

func (m *tlsMaterial) gatewayConfig() *tls.Config {
	c := m.serverConfig()
	c.ClientAuth = tls.VerifyClientCertIfGiven
	c.NextProtos = []string{"h2", "http/1.1"}
	return c
}

func (m *tlsMaterial) raftServerConfig() *tls.Config {
	c := m.serverConfig()
	c.ClientCAs = m.members
	c.VerifyConnection = verifyMember(m.cluster, "")
	return c
}

func (m *tlsMaterial) memberClientConfig() *tls.Config {
	return clientConfig(m.cert, m.members, m.cluster)
}

// verifyRoleCA rejects a client certificate whose CA may not issue certificates for its role. It
// runs in addition to the standard chain verification. A certificate without a valid identity
// passes here, because it is rejected later when its calls are authenticated.
func (m *tlsMaterial) verifyRoleCA(cs tls.ConnectionState) error {
	if !m.separateCAs || len(cs.VerifiedChains) == 0 {
		return nil
	}
	id, err := FromCertificate(cs.VerifiedChains[0][0], m.cluster)
	if err != nil {
		return nil
	}
	opts := x509.VerifyOptions{Roots: m.caPoolFor(id.Role), Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	for _, c := range cs.PeerCertificates[1:] {
		opts.Intermediates.AddCert(c)
	}
	if _, err := cs.PeerCertificates[0].Verify(opts); err != nil {
		return fmt.Errorf("cannot accept %s: its CA may not issue certificates of role %s: %w", id, id.Role, err)
	}
	return nil
}
