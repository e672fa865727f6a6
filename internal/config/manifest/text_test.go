package manifest

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestParseAndWriteNormalizeText checks the text that Write produces after parsing block scalars, a
// YAML 1.2 directive, concatenated files, and strings that YAML 1.1 would read as other types.
func TestParseAndWriteNormalizeText(t *testing.T) {
	const block = "kind: ProtectedBlock\nname: a\n"
	for _, tt := range []struct{ name, in, want string }{
		{"folded", block + "note: >\n  one\n  two\n", block + "note: one two\n"},
		{"literal", block + "note: |\n  one\n\n  two\n", block + "note: one two\n"},
		{"folded name", "kind: Customer\nname: >\n  Uni\n  A\n", "kind: Customer\nname: Uni A\n"},
		{"conditions stay as stored", "kind: Policy\nwhen: >\n  a\n", "kind: Policy\nwhen: |\n  a\n"},
		{"YAML 1.2", "%YAML 1.2\n---\n" + block, block},
		{"concatenated files", "\ufeff" + block + "\ufeff---\n\ufeffkind: Detector\n", block + "---\nkind: Detector\n"},
		{"typed in YAML 1.1", "kind: Customer\ntags: [no, ON, 65001:59, 65001:666, 192.0.2.1]\n", "kind: Customer\ntags:\n- 'no'\n- 'ON'\n- '65001:59'\n- 65001:666\n- 192.0.2.1\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			docs, err := Parse("f", []byte(tt.in))
			if err != nil {
				t.Fatal(err)
			}
			var got strings.Builder
			if err := Write(&got, Protos(docs)...); err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.want, got.String()); diff != "" {
				t.Errorf("Write(Parse(text)) (-want +got):\n%s", diff)
			}
		})
	}
}
