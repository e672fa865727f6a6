package pki

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/config/strict"
)

// Holder describes an identity that needs a certificate, and the directory in which to store it.
type Holder struct {
	Dir   string // see (*Bundle).Write
	Role  auth.Role
	Name  string
	Hosts []string // see (*CA).Issue
}

// Provide creates the cluster's CA in dir if it is missing, and issues a certificate to each holder
// that has none. It replaces an existing certificate only if that expires soon or lacks one of the
// holder's hosts, for example after a node's address has changed. It never replaces a certificate
// of a different identity.
func Provide(dir, cluster string, holders ...Holder) error {
	ca, err := ReadCA(dir)
	if errors.Is(err, fs.ErrNotExist) {
		if ca, err = NewCA(cluster); err == nil {
			err = ca.Write(dir, false)
		}
	}
	if err != nil {
		return err
	}
	if ca.Cluster != cluster {
		return fmt.Errorf("cannot issue certificates for cluster %q: the CA in %q belongs to cluster %q", cluster, dir, ca.Cluster)
	}
	for _, h := range holders {
		if ca.shouldKeepCertificate(h) {
			continue
		}
		b, err := ca.Issue(h.Role, h.Name, h.Hosts...)
		if err == nil {
			// Overwrite the old certificate, or any files left by an interrupted start.
			err = b.Write(h.Dir, true)
		}
		if err == nil {
			err = ca.Note(dir, h.Dir, b)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// HasEquivalent reports whether dir holds a valid certificate of this CA, with its key, for the same
// identity and hosts as the one in b. If sameLifetime is true, their lifetimes must be equal too.
func (ca *CA) HasEquivalent(dir string, b *Bundle, sameLifetime bool) bool {
	wanted, err := parseCert(b.Cert)
	if err != nil {
		return false
	}
	pair, _, _, _, err := auth.FilesIn(dir).Load()
	if err != nil || pair.Leaf.CheckSignatureFrom(ca.Cert) != nil || time.Now().After(pair.Leaf.NotAfter) {
		return false
	}
	lifetime := func(c *x509.Certificate) time.Duration { return c.NotAfter.Sub(c.NotBefore).Round(time.Minute) }
	hosts := func(c *x509.Certificate) []string { return slices.Sorted(slices.Values(hostsOf(c))) }
	old := pair.Leaf
	return old.Subject.CommonName == wanted.Subject.CommonName && slices.Equal(hosts(old), hosts(wanted)) &&
		(!sameLifetime || lifetime(old) == lifetime(wanted))
}

// shouldKeepCertificate reports whether the holder's directory has a certificate that Provide must
// not replace. That includes a certificate that is unreadable or belongs to a different identity.
func (ca *CA) shouldKeepCertificate(h Holder) bool {
	data, err := os.ReadFile(filepath.Join(h.Dir, auth.CertFile))
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	c, err := parseCert(strict.DecodeUnicode(data))
	if err != nil {
		return true
	}
	if id, err := auth.FromCertificate(c, ca.Cluster); err != nil || id != (auth.Identity{Role: h.Role, Name: h.Name}) {
		return true
	}
	for _, host := range h.Hosts {
		if c.VerifyHostname(host) != nil {
			return false
		}
	}
	return time.Until(c.NotAfter) > auth.RenewalWarning
}
