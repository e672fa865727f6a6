package table

import (
	"strings"
	"testing"
)

// TestRangeColumnsBecomePrefixes checks that a pair of columns with the first and last address of a
// range is imported as prefixes. Pairs that hold dates or the hosts of a listed prefix must be
// ignored, and a reversed or incomplete range is an error.
func TestRangeColumnsBecomePrefixes(t *testing.T) {
	const official = "official:\n- 203.0.113.0/25\ntags"
	const link = "- prefix: 192.0.2.8/29"
	// The fields want and wrong are parts of the expected YAML and of the expected errors.
	for _, row := range []struct {
		name, in, want, wrong string
		mapped                map[string]Field
	}{
		{name: "titles", in: "Start IP,End IP,Name\n203.0.113.0,203.0.113.127,\"A, Inc\"\nStart IP,End IP,Name\n", want: official},
		{name: "other titles", in: "id;Starting IPv4;IP Address End\na;203.0.113.0;203.0.113.127\n", want: official},
		{name: "two prefixes", in: "id;von;bis\na;203.0.113.0;203.0.113.191\n", want: "- 203.0.113.0/25\n- 203.0.113.128/26"},
		{name: "last before first", in: "id;last;first\na;203.0.113.127;203.0.113.0\nb;192.0.2.1\n", want: official, wrong: "row 3"},
		{name: "IPv6", in: "id;first;last\na;2001:db8::;2001:db8::ffff\n", want: "2001:db8::/112"},
		{name: "mapped", in: "id;x;y\na;203.0.113.0;203.0.113.127\n", want: official, mapped: map[string]Field{"B": First, "y": Last}},
		{name: "links", in: "Customer;Link;\nid;first;last\na;192.0.2.8;192.0.2.15\n", want: link},
		{name: "links under another name", in: "Customer;WAN;\nid;first;last\na;192.0.2.8;192.0.2.15\n", want: link},
		{name: "hosts of a prefix", in: "id;prefix;first;last\na;203.0.113.0/25;203.0.113.1;203.0.113.126\n", want: official},
		{name: "hosts of a link", in: "id;link;first;last\na;192.0.2.8/29;192.0.2.9;192.0.2.14\n", want: "id: a\nlinks"},
		{name: "dates", in: "id;prefix;start;end\na;203.0.113.0/25;2026-01-01;2027-01-01\n", want: official},
		{name: "reversed", in: "id;first;last\na;203.0.113.127;203.0.113.0\n", wrong: "is not a range"},
		{name: "one end", in: "id;first;last\na;203.0.113.0;203.0.113.127\nb;192.0.2.1\n", wrong: "row 3"},
		{name: "no titles", in: strings.Repeat("192.0.2.0,192.0.2.7,a\n", maxHeaderSearchRows) + "192.0.2.8,192.0.2.15,\"B, Inc\"\n", wrong: "name;first;last"},
		{
			name: "letters without titles", in: "192.0.2.0,192.0.2.7,x\n192.0.2.8,192.0.2.15,y\n", wrong: "insert a row of titles",
			mapped: map[string]Field{"A": First, "B": Last, "C": Name},
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			got, wrong, _ := importYAML(t, []byte(row.in), row.mapped)
			if !strings.Contains(got, row.want) || !strings.Contains(wrong, row.wrong) || (wrong == "") != (row.wrong == "") {
				t.Errorf("got documents:\n%s\nerrors: %q\nwant documents with %q and errors with %q", got, wrong, row.want, row.wrong)
			}
		})
	}
}
