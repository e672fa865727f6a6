package pki

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/config/strict"
)

// IssuedFile is the name of the file in the CA directory that lists the issued certificates, one
// JSON object per line. It contains no secrets.
const IssuedFile = "issued.jsonl"

// Issued is the record of one certificate that a CA has issued.
type Issued struct {
	Who       string    `json:"who"` // ROLE/NAME
	Hosts     []string  `json:"hosts,omitempty"`
	Serial    string    `json:"serial"` // hexadecimal
	At        time.Time `json:"at"`
	Until     time.Time `json:"until"`
	Authority string    `json:"authority"` // see CA.Fingerprint
	Directory string    `json:"directory"` // where the certificate was written
}

// Fingerprint returns the first 8 bytes of the SHA-256 hash of the CA's certificate, in
// hexadecimal. It distinguishes different CAs of the same cluster.
func (ca *CA) Fingerprint() string { return fingerprint(ca.Cert) }

func fingerprint(c *x509.Certificate) string {
	sum := sha256.Sum256(c.Raw)
	return hex.EncodeToString(sum[:8])
}

// Note appends a record of the certificate in b to the list of issued certificates (IssuedFile) in
// the CA directory dir. The argument out is the directory to which the bundle was written.
func (ca *CA) Note(dir, out string, b *Bundle) error {
	c, err := parseCert(b.Cert)
	if err != nil {
		return err
	}
	id, err := auth.FromCertificate(c, ca.Cluster)
	if err != nil {
		return fmt.Errorf("cannot record the issued certificate: %w", err)
	}
	line, err := json.Marshal(Issued{
		Who: id.String(), Hosts: hostsOf(c), Serial: c.SerialNumber.Text(16), At: time.Now().UTC().Truncate(time.Second), Until: c.NotAfter.UTC(), Authority: ca.Fingerprint(), Directory: out,
	})
	if err != nil {
		return fmt.Errorf("cannot record the issued certificate: %w", err)
	}
	f, err := os.OpenFile(filepath.Join(dir, IssuedFile), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("cannot record the issued certificate: %w", err)
	}
	_, err = f.Write(append(line, '\n'))
	return errors.Join(err, f.Close())
}

// ReadIssued returns the records of the certificates that the CA in dir has issued, sorted by
// identity and then by time. Certificates that were issued before the IssuedFile existed are not
// included.
func ReadIssued(dir string) ([]Issued, error) {
	data, err := os.ReadFile(filepath.Join(dir, IssuedFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the list of issued certificates: %w", err)
	}
	var out []Issued
	sc := bufio.NewScanner(bytes.NewReader(data))
	for n := 1; sc.Scan(); n++ {
		var i Issued
		if err := json.Unmarshal(sc.Bytes(), &i); err != nil {
			return nil, fmt.Errorf("cannot read the list of issued certificates: line %d of %q: %w", n, filepath.Join(dir, IssuedFile), err)
		}
		out = append(out, i)
	}
	slices.SortStableFunc(out, func(a, b Issued) int {
		if a.Who != b.Who {
			return bytes.Compare([]byte(a.Who), []byte(b.Who))
		}
		return a.At.Compare(b.At)
	})
	return out, sc.Err()
}

// ReadCertificate reads a certificate from a PEM file, or from a directory with cert.pem.
func ReadCertificate(path string) (*x509.Certificate, error) {
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		path = filepath.Join(path, auth.CertFile)
	}
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	c, err := parseCert(strict.DecodeUnicode(data))
	if err != nil {
		return nil, fmt.Errorf("cannot read %q: %w", path, err)
	}
	return c, nil
}

// Renew issues a new key and certificate with the identity and hosts of the certificate in dir. It
// does not modify dir. If lifetime is 0, it reuses the old certificate's lifetime if this package
// issued it, and otherwise uses LeafLifetime. It rejects a certificate from another CA, because
// peers that trust that CA would not trust the new certificate.
func (ca *CA) Renew(dir string, lifetime time.Duration) (*Bundle, error) {
	old, err := ReadCertificate(filepath.Join(dir, auth.CertFile))
	if err != nil {
		return nil, fmt.Errorf("cannot renew: %w", err)
	}
	if err := old.CheckSignatureFrom(ca.Cert); err != nil {
		return nil, fmt.Errorf("cannot renew the certificate in %q: another CA issued it, not %s of cluster %s", dir,
			ca.Fingerprint(), ca.Cluster)
	}
	id, err := auth.FromCertificate(old, ca.Cluster)
	if err != nil {
		return nil, fmt.Errorf("cannot renew the certificate in %q: %w", dir, err)
	}
	if lifetime == 0 {
		lifetime = LeafLifetime
		if own := old.NotAfter.Sub(old.NotBefore) - clockSkew; own > 0 && old.Subject.CommonName == id.String() {
			// The common name shows that IssueFor created the old certificate.
			lifetime = own
		}
	}
	b, err := ca.IssueFor(lifetime, id.Role, id.Name, hostsOf(old)...)
	if err != nil {
		return nil, err
	}
	if trusted, err := os.ReadFile(filepath.Join(dir, auth.CAFile)); err == nil {
		// Keep the existing CA file, which may contain further CAs.
		b.CA = trusted
	}
	return b, nil
}

func parseCert(data []byte) (*x509.Certificate, error) {
	block, _ := pem.Decode(data)
	if block == nil || block.Type != "CERTIFICATE" {
		return nil, errors.New("no certificate in PEM form")
	}
	return x509.ParseCertificate(block.Bytes)
}

func hostsOf(c *x509.Certificate) []string {
	out := slices.Clone(c.DNSNames)
	for _, ip := range c.IPAddresses {
		if a, ok := netip.AddrFromSlice(ip); ok {
			out = append(out, a.Unmap().String())
		}
	}
	return out
}
