// This file recognises texts that have no typed equivalent.
//
// The raft log stores the prefixes below in notes and check results, without a field that gives
// their kind, so the prefixes must keep their wording. In addition, addNotes, lostRules and
// sameOverlap compare whole texts with stored ones: a reworded note or overlap reason counts as
// new for a mitigation that an older version started.
//
// The exported functions of package attack return notes as plain strings, so those notes are
// recognised by the constants from which that package builds them.

package decide

import (
	"strings"

	"github.com/tidegate/tidegate/policy/attack"
)

const (
	// canaryNote begins the note that a mitigation has while it is on trial at one router.
	canaryNote = "first at "
	// extendedBy begins the note about an extension, and no other note.
	extendedBy = "extended by "
	// changedNote begins the end note of a mitigation that an operator's change replaced.
	changedNote = "changed: "
	// earlierRunPrefix begins the detail of a check result that was kept from an earlier run.
	earlierRunPrefix = "from the run of "
)

func isCanaryNote(note string) bool {
	return strings.HasPrefix(note, canaryNote)
}

func isExtensionNote(note string) bool {
	return strings.HasPrefix(note, extendedBy)
}

// parseChangedNote reports whether an end note marks a replacement, and returns the description
// that follows the marker.
func parseChangedNote(note string) (description string, ok bool) {
	return strings.CutPrefix(note, changedNote)
}

func isFromEarlierRun(detail string) bool {
	return strings.HasPrefix(detail, earlierRunPrefix)
}

// isIgnoredHintNote reports whether a note says that ports or protocols of a signal were ignored.
func isIgnoredHintNote(note string) bool {
	return strings.HasPrefix(note, attack.IgnoredPorts) || strings.HasSuffix(note, attack.IgnoredProtocols)
}

// isFragmentsTakenNote reports whether a note says that a rule matches non-initial fragments.
func isFragmentsTakenNote(note string) bool {
	return note == attack.FragmentsTaken
}
