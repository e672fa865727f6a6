package pki_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
)

func newCA(t *testing.T) *pki.CA {
	t.Helper()
	ca, err := pki.NewCA("lab")
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

func parseCertificate(t *testing.T, data []byte) *x509.Certificate {
	t.Helper()
	block, rest := pem.Decode(data)
	if block == nil || len(rest) > 0 {
		t.Fatalf("got %q, want exactly one PEM block", data)
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	return cert
}

// TestIssueCreatesValidCertificateForEachRole checks that an issued certificate has the requested
// identity and a P-256 key, and is valid for a client. Only a member's certificate is also valid
// for a server, at each of its hosts.
func TestIssueCreatesValidCertificateForEachRole(t *testing.T) {
	ca := newCA(t)
	pool := x509.NewCertPool()
	pool.AddCert(ca.Cert)
	for _, role := range auth.AllRoles() {
		t.Run(string(role), func(t *testing.T) {
			var hosts []string
			if role == auth.Member {
				hosts = []string{"127.0.0.1", "n1.example", "2001:db8::1"}
			}
			name := "x"
			if role == auth.Customer {
				name = "uni-a/x"
			}
			b, err := ca.Issue(role, name, hosts...)
			if err != nil {
				t.Fatal(err)
			}
			cert := parseCertificate(t, b.Cert)
			id, err := auth.FromCertificate(cert, "lab")
			if err != nil || id != (auth.Identity{Role: role, Name: name}) {
				t.Errorf("FromCertificate() = %v, %v; want %s/%s", id, err, role, name)
			}
			if key, ok := cert.PublicKey.(*ecdsa.PublicKey); !ok || key.Curve != elliptic.P256() {
				t.Errorf("got a public key of type %T, want ECDSA with P-256", cert.PublicKey)
			}
			verify := func(usage x509.ExtKeyUsage, name string) error {
				_, err := cert.Verify(x509.VerifyOptions{Roots: pool, DNSName: name, KeyUsages: []x509.ExtKeyUsage{usage}})
				return err
			}
			if err := verify(x509.ExtKeyUsageClientAuth, ""); err != nil {
				t.Errorf("verifying as a client certificate: %v, want no error", err)
			}
			// Only a member may act as a server, so that a stolen detector certificate cannot
			// impersonate a node.
			if err := verify(x509.ExtKeyUsageServerAuth, ""); (err == nil) != (role == auth.Member) {
				t.Errorf("verifying as a server certificate: error %v, want valid: %t", err, role == auth.Member)
			}
			for _, h := range hosts {
				if err := verify(x509.ExtKeyUsageServerAuth, h); err != nil {
					t.Errorf("verifying for host %s: %v, want no error", h, err)
				}
			}
			if cert.IsCA || cert.NotAfter.After(ca.Cert.NotAfter) || cert.NotBefore.After(time.Now()) {
				t.Errorf("IsCA = %v, valid from %v to %v; want a leaf that is valid now and expires by %v", cert.IsCA, cert.NotBefore, cert.NotAfter, ca.Cert.NotAfter)
			}
		})
	}
}

// TestIssueRejectsInvalidArguments checks that Issue rejects an invalid role, name or host list,
// and that NewCA rejects an invalid cluster name.
func TestIssueRejectsInvalidArguments(t *testing.T) {
	ca := newCA(t)
	for _, row := range []struct {
		name  string
		role  auth.Role
		who   string
		hosts []string
	}{
		{"unknown role", "god", "x", nil},
		{"empty name", auth.Operator, "", nil},
		{"name with a slash", auth.Operator, "a/b", nil},
		{"member without hosts", auth.Member, "n1", nil},
		{"operator with hosts", auth.Operator, "x", []string{"127.0.0.1"}},
		{"host with a port", auth.Member, "n1", []string{"127.0.0.1:7400"}},
		{"empty host", auth.Member, "n1", []string{""}},
		{"every address", auth.Member, "n1", []string{"0.0.0.0"}},
		{"wildcard", auth.Member, "n1", []string{"*.example"}},
		{"URL", auth.Member, "n1", []string{"https://n1.example"}},
		{"zone", auth.Member, "n1", []string{"fe80::1%eth0"}},
	} {
		t.Run(row.name, func(t *testing.T) {
			if b, err := ca.Issue(row.role, row.who, row.hosts...); err == nil {
				t.Errorf("Issue() = %s, want an error", b.Cert)
			}
		})
	}
	if _, err := pki.NewCA("a b"); err == nil {
		t.Error("NewCA(\"a b\") succeeded, want an error")
	}
}

// TestWriteSetsModesAndProtectsExistingFiles checks that Write makes only the key private, and that
// it changes nothing in a directory with existing files unless it is told to overwrite them.
func TestWriteSetsModesAndProtectsExistingFiles(t *testing.T) {
	ca := newCA(t)
	dir := filepath.Join(t.TempDir(), "tls")
	b, err := ca.Issue(auth.Operator, "alice")
	if err != nil {
		t.Fatal(err)
	}
	if err := b.Write(dir, false); err != nil {
		t.Fatal(err)
	}
	modes := func() map[string]string {
		t.Helper()
		out := make(map[string]string)
		entries, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			info, err := e.Info()
			if err != nil {
				t.Fatal(err)
			}
			out[e.Name()] = info.Mode().String()
		}
		return out
	}
	want := map[string]string{"ca.pem": "-rw-r--r--", "cert.pem": "-rw-r--r--", "key.pem": "-rw-------"}
	if diff := cmp.Diff(want, modes()); diff != "" {
		t.Errorf("file names and modes (-want +got):\n%s", diff)
	}
	other, err := ca.Issue(auth.Operator, "bob")
	if err != nil {
		t.Fatal(err)
	}
	// Write must write nothing if any of the files exists.
	for _, name := range []string{"key.pem", "cert.pem"} {
		if err := os.Remove(filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
		before := modes()
		if err := other.Write(dir, false); !errors.Is(err, pki.ErrExists) {
			t.Errorf("Write after removing %s: error %v, want ErrExists", name, err)
		}
		if diff := cmp.Diff(before, modes()); diff != "" {
			t.Errorf("Write after removing %s changed the directory (-before +after):\n%s", name, diff)
		}
	}
	if err := other.Write(dir, true); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, modes()); diff != "" {
		t.Errorf("file names and modes after overwriting (-want +got):\n%s", diff)
	}
	if id, _, err := auth.FilesIn(dir).Identity(); err != nil || id.Name != "bob" {
		t.Errorf("after overwriting: Identity() = %v, %v; want the name bob", id, err)
	}
}

// TestCASurvivesWriteAndRead checks that a CA that was written and read back issues certificates
// that the original CA verifies, and that a mismatched key or an invalid certificate is rejected.
func TestCASurvivesWriteAndRead(t *testing.T) {
	ca := newCA(t)
	dir := t.TempDir()
	if err := ca.Write(dir, false); err != nil {
		t.Fatal(err)
	}
	again, err := pki.ReadCA(dir)
	if err != nil || again.Cluster != "lab" {
		t.Fatalf("ReadCA() = %v, %v; want the CA of cluster \"lab\"", again, err)
	}
	b, err := again.Issue(auth.Viewer, "v")
	if err != nil {
		t.Fatal(err)
	}
	if err := parseCertificate(t, b.Cert).CheckSignatureFrom(ca.Cert); err != nil {
		t.Error(err)
	}
	if info, err := os.Stat(filepath.Join(dir, pki.CAKeyFile)); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("Stat of the CA key = %v, %v; want mode 0600", info, err)
	}
	if err := newCA(t).Write(dir, false); !errors.Is(err, pki.ErrExists) {
		t.Errorf("Write over another CA: error %v, want ErrExists", err)
	}
	cert, _, err := ca.PEM()
	if err != nil {
		t.Fatal(err)
	}
	_, key, err := newCA(t).PEM()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := pki.ParseCA(cert, key); err == nil || !strings.Contains(err.Error(), "does not belong") {
		t.Errorf("ParseCA with another CA's key: error %v, want \"does not belong\"", err)
	}
	if _, err := pki.ParseCA([]byte("x"), key); err == nil {
		t.Error("ParseCA with an invalid certificate succeeded, want an error")
	}
}

// TestRenewKeepsIdentityAndReplacesKey checks that Renew issues a new certificate and key for the
// same identity and hosts, that Note records each certificate in the CA's directory, and that
// another CA cannot renew it.
func TestRenewKeepsIdentityAndReplacesKey(t *testing.T) {
	ca, dir, out := newCA(t), t.TempDir(), filepath.Join(t.TempDir(), "n1")
	old, err := ca.Issue(auth.Member, "n1", "n1.example", "192.0.2.1")
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(old.Write(out, false), ca.Note(dir, out, old)); err != nil {
		t.Fatal(err)
	}
	b, err := ca.Renew(out, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := ca.Note(dir, out, b); err != nil {
		t.Fatal(err)
	}
	was, is := parseCertificate(t, old.Cert), parseCertificate(t, b.Cert)
	if was.SerialNumber.Cmp(is.SerialNumber) == 0 || string(old.Key) == string(b.Key) {
		t.Error("Renew kept the serial number or the key, want both new")
	}
	if diff := cmp.Diff(was.DNSNames, is.DNSNames) + cmp.Diff(was.URIs, is.URIs) + cmp.Diff(was.IPAddresses, is.IPAddresses); diff != "" {
		t.Errorf("subject alternative names (-old +new):\n%s", diff)
	}
	list, err := pki.ReadIssued(dir)
	if err != nil || len(list) != 2 {
		t.Fatalf("ReadIssued() = %v, %v; want 2 entries", list, err)
	}
	for _, i := range list {
		if i.Who != "member/n1" || i.Authority != ca.Fingerprint() || i.Directory != out || len(i.Hosts) != 2 || time.Until(i.Until) < pki.LeafLifetime-time.Minute {
			t.Errorf("entry = %+v, want member/n1 from this CA in %s, with 2 hosts and the full lifetime", i, out)
		}
	}
	if _, err := newCA(t).Renew(out, 0); err == nil || !strings.Contains(err.Error(), "another CA") {
		t.Errorf("Renew by another CA: error %v, want \"another CA\"", err)
	}
	if none, err := pki.ReadIssued(t.TempDir()); err != nil || none != nil {
		t.Errorf("ReadIssued of an empty directory = %v, %v; want nil, nil", none, err)
	}
}
