package lifecycle

import (
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/record"
)

// TestLegacyTextsKeepTheirWording pins the texts that existing records or other versions contain.
// Writers and readers share the constants, so a round trip would not reveal a rewording.
func TestLegacyTextsKeepTheirWording(t *testing.T) {
	tests := []struct{ got, want string }{
		{decision.CanaryNotePrefix, "first at "},
		{decision.ExtensionNotePrefix, "extended by "},
		{decision.ChangedNotePrefix, "changed: "},
		{decision.EarlierRunPrefix, "from the run of "},
		{record.OmittedSignature, "NOT mitigated: signature "},
	}
	for _, tt := range tests {
		if tt.got != tt.want {
			t.Errorf("text = %q, want %q", tt.got, tt.want)
		}
	}
}

// TestNotesKeepThePrefixesThatClientsRecognise checks the notes that package internal/cli/output
// selects by their first words.
func TestNotesKeepThePrefixesThatClientsRecognise(t *testing.T) {
	everything := flowspec.Match{Family: flowspec.IPv4}
	wrongICMP := flowspec.Match{
		Family:     flowspec.IPv4,
		Components: []flowspec.Component{flowspec.Proto(58)},
	}
	tests := []struct {
		notes []string
		want  string
	}{
		{[]string{draft.BlackholeNote}, "a blackhole route discards everything"},
		{matchNotes(&everything), "every packet to the destinations"},
		{matchNotes(&wrongICMP), "caution: "},
	}
	for _, tt := range tests {
		if len(tt.notes) != 1 || !strings.HasPrefix(tt.notes[0], tt.want) {
			t.Errorf("notes = %q, want one note with prefix %q", tt.notes, tt.want)
		}
	}
}
