package policy

import "slices"

// Precomputed caches the result of applying document changes to a State. It is valid for any State
// that has the same documents as the original one.
type Precomputed struct {
	documents *speakerInventory // see DocumentsVersion
	changes   []Change
	after     *State
}

// Precompute tentatively applies changes, which must contain only document changes, and returns the
// result for reuse in Entry.Precomputed.
func (s *State) Precompute(changes []Change) (*Precomputed, error) {
	after, err := s.Apply(Entry{Index: s.Index() + 1, At: s.At()}, changes)
	return &Precomputed{s.speakerInventory, changes, after}, err
}

// State returns the State after the changes.
func (t *Precomputed) State() *State { return t.after }

// coveredChangeCount returns how many changes at the start of cs need not be applied to s, because
// t already holds their result. This is either len(t.changes) or 0. The receiver may be nil.
func (t *Precomputed) coveredChangeCount(s *State, cs []Change) int {
	if t == nil || t.documents != s.speakerInventory {
		return 0
	}
	if len(t.changes) > len(cs) || !slices.Equal(t.changes, cs[:len(t.changes)]) {
		return 0
	}
	return len(t.changes)
}

// SameDocuments reports whether no document changed between s and other.
func (s *State) SameDocuments(other *State) bool { return s.speakerInventory == other.speakerInventory }

// DocumentsVersion is a comparable value that is equal for two States if no document changed
// between them. Holding it does not prevent a State from being garbage collected.
type DocumentsVersion struct{ speakerInventory *speakerInventory }

// DocumentsVersion returns the version of the documents of s.
func (s *State) DocumentsVersion() DocumentsVersion { return DocumentsVersion{s.speakerInventory} }
