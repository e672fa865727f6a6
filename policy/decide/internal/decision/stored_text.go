// This file recognises stored texts that have no typed equivalent.
//
// The raft log stores the prefixes below in notes and check results, without a field that gives
// their kind, so the prefixes must keep their wording. In addition, addNotes, lostRuleNotes and
// sameOverlap compare whole texts with stored ones: a reworded note or overlap reason counts as new
// for a mitigation that an older version started.
//
// The exported functions of package attack return notes as plain strings, so those notes are
// recognised by the constants from which that package builds them.
//
// Only its end note, sameAttackNote, shows that a mitigation was withdrawn with another one.

package decision

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	// CanaryNotePrefix begins the note that a mitigation has during its canary trial.
	CanaryNotePrefix = "first at "
	// ExtensionNotePrefix begins the note about a lifetime extension, and no other note.
	ExtensionNotePrefix = "extended by "
	// ChangedNotePrefix begins the end note of a mitigation that an operator's ChangeRequest
	// replaced.
	ChangedNotePrefix = "changed: "
	// EarlierRunPrefix begins the detail of a check result that was kept from an earlier run.
	EarlierRunPrefix = "from the run of "
)

// IsCanaryNote reports whether note describes a canary trial.
func IsCanaryNote(note string) bool {
	return strings.HasPrefix(note, CanaryNotePrefix)
}

// IsExtensionNote reports whether note records an extension of a mitigation.
func IsExtensionNote(note string) bool {
	return strings.HasPrefix(note, ExtensionNotePrefix)
}

// ParseChangedNote reports whether an end note marks a replacement, and returns the description
// that follows the marker.
func ParseChangedNote(note string) (description string, ok bool) {
	return strings.CutPrefix(note, ChangedNotePrefix)
}

// IsFromEarlierRun reports whether detail was carried over from an earlier qualification run.
func IsFromEarlierRun(detail string) bool {
	return strings.HasPrefix(detail, EarlierRunPrefix)
}

// IsIgnoredHintNote reports whether a note states that ports or protocols of a signal were ignored.
func IsIgnoredHintNote(note string) bool {
	return strings.HasPrefix(note, attack.IgnoredPorts) || strings.HasSuffix(note, attack.IgnoredProtocols)
}

// IsFragmentsTakenNote reports whether a note states that a rule matches non-initial fragments.
func IsFragmentsTakenNote(note string) bool {
	return note == attack.FragmentsTaken
}

// SameAttackNote is the format of the end note of a mitigation that was withdrawn together with
// another one. No stored field records that fact, so the text must not change.
const SameAttackNote = "withdrawn with M%d, which was for the same attack"

// WasWithdrawnWithAnother reports whether the withdrawal of another mitigation of its attack ended m.
func WasWithdrawnWithAnother(m *record.Mitigation) bool {
	var other record.MitigationID
	_, err := fmt.Sscanf(m.EndNote, SameAttackNote, &other)
	return m.End == record.EndWithdrawn && err == nil
}
