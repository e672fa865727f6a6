// This file holds the texts that package api shares with other versions of tidegate.
//
// WithoutValues must keep recognising values in Go's double-quoted syntax. The messages that it
// redacts may come from a leader of another version or from a stored verdict, and only their text
// is available. Every error must therefore quote a caller's value with %q or convert.Quote.
// Otherwise a secret pasted into the wrong field would reach the log.
// TestRequestValuesAreRedactedInLogs checks this.
//
// Clients of every version compare the state of a peer with the constants below.

package api

import (
	"regexp"
	"strings"

	"github.com/tidegate/tidegate/policy"
)

// These are the values of Peer.state for a node that reports no sessions. Package
// internal/router/qualify has a copy of them.
const (
	peerStateUnknown  = "unknown"
	peerStateNoLeader = "waiting for a leader"
)

// WithoutValues replaces each double-quoted value in an error text with an ellipsis. Such values
// come from the request, and may be secrets pasted into the wrong field.
func WithoutValues(text string) string {
	return regexp.MustCompile(`"(?:[^"\\]|\\.)*("|$)`).ReplaceAllString(text, `"…"`)
}

// incidentNote returns the incident that an audit record marks, as KIND/NAME, and what the record did
// to it. Both are empty for other records. An incident is outside the raft log, so the record has
// only the line "Incident/ID: NOTE", which is part of the hash chain.
func incidentNote(r *policy.AuditRecord) (object, note string) {
	for _, line := range r.Differences {
		if object, note, _ := strings.Cut(line, ": "); strings.HasPrefix(object, "Incident/") {
			return object, note
		}
	}
	return "", ""
}
