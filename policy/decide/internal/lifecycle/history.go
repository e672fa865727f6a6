package lifecycle

import (
	"slices"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// AddNotes appends each text that m does not have yet to its notes. It modifies m, which must be an
// unshared copy.
func AddNotes(m *record.Mitigation, texts ...string) {
	for _, text := range texts {
		if !slices.Contains(m.Notes, text) {
			m.Notes = append(slices.Clip(m.Notes), text)
		}
	}
}

// LastWrittenMitigations returns the final record of each mitigation that the changes write and do
// not end. The records are not part of a State yet, so the caller may modify them.
func LastWrittenMitigations(changes []policy.Change) map[record.MitigationID]*record.Mitigation {
	puts := map[record.MitigationID]*record.Mitigation{}
	for _, change := range changes {
		switch c := change.(type) {
		case *policy.PutMitigation:
			puts[c.Mitigation.ID] = c.Mitigation
		case *policy.EndMitigation:
			delete(puts, c.ID)
		}
	}
	return puts
}
