package rpki

import (
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/config/manifest"
)

const inventory = `
{kind: Customer, id: own, official: [203.0.113.0/24], tags: [as65010]}
---
{kind: Customer, id: ours, official: [198.51.100.0/25, "2001:db8:1::/48"]}
---
{kind: Customer, id: stolen, official: [192.0.2.0/24], tags: [gold, AS65020]}
---
{kind: Customer, id: nobody, official: [198.18.0.0/24]}
---
{kind: Customer, id: old, official: [198.19.0.0/24]}
---
{kind: Router, name: edge1, address: 192.0.2.1, asn: 65001, group: edge, validation: ibgp-9117, profile: frr, max_prefix: 100}
`

// now is an hour after the time at which rpkiClientJSON was written.
var now = time.Date(2026, 12, 21, 5, 0, 0, 0, time.UTC)

// rpkiClientJSON is a list of VRPs as rpki-client writes it.
const rpkiClientJSON = `{"metadata": {"buildtime": "2026-12-21T04:00:00Z", "roas": 6}, "roas": [
	{"asn": 65010, "prefix": "203.0.113.0/24", "maxLength": 24, "ta": "ripe", "expires": 1797900000},
	{"asn": 65001, "prefix": "198.51.100.0/24", "maxLength": 24, "ta": "ripe", "expires": 1797900000},
	{"asn": 65001, "prefix": "2001:db8::/32", "maxLength": 48, "ta": "ripe", "expires": 1797900000},
	{"asn": 64999, "prefix": "192.0.0.0/16", "maxLength": 24, "ta": "arin", "expires": 1797900000},
	{"asn": 0, "prefix": "198.19.0.0/16", "maxLength": 32, "ta": "apnic", "expires": 1797900000},
	{"asn": 65002, "prefix": "198.18.0.0/25", "maxLength": 25, "ta": "apnic", "expires": 1797900000}
	], "bgpsec_keys": []}`

// FuzzCheck checks that Check does not panic on any input, that every finding names a customer, and
// that Check returns no findings with an error.
func FuzzCheck(f *testing.F) {
	docs, err := manifest.Parse("f", []byte(inventory))
	if err != nil {
		f.Fatal(err)
	}
	all := manifest.Protos(docs)
	f.Add(rpkiClientJSON)
	f.Add(`{"aspas": [{"customer": "AS1", "providers": ["AS2"]}], "metadata": {"generated": 1}}`)
	f.Add(`{"roas": [{"asn": "AS0", "prefix": "::/0"}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		found, err := Check(strings.NewReader(text), all, OperatorASNs(all), now)
		if err != nil && found.Warnings != nil {
			t.Errorf("Check() = %v, %v; want no findings with an error", found, err)
		}
		for _, one := range found.Warnings {
			if !strings.HasPrefix(one.Place, "customer ") {
				t.Errorf("finding = %v, want a Place that begins with \"customer \"", one)
			}
		}
	})
}

// TestCheckReportsInvalidAndUncoveredPrefixes checks that Check warns of official prefixes that
// have no ROA or only ROAs for other AS numbers, in each supported format of the VRP file. An empty
// or damaged file must be an error.
func TestCheckReportsInvalidAndUncoveredPrefixes(t *testing.T) {
	docs, err := manifest.Parse("f", []byte(inventory))
	if err != nil {
		t.Fatal(err)
	}
	all := manifest.Protos(docs)
	// This is the file in UTF-16LE: each ASCII byte is followed by a zero byte.
	wide := strings.Builder{}
	for _, c := range []byte(rpkiClientJSON) {
		wide.Write([]byte{c, 0})
	}
	for name, file := range map[string]string{"rpki-client": rpkiClientJSON, "a byte-order mark": "\ufeff" + rpkiClientJSON, "UTF-16": "\xff\xfe" + wide.String(), "Routinator": regexp.MustCompile(`"asn": ([0-9]+)`).ReplaceAllString(rpkiClientJSON, `"asn": "AS$1"`)} {
		t.Run(name, func(t *testing.T) {
			found, err := Check(strings.NewReader(file), all, OperatorASNs(all), now)
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for _, f := range found.Warnings {
				got = append(got, f.String())
			}
			// A customer's prefix may be originated by the AS in the customer's tags or by the
			// operator's AS 65001. The customers "own" and "ours" have such ROAs. The only ROA for
			// "nobody" is more specific than its prefix.
			if diff := cmp.Diff([]string{
				"customer stolen: 192.0.2.0/24 is invalid in the RPKI for AS65020, AS65001: its ROAs are for AS64999",
				"customer nobody: 198.18.0.0/24 is unknown to the RPKI: no ROA covers it",
				"customer old: 198.19.0.0/24 is invalid in the RPKI for AS65001: its ROAs are for AS0",
			}, got); diff != "" {
				t.Errorf("findings (-want +got):\n%s", diff)
			}
		})
	}
	for name, file := range map[string]string{"empty": "", "no VRPs": `{"roas": []}`, "cut off": rpkiClientJSON[:400], "another file": `{"customers": [1]}`, "a damaged prefix": `{"roas": [{"asn": 1, "prefix": "x"}]}`} {
		if found, err := Check(strings.NewReader(file), all, nil, now); err == nil {
			t.Errorf("%s: Check() = %v, nil; want an error", name, found)
		}
	}
}

// TestCheckLimitsNestingAndValueSize checks that Check rejects deeply nested JSON and an oversized
// single value, but accepts a long list of small values.
func TestCheckLimitsNestingAndValueSize(t *testing.T) {
	for want, file := range map[string]string{"levels deep": strings.Repeat("[", 100), "a value is larger than": `{"roas": [{"ta": "` + strings.Repeat("a", 2*maxValue)} {
		if _, err := Check(strings.NewReader(file), nil, nil, now); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Check() error = %v, want one containing %q", err, want)
		}
	}
	long := `{"roas": [` + strings.Repeat(`{"asn": 1, "prefix": "192.0.2.0/24", "ta": "`+strings.Repeat("a", 1000)+`"},`, 2000) + `{"asn": 1, "prefix": "::/0"}]}`
	if _, err := Check(strings.NewReader(long), nil, nil, now); err != nil {
		t.Errorf("Check of a list longer than the limit for one value: %v, want no error", err)
	}
}

// TestCheckRejectsTruncatedList checks that Check reports a list as incomplete wherever it is cut
// off.
func TestCheckRejectsTruncatedList(t *testing.T) {
	const list = `{"roas": [{"asn": 1, "prefix": "192.0.2.0/24"}, {"asn": 2, "prefix": "::/0"}]}`
	for length := range len(list) {
		if _, err := Check(strings.NewReader(list[:length]), nil, nil, now); !errors.Is(err, errIncomplete) {
			t.Errorf("Check(%q) error = %v, want %v", list[:length], err, errIncomplete)
		}
	}
}

// TestCheckNamesSyntaxError checks that the error for a malformed VRP gives its cause.
func TestCheckNamesSyntaxError(t *testing.T) {
	const list = `{"roas": [{"asn": 1 "prefix": "192.0.2.0/24"}]}`
	const want = `invalid character '"'`
	if _, err := Check(strings.NewReader(list), nil, nil, now); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("Check(%q) error = %v, want one with %q", list, err, want)
	}
}
