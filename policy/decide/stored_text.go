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

package decide

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
)

const (
	// canaryNotePrefix begins the note that a mitigation has during its canary trial.
	canaryNotePrefix = "first at "
	// extensionNotePrefix begins the note about a lifetime extension, and no other note.
	extensionNotePrefix = "extended by "
	// changedNotePrefix begins the end note of a mitigation that an operator's ChangeRequest
	// replaced.
	changedNotePrefix = "changed: "
	// earlierRunPrefix begins the detail of a check result that was kept from an earlier run.
	earlierRunPrefix = "from the run of "
)

func isCanaryNote(note string) bool {
	return strings.HasPrefix(note, canaryNotePrefix)
}

func isExtensionNote(note string) bool {
	return strings.HasPrefix(note, extensionNotePrefix)
}

// parseChangedNote reports whether an end note marks a replacement, and returns the description
// that follows the marker.
func parseChangedNote(note string) (description string, ok bool) {
	return strings.CutPrefix(note, changedNotePrefix)
}

func isFromEarlierRun(detail string) bool {
	return strings.HasPrefix(detail, earlierRunPrefix)
}

// isIgnoredHintNote reports whether a note states that ports or protocols of a signal were ignored.
func isIgnoredHintNote(note string) bool {
	return strings.HasPrefix(note, attack.IgnoredPorts) || strings.HasSuffix(note, attack.IgnoredProtocols)
}

// isFragmentsTakenNote reports whether a note states that a rule matches non-initial fragments.
func isFragmentsTakenNote(note string) bool {
	return note == attack.FragmentsTaken
}

// sameAttackNote is the format of the end note of a mitigation that was withdrawn together with
// another one. No stored field records that fact, so the text must not change.
const sameAttackNote = "withdrawn with M%d, which was for the same attack"

// wasWithdrawnWithAnother reports whether the withdrawal of another mitigation of its attack ended m.
func wasWithdrawnWithAnother(m *policy.Mitigation) bool {
	var other policy.MitigationID
	_, err := fmt.Sscanf(m.EndNote, sameAttackNote, &other)
	return m.End == policy.EndWithdrawn && err == nil
}
