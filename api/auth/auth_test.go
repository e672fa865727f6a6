package auth_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
)

// TestFromCertificate checks that FromCertificate accepts a certificate only if it has exactly one
// tidegate URI, in canonical form, with the right cluster and a valid role and name.
func TestFromCertificate(t *testing.T) {
	for _, row := range []struct {
		name string
		uris []string
		want string // the identity, or part of the error
		ok   bool
	}{
		{"operator", []string{"tidegate://lab/operator/alice"}, "operator/alice", true},
		{"another URI beside it", []string{"spiffe://x/y", "tidegate://lab/member/n1"}, "member/n1", true},
		{"none", nil, "has no tidegate://", false},
		{"customer", []string{"tidegate://lab/customer/uni-a/bob"}, "customer/uni-a/bob", true},
		{"customer without a person", []string{"tidegate://lab/customer/uni-a"}, "want customer/CUSTOMER/NAME", false},
		{"customer with a person too many", []string{"tidegate://lab/customer/uni-a/bob/eve"}, "character '/'", false},
		{"operator of a customer", []string{"tidegate://lab/operator/uni-a/bob"}, "character '/'", false},
		{"only another", []string{"spiffe://lab/operator/alice"}, "has no tidegate://", false},
		{"two", []string{"tidegate://lab/operator/alice", "tidegate://lab/admin/alice"}, "more than one", false},
		{"the same twice", []string{"tidegate://lab/operator/alice", "tidegate://lab/operator/alice"}, "more than one", false},
		{"two in different spelling", []string{"tidegate://lab/operator/alice", "TIDEGATE://lab/admin/alice"}, "more than one", false},
		{"other cluster", []string{"tidegate://prod/operator/alice"}, `belongs to cluster "prod"`, false},
		{"unknown role", []string{"tidegate://lab/god/alice"}, `"god" is not a role`, false},
		{"role in capitals", []string{"tidegate://lab/Admin/alice"}, `"Admin" is not a role`, false},
		{"no name", []string{"tidegate://lab/operator"}, "want role/name", false},
		{"empty name", []string{"tidegate://lab/operator/"}, "the name is empty", false},
		{"account", []string{"tidegate://lab/operator/alice;account=a1"}, "contains a token name or an account ID", false},
		{"token", []string{"tidegate://lab/operator/alice;token=t"}, "contains a token name or an account ID", false},
		{"another proof", []string{"tidegate://lab/operator/alice;word=x"}, "neither token nor account", false},
		{"deeper path", []string{"tidegate://lab/operator/alice/x"}, "character '/'", false},
		{"port", []string{"tidegate://lab:443/operator/alice"}, "not of the form", false},
		{"user", []string{"tidegate://root@lab/operator/alice"}, "not of the form", false},
		{"query", []string{"tidegate://lab/operator/alice?admin=1"}, "not of the form", false},
		{"fragment", []string{"tidegate://lab/operator/alice#x"}, "not of the form", false},
		{"escape", []string{"tidegate://lab/operator/%61lice"}, "not of the form", false},
		{"escaped slash", []string{"tidegate://lab/operator%2Falice"}, "not of the form", false},
		{"opaque", []string{"tidegate:lab/operator/alice"}, "want role/name", false},
		{"no cluster", []string{"tidegate:///operator/alice"}, "not of the form", false},
		{"two slashes", []string{"tidegate://lab//operator/alice"}, `"" is not a role`, false},
		{"long name", []string{"tidegate://lab/operator/" + strings.Repeat("a", 65)}, "65 characters", false},
	} {
		t.Run(row.name, func(t *testing.T) {
			cert := &x509.Certificate{}
			for _, s := range row.uris {
				u, err := url.Parse(s)
				if err != nil {
					t.Fatal(err)
				}
				cert.URIs = append(cert.URIs, u)
			}
			id, err := auth.FromCertificate(cert, "lab")
			if row.ok {
				if err != nil || id.String() != row.want {
					t.Errorf("FromCertificate() = %v, %v; want %s", id, err, row.want)
				}
				return
			}
			if !errors.Is(err, auth.ErrIdentity) || !strings.Contains(err.Error(), row.want) || id != (auth.Identity{}) {
				t.Errorf("FromCertificate() = %v, %v; want ErrIdentity with %q", id, err, row.want)
			}
		})
	}
	if _, err := auth.FromCertificate(nil, "lab"); !errors.Is(err, auth.ErrIdentity) {
		t.Errorf("FromCertificate(nil) error = %v, want ErrIdentity", err)
	}
}

// FuzzParseIdentity checks that an accepted identity formats back to its input, and that an
// identity without a token or account survives a round trip through a certificate URI.
func FuzzParseIdentity(f *testing.F) {
	f.Add("operator/alice")
	f.Add("member/n-1.example_x")
	f.Add("god/..")
	f.Fuzz(func(t *testing.T, s string) {
		id, err := auth.ParseIdentity(s)
		if err != nil {
			return
		}
		if id.String() != s {
			t.Fatalf("ParseIdentity(%q).String() = %q, want the input", s, id)
		}
		if id.Token != "" || id.Account != "" {
			return // A certificate cannot name a token or an account.
		}
		u, err := url.Parse(id.URI("lab").String())
		if err != nil {
			t.Fatal(err)
		}
		again, err := auth.FromCertificate(&x509.Certificate{URIs: []*url.URL{u}}, "lab")
		if err != nil || again != id {
			t.Fatalf("FromCertificate with the URI of %q = %v, %v; want the same identity", s, again, err)
		}
	})
}

// issueFiles issues a certificate into a temporary directory, and returns the paths of its files.
func issueFiles(t *testing.T, ca *pki.CA, role auth.Role, name string, hosts ...string) auth.Files {
	t.Helper()
	b, err := ca.Issue(role, name, hosts...)
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "x")
	if err := b.Write(dir, false); err != nil {
		t.Fatal(err)
	}
	return auth.FilesIn(dir)
}

// handshake connects client to server over loopback TCP, and returns the error of each end.
func handshake(t *testing.T, server, client *tls.Config) (serverErr, clientErr error) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	done := make(chan error, 1)
	go func() {
		conn, err := ln.Accept()
		if err != nil {
			done <- err
			return
		}
		defer conn.Close()
		s := tls.Server(conn, server)
		err = s.Handshake()
		if err == nil {
			_, err = s.Write([]byte("x"))
		}
		done <- err
	}()
	conn, err := tls.Dial("tcp", ln.Addr().String(), client)
	if err == nil {
		// With TLS 1.3, a client learns that its certificate was rejected only when it reads.
		_, err = conn.Read(make([]byte, 1))
		conn.Close()
	}
	return <-done, err
}

// TestMemberTLSRequiresMemberCertificate checks that both ends of a connection between nodes
// require TLS 1.3 and a member certificate of the cluster, and that ForMember also verifies the
// member's name.
func TestMemberTLSRequiresMemberCertificate(t *testing.T) {
	ca, err := pki.NewCA("lab")
	if err != nil {
		t.Fatal(err)
	}
	impostor, err := pki.NewCA("lab")
	if err != nil {
		t.Fatal(err)
	}
	server, client, err := auth.MemberTLS(issueFiles(t, ca, auth.Member, "n1", "127.0.0.1"), "lab")
	if err != nil {
		t.Fatal(err)
	}
	if s, c := handshake(t, server, client); s != nil || c != nil {
		t.Fatalf("handshake between members: server error %v, client error %v; want none", s, c)
	}
	// The first role is member. All others are rejected by this listener, but accepted by the API.
	for _, role := range auth.AllRoles()[1:] {
		name := "eve"
		if role == auth.Customer {
			name = "uni-a/eve"
		}
		cfg, _, _, err := auth.ClientTLS(issueFiles(t, ca, role, name))
		if err != nil {
			t.Fatal(err)
		}
		if s, c := handshake(t, server, cfg); s == nil || c == nil || !strings.Contains(s.Error(), "does not have the role member") {
			t.Errorf("%s as client of a member: server error %v, client error %v; want both, the first with \"does not have the role member\"", role, s, c)
		}
		api, err := auth.ServerTLS(issueFiles(t, ca, auth.Member, "n2", "127.0.0.1"), "lab")
		if err != nil {
			t.Fatal(err)
		}
		if s, c := handshake(t, api, cfg); s != nil || c != nil {
			t.Errorf("%s as client of the API: server error %v, client error %v; want none", role, s, c)
		}
	}
	// The server rejects a member of another CA, a client without a certificate, and TLS 1.2.
	stranger, _, _, err := auth.ClientTLS(issueFiles(t, impostor, auth.Member, "n1", "127.0.0.1"))
	if err != nil {
		t.Fatal(err)
	}
	if s, _ := handshake(t, server, stranger); s == nil {
		t.Error("the server accepted a member of another CA, want an error")
	}
	if s, c := handshake(t, server, &tls.Config{RootCAs: client.RootCAs, MinVersion: tls.VersionTLS13}); s == nil || c == nil {
		t.Error("handshake without a client certificate succeeded at one end, want errors at both")
	}
	old := client.Clone()
	old.MinVersion, old.MaxVersion = tls.VersionTLS12, tls.VersionTLS12
	if s, _ := handshake(t, server, old); s == nil {
		t.Error("the server accepted TLS 1.2, want an error")
	}
	// A server must not use a certificate that comes from the right CA but is not a member's.
	f := issueFiles(t, ca, auth.Operator, "mallory")
	if _, err := auth.ServerTLS(f, "lab"); err == nil || !strings.Contains(err.Error(), "does not have the role member") {
		t.Errorf("ServerTLS with an operator's certificate: error %v, want \"does not have the role member\"", err)
	}
	pair, err := tls.LoadX509KeyPair(f.Cert, f.Key)
	if err != nil {
		t.Fatal(err)
	}
	fake := server.Clone()
	fake.Certificates = []tls.Certificate{pair}
	skip := client.Clone()
	skip.ServerName = "127.0.0.1"
	if _, c := handshake(t, fake, skip); c == nil {
		t.Error("the client accepted an operator's certificate from a server, want an error")
	}
	// The server is n1, so a client that expects n2 must reject it.
	if s, c := handshake(t, server, auth.ForMember(client, "lab", "n1")); s != nil || c != nil {
		t.Errorf("ForMember(n1) to n1: server error %v, client error %v; want none", s, c)
	}
	if _, c := handshake(t, server, auth.ForMember(client, "lab", "n2")); c == nil || !strings.Contains(c.Error(), `expected member "n2"`) {
		t.Errorf("ForMember(n2) to n1: client error %v, want one that names n2 as the called member", c)
	}
}

// TestServerTLSRejectsInvalidFiles checks the errors for missing or mismatched TLS files and for a
// certificate of another cluster. It also checks that Files.Identity reads valid files.
func TestServerTLSRejectsInvalidFiles(t *testing.T) {
	ca, err := pki.NewCA("lab")
	if err != nil {
		t.Fatal(err)
	}
	good := issueFiles(t, ca, auth.Member, "n1", "127.0.0.1")
	other := issueFiles(t, ca, auth.Member, "n2", "127.0.0.1")
	for _, row := range []struct {
		name    string
		files   auth.Files
		cluster string
		want    string
	}{
		{"other cluster", good, "prod", `belongs to cluster "lab"; a node of cluster "prod"`},
		{"missing", auth.FilesIn(t.TempDir()), "lab", "cannot load certificate"},
		{"key of another", auth.Files{CA: good.CA, Cert: good.Cert, Key: other.Key}, "lab", "private key does not match"},
		{"authority missing", auth.Files{CA: good.CA + "x", Cert: good.Cert, Key: good.Key}, "lab", "cannot read CA"},
		{"authority is a key", auth.Files{CA: good.Key, Cert: good.Cert, Key: good.Key}, "lab", "no certificate in PEM form"},
	} {
		t.Run(row.name, func(t *testing.T) {
			if _, err := auth.ServerTLS(row.files, row.cluster); err == nil || !strings.Contains(err.Error(), row.want) {
				t.Errorf("ServerTLS() error = %v, want it to contain %q", err, row.want)
			}
		})
	}
	id, cluster, err := good.Identity()
	if err != nil || id.String() != "member/n1" || cluster != "lab" {
		t.Errorf("Identity() = %v, %q, %v; want member/n1, \"lab\", nil", id, cluster, err)
	}
}
