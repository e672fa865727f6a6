package spelling_test

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/spelling"
)

// parseAs parses text as the kind of value that the manual calls kind, and returns the value in a
// normalized form.
func parseAs(kind, text string) (string, error) {
	kind, _, _ = strings.Cut(kind, " (")
	switch kind {
	case "rate", "rate, in bytes", "rate, in bytes of 1024":
		r, err := flowspec.ParseRate(text)
		return r.String(), err
	case "rate, in packets":
		r, err := flowspec.ParsePacketRate(text)
		return r.String(), err
	case "measured bits", "capacity of an upstream":
		v, err := spelling.Measured(text, spelling.Bits)
		return flowspec.BytesPerSecond(v / 8).String(), err
	case "measured packets":
		v, err := spelling.Measured(text, spelling.Packets)
		return flowspec.PacketsPerSecond(v).String(), err
	case "duration":
		v, err := spelling.Duration(text)
		return v.String(), err
	case "time":
		v, err := spelling.Time(text, nil)
		return v.UTC().Format(time.RFC3339Nano), err
	case "protocol":
		v, err := spelling.Protocol(text)
		return fmt.Sprint(v), err
	case "port":
		low, high, err := spelling.Ports(text)
		return fmt.Sprintf("%d-%d", low, high), err
	case "AS number":
		v, err := spelling.ASN(text)
		return fmt.Sprint(v), err
	case "community", "large community", "extended community":
		c, err := community.Parse(text)
		return c.String(), err
	case "TCP flags":
		m, err := flowspec.ParseMatch("ipv4 tcp-flags " + text)
		return strings.TrimPrefix(m.String(), "ipv4 tcp-flags "), err
	case "prefix", "address":
		v, err := spelling.Prefix(text)
		return v.String(), err
	case "id":
		letter, n, err := spelling.ID(text, "M")
		return fmt.Sprintf("%c%d", letter, n), err
	case "whole number":
		v, err := spelling.Whole(text, 0, 1_000_000)
		return fmt.Sprint(v), err
	case "number":
		v, err := spelling.Number(text)
		return fmt.Sprint(v), err
	case "share":
		v, err := spelling.Share(text)
		return fmt.Sprint(v), err
	case "boolean":
		v, err := spelling.Truth(text)
		return fmt.Sprint(v), err
	}
	return "", fmt.Errorf("the manual has the unknown kind %q", kind)
}

// TestDocumentedFormatsParse checks that each spelling in the tables of docs/reference/formats.md
// parses to the documented value, and that each one in testdata/refused.md is rejected with the
// listed advice.
func TestDocumentedFormatsParse(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/formats.md")
	if err != nil {
		t.Fatal(err)
	}
	page, _, _ = bytes.Cut(page, []byte("\n## Ambiguous rates")) // The later tables have other columns.
	refusals, err := os.ReadFile("testdata/refused.md")
	if err != nil {
		t.Fatal(err)
	}
	code := regexp.MustCompile("`([^`]*)`")
	taken, refused, ofRefusals := 0, 0, false
	// A table row has a kind, some spellings in backquotes, and the value that they stand for. In a
	// table with the heading "Not taken", the last cell is the advice instead.
	for line := range strings.Lines(string(page) + string(refusals)) {
		cells := strings.Split(strings.TrimSpace(line), " | ")
		if len(cells) != 3 || strings.HasPrefix(cells[0], "| ---") {
			continue
		}
		if strings.HasPrefix(cells[0], "| Kind") {
			ofRefusals = cells[1] == "Not taken"
			continue
		}
		kind, want := strings.TrimPrefix(cells[0], "| "), strings.ReplaceAll(strings.TrimSuffix(cells[2], " |"), "`", "")
		for _, m := range code.FindAllStringSubmatch(cells[1], -1) {
			got, err := parseAs(kind, m[1])
			if ofRefusals {
				refused++
				if err == nil || !strings.HasSuffix(err.Error(), "; write "+want) {
					t.Errorf("parsing %s %q = %s, %v; want an error that ends in %q", kind, m[1], got, err, want)
				}
				continue
			}
			if taken++; err != nil || got != want {
				t.Errorf("parsing %s %q = %s, %v; want %s", kind, m[1], got, err, want)
			}
		}
	}
	if taken < 80 || refused < 10 {
		t.Errorf("found %d accepted and %d rejected spellings in the tables, want at least 80 and 10", taken, refused)
	}
}

// TestNearestSuggestsOnlyCloseWords checks that Nearest suggests a known word for a near miss, and
// returns "" if no word is close.
func TestNearestSuggestsOnlyCloseWords(t *testing.T) {
	known := []string{"source_ports", "destination_ports", "name", "node", "links"}
	for word, want := range map[string]string{
		"naem": "name", "sourcePorts": "source_ports", "Source-Ports": "source_ports", "destination_prots": "destination_ports", "link": "links",
		"foo": "", "": "", strings.Repeat("links", 20): "",
	} {
		if got := spelling.Nearest(word, known); got != want {
			t.Errorf("Nearest(%q) = %q, want %q", word, got, want)
		}
	}
}

// FuzzValues checks that no parser panics or returns an error longer than 2000 bytes, and that
// durations and times accepted by package time parse to the same value here.
func FuzzValues(f *testing.F) {
	for _, s := range []string{"10Mbps", "2,5 Gbit/s", "1h30m", "3 hours and 20 min", "PT3H", "1:30:00", "2026-12-21", "1797825822.5", "0x11", "8000-8100", "::ffff:1.2.3.4/120", "1 000", "-7", "M17", "90%", "\u00a0", "1e999"} {
		f.Add(s)
	}
	long := strings.Repeat("0", 3000)
	f.Add(long)
	f.Add(long + "M")
	kinds := []string{"rate", "rate, in packets", "measured bits", "measured packets", "duration", "time", "protocol", "AS number", "port", "prefix", "id", "whole number", "number", "share", "boolean"}
	f.Fuzz(func(t *testing.T, text string) {
		for _, kind := range kinds {
			if _, err := parseAs(kind, text); err != nil && len(err.Error()) > 2000 {
				t.Errorf("parsing %s: error is %d bytes long, want at most 2000", kind, len(err.Error()))
			}
		}
		if want, err := time.ParseDuration(text); err == nil {
			if got, err := spelling.Duration(text); err != nil || got != want {
				t.Errorf("Duration(%q) = %s, %v; want %s", text, got, err, want)
			}
		}
		if want, err := time.Parse(time.RFC3339Nano, text); err == nil && want.Year() > 0 {
			if got, err := spelling.Time(text, nil); err != nil || !got.Equal(want) {
				t.Errorf("Time(%q) = %s, %v; want %s", text, got, err, want)
			}
		}
	})
}
