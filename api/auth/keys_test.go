package auth_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/internal/testing/faketime"
)

func mustCA(t *testing.T) *pki.CA {
	t.Helper()
	ca, err := pki.NewCA("lab")
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

// writeMemberFiles issues a member certificate into dir, overwriting any existing files.
func writeMemberFiles(t *testing.T, dir string, ca *pki.CA, name string, hosts ...string) {
	t.Helper()
	b, err := ca.Issue(auth.Member, name, hosts...)
	if err != nil {
		t.Fatal(err)
	}
	if err := b.Write(dir, true); err != nil {
		t.Fatal(err)
	}
}

func clientOf(t *testing.T, ca *pki.CA, role auth.Role, name string, hosts ...string) *tls.Config {
	t.Helper()
	cfg, _, _, err := auth.ClientTLS(issueFiles(t, ca, role, name, hosts...))
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

// TestRotatedCertificatesApplyToNewHandshakes replaces the CA and certificate of a running node. It
// checks that new handshakes use the new files, on every listener and toward other nodes, and that
// inconsistent files change nothing.
func TestRotatedCertificatesApplyToNewHandshakes(t *testing.T) {
	before, after := mustCA(t), mustCA(t)
	dir := filepath.Join(t.TempDir(), "n1")
	writeMemberFiles(t, dir, before, "n1", "127.0.0.1")
	var log bytes.Buffer
	k, err := auth.LoadKeys(auth.FilesIn(dir), "lab", "n1", slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	listeners := map[string]*tls.Config{"api": k.Server(), "rest": k.Gateway(), "raft": k.Raft()}
	// The function works checks whether handshakes with a member of ca succeed, on each listener
	// and with the node as the client.
	works := func(ca *pki.CA, want bool) {
		t.Helper()
		for name, server := range listeners {
			client := clientOf(t, ca, auth.Member, "n2", "127.0.0.1")
			if s, c := handshake(t, server, client); (s == nil && c == nil) != want {
				t.Errorf("%s: server error %v, client error %v; want success: %t", name, s, c, want)
			}
		}
		other, _, err := auth.MemberTLS(issueFiles(t, ca, auth.Member, "n2", "127.0.0.1"), "lab")
		if err != nil {
			t.Fatal(err)
		}
		if s, c := handshake(t, other, k.Client()); (s == nil && c == nil) != want {
			t.Errorf("as client: server error %v, client error %v; want success: %t", s, c, want)
		}
	}
	works(before, true)
	works(after, false)
	if k.Look() {
		t.Error("Look() with unchanged files = true, want false")
	}
	// The function broken spoils the files and checks that Look does not load them, that the
	// problem is logged only once, and that the old CA still works.
	broken := func(name, want string, spoil func()) {
		t.Helper()
		spoil()
		log.Reset()
		for range 2 {
			if k.Look() {
				t.Errorf("%s: Look() = true, want false", name)
			}
		}
		if !strings.Contains(k.Problem(), want) || strings.Count(log.String(), "level=ERROR") != 1 {
			t.Errorf("%s: Problem() = %q, want %q and exactly one logged error; log: %s", name, k.Problem(), want, log.String())
		}
		works(before, true)
	}
	spare := filepath.Join(t.TempDir(), "spare")
	writeMemberFiles(t, spare, after, "n1", "127.0.0.1")
	replace := func(name string) {
		data, err := os.ReadFile(filepath.Join(spare, name))
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name), data, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	broken("a certificate before its key", "private key does not match", func() { replace(auth.CertFile) })
	broken("half a file", "cannot load certificate", func() {
		if err := os.WriteFile(filepath.Join(dir, auth.KeyFile), []byte("-----BEGIN"), 0o600); err != nil {
			t.Fatal(err)
		}
	})
	broken("no file", "cannot read", func() {
		if err := os.Remove(filepath.Join(dir, auth.KeyFile)); err != nil {
			t.Fatal(err)
		}
	})
	broken("another node's certificate", "this node is", func() { writeMemberFiles(t, dir, after, "n3", "127.0.0.1") })
	// Once all three files are replaced, only the new CA works.
	for _, name := range []string{auth.CAFile, auth.CertFile, auth.KeyFile} {
		replace(name)
	}
	if !k.Look() || k.Problem() != "" {
		t.Fatalf("Look() did not load the new files cleanly: Problem() = %q, want none", k.Problem())
	}
	works(after, true)
	works(before, false)
}

// TestKeysRunReloadsFilesAndWarnsOfExpiry checks that Run polls the files every few seconds and
// immediately on a signal, and that it warns once a day of a certificate that expires soon.
func TestKeysRunReloadsFilesAndWarnsOfExpiry(t *testing.T) {
	old, fresh := mustCA(t), mustCA(t)
	dir := filepath.Join(t.TempDir(), "n1")
	writeMemberFiles(t, dir, old, "n1", "127.0.0.1")
	faketime.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		k, err := auth.LoadKeys(auth.FilesIn(dir), "lab", "n1", slog.New(slog.NewTextHandler(&log, nil)))
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done, reload := make(chan error, 1), make(chan os.Signal)
		start := time.Now()
		// Run's clock starts 13 days before the certificate expires, so it warns at once and a day
		// later.
		base := k.Expires().Add(-13 * 24 * time.Hour)
		go func() { done <- k.Run(ctx, reload, func() time.Time { return base.Add(time.Since(start)) }) }()
		time.Sleep(26 * time.Hour)
		synctest.Wait()
		if n := strings.Count(log.String(), "expires soon"); n != 2 {
			t.Errorf("warned %d times in 26 hours, want 2", n)
		}
		count := func() int { return strings.Count(log.String(), "certificate files reloaded") }
		writeMemberFiles(t, dir, fresh, "n1", "127.0.0.1")
		time.Sleep(auth.LookEvery)
		synctest.Wait()
		if count() != 1 {
			t.Errorf("after one poll interval: %d reloads, want 1", count())
		}
		writeMemberFiles(t, dir, fresh, "n1", "127.0.0.1")
		reload <- os.Interrupt
		synctest.Wait()
		if count() != 2 {
			t.Errorf("after a signal: %d reloads, want 2", count())
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// TestCAIsTrustedOnlyForItsRoles checks on every listener that a CA that is trusted for one kind of
// caller (members, detectors or people) cannot issue valid certificates for another kind.
func TestCAIsTrustedOnlyForItsRoles(t *testing.T) {
	cas := map[string]*pki.CA{"members": mustCA(t), "detectors": mustCA(t), "people": mustCA(t)}
	f := issueFiles(t, cas["members"], auth.Member, "n1", "127.0.0.1")
	paths := map[string]string{}
	for kind, ca := range cas {
		paths[kind] = filepath.Join(t.TempDir(), kind+".pem")
		cert, _, err := ca.PEM()
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(paths[kind], cert, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	f.Trust = auth.Trust{Members: paths["members"], Detectors: paths["detectors"], People: paths["people"]}
	k, err := auth.LoadKeys(f, "lab", "n1", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	for _, role := range auth.AllRoles() {
		want := "people"
		switch role {
		case auth.Member:
			want = "members"
		case auth.Detector:
			want = "detectors"
		case auth.Admin, auth.Operator, auth.Viewer, auth.Approver, auth.Customer, auth.Router, auth.OperatorApprover:
		}
		for kind, ca := range cas {
			var hosts []string
			if role == auth.Member {
				hosts = []string{"127.0.0.1"}
			}
			name := "eve"
			if role == auth.Customer {
				name = "uni-a/eve"
			}
			client := clientOf(t, ca, role, name, hosts...)
			client.RootCAs = k.Client().RootCAs // The server's CA is the same for every caller.
			for name, server := range map[string]*tls.Config{"api": k.Server(), "rest": k.Gateway()} {
				s, c := handshake(t, server, client)
				if ok := s == nil && c == nil; ok != (kind == want) {
					t.Errorf("%s: %s from the CA for %s: server error %v, client error %v; want success: %t", name, role, kind, s, c, kind == want)
				}
				if kind != want && (s == nil || !strings.Contains(s.Error(), "its CA may not issue certificates of role "+string(role))) {
					t.Errorf("%s: %s from the CA for %s: server error %v, want an error saying that the CA may not issue this role", name, role, kind, s)
				}
			}
			if s, c := handshake(t, k.Raft(), client); (s == nil && c == nil) != (role == auth.Member && kind == "members") {
				t.Errorf("raft: %s from the CA for %s: server error %v, client error %v; want success only for a member from the members' CA", role, kind, s, c)
			}
		}
	}
	// A node also requires the servers that it calls to have a certificate from the members' CA.
	fake, err := auth.ServerTLS(issueFiles(t, cas["people"], auth.Member, "n2", "127.0.0.1"), "lab")
	if err != nil {
		t.Fatal(err)
	}
	if _, c := handshake(t, fake, k.Client()); c == nil {
		t.Error("the node accepted a server certificate from the people's CA, want an error")
	}
}
