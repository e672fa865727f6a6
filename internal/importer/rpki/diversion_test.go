package rpki

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/config/manifest"
)

// TestCheckValidatesDiversionRoutes checks that a diverted prefix needs a ROA for the AS of its own edge
// router, with a sufficient maximum length.
func TestCheckValidatesDiversionRoutes(t *testing.T) {
	docs, err := manifest.Parse("f", []byte(`
{kind: Router, name: divert, asn: 65001}
---
{kind: Router, name: provider, asn: 64510}
---
{kind: Upstream, name: centre, routers: [{router: divert}], diverts: [203.0.113.0/24]}
`))
	if err != nil {
		t.Fatal(err)
	}
	all := manifest.Protos(docs)
	roa := func(asn int, prefix string, maxLength int) string {
		return fmt.Sprintf(`{"asn": %d, "prefix": %q, "maxLength": %d}`, asn, prefix, maxLength)
	}
	// The router "divert" (AS 65001) announces 203.0.113.0/24 to the scrubbing centre.
	for _, row := range []struct{ name, roas, wantError, wantWarning string }{
		{"exact", roa(65001, "203.0.113.0/24", 24), "", ""},
		{"exact beside the aggregate", roa(65001, "203.0.113.0/24", 24) + "," + roa(65001, "203.0.112.0/22", 22), "", ""},
		{"covering", roa(65001, "203.0.112.0/22", 24), "", ""},
		{"too short", roa(65001, "203.0.112.0/22", 23), "maxLength of its ROA is only 23", ""},
		// Without a maxLength, a ROA covers only its own prefix length.
		{"no maxLength", `{"asn": "AS65001", "prefix": "203.0.112.0/22"}`, "maxLength of its ROA is only 22", ""},
		{"long enough only for another AS", roa(65001, "203.0.112.0/22", 22) + "," + roa(64520, "203.0.113.0/24", 24), "only 22", ""},
		{"AS of another router", roa(64510, "203.0.113.0/24", 24), "for another AS", ""},
		{"more specific", roa(65001, "203.0.113.0/25", 25), "no ROA covers it", ""},
		{"too long", roa(65001, "203.0.113.0/24", 32), "", "maxLength 32"},
	} {
		t.Run(row.name, func(t *testing.T) {
			found, err := Check(strings.NewReader(`{"roas": [`+row.roas+`]}`), all, OperatorASNs(all))
			_, refused := errors.AsType[*DiversionError](err)
			if refused != (row.wantError != "") || !strings.Contains(fmt.Sprint(err), row.wantError) {
				t.Errorf("Check(%s) returns the error %v, want %q", row.roas, err, row.wantError)
			}
			if (len(found) > 0) != (row.wantWarning != "") || !strings.Contains(fmt.Sprint(found), row.wantWarning) {
				t.Errorf("Check(%s) returns the warnings %v, want %q", row.roas, found, row.wantWarning)
			}
		})
	}
}
