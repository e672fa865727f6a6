package userinput

import (
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/spelling"
)

// warningMatches reports whether a warning contains the expected text. If that text is empty, the
// warning must be empty too.
func warningMatches(doubt, want string) bool {
	return strings.Contains(doubt, want) && (doubt == "") == (want == "")
}

// errorText returns the text of err, or "" if it is nil.
func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// TestCheckSemicolons checks that a semicolon between conditions that could also form a single
// match is refused with both spellings, and that clearly separate matches are accepted.
func TestCheckSemicolons(t *testing.T) {
	for text, want := range map[string]string{
		"proto 17; sport 123":                  `write "proto 17 sport 123"; for separate rules, write "proto 17; or sport 123"`,
		"protocol udp;\n source-port =123;\n":  `"protocol udp source-port =123"`,
		"next header 17; label 5":              `"next header 17 label 5"`,
		"ipv6 proto udp; src 2001:db8::/32":    `"ipv6 proto udp; or src 2001:db8::/32"`,
		"proto 17; sport 123; sport 53":        `"proto 17 sport 123"`,
		"proto gre; or proto udp; sport 123":   `"proto udp sport 123"`,
		"proto 17; or sport 123":               "",
		"proto 17 sport 53; proto 17 sport 19": "",
		"ipv4 proto 17; ipv4 sport 123":        "",
		"proto udp;":                           "",
		"":                                     "",
	} {
		if got := errorText(CheckSemicolons(text)); !warningMatches(got, want) {
			t.Errorf("CheckSemicolons(%q) = %q, want substring %q", text, got, want)
		}
	}
}

// TestCheckConditions checks that a condition is refused if it has a second, narrower reading.
func TestCheckConditions(t *testing.T) {
	for text, want := range map[string]string{
		"proto udp dport !=53|!=443":      `write "dport !=53&!=443"`,
		"proto !=6|!=17":                  `write "proto !=tcp&!=udp"`,
		"destination-port [ !=53 !=443 ]": `write "dport !=53&!=443"`,
		"len >=100|<=200":                 `write "len 100-200"`,
		"proto 6 sport >9|<20":            `write "sport >9&<20"`,
		"label !=1|!=2":                   "holds for every value",
		"sport !=53|443":                  `write "sport !=53&!=443"; to exclude only the first, write "sport !=53"`,
		"port !=53":                       `write "sport !=53 dport !=53"`,
		"port !=53|!=443":                 `write "sport !=53&!=443 dport !=53&!=443"`,
		"dscp 0-63":                       "",
		"dport >=0":                       "",
		"dport 0-1023|1024-65535":         "",
		"tcp-flags syn|!syn":              "",
		"dport !=53&!=443":                "",
		"dport <53|>53":                   "",
		"tcp-flags !syn|!ack":             "",
		"frag is-fragment|first-fragment": "",
		"src 0.0.0.0/0 proto udp":         "",
	} {
		m, ok := parseMatch(text)
		if got := errorText(CheckConditions(m)); !ok || !warningMatches(got, want) {
			t.Errorf("CheckConditions(%q) = %q (valid match: %t), want substring %q", text, got, ok, want)
		}
	}
}

// TestCheckRate checks that a small rate without a unit, a possible thousands separator and an
// amount of bytes are refused with both spellings, and that other rates are not.
func TestCheckRate(t *testing.T) {
	for text, want := range map[string]string{
		"8000": "write 8000bps or 8000Mbps", "8.000 Mbps": "write 8 Mbps or 8000 Mbps", "2.048Mbps": "write 2048kbps or 2048Mbps",
		"1.500 kpps": "write 1.5 kpps or 1500 kpps", "1.125G": "write 1.1250G or 1125G", "8 GB": "write 8 Gbps or 8 GB/s",
		"8G": "", "8GB/s": "", "8000000000": "", "0.125Gbps": "", "1.000.000kbps": "", "2.5Gbps": "", "0": "", "fast": "",
	} {
		if got := errorText(CheckRate(text, spelling.Bits)); !warningMatches(got, want) {
			t.Errorf("CheckRate(%q) = %q, want substring %q", text, got, want)
		}
	}
}

// TestPropertyPrintedRatesAreAccepted checks that every rate which tidegate prints is accepted
// again, with the same value.
func TestPropertyPrintedRatesAreAccepted(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 5000 {
		value := float64(1+random.IntN(999_999)) * math.Pow10(random.IntN(10))
		for _, printed := range []string{flowspec.BytesPerSecond(value / 8).String(), flowspec.PacketsPerSecond(value).String()} {
			text := UnambiguousRate(printed)
			got, _, err := spelling.Rate(text, spelling.Anything)
			if refusal := CheckRate(text, spelling.Anything); err != nil || refusal != nil || got != value {
				t.Fatalf("%s is rewritten as %s, which gives %g, %v, %v; want %g and no error", printed, text, got, err, refusal, value)
			}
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
// text, and that a suggested match spelling is accepted. It also checks that invalid rates are
// not called ambiguous, and that mail addresses contain no line breaks or angle brackets.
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
		if CheckSemicolons(text) != nil && CheckSemicolons(strings.Join(trimmedMatches(text), "; or ")) != nil {
			t.Errorf("CheckSemicolons(%q) also refuses the spelling that it suggests, want that to be accepted", text)
		}
		if _, _, err := spelling.Rate(strings.TrimSpace(text), spelling.Bits); CheckRate(text, spelling.Bits) != nil && err != nil {
			t.Errorf("CheckRate(%q) is not nil, want nil for an invalid rate (%v)", text, err)
		}
		if list := MailAddresses(text); strings.ContainsAny(strings.Join(list, ""), "\r\n<>") {
			t.Errorf("MailAddresses(%q) = %q, want addresses without line breaks or angle brackets", text, list)
		}
	})
}
