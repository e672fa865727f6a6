// Package signing computes the HMAC signature of webhook requests, for the receiver (api/webhook)
// and the sender (internal/notify).
package signing

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
)

// The headers of a signed request.
const (
	TimestampHeader = "Tidegate-Timestamp" // seconds since 1970, with up to nine decimals
	SignatureHeader = "Tidegate-Signature" // sha256= and the signature in hex
)

// Sign returns the value of SignatureHeader for a body that is sent with the given TimestampHeader:
// the HMAC-SHA256 of the timestamp, a full stop, and the body.
func Sign(key []byte, timestamp string, body []byte) string {
	return "sha256=" + hex.EncodeToString(MAC(key, timestamp, body))
}

// MAC returns the raw HMAC-SHA256 signature that Sign encodes.
func MAC(key []byte, timestamp string, body []byte) []byte {
	m := hmac.New(sha256.New, key)
	m.Write([]byte(timestamp + "."))
	m.Write(body)
	return m.Sum(nil)
}
