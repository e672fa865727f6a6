package policy

import "slices"

// Precomputed is what changes of documents make of a State. It holds for every State with the documents that this one had.
type Precomputed struct {
	documents *border // see DocumentsVersion
	changes   []Change
	after     *State
}

// Precompute carries out changes of documents, and nothing else, for a trial.
func (s *State) Precompute(changes []Change) (*Precomputed, error) {
	after, err := s.Apply(Entry{Index: s.Index() + 1, At: s.At()}, changes)
	return &Precomputed{s.border, changes, after}, err
}

// State returns the State after the changes.
func (t *Precomputed) State() *State { return t.after }

// first returns how many of cs, which are to change s, t has precomputed: all that it has, or none.
func (t *Precomputed) first(s *State, cs []Change) int {
	if t == nil || t.documents != s.border {
		return 0
	}
	if len(t.changes) > len(cs) || !slices.Equal(t.changes, cs[:len(t.changes)]) {
		return 0
	}
	return len(t.changes)
}

// SameDocuments reports whether no document changed between s and other.
func (s *State) SameDocuments(other *State) bool { return s.border == other.border }

// DocumentsVersion is equal for two States if no document changed between them. It does not keep a State alive.
type DocumentsVersion struct{ border *border }

// DocumentsVersion returns the version of the documents of s.
func (s *State) DocumentsVersion() DocumentsVersion { return DocumentsVersion{s.border} }
