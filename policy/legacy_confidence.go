package policy

import (
	"fmt"

	"github.com/tidegate/tidegate/policy/inventory"
)

// PutLegacyConfidence marks a document that was written for the confidence values used below
// cluster level LevelOutcome. At those levels, the built-in detector reported a higher confidence
// for harmful floods. The mark is removed when the document is deleted.
type PutLegacyConfidence struct {
	Document inventory.DocumentRef `level:"6"`
}

func (c *PutLegacyConfidence) applyTo(s *State, _ Entry) error {
	if c.Document.Name == "" {
		return fmt.Errorf("cannot mark a document without a name: %w", ErrBadChange)
	}
	s.legacyConfidence.Set(documentKey(c.Document), c)
	return nil
}

func (c *PutLegacyConfidence) restoreTo(b *restorer) error { return c.applyTo(b.s, Entry{}) }

func (c *PutLegacyConfidence) auditObject() string { return c.Document.String() }

// HasLegacyConfidence reports whether a document was written for the confidence values used below
// cluster level LevelOutcome.
func (s *State) HasLegacyConfidence(ref inventory.DocumentRef) bool {
	_, marked := s.legacyConfidence.Get(documentKey(ref))
	return marked
}
