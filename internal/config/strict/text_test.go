package strict

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestDecodeTextLenientlyFallsBackToWindows1252 checks that DecodeTextLeniently keeps valid UTF-8,
// decodes other bytes as Windows-1252, and reports whether it did so.
func TestDecodeTextLenientlyFallsBackToWindows1252(t *testing.T) {
	for _, row := range []struct {
		name, in, want string
		assumed        bool
	}{
		{"UTF-8", "\ufeffUniversität", "Universität", false},
		{"Windows-1252", "Universit\xe4t", "Universität", true},
		{"both", "Universität, gepr\xfcft", "Universität, geprüft", true},
	} {
		t.Run(row.name, func(t *testing.T) {
			got, assumed := DecodeTextLeniently([]byte(row.in))
			if diff := cmp.Diff(row.want, string(got)); diff != "" || assumed != row.assumed {
				t.Errorf("DecodeTextLeniently(%q): assumed = %t, want %t; text (-want +got):\n%s", row.in, assumed, row.assumed, diff)
			}
		})
	}
}
