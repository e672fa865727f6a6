package auth_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
)

// FuzzParseToken checks that ParseToken accepts only tokens of the documented format, and that its
// errors do not repeat the input.
func FuzzParseToken(f *testing.F) {
	good, err := auth.NewToken("lab", "ci")
	if err != nil {
		f.Fatal(err)
	}
	for _, s := range []string{good, "", "tdg~~~", "tdg~lab~ci~AAAA", strings.Replace(good, "~", "~~", 1), "tdg~lab~c i~" + good[len(good)-43:]} {
		f.Add(s)
	}
	f.Add(good[:len(good)-20] + "\n" + good[len(good)-20:]) // wrapped by a mail program
	f.Fuzz(func(t *testing.T, s string) {
		cluster, name, err := auth.ParseToken(s)
		if err != nil {
			if len(s) > 8 && strings.Contains(err.Error(), s) {
				t.Errorf("ParseToken error = %v, want it not to contain the token", err)
			}
			return
		}
		if rest, ok := strings.CutPrefix(s, "tdg~"+cluster+"~"+name+"~"); !ok || len(rest) != 43 {
			t.Errorf("ParseToken(%q) = %s, %s; want the token to consist of these and a 43-character secret", s, cluster, name)
		}
	})
}

// TestNewTokenIsUniqueAndParsable checks that new tokens are distinct and can be parsed, and that a
// name with the separator is rejected. It also checks that a Bearer hides its secret when printed
// and requires TLS.
func TestNewTokenIsUniqueAndParsable(t *testing.T) {
	seen := map[string]bool{}
	for range 100 {
		s, err := auth.NewToken("lab", "ci")
		if err != nil || seen[s] {
			t.Fatalf("NewToken(): error %v, duplicate = %t; want a new token", err, seen[s])
		}
		seen[s] = true
		if cluster, name, err := auth.ParseToken(s); err != nil || cluster != "lab" || name != "ci" {
			t.Errorf("ParseToken() = %q, %q, %v; want \"lab\", \"ci\", nil", cluster, name, err)
		}
	}
	if _, err := auth.NewToken("lab", "c~i"); err == nil {
		t.Error("NewToken with the separator in its name succeeded, want an error")
	}
	b := auth.Bearer("tdg~lab~ci~hunter2")
	if text := fmt.Sprintf("%v %s %+v %#v", b, b, b, b); strings.Contains(text, "hunter2") {
		t.Errorf("a Bearer is formatted as %s, want the secret hidden", text)
	}
	if !b.RequireTransportSecurity() {
		t.Error("RequireTransportSecurity() = false, want true")
	}
}

// TestClientFromLoadsCertificateOrToken checks that ClientFrom loads either a certificate or a
// token from a directory, and rejects a directory with both or with a malformed token.
func TestClientFromLoadsCertificateOrToken(t *testing.T) {
	ca, err := pki.NewCA("lab")
	if err != nil {
		t.Fatal(err)
	}
	f := issueFiles(t, ca, auth.Viewer, "v")
	dir := filepath.Dir(f.CA)
	if _, bearer, cluster, err := auth.ClientFrom(dir); err != nil || bearer != "" || cluster != "lab" {
		t.Errorf("ClientFrom with a certificate = %v, %q, %v; want no token, \"lab\", nil", bearer, cluster, err)
	}
	token, err := auth.NewToken("lab", "ci")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, auth.TokenFile), []byte(token+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, _, _, err := auth.ClientFrom(dir); err == nil || !strings.Contains(err.Error(), "ambiguous: remove one of them") {
		t.Errorf("ClientFrom with a certificate and a token: error %v, want \"remove one of them\"", err)
	}
	for _, name := range []string{f.Cert, f.Key} {
		if err := os.Remove(name); err != nil {
			t.Fatal(err)
		}
	}
	cfg, bearer, cluster, err := auth.ClientFrom(dir)
	if err != nil || string(bearer) != token || cluster != "lab" || len(cfg.Certificates) != 0 {
		t.Errorf("ClientFrom with a token = %v, %q, %v; want that token, \"lab\", nil and no certificate", bearer, cluster, err)
	}
	if err := os.WriteFile(filepath.Join(dir, auth.TokenFile), []byte("tdg~lab~ci~hunter2"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, _, _, err := auth.ClientFrom(dir); err == nil || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("ClientFrom with a malformed token: error %v, want an error that does not reveal the secret hunter2", err)
	}
}
