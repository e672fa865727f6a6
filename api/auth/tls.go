package auth

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/tidegate/tidegate/internal/config/strict"
)

// These are the file names in a TLS directory.
const (
	CAFile   = "ca.pem"
	CertFile = "cert.pem"
	KeyFile  = "key.pem"
)

// Files holds the paths of the PEM files of one identity.
type Files struct {
	CA, Cert, Key string
	Trust         Trust
}

// Trust holds the path of the CA file for each kind of caller. An empty path defaults to Files.CA.
// Separate CAs limit the damage from a stolen CA key: a detector CA, for example, cannot issue
// valid certificates for people or members. The tags declare the keys in a node's config file.
type Trust struct {
	Members   string `yaml:"members" parse:"path"`
	Detectors string `yaml:"detectors" parse:"path"`
	People    string `yaml:"people" parse:"path"`
}

// FilesIn returns the paths of ca.pem, cert.pem and key.pem in dir.
func FilesIn(dir string) Files {
	return Files{CA: filepath.Join(dir, CAFile), Cert: filepath.Join(dir, CertFile), Key: filepath.Join(dir, KeyFile)}
}

// Load reads the files. It returns the certificate with its parsed leaf, the CA pool, and the
// identity and cluster name in the certificate.
func (f Files) Load() (tls.Certificate, *x509.CertPool, Identity, string, error) {
	fail := func(err error) (tls.Certificate, *x509.CertPool, Identity, string, error) {
		return tls.Certificate{}, nil, Identity{}, "", err
	}
	cert, err := strict.LoadKeyPair(f.Cert, f.Key)
	if err != nil {
		return fail(fmt.Errorf("cannot load certificate %q with key %q: %w", f.Cert, f.Key, err))
	}
	if cert.Leaf == nil {
		if cert.Leaf, err = x509.ParseCertificate(cert.Certificate[0]); err != nil {
			return fail(fmt.Errorf("cannot parse certificate %q: %w", f.Cert, err))
		}
	}
	pem, err := os.ReadFile(f.CA)
	if err != nil {
		return fail(fmt.Errorf("cannot read CA: %w", err))
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(strict.DecodeUnicode(pem)) {
		return fail(fmt.Errorf("cannot read CA %q: no certificate in PEM form", f.CA))
	}
	id, cluster, err := certificateIdentity(cert.Leaf)
	if err != nil {
		return fail(fmt.Errorf("%q: %w", f.Cert, err))
	}
	return cert, pool, id, cluster, nil
}

// Identity reads the files and returns the identity and cluster name in the certificate.
func (f Files) Identity() (Identity, string, error) {
	_, _, id, cluster, err := f.Load()
	return id, cluster, err
}

// errNotMember is the error for a certificate whose role is not member, where a member's
// certificate is required.
var errNotMember = errors.New("the certificate does not have the role member")

// ServerTLS returns the TLS 1.3 configuration of a node's API listener. The node's certificate must
// name a member of the cluster. Clients must present a certificate from the CA for their role. The
// interceptors, not the handshake, validate the client's identity, so that a client with a wrong
// identity receives a readable error.
func ServerTLS(f Files, cluster string) (*tls.Config, error) {
	m, err := loadMaterial(f, cluster)
	if err != nil {
		return nil, err
	}
	return m.serverConfig(), nil
}

// ClientTLS returns the TLS 1.3 configuration of an API client of any role. It requires the server
// to present a member certificate of the client's own cluster. ClientTLS also returns the identity
// and cluster name in the client's certificate.
func ClientTLS(f Files) (*tls.Config, Identity, string, error) {
	cert, pool, id, cluster, err := f.Load()
	if err != nil {
		return nil, Identity{}, "", err
	}
	return clientConfig(cert, pool, cluster), id, cluster, nil
}

// MemberTLS returns the server and client configurations for connections between nodes. Each end
// fails the handshake unless the other presents a member certificate of the cluster. The client
// configuration has no server name, because tls.Dial and gRPC derive it from the address. See also
// ForMember.
func MemberTLS(f Files, cluster string) (server, client *tls.Config, err error) {
	m, err := loadMaterial(f, cluster)
	if err != nil {
		return nil, nil, err
	}
	return m.raftServerConfig(), m.memberClientConfig(), nil
}

// ForMember returns a copy of a client configuration that accepts only the named member, so that a
// node that has taken over another node's address is not mistaken for that node.
func ForMember(client *tls.Config, cluster, name string) *tls.Config {
	c := client.Clone()
	c.VerifyConnection = verifyMember(cluster, name)
	return c
}

func clientConfig(cert tls.Certificate, pool *x509.CertPool, cluster string) *tls.Config {
	return &tls.Config{
		MinVersion:       tls.VersionTLS13,
		Certificates:     []tls.Certificate{cert},
		RootCAs:          pool,
		VerifyConnection: verifyMember(cluster, ""),
	}
}

// loadMemberFiles loads the certificate and the CA pool, and verifies that the certificate names a
// member of the given cluster.
func loadMemberFiles(f Files, cluster string) (tls.Certificate, *x509.CertPool, error) {
	cert, pool, id, in, err := f.Load()
	if err != nil {
		return tls.Certificate{}, nil, err
	}
	fix := fmt.Sprintf("a node of cluster %q (the name in the config file, "+
		"or %q without a cluster section) needs a certificate for member/NAME: create one with tidegate pki issue",
		cluster, "tidegate")
	if in != cluster && id.Role != Member {
		return tls.Certificate{}, nil, fmt.Errorf("cannot use certificate %q of %q in cluster %q: %w, and it belongs to another cluster; %s", f.Cert, id, in, errNotMember, fix)
	}
	if in != cluster {
		return tls.Certificate{}, nil, fmt.Errorf("cannot use certificate %q of %q: it belongs to cluster %q; %s", f.Cert, id, in, fix)
	}
	if id.Role != Member {
		return tls.Certificate{}, nil, fmt.Errorf("cannot use certificate %q of %q: %w; %s", f.Cert, id, errNotMember, fix)
	}
	return cert, pool, nil
}

// verifyMember returns a VerifyConnection callback that rejects a peer unless it is a member of the
// cluster. If name is not empty, the peer must be that member. The callback runs in addition to the
// standard verification of the chain and host name.
func verifyMember(cluster, name string) func(tls.ConnectionState) error {
	return func(cs tls.ConnectionState) error {
		if len(cs.VerifiedChains) == 0 {
			return fmt.Errorf("cannot accept peer: %w: its certificate was not verified", ErrIdentity)
		}
		id, err := FromCertificate(cs.VerifiedChains[0][0], cluster)
		if err != nil {
			return fmt.Errorf("cannot accept peer: %w", err)
		}
		if id.Role != Member {
			return fmt.Errorf("cannot accept peer %q: %w", id, errNotMember)
		}
		if name != "" && id.Name != name {
			return fmt.Errorf("cannot accept peer %q: expected member %q", id, name)
		}
		return nil
	}
}

// GatewayTLS is like ServerTLS, but for the REST gateway, where the client certificate is optional.
// A webhook source may authenticate with a secret instead, and a client without credentials
// receives a readable error. A certificate that is presented is still verified.
func GatewayTLS(f Files, cluster string) (*tls.Config, error) {
	m, err := loadMaterial(f, cluster)
	if err != nil {
		return nil, err
	}
	return m.gatewayConfig(), nil
}
