package userinput

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// warningMatches reports whether a warning contains the expected text. If that text is empty, the
// warning must be empty too.
func warningMatches(doubt, want string) bool {
	return strings.Contains(doubt, want) && (doubt == "") == (want == "")
}

// TestMatchWarning checks that a semicolon between conditions that could also form a single match
// produces a warning, and that clearly separate matches produce none.
func TestMatchWarning(t *testing.T) {
	for text, want := range map[string]string{
		"proto 17; sport 123":                  `write "proto 17 sport 123". For separate rules, write "proto 17; or sport 123"`,
		"protocol udp;\n source-port =123;\n":  `"protocol udp source-port =123"`,
		"next header 17; label 5":              `"next header 17 label 5"`,
		"ipv6 proto udp; src 2001:db8::/32":    "2 separate matches",
		"proto 17; sport 123; sport 53":        `"proto 17 sport 123"`,
		"proto gre; or proto udp; sport 123":   `"proto udp" alone`,
		"proto 17; or sport 123":               "",
		"proto 17 sport 53; proto 17 sport 19": "",
		"ipv4 proto 17; ipv4 sport 123":        "",
		"proto udp;":                           "",
		"":                                     "",
	} {
		if got := MatchWarning(text); !warningMatches(got, want) {
			t.Errorf("MatchWarning(%q) = %q, want substring %q", text, got, want)
		}
	}
}

// TestMatchWarningFlagsAlwaysTrueConditions checks that a condition which holds for every value
// produces a warning, which suggests & only if that helps.
func TestMatchWarningFlagsAlwaysTrueConditions(t *testing.T) {
	for text, want := range map[string]string{
		"proto udp dport !=53|!=443":         `write "dport !=53&!=443"`,
		"proto !=6|!=17":                     `write "proto !=tcp&!=udp"`,
		"destination-port [ !=53 !=443 ]":    `write "dport !=53&!=443"`,
		"len >=100|<=200":                    `write "len 100-200"`,
		"proto gre; or proto 6 sport >9|<20": `write "sport >9&<20"`,
		"label !=1|!=2":                      "always true",
		"dscp 0-63":                          "always true",
		"tcp-flags syn|!syn":                 "always true",
		"frag is-fragment|!is-fragment":      "always true",
		"port !=53|!=443":                    "under sport or dport",
		"dport !=53&!=443":                   "",
		"dport <53|>53":                      "",
		"tcp-flags !syn|!ack":                "",
		"frag is-fragment|first-fragment":    "",
		"src 0.0.0.0/0 proto udp":            "",
		"dns_amplification":                  "",
	} {
		if got := MatchWarning(text); !warningMatches(got, want) {
			t.Errorf("MatchWarning(%q) = %q, want substring %q", text, got, want)
		}
	}
}

// TestRateWarning checks that a small rate without a unit, a possible thousands separator and an
// amount of bytes produce a warning, and that unambiguous or invalid rates produce none.
func TestRateWarning(t *testing.T) {
	for text, want := range map[string]string{
		"8000": "write 8000Mbps", "8.000 Mbps": "write 8000 Mbps", "8 GB": "64Gbps", "8G": "", "8GB/s": "", "8000000000": "", "0": "", "fast": "",
	} {
		if got := RateWarning(text, spelling.Bits); !warningMatches(got, want) {
			t.Errorf("RateWarning(%q) = %q, want substring %q", text, got, want)
		}
	}
}

// TestNormalizeContactsExpandsMailAddressLists checks that NormalizeContacts replaces address lists
// and addresses with display names by the bare addresses, and keeps all other entries.
func TestNormalizeContactsExpandsMailAddressLists(t *testing.T) {
	got := NormalizeContacts([]string{`"Müller, A." <a@example.net>`, "b@example.net; NOC <c@example.net>", "+49 30 1234567", "d@example.net, 112"})
	if want := []string{"a@example.net", "b@example.net", "c@example.net", "+49 30 1234567", "d@example.net, 112"}; !slices.Equal(got, want) {
		t.Errorf("NormalizeContacts() = %q, want %q", got, want)
	}
}

// FuzzUserInput checks that Clock.ParseTime agrees with spelling.Time wherever that accepts the
// text, and that a suggested match spelling causes no further warning. It also checks that invalid
// rates get no warning, and that mail addresses contain no line breaks or angle brackets.
func FuzzUserInput(f *testing.F) {
	for _, seed := range []string{"proto 17; sport 123", "yesterday 22:00 CET", "2026-12-21 04:03 +01:00", "8.000 Mbps", "NOC <a@b>, c@d"} {
		f.Add(seed)
	}
	c := Clock{Now: time.Date(2027, 1, 15, 12, 0, 0, 0, zone(f, "Europe/Brussels"))}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := c.ParseTime(text)
		if old, errOld := spelling.Time(text, c.Now.Location()); errOld == nil && (err != nil || !got.At.Equal(old)) {
			t.Errorf("ParseTime(%q) = %s, %v; want %s, as from spelling.Time", text, got.At, err, old)
		}
		if SemicolonWarning(text) != "" && SemicolonWarning(strings.Join(trimmedMatches(text), "; or ")) != "" {
			t.Errorf("SemicolonWarning(%q) also warns about the spelling that it suggests, want no warning for that", text)
		}
		if _, _, err := spelling.Rate(strings.TrimSpace(text), spelling.Bits); RateWarning(text, spelling.Bits) != "" && err != nil {
			t.Errorf("RateWarning(%q) is not empty, want no warning for an invalid rate (%v)", text, err)
		}
		if list := MailAddresses(text); strings.ContainsAny(strings.Join(list, ""), "\r\n<>") {
			t.Errorf("MailAddresses(%q) = %q, want addresses without line breaks or angle brackets", text, list)
		}
	})
}
