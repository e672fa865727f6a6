package rpki

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/config/manifest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// centre returns the documents with which the router "divert" in AS 65001 announces 203.0.113.0/24 to a
// scrubbing centre in AS 64520.
func centre(t testing.TB, origin uint32) []*pb.Document {
	t.Helper()
	docs, err := manifest.Parse("f", []byte(`
{kind: Router, name: divert, asn: 65001}
---
{kind: Router, name: provider, asn: 64510}
---
{kind: Upstream, name: centre, asn: 64520, routers: [{router: divert}], diverts: [203.0.113.0/24]}
`))
	if err != nil {
		t.Fatal(err)
	}
	all := manifest.Protos(docs)
	all[2].GetUpstream().OriginAsn = origin
	return all
}

func roa(asn int, prefix string, maxLength int) string {
	return fmt.Sprintf(`{"asn": %d, "prefix": %q, "maxLength": %d}`, asn, prefix, maxLength)
}

// TestCheckValidatesDiversionRoutes checks a diverted prefix against the ROAs and the ASPAs of the AS
// numbers that may originate it.
func TestCheckValidatesDiversionRoutes(t *testing.T) {
	const p = "203.0.113.0/24"
	ours := roa(65001, p, 24)
	theirs := roa(64520, p, 24)
	expired := fmt.Sprintf(`"expires": %d`, now.Unix()-1)
	const omitting = `{"customer_asid": 65001, "providers": [64510]}`
	for _, row := range []struct {
		name                   string
		origin                 uint32
		roas, aspas            string
		wantError, wantWarning string
	}{
		{"exact", 65001, ours, "", "", ""},
		{"exact beside the aggregate", 65001, ours + "," + roa(65001, "203.0.112.0/22", 22), "", "", ""},
		{"covering", 65001, roa(65001, "203.0.112.0/22", 24), "", "", ""},
		{"too short", 0, roa(65001, "203.0.112.0/22", 23), "", "maxLength of its ROA is only 23", ""},
		// Without a maxLength, a ROA covers only its own prefix length.
		{"no maxLength", 0, `{"asn": "AS65001", "prefix": "203.0.112.0/22"}`, "", "maxLength of its ROA is only 22", ""},
		{"long enough only for another AS", 65001, roa(65001, "203.0.112.0/22", 22) + "," + theirs, "", "only 22", ""},
		{"AS of another router", 0, roa(64510, p, 24), "", "for another AS", ""},
		{"too long", 65001, roa(65001, p, 32), "", "", "maxLength 32"},
		{"both origins", 0, ours + "," + theirs, "", "", ""},
		{"only our AS", 0, ours, "", "", "require that AS65001 originates the route, which is invalid if the centre announces it from AS64520"},
		{"only the centre's AS", 0, theirs, "", "", "require that AS64520 originates"},
		{"the centre is the stated origin", 64520, ours, "", "for another AS", ""},
		{"a third AS is the stated origin", 65010, roa(65010, p, 24), "", "", ""},
		{"more specific", 0, roa(65001, "203.0.113.0/25", 25), "", "", "no ROA covers 203.0.113.0/24"},
		{"an expired ROA", 65001, roa(65001, "203.0.112.0/22", 22) + `, {"asn": 65001, "prefix": "203.0.113.0/24", ` + expired + "}", "", "only 22", ""},
		{"an ASPA omits the centre", 0, ours + "," + theirs, omitting, "ASPA of AS65001 omits", ""},
		{"Routinator's ASPA omits it", 65001, ours, `{"customer": "AS65001", "providers": ["AS64510"]}`, "ASPA of AS65001 omits", ""},
		{"an ASPA without providers", 65001, ours, `{"customer_asid": 65001, "providers": [0]}`, "ASPA of AS65001 omits", ""},
		{"an ASPA omits it, and there is no ROA", 0, roa(1, "192.0.2.0/24", 24), omitting, "ASPA of AS65001 omits", ""},
		{"a second ASPA lists it", 65001, ours, omitting + `, {"customer_asid": 65001, "providers": [64520]}`, "", ""},
		{"an expired ASPA", 65001, ours, `{"customer_asid": 65001, "providers": [64510], ` + expired + "}", "", ""},
		{"our AS is not in the path", 64520, theirs, omitting + `, {"customer_asid": 64520, "providers": [1]}`, "", ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			file := `{"aspas": [` + row.aspas + `], "roas": [` + row.roas + `]}`
			got, err := Check(strings.NewReader(file), centre(t, row.origin), nil, now)
			_, refused := errors.AsType[*DiversionError](err)
			if (err != nil) != (row.wantError != "") || refused != (err != nil) || !strings.Contains(fmt.Sprint(err), row.wantError) {
				t.Errorf("Check(%s) returns the error %v, want %q", file, err, row.wantError)
			}
			if (len(got.Warnings) > 0) != (row.wantWarning != "") || !strings.Contains(fmt.Sprint(got.Warnings), row.wantWarning) {
				t.Errorf("Check(%s) returns the warnings %v, want %q", file, got.Warnings, row.wantWarning)
			}
			if want := strings.HasPrefix(row.wantWarning, "no ROA"); got.WithoutROA[netip.MustParsePrefix(p)] != want {
				t.Errorf("Check(%s) returns WithoutROA = %v, want %t for %s", file, got.WithoutROA, want, p)
			}
		})
	}
}

// TestCheckRefusesOutdatedFiles checks the age of each validator's file, and a file without one whose
// entries have all expired.
func TestCheckRefusesOutdatedFiles(t *testing.T) {
	roas := `"roas": [` + roa(65001, "203.0.113.0/24", 24) + "]"
	for age, outdated := range map[time.Duration]bool{23 * time.Hour: false, 25 * time.Hour: true} {
		at := now.Add(-age)
		for _, file := range []string{
			fmt.Sprintf(`{"metadata": {"buildtime": %q, "roas": 1}, %s}`, at.Format(time.RFC3339), roas),
			fmt.Sprintf(`{%s, "metadata": {"generated": %d}}`, roas, at.Unix()),
			fmt.Sprintf(`{"roas": [{"asn": 65001, "prefix": "203.0.113.0/24", "expires": %d}]}`, at.Add(24*time.Hour).Unix()),
		} {
			if _, err := Check(strings.NewReader(file), centre(t, 65001), nil, now); (err != nil) != outdated {
				t.Errorf("Check(%s) returns the error %v, want one: %t", file, err, outdated)
			}
		}
	}
}

// BenchmarkCheckDiversions shows that the time hardly depends on the number of diverted prefixes.
func BenchmarkCheckDiversions(b *testing.B) {
	roas := []string{roa(65001, "2001:db8::/32", 48)}
	for i := range 50_000 {
		roas = append(roas, roa(64512, fmt.Sprintf("3fff:0:%x::/48", i), 48))
	}
	file := `{"roas": [` + strings.Join(roas, ",") + "]}"
	for _, n := range []int{1, 2560} {
		docs := centre(b, 65001)
		u := docs[2].GetUpstream()
		u.Diverts = nil
		for i := range n {
			u.Diverts = append(u.Diverts, fmt.Sprintf("2001:db8:%x::/48", i))
		}
		b.Run(fmt.Sprint(n, " prefixes"), func(b *testing.B) {
			for b.Loop() {
				if _, err := Check(strings.NewReader(file), docs, nil, now); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
