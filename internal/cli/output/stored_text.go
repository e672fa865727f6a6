// This file parses texts that the cluster writes. It must keep recognising:
//   - the note prefixes below, and RFC 3339 times in any text, because the raft log stores notes
//     and events as text;
//   - the summary "M17: ... for customer NAME" in a verdict, and the ordinary words with which a
//     verdict may begin, because a node of any version may send them.
//
// The texts are written by package policy and its subpackages decide and attack, which this package
// may not import.

package output

import (
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// These are the prefixes of notes that are printed differently from other notes.
const (
	noteCaution       = "caution: "
	noteExtended      = "extended by "
	noteEveryPacket   = "every packet to the destinations"
	noteBlackhole     = "a blackhole route discards everything"
	noteDiscardsEvery = "this discards every"
)

// isExtensionNote reports whether note records an extension of a mitigation.
func isExtensionNote(note string) bool { return strings.HasPrefix(note, noteExtended) }

// warnsOfAllTraffic reports whether note states that a mitigation affects all traffic to its
// targets.
func warnsOfAllTraffic(note string) bool {
	return strings.HasPrefix(note, noteEveryPacket) || strings.HasPrefix(note, noteBlackhole)
}

// startSummary matches the summary at the start of a verdict's text, such as "M17: ... for customer
// NAME". printMitigationOutcome replaces that summary with its own line.
//
//nolint:gochecknoglobals // Compiled once, and never written to.
var startSummary = spelling.Pattern(`^M\d+: [^;]* for customer [^;\s]+(; |$)`)

// utcTime matches a time as the cluster writes it in a text.
//
//nolint:gochecknoglobals // Compiled once, and never written to.
var utcTime = spelling.Pattern(`\b\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z\b`)

// capitaliseClause capitalises a text from the server if its first word is one of a few ordinary
// words. Other texts are unchanged, because they may begin with a name.
func capitaliseClause(text string) string {
	first, _, _ := strings.Cut(text, " ")
	if slices.Contains([]string{"the", "it", "this", "where", "nobody", "approved", "rejected"}, first) {
		return strings.ToUpper(text[:1]) + text[1:]
	}
	return text
}
