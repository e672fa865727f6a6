package manifest

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/tidegate/tidegate/internal/config/strict"
)

// TestParseSampleEstimatesDocumentCount checks, for each file layout, that ParseSample reads at
// most a fifth of the text and that the sample predicts the number of documents within 2%.
func TestParseSampleEstimatesDocumentCount(t *testing.T) {
	const n, size = 40_000, 128 << 10
	// each returns n documents in the given format. Their IDs all have six digits, so the documents
	// have the same size.
	each := func(format string) []string {
		out := make([]string, n)
		for i := range out {
			out[i] = fmt.Sprintf(format, n*10+i)
		}
		return out
	}
	const plain, object = "kind: Customer\nid: c%d\nofficial: [192.0.2.0/24]\n", `{"kind": "Customer", "id": "c%d", "name": "\"}]"}`
	wide := each(plain)
	for i, text := range wide {
		var err error
		if wide[i], err = unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text); err != nil {
			t.Fatal(err)
		}
	}
	for name, texts := range map[string][]string{
		"documents":              {strings.Join(each(plain), "---\n")},
		"a file each":            each(plain),
		"a file each, in UTF-16": wide,
		"a list":                 {strings.Join(each("- kind: Customer\n  id: c%d\n"), "")},
		"JSON in one line":       {`{"documents": [` + strings.Join(each(object), ",") + "]}"},
		"JSON lines":             {strings.Join(each(object), "\n")},
		"comments in the first":  {strings.Repeat("# nothing\n", 100_000), strings.Join(each(plain), "---\n")},
		"very long lines":        {strings.Repeat("---\nkind: ProtectedBlock\nnote: "+strings.Repeat("x", 1<<20)+"\n", 5), strings.Join(each(plain), "---\n")},
	} {
		var files []strict.File
		for _, text := range texts {
			files = append(files, strict.File{Data: []byte(text)})
		}
		s := ParseSample(files, size)
		// Share is the part of the text that was read, so the quotient estimates the total.
		if got := float64(len(s.Documents)) / s.Share; s.Share > 0.2 || math.Abs(got/n-1) > 0.02 || math.IsNaN(got) {
			t.Errorf("%s: got %d documents in a share of %.4f, an estimate of %.0f; want about %d from a share of at most 0.2", name, len(s.Documents), s.Share, got, n)
		}
	}
	if s := ParseSample([]strict.File{{}}, size); len(s.Documents) != 0 || s.Share != 0 {
		t.Errorf("ParseSample(empty file) = %+v, want no documents and Share = 0", s)
	}
}
