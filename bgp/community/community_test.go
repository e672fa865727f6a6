package community_test

import (
	"testing"

	"github.com/tidegate/tidegate/bgp/community"
)

// TestParseAcceptsOnlyValidCommunities checks that Parse accepts each form of community and its
// aliases, that String returns the canonical spelling, and that malformed or oversized values are
// rejected.
func TestParseAcceptsOnlyValidCommunities(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name, text string
		want       community.Community
		// The canonical spelling, or empty if Parse must fail.
		back string
	}{
		{"standard", " 64500:666 ", community.Community{Form: community.Standard, ASN: 64500, Local: [2]uint32{666}}, "64500:666"},
		{"by name", "Blackhole", community.Blackhole(), "65535:666"},
		{"large", "4200000000:1:666", community.Community{Form: community.Large, ASN: 4200000000, Local: [2]uint32{1, 666}}, "4200000000:1:666"},
		{"large with its form", "large:64500:0:7", community.Community{Form: community.Large, ASN: 64500, Local: [2]uint32{0, 7}}, "64500:0:7"},
		{"route target", "rt:64500:666", community.Community{Form: community.Target, ASN: 64500, Local: [2]uint32{666}}, "rt:64500:666"},
		{"route target as Junos writes it", "target:4200000000:66", community.Community{Form: community.Target, ASN: 4200000000, Local: [2]uint32{66}}, "rt:4200000000:66"},
		{"route origin", "soo:64500:100000", community.Community{Form: community.Origin, ASN: 64500, Local: [2]uint32{100000}}, "ro:64500:100000"},
		{"too great for a standard one", "4200000000:666", community.Community{}, ""},
		{"too great for an extended one", "rt:70000:70000", community.Community{}, ""},
		{"one number", "666", community.Community{}, ""},
		{"a word", "no-export", community.Community{}, ""},
		{"a sign", "64500:-1", community.Community{}, ""},
		{"four numbers", "1:2:3:4", community.Community{}, ""},
		{"nothing", "", community.Community{}, ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			got, err := community.Parse(row.text)
			if got != row.want || (err == nil) != (row.back != "") {
				t.Fatalf("Parse(%q) = %+v, %v; want %+v", row.text, got, err, row.want)
			}
			if err == nil && got.String() != row.back {
				t.Errorf("String() = %s, want %s", got, row.back)
			}
		})
	}
}

// FuzzParse checks that any community that Parse accepts is unchanged by formatting and parsing it
// again.
func FuzzParse(f *testing.F) {
	for _, s := range []string{"64500:666", "1:2:3", "rt:1:2", "large:1:2:3", "::", "rt:", "99999999999:1"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		c, err := community.Parse(s)
		if err != nil {
			return
		}
		if again, err := community.Parse(c.String()); err != nil || again != c {
			t.Errorf("Parse(%q) = %+v, but Parse(%q) = %+v, %v; want the same community", s, c, c, again, err)
		}
	})
}
