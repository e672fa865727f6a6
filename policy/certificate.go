package policy

import (
	"cmp"
	"fmt"
	"iter"
	"strings"
	"time"
)

// maxSerialDigits is the length of the longest serial number: 20 octets, RFC 5280 section 4.1.2.2.
const maxSerialDigits = 40

// RevokeCertificate adds a certificate to the revocation list, permanently. The identity is part of
// the key, because two certificate authorities may use the same serial number.
type RevokeCertificate struct {
	Identity Principal `level:"4"`
	Serial   string    `level:"4"` // see ParseSerial
	By       Principal `level:"4"`
	At       time.Time `level:"4"`
}

func (*RevokeCertificate) isChange() {}
func (*RevokeCertificate) isRecord() {}

func (c *RevokeCertificate) auditObject() string {
	return "Certificate/" + string(c.Identity) + "/" + c.Serial
}

// ParseSerial normalises a hexadecimal certificate serial number to lowercase, without colons and
// leading zeros. It reports whether text is a valid serial number.
func ParseSerial(text string) (string, bool) {
	digits := strings.TrimPrefix(strings.ToLower(strings.TrimSpace(text)), "0x")
	digits = strings.ReplaceAll(digits, ":", "")
	serial := cmp.Or(strings.TrimLeft(digits, "0"), "0")
	return serial, digits != "" && len(serial) <= maxSerialDigits && strings.Trim(serial, "0123456789abcdef") == ""
}

func certificateKey(identity Principal, serial string) []byte {
	return []byte(string(identity) + " " + serial)
}

// CertificateRevoked reports whether a certificate is on the revocation list.
func (s *State) CertificateRevoked(identity Principal, serial string) bool {
	_, ok := s.revokedCertificates.Get(certificateKey(identity, serial))
	return ok
}

// RevokedCertificates yields the revocation list, by identity.
func (s *State) RevokedCertificates() iter.Seq[*RevokeCertificate] {
	return s.revokedCertificates.Values()
}

// RevokedCertificateCount returns the length of the revocation list, which only grows.
func (s *State) RevokedCertificateCount() int { return s.revokedCertificates.N }

func (s *State) revokeCertificate(c *RevokeCertificate) error {
	if c == nil || c.Identity == "" || c.Serial == "" {
		return fmt.Errorf("cannot revoke a certificate without identity and serial number: %w", ErrBadChange)
	}
	s.revokedCertificates.Set(certificateKey(c.Identity, c.Serial), c)
	return nil
}
