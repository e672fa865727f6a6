package daemon

import "testing"

// TestShellQuote checks that a plain word is left unquoted, and that any other text, including an
// empty one, is quoted as a single shell word.
func TestShellQuote(t *testing.T) {
	for text, want := range map[string]string{
		"ticket-4711": "ticket-4711", "": "''", "two words": "'two words'", "it's": `'it'\''s'`, "$(reboot)": "'$(reboot)'", "ä": "'ä'",
	} {
		if got := ShellQuote(text); got != want {
			t.Errorf("shellQuote(%q) = %s, want %s", text, got, want)
		}
	}
}
