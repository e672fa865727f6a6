package incident

import "testing"

// TestLegacyTextsKeepTheirWording pins the texts that existing records or other versions contain.
// Writers and readers share the constants, so a round trip would not reveal a rewording.
func TestLegacyTextsKeepTheirWording(t *testing.T) {
	tests := []struct{ got, want string }{
		{NotYet, "the first samples are awaited"},
		{NoAnswer, "the flow store did not answer"},
		{RefinedPrefix, "Flow analysis: "},
		{NewAttack, "a new attack began"},
		{harmCheckDetector, "harm check"},
		{targetSeparator, " on "},
		{rateSeparator, ", "},
		{createdEvent, "created"},
	}
	for _, tt := range tests {
		if tt.got != tt.want {
			t.Errorf("text = %q, want %q", tt.got, tt.want)
		}
	}
}
