package render_test

import (
	"bytes"
	"flag"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/config/render"
	"github.com/tidegate/tidegate/bgp/flowspec"
)

var update = flag.Bool("update", false, "write the golden files")

// options holds the discard next hops of the test router.
var options = render.Options{DiscardIPv4: netip.MustParseAddr("192.0.2.66"), DiscardIPv6: netip.MustParseAddr("2001:db8:66::1")}

// readItems reads a file with one item per line, such as testdata/rules.txt.
func readItems(t testing.TB, name string) []render.Item {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	var out []render.Item
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line != "" && !strings.HasPrefix(line, "#") {
			out = append(out, item(t, line))
		}
	}
	return out
}

// item parses text as a FlowSpec rule. With the prefix "rtbh " it returns an RTBH route, and with
// "upstream " an RTBH route for a provider.
func item(t testing.TB, text string) render.Item {
	t.Helper()
	if match, ok := strings.CutPrefix(text, "upstream "); ok {
		i := item(t, "rtbh "+match)
		i.Upstream = "transit-a"
		return i
	}
	if match, ok := strings.CutPrefix(text, "rtbh "); ok {
		m, err := flowspec.ParseMatch(match)
		if err != nil {
			t.Fatal(err)
		}
		return render.Item{Rule: flowspec.Rule{Match: m}, RTBH: true}
	}
	r, err := flowspec.ParseRule(text)
	if err != nil {
		t.Fatal(err)
	}
	return render.Item{Rule: r}
}

// golden compares text with the golden file of the test.
func golden(t *testing.T, text []byte) {
	t.Helper()
	name := filepath.Join("testdata", strings.ReplaceAll(t.Name(), "/", "_")+".golden")
	if *update {
		if err := os.WriteFile(name, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(string(want), string(text)); d != "" {
		t.Errorf("output differs from the golden file %s (-want +got):\n%s", name, d)
	}
}

// TestRenderedRulesMatchGoldenFiles compares the configuration for testdata/rules.txt with a golden
// file for each format. The output must mention every item that was not rendered, and must not
// depend on the order of the items.
func TestRenderedRulesMatchGoldenFiles(t *testing.T) {
	items := readItems(t, filepath.Join("testdata", "rules.txt"))
	for _, f := range render.Formats() {
		t.Run(f.String(), func(t *testing.T) {
			text, problems := render.Rules(f, items, options)
			golden(t, text)
			if n := bytes.Count(text, []byte("NOT RENDERED")); n != 1 {
				t.Errorf("output contains NOT RENDERED %d times, want once", n)
			}
			for _, p := range problems {
				if !bytes.Contains(text, []byte(p.String())) {
					t.Errorf("output does not mention the problem %q", p)
				}
			}
			// The output must not depend on the order of the items.
			other := slices.Clone(items)
			slices.Reverse(other)
			again, _ := render.Rules(f, other, options)
			if d := cmp.Diff(string(text), string(again)); d != "" {
				t.Errorf("output for the reversed items (-want +got):\n%s", d)
			}
		})
	}
}

// TestUndoCommandsMatchGoldenFiles compares the undo commands for testdata/rules.txt with a golden
// file for each format. Undo must report no problems.
func TestUndoCommandsMatchGoldenFiles(t *testing.T) {
	items := readItems(t, filepath.Join("testdata", "rules.txt"))
	for _, f := range render.Formats() {
		t.Run(f.String(), func(t *testing.T) {
			text, problems := render.Undo(f, items, options)
			golden(t, text)
			if len(problems) > 0 {
				t.Errorf("Undo problems = %v, want none because unrendered items need no undoing", problems)
			}
		})
	}
}

// TestParseFormat checks that ParseFormat accepts the name of each format, and that its error for
// an unknown name lists the valid ones.
func TestParseFormat(t *testing.T) {
	for _, f := range render.Formats() {
		if got, err := render.ParseFormat(f.String()); got != f || err != nil {
			t.Errorf("ParseFormat(%q) = %v, %v; want %v, nil", f, got, err, f)
		}
	}
	const want = `cannot render as "cisco": known formats are junos, iosxr, bird, exabgp, gobgp`
	if _, err := render.ParseFormat("cisco"); err == nil || err.Error() != want {
		t.Errorf("ParseFormat(\"cisco\") = %v, want %s", err, want)
	}
}

// TestRulesReportsUnrenderableItems checks that Rules returns a problem with the reason for each
// item that it cannot render, and none for similar items that it can.
func TestRulesReportsUnrenderableItems(t *testing.T) {
	rule := item(t, "dst 203.0.113.1/32 => discard")
	wide := item(t, "rtbh dst 203.0.113.9/32")
	wide.Rule.Actions = rule.Rule.Actions
	broken := rule
	broken.Rule.Match = flowspec.Match{}
	class := item(t, "upstream dst 203.0.113.9/32")
	class.Upstream = "transit-a/ntp"
	for _, c := range []struct {
		name    string
		format  render.Format
		items   []render.Item
		options render.Options
		want    []string
	}{
		{"nothing", render.Junos, nil, options, nil},
		{"the same match twice", render.Junos, []render.Item{rule, item(t, "dst 203.0.113.1/32 => rate 1Mbps")}, options, []string{
			"dst 203.0.113.1/32 => rate 1Mbps: another rule of this list has the same match",
		}},
		{"equivalent matches", render.Junos, []render.Item{
			item(t, "dst 203.0.113.1/32 dport 80-90 => discard"), item(t, "dst 203.0.113.1/32 dport >79&<91 => rate 1Mbps"),
		}, options, []string{
			"dst 203.0.113.1/32 dport 80-90 => discard: another rule of this list matches the same packets and renders identically in this format",
		}},
		{"an order that the router could change", render.Junos, []render.Item{
			item(t, "dst 203.0.113.1/32 dport 256|300 => rate 1Mbps"), item(t, "dst 203.0.113.1/32 dport 80-300 => discard"),
		}, options, []string{
			`dst 203.0.113.1/32 dport 80-300 => discard: depending on how it encodes numbers, the router could apply this rule before "dst 203.0.113.1/32 dport 256|300 => rate 1Mbps", which would change how packets are treated`,
		}},
		{"an order that does not matter: equal actions", render.Junos, []render.Item{
			item(t, "dst 203.0.113.1/32 dport 256|300 => discard"), item(t, "dst 203.0.113.1/32 dport 80-300 => discard"),
		}, options, nil},
		{"an order that does not matter: other packets", render.IOSXR, []render.Item{
			item(t, "dst 203.0.113.1/32 dport 256|300 => rate 1Mbps"), item(t, "dst 203.0.113.1/32 dport 80-255 => discard"),
		}, options, nil},
		{"an order that BIRD passes on as it is", render.BIRD, []render.Item{
			item(t, "dst 203.0.113.1/32 dport 256|300 => rate 1Mbps"), item(t, "dst 203.0.113.1/32 dport 80-300 => discard"),
		}, options, nil},
		{"an RTBH route and a rule of the same prefix", render.Junos, []render.Item{rule, item(t, "rtbh dst 203.0.113.1/32")}, options, nil},
		{"an RTBH route with an action", render.Junos, []render.Item{wide}, options, []string{
			"rtbh dst 203.0.113.9/32: an RTBH route must have a destination, and no other condition or action",
		}},
		{"upstream blackhole and RTBH route for one prefix", render.Junos, []render.Item{item(t, "upstream dst 203.0.113.9/32"), item(t, "rtbh dst 203.0.113.9/32")}, options, []string{
			"upstream dst 203.0.113.9/32: only the provider can discard this traffic before it fills the circuit: announce the address from your edge router " +
				`with the communities in the Upstream document for transit-a, or call the provider; "tidegate document list --kind Upstream -o yaml" shows them`,
		}},
		{"upstream blackhole for a class of packets", render.Junos, []render.Item{class}, options, []string{
			"upstream dst 203.0.113.9/32: only the provider can discard this traffic before it fills the circuit: announce the address from your edge router " +
				`with the communities in the Upstream document for transit-a/ntp, or call the provider; "tidegate document list --kind Upstream -o yaml" shows them`,
		}},
		{"no discard next hop", render.BIRD, []render.Item{item(t, "rtbh dst 203.0.113.9/32")}, render.Options{}, []string{
			"rtbh dst 203.0.113.9/32: no discard next hop for IPv4 is known: specify a router whose Router document has one",
		}},
		{"a discard next hop of the other family", render.GoBGP, []render.Item{item(t, "rtbh dst 2001:db8::9/128")}, render.Options{DiscardIPv6: options.DiscardIPv4}, []string{
			"rtbh dst 2001:db8::9/128: no discard next hop for IPv6 is known: specify a router whose Router document has one",
		}},
		{"no value at all", render.Junos, []render.Item{item(t, "dst 203.0.113.1/32 dport >5&<3 => discard")}, options, []string{
			"dst 203.0.113.1/32 dport >5&<3 => discard: no destination port satisfies the condition",
		}},
		{"a four-octet AS below 65536", render.IOSXR, []render.Item{item(t, "dst 203.0.113.1/32 => redirect 65001L:666")}, options, []string{
			"dst 203.0.113.1/32 => redirect 65001L:666: redirect 65001L:666: IOS XR always encodes an AS number below 65536 in two octets",
		}},
		{"an invalid rule", render.ExaBGP, []render.Item{broken}, options, []string{"family 0 => discard: cannot use match of family 0: wrong address family"}},
		{"an unknown format", render.Format(9), []render.Item{rule}, options, []string{"dst 203.0.113.1/32 => discard: unknown output format: format 9"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, problems := render.Rules(c.format, c.items, c.options)
			var got []string
			for _, p := range problems {
				got = append(got, p.String())
			}
			if d := cmp.Diff(c.want, got); d != "" {
				t.Errorf("problems (-want +got):\n%s", d)
			}
		})
	}
}

// TestNoteCannotEscapeComment checks that a note with line breaks, control characters and shell
// syntax changes no command, adds no line, and leaves the output printable ASCII.
func TestNoteCannotEscapeComment(t *testing.T) {
	i := item(t, "dst 203.0.113.1/32 => discard")
	i.Note = "m-1\nset system root-authentication\r\n! \x00\x1b[2J é */ ' ; $(reboot) `reboot` " + strings.Repeat("long", 200)
	for _, f := range render.Formats() {
		text, _ := render.Rules(f, []render.Item{i}, options)
		plain := i
		plain.Note = ""
		want, _ := render.Rules(f, []render.Item{plain}, options)
		if d := cmp.Diff(commands(want), commands(text)); d != "" {
			t.Errorf("%s: commands without and with the note (-without +with):\n%s", f, d)
		}
		if n := bytes.Count(text, []byte("\n")) - bytes.Count(want, []byte("\n")); n != 0 {
			t.Errorf("%s: the note adds %d lines, want 0", f, n)
		}
		for _, b := range text {
			if b != '\n' && (b < ' ' || b > '~') {
				t.Fatalf("%s: output contains the byte 0x%02x, want only printable ASCII and newlines", f, b)
			}
		}
	}
}

// commands returns the lines of text that are not comments.
func commands(text []byte) []string {
	var out []string
	for line := range strings.Lines(string(text)) {
		if !strings.HasPrefix(line, "#") && !strings.HasPrefix(line, "!") {
			out = append(out, line)
		}
	}
	return out
}

// FuzzRules renders rules decoded from fuzzer input. It checks that each item is either rendered or
// reported as a problem, and that no command has an unbalanced quote or a character that a shell or
// parser would interpret.
func FuzzRules(f *testing.F) {
	for _, i := range readItems(f, filepath.Join("testdata", "rules.txt")) {
		octets, err := flowspec.AppendComponents(nil, i.Rule.Match)
		if err != nil {
			f.Fatal(err)
		}
		var communities []byte
		for _, a := range i.Rule.Actions {
			if a.Attribute() != flowspec.AttrExtendedCommunities {
				continue
			}
			if communities, err = flowspec.AppendCommunity(communities, a); err != nil {
				f.Fatal(err)
			}
		}
		f.Add(i.Rule.Match.Family == flowspec.IPv6, i.RTBH, octets, communities, "note")
	}
	f.Fuzz(func(t *testing.T, six, rtbh bool, octets, communities []byte, note string) {
		family := flowspec.IPv4
		if six {
			family = flowspec.IPv6
		}
		m, err := flowspec.DecodeComponents(family, octets)
		if err != nil {
			return
		}
		i := render.Item{Rule: flowspec.Rule{Match: m}, RTBH: rtbh, Note: note}
		for part := range slices.Chunk(communities, 8) {
			if len(part) < 8 {
				break
			}
			if a, ok, err := flowspec.DecodeCommunity([8]byte(part)); ok && err == nil {
				i.Rule.Actions = append(i.Rule.Actions, a)
			}
		}
		for _, format := range render.Formats() {
			checkText(t, format, i)
		}
	})
}

// checkText checks that item i is either rendered in format f or reported as a problem, and that
// its commands and undo commands have no unbalanced quote or shell character.
func checkText(t *testing.T, f render.Format, i render.Item) {
	t.Helper()
	empty, _ := render.Rules(f, nil, options)
	text, problems := render.Rules(f, []render.Item{i}, options)
	if len(problems) == 0 && len(commands(text)) <= len(commands(empty)) {
		t.Errorf("%s: %s is neither rendered nor reported as a problem, want one of the two:\n%s", f, i.Rule, text)
	}
	if len(problems) > 0 && !slices.Equal(commands(text), commands(empty)) {
		t.Errorf("%s: %s is both rendered and reported as a problem, want only one of the two:\n%s", f, i.Rule, text)
	}
	undo, _ := render.Undo(f, []render.Item{i}, options)
	for _, line := range append(commands(text), commands(undo)...) {
		if n := strings.Count(line, "'"); n%2 != 0 {
			t.Errorf("%s: got an odd number of single quotes, want an even number: %s", f, line)
		}
		if strings.ContainsAny(line, "`$\\\r") || strings.Contains(strings.TrimSpace(line), "#") {
			t.Errorf("%s: got a shell or comment character in a command, want none: %s", f, line)
		}
	}
}
