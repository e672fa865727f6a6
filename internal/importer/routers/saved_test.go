package routers

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// displaySet converts a Junos configuration with braces to the format of `display set`, in which
// each statement is prefixed by its full hierarchy.
func displaySet(text string) string {
	var out strings.Builder
	out.WriteString("set version 23.4R2.13\n")
	var all []configLine
	parts, _ := splitConfigurations(text) // The samples are intact.
	for _, c := range parts {
		all = append(all, c.lines...)
	}
	_ = scanBraces(all, false, func(_ int, w []string) {
		verb := "set"
		quoted := make([]string, 0, len(w))
		for _, one := range w {
			if one == "inactive:" {
				verb = "deactivate"
				continue
			}
			if strings.ContainsAny(one, " ;") {
				one = `"` + one + `"`
			}
			quoted = append(quoted, one)
		}
		fmt.Fprintln(&out, verb, strings.Join(quoted, " "))
	})
	return out.String()
}

// TestReadIgnoresCaptureArtifacts checks that Read returns the same routers regardless of how a
// configuration was saved: with other line endings, with pager prompts, as set commands, without
// its header, or concatenated with others.
func TestReadIgnoresCaptureArtifacts(t *testing.T) {
	everyTenth := func(text, with string) string {
		lines := strings.Split(text, "\n")
		for n := 10; n < len(lines); n += 10 {
			lines[n] = with + lines[n]
		}
		return strings.Join(lines, "\n")
	}
	// A row whose field texts is nil uses all six sample configurations.
	for _, tt := range []struct {
		name  string
		texts []string
		saved func(string) string
	}{
		{"CRLF", nil, func(s string) string { return strings.ReplaceAll(s, "\n", "\r\n") }},
		{"CR", nil, func(s string) string { return strings.ReplaceAll(s, "\n", "\r") }},
		{"a pager that deletes with backspaces", nil, func(s string) string {
			return everyTenth(s, " --More-- "+strings.Repeat("\b", 9)+strings.Repeat(" ", 8)+strings.Repeat("\b", 9)+"\b")
		}},
		{"a pager that deletes with blanks", nil, func(s string) string {
			return everyTenth(s, "---(more 42%)---\r"+strings.Repeat(" ", 40)+"\r")
		}},
		{"a pager that deletes with an escape sequence", nil, func(s string) string {
			return everyTenth(s, "Press any key to continue (Q to quit)\r\x1b[K")
		}},
		{"a pager whose control characters are lost", nil, func(s string) string { return everyTenth(s, "--More--        ") }},
		{"a pager prompt on its own line", nil, func(s string) string { return everyTenth(s, "---(more)---\n") }},
		{"display set", []string{junosText}, displaySet},
		{"without a header", []string{xrText, eosText}, func(s string) string { return s[strings.Index(s, "hostname "):] }},
		{"one file for all", []string{junosText + "\n" + xrText + "\n" + eosText + frrText + srosText + srosMDText}, func(s string) string { return s }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if tt.texts == nil {
				tt.texts = []string{junosText, xrText, eosText, frrText, srosText, srosMDText}
			}
			for _, text := range tt.texts {
				// The expected routers are those of the unmodified samples that text contains.
				var want []*Router
				for _, one := range []string{junosText, xrText, eosText, frrText, srosText, srosMDText} {
					if strings.Contains(text, one) {
						r, _, err := Read("x", one)
						if err != nil {
							t.Fatal(err)
						}
						want = append(want, r...)
					}
				}
				got, findings, err := Read("x", tt.saved(text))
				if err != nil {
					t.Fatal(err)
				}
				if diff := cmp.Diff(describe(want), describe(got)); diff != "" || len(findings) > 0 {
					t.Errorf("Read() findings = %v, want none; routers (-want +got):\n%s", findings, diff)
				}
			}
		})
	}
}

// TestReadDerivesRouterName checks that a router's name comes from its hostname statement, or else
// from the CLI prompt or the file name.
func TestReadDerivesRouterName(t *testing.T) {
	for _, tt := range []struct{ name, text, want string }{
		{"from the hostname statement", "hostname pe1\ninterface et1\n ip address 192.0.2.1/30\n", "[pe1]"},
		{"from the prompt", "pe2#show running-config interface et1\ninterface et1\n ip address 192.0.2.1/30\n", "[pe2]"},
		{"from the Junos prompt", "{master}\nadmin@pe3> show configuration interfaces\nxe-0/0/0 {\n unit 0 {\n  family inet {\n   address 192.0.2.1/30;\n  }\n }\n}\n", "[pe3]"},
		{"from the file name", "interface et1\n ip address 192.0.2.1/30\n", "[pe9.example]"},
		{"two hosts without a header", "hostname a\ninterface et1\n ip address 192.0.2.1/30\nhostname b\ninterface et1\n ip address 192.0.2.2/30\n", "[a b]"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			all, _, err := Read("backups/pe9.example.cfg.gz", tt.text)
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for _, r := range all {
				got = append(got, r.Name)
			}
			if diff := cmp.Diff(tt.want, fmt.Sprint(got)); diff != "" {
				t.Errorf("router names (-want +got):\n%s", diff)
			}
		})
	}
}

// TestReadReportsUnparsedAndIncompleteInput checks that Read returns a finding or an error for a
// line that may hold an interface address but cannot be parsed, and for truncated or oversized
// input. Harmless lines yield neither. The field want is a regular expression, and is empty if no
// finding or error is expected.
func TestReadReportsUnparsedAndIncompleteInput(t *testing.T) {
	for _, tt := range []struct{ name, text, want string }{
		{"an unknown keyword", "interface et1\n ip address 192.0.2.1/30\n ip anycast-address 198.51.100.1/30\n ip anycast-address 198.51.100.5/30\n", `x:3: address on et1 not understood: ip anycast-address 198.51.100.1/30 x:4: `},
		{"an invalid netmask", "interface et1\n ip address 192.0.2.1 255.0.255.0\n", "address on et1 not understood"},
		{"a virtual address in the subnet", "interface et1\n ip address 192.0.2.1/30\n vrrp 1 ipv4 192.0.2.2\n", ""},
		{"a virtual address elsewhere", "interface et1\n ip address 192.0.2.1/30\n vrrp 1 ipv4 198.51.100.2\n", "address on et1 not understood"},
		{"a relay and a tunnel", "interface et1\n ip address 192.0.2.1/30\n ip helper-address 198.51.100.2\n tunnel destination 198.51.100.2\n", ""},
		{"an address without a prefix length", "configure {\n router \"Base\" {\n  interface \"a\" {\n   ipv4 {\n    primary {\n     address 192.0.2.1\n    }\n   }\n  }\n }\n}\n", "without a prefix length"},
		{"lines without indentation", "interface et1\nip address 192.0.2.1/30\n", "lost their indentation"},
		{"the end is missing", junosText[:len(junosText)/2], "braces are missing"},
		{"the beginning is missing", junosText[len(junosText)/2:], "braces are missing"},
		{"no configuration", "Dear all,\nthe router is 192.0.2.1.\n", "no interfaces"},
		{"comments only", "#\n# Hostname: pe1\n", "no interfaces"},
		{"a masked address", "interface et1\n ip address 192.0.x.x/30\n", "address on et1 not understood"},
		{"an address by DHCP", "interface et1\n ip address dhcp\n ipv6 address 2001:db8::1/64\n", ""},
		{"an unknown context", "configure {\n new \"a\" {\n  address 192.0.2.1\n  prefix-length 30\n }\n}\n", "x:3: address of an unknown interface"},
		{"an omitted interface", strings.Replace(junosText, "    lo0 {", "    xe-0/1/0 { /* OMITTED */ };\n    lo0 {", 1), "omitted: interfaces xe-0/1/0"},
		{"an omitted group", strings.Replace(junosText, "    re0 {", "    CUST { /* OMITTED */ };\n    re0 {", 1), "omitted"},
		{"an omitted firewall", strings.Replace(junosText, "apply-groups re0;", "firewall { /* OMITTED */ };", 1), ""},
		{"no permission", "set protocols /* ACCESS-DENIED */;\n", "omitted: protocols"},
		{"a truncated router before a whole one", strings.TrimSuffix(eosText, "end\n") + xrText, "truncated"},
		{"a header alone before a whole router", "! Command: show running-config\n" + eosText, "truncated"},
		{"IOS XR by Oxidized, truncated", "! Node              Type\nhostname pe1\ninterface Bundle-Ether1\n ipv4 address 192.0.2.1/30\n!\n", "truncated"},
		{"a log that ends in the pager", displaySet(junosText) + "---(more 45%)---\n", "last pager prompt"},
		{"a log that ends after the pager", displaySet(junosText) + "---(more 100%)---\r                 \r\n", ""},
		{"a refused command after a whole router", displaySet(junosText) + "ann@pe2> show configuration | display set\nerror: permission denied\n", "truncated"},
		{"a whole router after its command", "ann@pe1> show configuration | display set | no-more\nDec 21 12:00:00\n" + displaySet(junosText), ""},
		{"the shortest abbreviations", "hostname pe1\nin eth1\n ip a 192.0.2.1/30\n", "x:3: address of an unknown interface"},
		{"many lines", strings.Repeat("!\n", maxLines+1), "more than 3000000 lines"},
		{"a long line", strings.Repeat("a ", maxLineBytes), "bytes in line 1"},
		{"unclosed braces", "version 1;\n" + strings.Repeat("interfaces {\n", 1000), "nested more than 64"},
		{"an endless statement", "version 1;\n" + strings.Repeat("a b c d e\n", maxStatementWords/4), "words in the statement"},
		{"many routes", strings.Repeat("set routing-options static route ::/0 next-hop "+strings.Repeat("a.1 a.2 ", 500)+"\n", maxObjects/1000+1), "more than 300000 interfaces"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, findings, err := Read("x", tt.text)
			got := fmt.Sprint(findings)
			if err != nil {
				got = err.Error()
			}
			if !regexp.MustCompile(tt.want).MatchString(got) || tt.want == "" && got != "[]" {
				t.Errorf("Read() findings or error = %s, want a match for %q (none if empty)", got, tt.want)
			}
		})
	}
}

// fuzzRead checks that Read and FindSubnets do not panic on any text, that FindSubnets returns only
// valid, masked prefixes, and that it lists the subnet of every interface address that is not
// private.
func fuzzRead(f *testing.F, seeds ...string) {
	for _, s := range seeds {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		all, _, _ := Read("x", text) // The partial result of a damaged file is used too.
		subnets := map[netip.Prefix]bool{}
		for _, s := range FindSubnets(all, nil) {
			if !s.Prefix.IsValid() || s.Prefix != s.Prefix.Masked() {
				t.Errorf("FindSubnets() returned the subnet %v, want a valid, masked prefix", s.Prefix)
			}
			subnets[s.Prefix] = true
		}
		for _, r := range all {
			for _, i := range r.Interfaces {
				for _, p := range i.Addresses {
					if !subnets[p.Masked()] && !isPrivate(p.Addr()) {
						t.Errorf("FindSubnets() omits the subnet of %s on interface %s, want it listed", p, i.Name)
					}
				}
			}
		}
	})
}

// FuzzJunos checks that Read and FindSubnets do not panic and list every public interface subnet,
// starting from Junos configurations.
func FuzzJunos(f *testing.F) { fuzzRead(f, junosText, displaySet(junosText)) }

// FuzzCisco checks that Read and FindSubnets do not panic and list every public interface subnet,
// starting from IOS XR, EOS and FRR configurations.
func FuzzCisco(f *testing.F) { fuzzRead(f, xrText, eosText, frrText, linuxText) }

// FuzzSROS checks that Read and FindSubnets do not panic and list every public interface subnet,
// starting from SR OS configurations and configuration groups.
func FuzzSROS(f *testing.F) { fuzzRead(f, srosText, srosMDText, groupsText) }

func BenchmarkRead(b *testing.B) {
	for _, tt := range []struct{ name, text string }{{"Junos", junosText}, {"IOS XR", xrText}, {"SR OS", srosText}} {
		b.Run(tt.name, func(b *testing.B) {
			text := strings.Repeat(tt.text, 1<<20/len(tt.text))
			b.SetBytes(int64(len(text)))
			for b.Loop() {
				if _, _, err := Read("x", text); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
