package record

import (
	"cmp"
	"strings"
	"time"

	"github.com/tidegate/tidegate/policy/ident"
)

// maxSerialDigits is the length of the longest serial number: 20 octets, RFC 5280 section 4.1.2.2.
const maxSerialDigits = 40

// ParseSerial normalises a hexadecimal certificate serial number to lowercase, without colons and
// leading zeros. It reports whether text is a valid serial number.
func ParseSerial(text string) (string, bool) {
	digits := strings.TrimPrefix(strings.ToLower(strings.TrimSpace(text)), "0x")
	digits = strings.ReplaceAll(digits, ":", "")
	serial := cmp.Or(strings.TrimLeft(digits, "0"), "0")
	return serial, digits != "" && len(serial) <= maxSerialDigits && strings.Trim(serial, "0123456789abcdef") == ""
}

// Web UI sign-ins are kept in the memory of the node that created them. The raft log records only
// their revocations.

// Limits of web UI sign-ins.
const (
	MaxSignIn = 12 * time.Hour // maximum duration of a sign-in
	// SignInMemory is the minimum time for which a revocation is kept. It is longer than MaxSignIn
	// because clocks may be adjusted.
	SignInMemory = 2 * MaxSignIn
	// MaxRevocations limits the number of sign-in revocations within SignInMemory.
	MaxRevocations = 1000
)

// Token describes a bearer token. The State stores only the token's hash.
type Token = ident.Token

// Limits of bearer tokens.
const (
	MaxTokens        = 1000                 // stored tokens, valid or not
	MaxTokenLifetime = 366 * 24 * time.Hour // counted from creation
	TokenMemory      = 30 * 24 * time.Hour  // retention after expiry or revocation
)

// ForgottenAt returns the time at which t is removed from the State: TokenMemory after its expiry
// or revocation, whichever comes first.
func ForgottenAt(t *Token) time.Time {
	if !t.Revoked.IsZero() && t.Revoked.Before(t.Expires) {
		return t.Revoked.Add(TokenMemory)
	}
	return t.Expires.Add(TokenMemory)
}
