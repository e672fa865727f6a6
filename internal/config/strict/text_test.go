package strict

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

// TestDecodeUnicodeFollowsByteOrderMark checks that a byte-order mark selects the encoding, and
// that nothing is guessed without one.
func TestDecodeUnicodeFollowsByteOrderMark(t *testing.T) {
	for _, row := range []struct{ name, in, want string }{
		{"empty", "", ""},
		{"UTF-8", "Universität", "Universität"},
		{"UTF-8 with a mark", "\ufeffUniversität", "Universität"},
		{"concatenated files", "\ufeffa\n\ufeffb\n", "a\nb\n"},
		{"UTF-16, little endian", "\xff\xfe\xe4\x00", "ä"},
		{"UTF-16, big endian", "\xfe\xff\x00\xe4", "ä"},
		{"not Unicode", "Universit\xe4t", "Universit\xe4t"},
	} {
		if got := string(DecodeUnicode([]byte(row.in))); got != row.want {
			t.Errorf("%s: DecodeUnicode(%q) = %q, want %q", row.name, row.in, got, row.want)
		}
	}
}

// TestLoadKeyPairReadsFilesSavedOnWindows checks a certificate with a byte-order mark and a key in
// UTF-16.
func TestLoadKeyPairReadsFilesSavedOnWindows(t *testing.T) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	cert, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	wideKey, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().Bytes(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
	if err != nil {
		t.Fatal(err)
	}
	markedCert := append([]byte("\ufeff"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})...)
	dir := t.TempDir()
	for name, data := range map[string][]byte{"cert": markedCert, "key": wideKey} {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	pair, err := LoadKeyPair(filepath.Join(dir, "cert"), filepath.Join(dir, "key"))
	if err != nil || !bytes.Equal(pair.Certificate[0], cert) {
		t.Errorf("LoadKeyPair() = %v, %v; want the certificate", pair.Certificate, err)
	}
}
