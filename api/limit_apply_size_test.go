//go:build !race || slow

package api_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/config/strict"
)

// TestApplySizeEstimateEnforcesLimits checks that Estimate detects from a sample when files are
// within the size limits but the resulting request would not be, and that it accepts slightly
// smaller inputs.
func TestApplySizeEstimateEnforcesLimits(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	word := func() []byte {
		b := make([]byte, 1+r.IntN(20))
		for i := range b {
			b[i] = 'a' + byte(r.IntN(26))
		}
		return b
	}
	long := strings.Repeat("x", 1000)
	// The field limit is part of the expected error, and keys returns the YAML of one customer. The
	// aliases in the first row expand each document to about 5 kB. The random words in the second
	// compress badly. The tiny documents in the third exceed the memory limit.
	for _, row := range []struct {
		limit       string
		keys        func() string
		fits, fails int // document counts below and above the limit
	}{
		{"64 MiB uncompressed", func() string { return "name: &a " + long + "\ncontacts: [*a, *a, *a, *a]" }, 12_000, 13_500},
		{"8 MiB compressed", func() string { return fmt.Sprintf("id: %s\nname: %s\ncontacts: [%s]", word(), word(), word()) }, 280_000, 325_000},
		{"400 MiB for an administrator", func() string { return "id: a" }, 640_000, 690_000},
	} {
		// The file grows by one document at a time, and is checked only at the two counts.
		var text []byte
		for i := 1; i <= row.fails; i++ {
			if text = fmt.Appendf(text, "---\nkind: Customer\n%s\n", row.keys()); i != row.fits && i != row.fails {
				continue
			}
			size := api.NewApplySize()
			if err := size.Add(text); err != nil {
				t.Fatalf("Add(%d documents) = %v, want nil", i, err)
			}
			err := size.Estimate(manifest.ParseSample([]strict.File{{Data: text}}, 256<<10))
			if refused := err != nil && strings.Contains(err.Error(), row.limit); i == row.fits && err != nil || i == row.fails && !refused {
				t.Errorf("Estimate(%d documents) = %v, want nil for %d documents and the limit %q for %d", i, err, row.fits, row.limit, row.fails)
			}
		}
	}
}
