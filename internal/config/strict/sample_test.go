package strict

import (
	"encoding/json"
	"testing"
)

// FuzzTruncateText checks that valid JSON remains valid wherever truncateText cuts it.
func FuzzTruncateText(f *testing.F) {
	for n := range uint16(50) {
		f.Add([]byte(`{"documents": [{"a}": "}\"]\\"}, {"b": [{}, "\\}"]}]}`), n)
	}
	f.Add([]byte("- a\n- b\n"), uint16(5))
	f.Fuzz(func(t *testing.T, text []byte, n uint16) {
		if got := truncateText(text, int(n)); json.Valid(text) && looksLikeJSON(text) && len(got) > 0 && !json.Valid(got) {
			t.Errorf("truncateText(%q, %d) = %q, want valid JSON", text, n, got)
		}
	})
}
