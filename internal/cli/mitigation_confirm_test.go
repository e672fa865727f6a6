package cli

import (
	"context"
	"io"
	"strings"
	"testing"
)

// TestPromptYesNo checks that only "y" or "yes" confirms. Any other input, the end of the input and
// a cancelled context decline.
func TestPromptYesNo(t *testing.T) {
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	silent, writer := io.Pipe()
	defer writer.Close() // unblocks the pending read
	for _, row := range []struct {
		name string
		ctx  context.Context
		in   io.Reader
		want bool
	}{
		{"yes", t.Context(), strings.NewReader("yes\n"), true},
		{"y", t.Context(), strings.NewReader(" Y \n"), true},
		{"no", t.Context(), strings.NewReader("no\n"), false},
		{"return", t.Context(), strings.NewReader("\n"), false},
		{"something else", t.Context(), strings.NewReader("yesterday\n"), false},
		{"the end of the input", t.Context(), strings.NewReader(""), false},
		{"interrupted", cancelled, silent, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			var out strings.Builder
			if got := PromptYesNo(row.ctx, row.in, &out); got != row.want || !strings.HasPrefix(out.String(), "Continue? [y/N] ") {
				t.Errorf("promptYesNo() = %t with prompt %q, want %t with the y/N prompt", got, out.String(), row.want)
			}
		})
	}
}
