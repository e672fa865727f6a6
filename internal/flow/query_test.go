package flow

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// TestGroupMatchesCombinesMatchesByPrefix checks that GroupMatches combines matches that differ
// only in one prefix. Each expected group is written as its prefix type (0 none, 1 destination, 2
// source), its prefixes and its common conditions.
func TestGroupMatchesCombinesMatchesByPrefix(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name        string
		where, want []string
	}{
		{"none", nil, nil},
		{"blocks become one group, in as few prefixes as possible", []string{"src 198.51.100.0/25", "src 198.51.100.128/25", "src 203.0.113.0/24"}, []string{"2 198.51.100.0/24 203.0.113.0/24 "}},
		{"one family each", []string{"src 198.51.100.0/24", "src 2001:db8::/48"}, []string{"2 198.51.100.0/24 ", "2 2001:db8::/48 "}},
		{"other conditions stay apart", []string{"dst 192.0.2.1/32 proto udp", "dst 192.0.2.2/32 proto udp", "dst 192.0.2.2/32 proto tcp"}, []string{"1 192.0.2.1/32 192.0.2.2/32 proto udp", "1 192.0.2.2/32 proto tcp"}},
		{"many sources to one destination", []string{"dst 192.0.2.1/32 src 198.51.100.0/24", "dst 192.0.2.1/32 src 203.0.113.0/24"}, []string{"2 198.51.100.0/24 203.0.113.0/24 dst 192.0.2.1/32"}},
		{"without a prefix", []string{"ipv4 proto udp"}, []string{"0 ipv4 proto udp"}},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			var where []flowspec.Match
			for _, text := range row.where {
				m, err := flowspec.ParseMatch(text)
				if err != nil {
					t.Fatal(err)
				}
				where = append(where, m)
			}
			var got []string
			for _, g := range GroupMatches(where) {
				text := string('0'+rune(g.Of)) + " "
				for _, p := range g.Prefixes {
					text += p.String() + " "
				}
				if len(g.Common.Components) > 0 {
					text += strings.TrimPrefix(g.Common.String(), map[bool]string{true: "ipv4 "}[g.Of != 0])
				}
				got = append(got, text)
			}
			if diff := cmp.Diff(row.want, got); diff != "" {
				t.Errorf("Groups (-want +got)\n%s", diff)
			}
		})
	}
}

// TestSumQueryCheckRejectsInvalidQueries checks that SumQuery.Check accepts valid queries, and
// explains an invalid period, step, match, column list or row limit.
func TestSumQueryCheckRejectsInvalidQueries(t *testing.T) {
	t.Parallel()
	from := time.Date(2026, 12, 21, 0, 0, 0, 0, time.UTC)
	for _, row := range []struct {
		name, want string
		q          SumQuery
	}{
		{"good", "", SumQuery{From: from, To: from.Add(time.Hour), By: []Column{Time}, Step: time.Hour}},
		{"days", "", SumQuery{From: from, To: from.Add(time.Hour), By: []Column{Time}, Step: 48 * time.Hour}},
		{"empty time range", "the end must be after the start", SumQuery{From: from, To: from}},
		{"no step", "in steps of 0s", SumQuery{From: from, To: from.Add(time.Hour), By: []Column{Time}}},
		{"step does not divide a day", "in steps of 7m0s", SumQuery{From: from, To: from.Add(time.Hour), By: []Column{Time}, Step: 7 * time.Minute}},
		{"match without components", "no component", SumQuery{From: from, To: from.Add(time.Hour), Where: []flowspec.Match{{Family: flowspec.IPv4}}}},
		{"a repeated column", "twice", SumQuery{From: from, To: from.Add(time.Hour), By: []Column{Source, Protocol, Source}}},
		{"negative row limit", "the row limit is negative", SumQuery{From: from, To: from.Add(time.Hour), Most: -1}},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			if err := row.q.Check(); (err == nil) != (row.want == "") || err != nil && !strings.Contains(err.Error(), row.want) {
				t.Errorf("Check() = %v, want an error containing %q (nil if that is empty)", err, row.want)
			}
		})
	}
}
