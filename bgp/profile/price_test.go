package profile

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

func mustRule(t *testing.T, text string) flowspec.Rule {
	t.Helper()
	r, err := flowspec.ParseRule(text)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func mustProfile(t *testing.T, name string) *Profile {
	t.Helper()
	p, ok := Lookup(name)
	if !ok {
		t.Fatalf("Lookup(%q) found no profile", name)
	}
	return p
}

// TestPriceMatchesCiscoMeasurements compares the price of rules on the NCS 5500 with the TCAM
// entries that Cisco measured: N. Fevrier, BGP FlowSpec on NCS5500: A few tests on scale, rate and
// memory usage, 2019-09-02, xrdocs.io/ncs5500/tutorials/bgp-flowspec-on-ncs5500.
func TestPriceMatchesCiscoMeasurements(t *testing.T) {
	const dst = "dst 7.7.7.7/32 proto udp "
	type row struct {
		name, rule string
		want       int
	}
	rows := []row{
		{"simple", "dst 2.2.2.0/24 src 3.3.0.0/16 proto tcp dport 8080", 1},
		{"ICMP type and code", "dst 2.2.2.0/24 src 3.3.0.0/16 icmp-type 3 icmp-code 16", 1},
		{"fragments", "dst 2.2.2.0/24 src 3.3.0.0/16 proto udp frag any:is-fragment", 2},
		{"TCP SYN", "dst 2.2.2.0/24 src 3.3.0.0/16 proto tcp tcp-flags any:syn", 1},
		{"chargen", dst + "sport 19", 1},
		{"memcached", dst + "sport 11211", 1},
		{"ssdp", dst + "sport 1900", 1},
		{"netbios", dst + "sport 137|138", 2},
		{"snmp", dst + "sport 161|162", 2},
		{"dns", dst + "sport 53 len >=768", 7},
		{"l2tp", dst + "sport 1701 len >=500", 9},
		{"ntp", dst + "sport 123 len 1-35|37-45|47-75|77-219|221-65535", 33},
		{"UDP fragments", dst + "frag any:is-fragment", 2},
		{"at least 400", "dst 2.2.2.0/24 src 3.3.0.0/16 proto tcp dport 123 len >=400", 10},
		{"at least 512", "dst 2.2.2.0/24 src 3.3.0.0/16 proto tcp dport 123 len >=512", 7},
	}
	// These rows are the article's table of packet sizes. Its heading has "<=", but the rules above
	// the table use ">=".
	for _, v := range []struct{ length, want int }{
		{120, 10},
		{121, 12},
		{122, 11},
		{123, 11},
		{124, 10},
		{125, 11},
		{126, 10},
		{127, 10},
		{128, 9},
		{129, 15},
		{130, 14},
		{131, 14},
		{132, 13},
		{133, 14},
		{134, 13},
		{245, 11},
		{246, 10},
		{247, 10},
		{248, 9},
		{249, 11},
		{250, 10},
		{251, 10},
		{252, 9},
		{253, 10},
		{254, 9},
		{255, 9},
		{256, 8},
		{257, 15},
		{258, 14},
		{259, 14},
	} {
		rows = append(rows, row{fmt.Sprintf("length %d", v.length), fmt.Sprintf("dst 2.2.2.0/24 proto tcp dport 123 len >=%d", v.length), v.want})
	}
	p := mustProfile(t, nameNCS5500)
	for _, tt := range rows {
		t.Run(tt.name, func(t *testing.T) {
			price := p.Price(mustRule(t, tt.rule+" => discard"))
			if price.Entries != tt.want {
				t.Errorf("Price(%s) = %d entries, want the published %d\n%+v", tt.rule, price.Entries, tt.want, price.Parts)
			}
		})
	}
}

// TestRuleCostOfTwoLengthRangesIsTheirSum covers the one published figure that Price does not
// reproduce. Cisco's article reports 10 entries for the NTP rule with two length ranges, but 1-75
// expands to 8 prefixes and 77-550 to 10. Price returns the sum, which is never too low.
func TestRuleCostOfTwoLengthRangesIsTheirSum(t *testing.T) {
	p := mustProfile(t, nameNCS5500)
	var got []int
	for _, length := range []string{"1-75", "77-550", "1-75|77-550"} {
		got = append(got, p.Price(mustRule(t, "dst 7.7.7.7/32 proto udp sport 123 len "+length+" => discard")).Entries)
	}
	if diff := cmp.Diff([]int{8, 10, 18}, got); diff != "" {
		t.Errorf("TCAM entries for the first range, the second range, and both (-want +got):\n%s", diff)
	}
}

// TestRuleCostIsProductOfComponentFactors checks the factor of each component, the total price and
// its unit for several cost models. Each factor must have a reason, a basis and a source.
func TestRuleCostIsProductOfComponentFactors(t *testing.T) {
	for _, tt := range []struct {
		name, profile, rule string
		want                int
		unit                string
		// The factor of each component, in the order of the component types. A range counts as the
		// number of prefixes that cover it.
		parts []int
	}{
		{"every combination", nameNCS5500, "dst 203.0.113.0/24 proto tcp|udp sport 53|123 len >=257", 60, "TCAM entries", []int{1, 2, 2, 15}},
		{"either port", nameGeneric, "dst 203.0.113.0/24 port 53", 2, "TCAM entries", []int{1, 2}},
		{"not equal is two ranges", nameGeneric, "dst 203.0.113.0/24 dport !=80", 16, "TCAM entries", []int{1, 16}},
		{"all values", nameGeneric, "dst 203.0.113.0/24 len >=0", 1, "TCAM entries", []int{1, 1}},
		{"no value counts as one", nameGeneric, "dst 203.0.113.0/24 len <5&>9", 1, "TCAM entries", []int{1, 1}},
		{"any of three flags", nameGeneric, "dst 203.0.113.0/24 tcp-flags any:syn+fin+rst", 3, "TCAM entries", []int{1, 3}},
		{"all of three flags", nameGeneric, "dst 203.0.113.0/24 tcp-flags syn+fin+rst", 1, "TCAM entries", []int{1, 1}},
		{"set and clear", nameGeneric, "dst 203.0.113.0/24 tcp-flags syn&!ack", 1, "TCAM entries", []int{1, 1}},
		{"fragments, two bits", nameGeneric, "dst 203.0.113.0/24 frag any:is-fragment+first-fragment", 4, "TCAM entries", []int{1, 4}},
		{"a route in a daemon", "frr", "dst 203.0.113.0/24 len >=257", 1, "routes", []int{1}},
		{"a rule in a kernel", "linux-edge", "dst 203.0.113.0/24 sport 53|123|161 len >=257", 1, "filter rules", []int{1, 1, 1}},
		{"either port in a kernel", "linux-edge", "dst 203.0.113.0/24 port 53|123", 2, "filter rules", []int{1, 2}},
		{
			"beyond any table", nameGeneric,
			"dst 203.0.113.0/24 dport 1-65534 sport 1-65534 len 1-65534 dscp 1-62 icmp-type 1-254 icmp-code 1-254 proto 1-254 tcp-flags any:syn+fin+rst+ack",
			// The product exceeds the largest price, and is capped.
			1<<31 - 1, "TCAM entries",
			[]int{1, 14, 30, 30, 14, 14, 4, 30, 10},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			price := mustProfile(t, tt.profile).Price(mustRule(t, tt.rule+" => discard"))
			var parts []int
			for _, part := range price.Parts {
				parts = append(parts, part.Factor)
				if part.Why == "" || part.Source.Title == "" || part.Basis == 0 {
					t.Errorf("part for %s = %+v, want a reason, a basis and a source", part.Component, part)
				}
			}
			if diff := cmp.Diff(tt.parts, parts); diff != "" {
				t.Errorf("price factor of each component (-want +got):\n%s", diff)
			}
			if price.Entries != tt.want || price.Unit != tt.unit {
				t.Errorf("price %d %s, want %d %s", price.Entries, price.Unit, tt.want, tt.unit)
			}
		})
	}
}
