// Package pki issues the certificates that carry tidegate identities. A CA belongs to one cluster
// and issues a Bundle for each member, user or detector. The package defines the certificate format
// and the layout of the directories that store certificates. Revocations are stored in the
// cluster's raft log instead.
//
// Operators who have their own CA can issue certificates with the same identity URI, and do not
// need this package. Its callers are the tidegate command, the setup of new nodes, a single node at
// its first start, and the lab.
package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"github.com/tidegate/tidegate/api/auth"
)

// These are the lifetime of a CA and the default lifetime of the certificates that it issues.
const (
	CALifetime   = 10 * 365 * 24 * time.Hour
	LeafLifetime = 2 * 365 * 24 * time.Hour
)

// clockSkew is how far certificates are backdated, so that a machine whose clock is behind accepts
// them.
const clockSkew = time.Hour

// CA is the certificate authority of one cluster, including its private key.
type CA struct {
	Cluster string
	Cert    *x509.Certificate
	key     *ecdsa.PrivateKey
}

// Bundle holds the certificate and private key of one identity, and the CA's certificate, in PEM
// format.
type Bundle struct {
	CA, Cert, Key []byte
}

// NewCA creates a self-signed ECDSA P-256 CA for the cluster. The CA cannot issue intermediate CAs.
func NewCA(cluster string) (*CA, error) {
	if err := auth.CheckName(cluster); err != nil {
		return nil, fmt.Errorf("cannot create a CA for cluster %q: %w", cluster, err)
	}
	key, serial, err := newKeyAndSerial()
	if err != nil {
		return nil, err
	}
	now := time.Now()
	tmpl := &x509.Certificate{
		SerialNumber:          serial,
		Subject:               pkix.Name{CommonName: "tidegate " + cluster, Organization: []string{"tidegate"}},
		NotBefore:             now.Add(-clockSkew),
		NotAfter:              now.Add(CALifetime),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, &key.PublicKey, key)
	if err != nil {
		return nil, fmt.Errorf("cannot create the CA's certificate: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("cannot parse the CA's certificate: %w", err)
	}
	return &CA{Cluster: cluster, Cert: cert, key: key}, nil
}

// Issue creates a key and a certificate for role/name that is valid for LeafLifetime. The argument
// hosts lists the IP addresses and DNS names at which a member is reached. A member needs at least
// one host, and other roles must have none.
func (ca *CA) Issue(role auth.Role, name string, hosts ...string) (*Bundle, error) {
	return ca.IssueFor(LeafLifetime, role, name, hosts...)
}

// IssueFor is like Issue, but with the given lifetime. The certificate expires no later than the
// CA.
func (ca *CA) IssueFor(lifetime time.Duration, role auth.Role, name string, hosts ...string) (*Bundle, error) {
	if lifetime < time.Second {
		return nil, fmt.Errorf("cannot issue a certificate with lifetime %s: write a positive duration, e.g. 90d", lifetime)
	}
	id, err := auth.ParseIdentity(string(role) + "/" + name)
	if err != nil {
		return nil, fmt.Errorf("cannot issue a certificate: %w", err)
	}
	if (role == auth.Member) != (len(hosts) > 0) {
		return nil, fmt.Errorf("cannot issue a certificate for %s: "+
			"a member certificate needs the addresses at which the node is reached, and other roles must have none", id)
	}
	key, serial, err := newKeyAndSerial()
	if err != nil {
		return nil, err
	}
	now := time.Now()
	tmpl := &x509.Certificate{
		SerialNumber:          serial,
		Subject:               pkix.Name{CommonName: id.String(), Organization: []string{"tidegate"}},
		NotBefore:             now.Add(-clockSkew),
		NotAfter:              earlierTime(now.Add(lifetime), ca.Cert.NotAfter),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
		URIs:                  []*url.URL{id.URI(ca.Cluster)},
	}
	if role == auth.Member {
		tmpl.ExtKeyUsage = append(tmpl.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	for _, h := range hosts {
		if err := addHost(tmpl, h); err != nil {
			return nil, fmt.Errorf("cannot issue a certificate for %s: %w", id, err)
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, ca.Cert, &key.PublicKey, ca.key)
	if err != nil {
		return nil, fmt.Errorf("cannot create the certificate of %s: %w", id, err)
	}
	keyPEM, err := encodeKey(key)
	if err != nil {
		return nil, err
	}
	return &Bundle{CA: encodeCert(ca.Cert.Raw), Cert: encodeCert(der), Key: keyPEM}, nil
}

// addHost adds h to the subject alternative names of tmpl, as an IP address or a DNS name.
func addHost(tmpl *x509.Certificate, h string) error {
	if a, err := netip.ParseAddr(h); err == nil {
		if a.Zone() != "" || a.IsUnspecified() {
			return fmt.Errorf("cannot use address %q: it is unspecified or has a zone", h)
		}
		tmpl.IPAddresses = append(tmpl.IPAddresses, a.Unmap().AsSlice())
		return nil
	}
	if h == "" || len(h) > 253 || strings.ContainsAny(h, ":/*@ \t\n") {
		return fmt.Errorf("%q is neither an address nor a DNS name (no port)", h)
	}
	tmpl.DNSNames = append(tmpl.DNSNames, h)
	return nil
}

// PEM returns the CA's certificate and private key in PEM format.
func (ca *CA) PEM() (cert, key []byte, err error) {
	key, err = encodeKey(ca.key)
	return encodeCert(ca.Cert.Raw), key, err
}

// ParseCA parses a CA from its PEM-encoded certificate and private key. It takes the cluster name
// from the subject, which must have the format that NewCA writes.
func ParseCA(certPEM, keyPEM []byte) (*CA, error) {
	block, _ := pem.Decode(certPEM)
	if block == nil || block.Type != "CERTIFICATE" {
		return nil, errors.New("cannot read the CA: no certificate in PEM form")
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("cannot parse the CA's certificate: %w", err)
	}
	block, _ = pem.Decode(keyPEM)
	if block == nil {
		return nil, errors.New("cannot read the CA: no key in PEM form")
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("cannot parse the CA's key: %w", err)
	}
	key, ok := parsed.(*ecdsa.PrivateKey)
	if !ok || !key.PublicKey.Equal(cert.PublicKey) {
		return nil, errors.New("cannot use the CA: the key does not belong to the certificate")
	}
	cluster, ok := strings.CutPrefix(cert.Subject.CommonName, "tidegate ")
	if !ok || !cert.IsCA || auth.CheckName(cluster) != nil {
		return nil, fmt.Errorf("cannot use the CA: certificate of %q was not created by tidegate pki", cert.Subject.CommonName)
	}
	return &CA{Cluster: cluster, Cert: cert, key: key}, nil
}

func newKeyAndSerial() (*ecdsa.PrivateKey, *big.Int, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, fmt.Errorf("cannot generate a key: %w", err)
	}
	// A 127-bit serial number is positive and fits in the 20 octets that RFC 5280 section 4.1.2.2
	// allows.
	n, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, nil, fmt.Errorf("cannot generate a serial number: %w", err)
	}
	return key, n.Add(n, big.NewInt(1)), nil
}

func encodeCert(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

func encodeKey(key *ecdsa.PrivateKey) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("cannot encode key: %w", err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

func earlierTime(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}
