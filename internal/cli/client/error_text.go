// This file must keep recognising "cannot accept peer", with which package auth rejects a server's
// certificate. An error type cannot replace the text, because gRPC passes on only the text of an
// error from the TLS handshake.

package client

import "strings"

const peerRejected = "cannot accept peer"

// peerRejectionReason returns the reason for which a server's certificate was rejected, if the text
// of a connection error contains one.
func peerRejectionReason(text string) (reason string, ok bool) {
	_, reason, ok = strings.Cut(text, peerRejected)
	return strings.Trim(reason, `: "`), ok
}
