package decide_test

import (
	"math/big"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestCertificateRevocationIsValidatedAndStored checks that a revocation needs LevelDefence,
// normalizes and validates serial numbers, survives a snapshot, and affects only the named
// certificate.
func TestCertificateRevocationIsValidatedAndStored(t *testing.T) {
	revoke := func(serials ...string) decide.Request {
		return &decide.RevokeCertificatesRequest{Identity: "operator/dave", Serials: serials}
	}
	w := newWorld(t)
	// "0A:1F" and "0xa1f" are two spellings of the serial number a1f.
	w.must(record.Ended, reason.CertificateRevoked, revoke("0A:1F"))
	w.must(record.Merged, reason.Unchanged, revoke("0xa1f"))
	s := restored(t, w.s)
	if !s.CertificateRevoked("operator/dave", "a1f") || s.Digest() != w.s.Digest() {
		t.Errorf("restored state: CertificateRevoked(operator/dave, a1f) = %t, same digest = %t, want both true",
			s.CertificateRevoked("operator/dave", "a1f"), s.Digest() == w.s.Digest())
	}
	if s.CertificateRevoked("operator/dave", "a1") || s.CertificateRevoked("operator/eve", "a1f") {
		t.Errorf("CertificateRevoked(operator/dave, a1) = %t, CertificateRevoked(operator/eve, a1f) = %t, want both false",
			s.CertificateRevoked("operator/dave", "a1"), s.CertificateRevoked("operator/eve", "a1f"))
	}
	for _, bad := range [][]string{nil, {""}, {":"}, {"1", "1g1"}, {strings.Repeat("f", 41)}} {
		if d := w.decide(revoke(bad...)); len(d.Violations) != 1 || len(d.Changes) > 0 {
			t.Errorf("revoking serials %q: verdict = %v, want 1 violation and no changes", bad, d.Verdict)
		}
	}
}

// FuzzParseSerial checks that ParseSerial returns a serial number in the form that big.Int.Text(16)
// produces for a parsed certificate.
func FuzzParseSerial(f *testing.F) {
	f.Add("00:0A:1f")
	f.Fuzz(func(t *testing.T, text string) {
		if serial, ok := record.ParseSerial(text); ok {
			if n, ok := new(big.Int).SetString(serial, 16); !ok || n.Text(16) != serial {
				t.Errorf("ParseSerial(%q) = %q, want canonical lower-case hexadecimal", text, serial)
			}
		}
	})
}
