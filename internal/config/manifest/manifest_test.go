package manifest

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/config/strict"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const inventory = `# the campus
kind: Customer
id: uni-a
name: University A
official: [203.0.113.0/24, 2001:db8:a::/48]
links:
  - {prefix: 203.0.113.4/30, pe: pe1, interface: xe-0/0/1, block: links-1}
  - prefix: 2001:db8:f::/127
    pe: pe2
    interface: "1/1/1"
contacts: [noc@uni-a.example]
max_mitigations: 20
---
kind: ProtectedBlock
name: links-1
purpose: link-block
prefixes:
  - 198.51.100.0/24
---
kind: Router
name: edge1
address: 192.0.2.1
asn: 65001
group: transit
families: [ipv4, ipv6]
validation: ibgp-9117
max_prefix: 3000
ttl_security: true
---
kind: Policy
name: dns
priority: -5
vectors: [dns_amplification]
action: {rate: 10Mbps}
lifetime: 1h30m
---
kind: Safeguards
name: default
widest_ipv4: 20
max_removed_links_percent: 2.5
max_lifetime: 24h
`

func wantInventory() []*pb.Document {
	return []*pb.Document{
		{Document: &pb.Document_Customer{Customer: &pb.Customer{
			Id: "uni-a", Name: "University A", Official: []string{"203.0.113.0/24", "2001:db8:a::/48"},
			Links: []*pb.Link{
				{Prefix: "203.0.113.4/30", Pe: "pe1", Interface: "xe-0/0/1", Block: "links-1"},
				{Prefix: "2001:db8:f::/127", Pe: "pe2", Interface: "1/1/1"},
			},
			Contacts: []string{"noc@uni-a.example"}, MaxMitigations: 20,
		}}},
		{Document: &pb.Document_ProtectedBlock{ProtectedBlock: &pb.ProtectedBlock{
			Name: "links-1", Purpose: "link-block", Prefixes: []string{"198.51.100.0/24"},
		}}},
		{Document: &pb.Document_Router{Router: &pb.Router{
			Name: "edge1", Address: "192.0.2.1", Asn: 65001, Group: "transit", Families: []string{"ipv4", "ipv6"},
			Validation: "ibgp-9117", MaxPrefix: 3000, TtlSecurity: true,
		}}},
		{Document: &pb.Document_Policy{Policy: &pb.Policy{
			Name: "dns", Priority: -5, Vectors: []string{"dns_amplification"}, Action: &pb.Action{Rate: "10Mbps"},
			Lifetime: durationpb.New(90 * time.Minute),
		}}},
		{Document: &pb.Document_Safeguards{Safeguards: &pb.Safeguards{
			Name: "default", WidestIpv4: proto.Uint32(20), MaxRemovedLinksPercent: new(2.5), MaxLifetime: durationpb.New(24 * time.Hour),
		}}},
	}
}

// TestParseReturnsDocumentsWithPositions checks that Parse converts a file with five kinds of
// documents to the expected messages, and knows the line on which each begins.
func TestParseReturnsDocumentsWithPositions(t *testing.T) {
	docs, err := Parse("inv.yaml", []byte(inventory))
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(wantInventory(), Protos(docs), protocmp.Transform()); diff != "" {
		t.Errorf("documents (-want +got):\n%s", diff)
	}
	var refs []string
	for _, d := range docs {
		refs = append(refs, fmt.Sprintf("%s at %s", d.Ref(), d.problemAt("", "").Position()))
	}
	want := []string{
		"Customer/uni-a at inv.yaml:2:1", "ProtectedBlock/links-1 at inv.yaml:14:1", "Router/edge1 at inv.yaml:20:1",
		"Policy/dns at inv.yaml:30:1", "Safeguards/default at inv.yaml:37:1",
	}
	if diff := cmp.Diff(want, refs); diff != "" {
		t.Errorf("references (-want +got):\n%s", diff)
	}
}

// TestDocumentsSurviveWriteAndParse checks that documents are unchanged after Write and Parse, and
// that writing them again yields the same text.
func TestDocumentsSurviveWriteAndParse(t *testing.T) {
	want := wantInventory()
	var first, second bytes.Buffer
	if err := Write(&first, want...); err != nil {
		t.Fatal(err)
	}
	docs, err := Parse("out.yaml", first.Bytes())
	if err != nil {
		t.Fatalf("Parse(Write(documents)) error = %v, want nil; text:\n%s", err, first.String())
	}
	if diff := cmp.Diff(want, Protos(docs), protocmp.Transform()); diff != "" {
		t.Errorf("documents after Write and Parse (-want +got):\n%s", diff)
	}
	if err := Write(&second, Protos(docs)...); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(first.String(), second.String()); diff != "" {
		t.Errorf("text of the second Write, compared with the first (-want +got):\n%s", diff)
	}
}

// TestYAMLSpecialStringsSurviveWriteAndParse checks that strings which YAML would read as another
// type or as syntax survive Write and Parse unchanged.
func TestYAMLSpecialStringsSurviveWriteAndParse(t *testing.T) {
	for _, s := range []string{
		"yes", "no", "null", "~", "true", "010", "1e3", "0x10", "2024-01-01", "- x", "a: b", "#x", "", " lead", "trail ",
		"multi\nline", "tab\tin", "quote\"'", "<<", "*a", "&a", "!x", "12:30:00", "ünï", "...", "---", "\u2028", "emoji 🙂", "=",
	} {
		doc := &pb.Document{Document: &pb.Document_ProtectedBlock{ProtectedBlock: &pb.ProtectedBlock{
			Name: "b", Note: s, Prefixes: []string{s},
		}}}
		var b bytes.Buffer
		if err := Write(&b, doc); err != nil {
			t.Errorf("Write(note %q) = %v, want nil", s, err)
			continue
		}
		docs, err := Parse("x", b.Bytes())
		if err != nil {
			t.Errorf("note %q: Parse(%q) error = %v, want nil", s, b.String(), err)
			continue
		}
		if diff := cmp.Diff(doc, docs[0].Proto, protocmp.Transform()); diff != "" {
			t.Errorf("%q written as %q (-want +got):\n%s", s, b.String(), diff)
		}
	}
}

// TestParseReportsMalformedDocuments checks the exact error, with its position and suggested fix,
// that Parse returns for each kind of malformed input.
func TestParseReportsMalformedDocuments(t *testing.T) {
	for _, row := range []struct {
		name, in string
		want     []string
	}{
		{"empty", "", []string{`f: there is no document in the file; begin one with kind: Customer, for example`}},
		{"comment only", "# nothing\n", []string{`f: there is no document in the file; begin one with kind: Customer, for example`}},
		{"separators only", "---\n---\n", []string{`f: there is no document in the file; begin one with kind: Customer, for example`}},
		{"no kind", "id: a\n", []string{`f:1:1: kind: is missing; write kind: with one of Customer, ProtectedBlock, Router, Policy, Safeguards, Detector, Upstream, Scrubber, Profile, Network, Progress`}},
		{"unknown kind", "kind: Custmer\nid: a\n", []string{`f:1:7: kind: "Custmer" is not a valid document kind; did you mean Customer?`}},
		{"unknown kind far away", "kind: Zebra\n", []string{`f:1:7: kind: "Zebra" is not a valid document kind; valid kinds are Customer, ProtectedBlock, Router, Policy, Safeguards, Detector, Upstream, Scrubber, Profile, Network, Progress`}},
		{"unknown key", "kind: Customer\nid: a\noficial: [203.0.113.0/24]\n", []string{`f:3:1: oficial: unknown key; did you mean "official"?`}},
		{
			"unknown key below", "kind: Customer\nid: a\nlinks:\n  - prefix: 203.0.113.4/30\n    ifname: x\n",
			[]string{`f:5:5: links[0].ifname: unknown key; valid keys: prefix, pe, interface, block, state`},
		},
		{"duplicate key", "kind: Customer\nid: a\nid: b\n", []string{`f:3:1: id: duplicate key, first on line 2; remove one of them, or separate documents with ---`}},
		{"two kinds", "kind: Customer\nid: a\nkind: Router\n", []string{`f:3:1: kind: duplicate key, first on line 1; remove one of them, or separate documents with ---`}},
		{"two spellings of a key", "kind: Customer\nid: a\nmax_rules: 3\nmaxRules: 4\n", []string{`f:4:1: maxRules: is set twice, under different spellings of the key; remove the duplicate`}},
		{"list for text", "kind: Customer\nid: [a]\n", []string{`f:2:5: id: must be a single value, but is a list`}},
		{"text for a number", "kind: Router\nname: r\nasn: AS65001x\n", []string{`f:3:6: asn: "65001x" is not a whole number from 0 to 4294967295; write digits only`}},
		{"negative", "kind: Router\nname: r\nport: -1\n", []string{`f:3:7: port: "-1" is not a whole number from 0 to 4294967295; write digits only`}},
		{"neither true nor false", "kind: Router\nname: r\nttl_security: maybe\n", []string{`f:3:15: ttl_security: "maybe" is neither true nor false; write true or false`}},
		{"bare number as duration", "kind: Policy\nname: p\nlifetime: 60\n", []string{`f:3:11: lifetime: "60" has no unit; write 60s for seconds, 60m for minutes or 60h for hours`}},
		{"list as duration", "kind: Policy\nname: p\nlifetime: [1h]\n", []string{`f:3:11: lifetime: must be a mapping, but is a list; write one or more of these as KEY: VALUE in { }: seconds, nanos`}},
		{"infinite number", "kind: Safeguards\nname: default\nmax_removed_links_percent: .inf\n", []string{`f:3:28: max_removed_links_percent: ".inf" is not a number; write a number such as 2 or 2.5`}},
		{"no value", "kind: Customer\nid: a\nofficial:\n", []string{`f:3:10: official: has no value; write one or remove the key; is the file complete?`}},
		{"no value in a list", "kind: Customer\nid: a\nofficial:\n  - 203.0.113.0/24\n  -\n", []string{`f:5:4: official[1]: has no value; write one or remove the entry`}},
		{"truncated", "kind: Customer\nid: a\nofficial: [203.0.113.0/24,", []string{`f:4:1: this is not valid YAML: did not find expected node content; check the indentation, and that the file is complete`}},
		{"truncated text", "kind: Customer\nid: a\nname: \"Univ", []string{`f:3:12: this is not valid YAML: found unexpected end of stream; check the indentation, and that the file is complete`}},
		{"tab", "kind: Customer\n\tid: a\n", []string{`f:2:1: this is not valid YAML: found a tab character that violates indentation; this line begins with a tab: indent with spaces`}},
		{"alias of itself", "kind: Customer\nid: a\nofficial: &x [*x]\n", []string{`f:3:15: this alias is recursive or expands to too many values; write the value out`, `f:3:15: official[0]: has no value; write one or remove the entry`}},
		{"tag", "kind: Customer\nid: !!binary YQ==\n", []string{`f:2:5: the tag !!binary is not supported; remove it`}},
		{"an AS number with a point", "kind: Router\nname: r\nasn: 64512.0\n", []string{`f:3:6: asn: "64512.0" contains a dot, and would be 4227858432 in asdot notation; write the AS number without a dot`}},
		{"a no-break space behind a colon", "kind: Customer\nid: a\nservices:\n  - protocol:\u00a0tcp\n", []string{`f:4:5: services[0]: must be a mapping, but is a single value that contains a no-break space or similar character instead of an ordinary space; write one or more of these as KEY: VALUE in { }: prefixes, protocol, ports, note`}},
		{"text as document", "hello\n", []string{`f:1:1: a document must be a mapping, but this is a single value; begin it with kind: Customer, for example`}},
		{"complex key", "kind: Customer\n? [a, b]\n: c\n", []string{`f:2:3: a key must be a single word, but this is a list`}},
		{"empty mapping", "kind: Policy\nname: p\naction: {}\n", []string{`f:3:9: action: is empty; write discard, rate, redirect, redirect_ip, copy, mark, rtbh, sample, continue, upstream, scrubber, divert, or remove the key`}},
		{"defined twice", "kind: Customer\nid: a\n---\nkind: Customer\nid: a\n", []string{`f:4:1: Customer/a is defined twice, first at f:1:1; remove one of them`}},
		{"several at once", "kind: Customer\nid: 1\nnaem: x\n---\nkind: Router\nport: x\n", []string{
			`f:3:1: naem: unknown key; did you mean "name"?`,
			`f:6:7: port: "x" is not a whole number from 0 to 4294967295; write digits only`,
		}},
		{"not UTF-8", "kind: Customer\nid: \xff\n", []string{`f:2:5: this is not UTF-8 text (it may be Windows-1252 or a binary format); save it as UTF-8`}},
		{"too long", strings.Repeat("x", strict.MaxSize+1), []string{`f: the file has 134217729 bytes, but the limit is 128 MiB; split it`}},
	} {
		t.Run(row.name, func(t *testing.T) {
			docs, err := Parse("f", []byte(row.in))
			if _, ok := errors.AsType[*strict.Error](err); !ok || docs != nil {
				t.Fatalf("Parse() = %v, %v; want errors", docs, err)
			}
			if diff := cmp.Diff(row.want, strings.Split(err.Error(), "\n")); diff != "" {
				t.Errorf("errors (-want +got):\n%s", diff)
			}
		})
	}
}

// TestParseRefusesAliasBomb checks that a "billion laughs" document is rejected with a short error
// instead of being expanded.
func TestParseRefusesAliasBomb(t *testing.T) {
	var b strings.Builder
	b.WriteString("kind: Customer\nid: a\nofficial:\n  - &a0 [x, x, x, x, x, x, x, x, x]\n")
	for i := 1; i < 30; i++ {
		fmt.Fprintf(&b, "  - &a%d [%s]\n", i, strings.TrimSuffix(strings.Repeat(fmt.Sprintf("*a%d, ", i-1), 9), ", "))
	}
	_, err := Parse("f", []byte(b.String()))
	if err == nil || !strings.Contains(err.Error(), "expands to too many values") || len(err.Error()) > 10_000 {
		t.Errorf("Parse() error = %.2000v, want one of at most 10,000 bytes containing \"expands to too many values\"", err)
	}
}

// TestParseRefusesDeeplyNestedLists checks that Parse returns an error for 100,000 nested lists.
func TestParseRefusesDeeplyNestedLists(t *testing.T) {
	in := "kind: Customer\nid: a\nofficial: " + strings.Repeat("[", 100_000) + strings.Repeat("]", 100_000)
	if _, err := Parse("f", []byte(in)); err == nil {
		t.Error("Parse(100,000 nested lists) succeeded, want an error")
	}
}

// TestLocateMapsViolationToFilePosition checks that Locate returns the position of the field that a
// violation names. It must fall back to the nearest enclosing entry, or to the document's name if
// the document is not in any file.
func TestLocateMapsViolationToFilePosition(t *testing.T) {
	docs, err := Parse("inv.yaml", []byte(inventory))
	if err != nil {
		t.Fatal(err)
	}
	asREST, err := Parse("rest.json", []byte("{\"customer\": {\n\"id\": \"rest\",\n\"links\": [\n{\"prefix\": \"203.0.113.4/30\"}]}}"))
	if err != nil {
		t.Fatal(err)
	}
	docs = append(docs, asREST...)
	// Each row holds the document and the field of a violation, and the expected file:line:column.
	// The positions in inv.yaml refer to the constant inventory.
	for _, row := range []struct{ name, document, field, want string }{
		{"as REST prints it", "Customer/rest", "links[0].prefix", "rest.json:4:2"},
		{"key", "Customer/uni-a", "official", "inv.yaml:5:1"},
		{"entry", "Customer/uni-a", "official[1]", "inv.yaml:5:28"},
		{"key of an entry", "Customer/uni-a", "links[1].prefix", "inv.yaml:8:5"},
		{"key that is not there", "Customer/uni-a", "links[1].block", "inv.yaml:8:5"},
		{"field that is not there", "Router/edge1", "multihop", "inv.yaml:20:1"},
		{"whole document", "Policy/dns", "", "inv.yaml:30:1"},
		{"nested", "Policy/dns", "action.rate", "inv.yaml:34:10"},
		{"not in the file", "Customer/other", "official", "Customer/other"},
	} {
		t.Run(row.name, func(t *testing.T) {
			e := Locate(docs, &pb.FieldViolation{Document: row.document, Field: row.field, Problem: "p", Fix: "f"})
			if e.Position() != row.want || e.Text != "p; f" {
				t.Errorf("Locate() = %v, want %v", e, row.want)
			}
		})
	}
}

// TestLoadReadsDocumentsFromDirectoryOrStdin checks that Load reads the YAML files under a
// directory or standard input, and lists skipped files. It must reject an empty directory, a
// duplicate document, an oversized file and a missing path.
func TestLoadReadsDocumentsFromDirectoryOrStdin(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	// An empty directory is an error.
	if _, _, err := Load(dir, nil); err == nil || !strings.Contains(err.Error(), "the directory has no .yaml, .yml or .json file") {
		t.Errorf("Load(empty directory) error = %v, want one about the lack of .yaml files", err)
	}
	// YAML files are read, also from a subdirectory, and other files are listed as skipped.
	write("b.yaml", "kind: Customer\nid: b\n")
	write("sub/a.yml", "kind: Customer\nid: a\n")
	write("notes.txt", "not a document")
	docs, passed, err := Load(dir, nil)
	if err != nil {
		t.Fatal(err)
	}
	var refs []string
	for _, d := range docs {
		refs = append(refs, d.Ref())
	}
	if diff := cmp.Diff([]string{"Customer/b", "Customer/a"}, refs); diff != "" {
		t.Errorf("documents (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]string{filepath.Join(dir, "notes.txt")}, passed); diff != "" {
		t.Errorf("skipped files (-want +got):\n%s", diff)
	}
	// A second file defines the customer a again.
	write("z.yaml", "kind: Customer\nid: a\n")
	if _, _, err := Load(dir, nil); err == nil || !strings.Contains(err.Error(), "z.yaml:1:1: Customer/a is defined twice, first at "+filepath.Join(dir, "sub/a.yml")+":1:1") {
		t.Errorf("Load(duplicate document) error = %v, want one that names both positions of Customer/a", err)
	}
	if err := os.Truncate(filepath.Join(dir, "z.yaml"), 1<<30); err != nil {
		// The file is sparse. Load must reject it by its size, without reading it.
		t.Fatal(err)
	}
	if _, _, err := Load(dir, nil); err == nil || !strings.Contains(err.Error(), "the input is larger than 128 MiB; split it") {
		t.Errorf("Load(1 GiB file) error = %.200v, want one about the limit of 128 MiB", err)
	}
	if _, _, err := Load(filepath.Join(dir, "missing"), nil); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Load(missing path) error = %v, want os.ErrNotExist", err)
	}
	// The path "-" means standard input.
	docs, _, err = Load("-", strings.NewReader("kind: Customer\nid: in\n"))
	if err != nil || docs[0].Ref() != "Customer/in" {
		t.Errorf("Load(-) = %v, %v; want Customer/in", docs, err)
	}
}

// TestNoFieldIsCalledKind checks that no document message has a field named "kind", because that
// key selects the type of the document.
func TestNoFieldIsCalledKind(t *testing.T) {
	kinds := (&pb.Document{}).ProtoReflect().Descriptor().Oneofs().Get(0).Fields()
	for i := range kinds.Len() {
		if kinds.Get(i).Message().Fields().ByName(kindKey) != nil {
			t.Errorf("message %s has a field %q, want that name reserved for the document type", kinds.Get(i).Message().Name(), kindKey)
		}
	}
}

// TestPrint checks how Print formats durations, times, empty lists, enum values and nested
// documents.
func TestPrint(t *testing.T) {
	for _, row := range []struct {
		name string
		in   proto.Message
		want string
	}{
		{"mitigation", &pb.Mitigation{
			Id: "M17", Targets: []string{"203.0.113.7/32"}, Action: &pb.Action{Discard: true}, Lifetime: durationpb.New(time.Hour),
			Created: timestamppb.New(time.Date(2026, 3, 1, 2, 3, 4, 0, time.UTC)),
		}, "id: M17\ntargets:\n- 203.0.113.7/32\naction:\n  discard: true\nrules: []\npieces: []\nexempt: []\nunprotected: []\nnotes: []\n" +
			"groups: []\nlifetime: 1h\ncreated: '2026-03-01T02:03:04Z'\ncauses: []\nrouters: []\noverridden: []\nladder: []\nhistory: []\nprices: []\nspared: []\nnear_misses: []\n" +
			"offline: []\nmatches: []\nrate_shares: []\n"},
		{"enum", &pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_MITIGATED}, "kind: mitigated\nviolations: []\ncontradicted_signatures: []\noverreaching_signatures: []\n"},
		{"unknown enum", &pb.Verdict{Kind: 99}, "kind: '99'\nviolations: []\ncontradicted_signatures: []\noverreaching_signatures: []\n"},
		{
			"document inside", &pb.GetDocumentResponse{Document: wantInventory()[1], Read: &pb.ReadInfo{Index: 7}},
			"document:\n  kind: ProtectedBlock\n  name: links-1\n  purpose: link-block\n  prefixes:\n  - 198.51.100.0/24\nread:\n  index: 7\n",
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			var b bytes.Buffer
			if err := Print(&b, row.in); err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(row.want, b.String()); diff != "" {
				t.Errorf("Print (-want +got):\n%s", diff)
			}
		})
	}
}

// FuzzParse checks that Parse either returns an error and no documents, or returns documents that
// are unchanged by Write and Parse.
func FuzzParse(f *testing.F) {
	f.Add([]byte(inventory))
	f.Add([]byte("kind: Customer\nid: a\nlinks: [{prefix: 1.2.3.4/30}]\n"))
	f.Add([]byte("kind: Policy\nname: p\naction: &x {rate: 1bps}\nlifetime: 1h\n---\n*x"))
	f.Add([]byte("? [a]\n: !!binary x\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		docs, err := Parse("f", data)
		if err != nil {
			if docs != nil || err.Error() == "" {
				t.Fatalf("Parse() = %v, %q; want no documents and a non-empty error", docs, err)
			}
			return
		}
		var b bytes.Buffer
		if err := Write(&b, Protos(docs)...); err != nil {
			t.Fatalf("Write(parsed documents) = %v, want nil", err)
		}
		again, err := Parse("f", b.Bytes())
		if err != nil {
			t.Fatalf("Parse(Write(documents)) error = %v, want nil; text:\n%s", err, b.String())
		}
		if diff := cmp.Diff(Protos(docs), Protos(again), protocmp.Transform()); diff != "" {
			t.Fatalf("documents after Write and Parse (-want +got):\n%s\n%s", diff, b.String())
		}
	})
}

// TestJSONUsesSameSyntaxAsPrint checks that JSON uses the same keys and value formats as Print.
func TestJSONUsesSameSyntaxAsPrint(t *testing.T) {
	got, err := JSON(&pb.ListResponse{
		Mitigations: []*pb.Mitigation{{
			Id: "M17", Rules: []string{`dst 203.0.113.7/32 => "x"`}, Lifetime: durationpb.New(90 * time.Second), Rounded: true, Changed: 1 << 60,
		}},
		Read: &pb.ReadInfo{Index: 7},
	})
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	if err := json.Compact(&b, got); err != nil {
		t.Fatal(err)
	}
	want := `{"mitigations":[{"id":"M17","targets":[],"rules":["dst 203.0.113.7/32 => \"x\""],"pieces":[],"exempt":[],"unprotected":[],` +
		`"rounded":true,"notes":[],"groups":[],"lifetime":"1m30s","causes":[],"changed":1152921504606846976,"routers":[],"overridden":[],"ladder":[],"history":[],"prices":[],"spared":[],"near_misses":[],` +
		`"offline":[],"matches":[],"rate_shares":[]}],` +
		`"read":{"index":7},"merged":[]}`
	if diff := cmp.Diff(want, b.String()); diff != "" {
		t.Errorf("JSON (-want +got):\n%s", diff)
	}
}

// TestParseActions checks that actions can be written as an engineer would write them. For example,
// a DSCP and a route target need no quotes.
func TestParseActions(t *testing.T) {
	for _, row := range []struct {
		in   string
		want *pb.Action
	}{
		{"{rate: 5kpps, sample: true}", &pb.Action{Rate: "5kpps", Sample: true}},
		{"{redirect: 65001:666}", &pb.Action{Redirect: "65001:666"}},
		{"{redirect: 65001:59}", &pb.Action{Redirect: "65001:59"}}, // a base-60 number in YAML 1.1
		{"{redirect: 192.0.2.1:666}", &pb.Action{Redirect: "192.0.2.1:666"}},
		{`{redirect: "[2001:db8::1]:666"}`, &pb.Action{Redirect: "[2001:db8::1]:666"}},
		{"{redirect_ip: 2001:db8::1, copy: true}", &pb.Action{RedirectIp: "2001:db8::1", Copy: true}},
		{"{mark: 46}", &pb.Action{Mark: "46"}},
		{"{mark: 0, continue: true}", &pb.Action{Mark: "0", Continue: true}},
		{"{mark: af31}", &pb.Action{Mark: "af31"}},
		{"{mark: '8'}", &pb.Action{Mark: "8"}},
		{"{rtbh: true}", &pb.Action{Rtbh: true}},
		{"{upstream: transit-a/ntp}", &pb.Action{Upstream: "transit-a/ntp"}},
		{"{upstream: [transit-a, transit-b]}", &pb.Action{Upstream: "transit-a,transit-b"}},
		{`{upstream: "transit-a,transit-b"}`, &pb.Action{Upstream: "transit-a,transit-b"}},
	} {
		docs, err := Parse("f", []byte("kind: Policy\nname: p\naction: "+row.in+"\n"))
		if err != nil {
			t.Errorf("Parse(action: %s) error = %v, want nil", row.in, err)
			continue
		}
		want := []*pb.Document{{Document: &pb.Document_Policy{Policy: &pb.Policy{Name: "p", Action: row.want}}}}
		if diff := cmp.Diff(want, Protos(docs), protocmp.Transform()); diff != "" {
			t.Errorf("documents parsed from action %s (-want +got):\n%s", row.in, diff)
		}
		var b bytes.Buffer
		if err := Write(&b, want...); err != nil {
			t.Fatal(err)
		}
		if again, err := Parse("f", b.Bytes()); err != nil || !proto.Equal(Protos(again)[0], want[0]) {
			t.Errorf("action %s was written as %s and parsed as %v, %v; want the same action", row.in, b.String(), again, err)
		}
	}
	// These actions are invalid. Each is mapped to the expected error.
	for in, want := range map[string]string{
		"{mark: [46]}":                    "f:3:16: action.mark: must be a single value, but is a list",
		"{upstream: [{name: transit-a}]}": "f:3:21: action.upstream[0]: must be a single value, but is a mapping",
		"{rtbh: maybe}":                   `f:3:16: action.rtbh: "maybe" is neither true nor false`,
	} {
		if _, err := Parse("f", []byte("kind: Policy\nname: p\naction: "+in+"\n")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Parse(action: %s) error = %v, want one containing %q", in, err, want)
		}
	}
}

// TestParseAcceptsUTF16Documents checks that UTF-16, as Windows PowerShell writes it, parses like
// the same text in UTF-8, in both byte orders.
func TestParseAcceptsUTF16Documents(t *testing.T) {
	const text = "kind: Customer\nid: uni-a\nname: Universität 𝔸\n"
	want, err := Parse("f", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	for name, order := range map[string]binary.AppendByteOrder{"little endian": binary.LittleEndian, "big endian": binary.BigEndian} {
		t.Run(name, func(t *testing.T) {
			var data []byte
			for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
				data = order.AppendUint16(data, unit)
			}
			got, err := Parse("f", data)
			if err != nil || len(got) != 1 || !proto.Equal(got[0].Proto, want[0].Proto) {
				t.Errorf("Parse() = %v, %v; want %v", got, err, want)
			}
			if _, err := Parse("f", data[:len(data)-1]); err == nil {
				t.Error("Parse(UTF-16 without its last byte) succeeded, want an error")
			}
		})
	}
}

// TestParseAcceptsEquivalentSyntaxes checks that several unambiguous YAML and JSON spellings all
// parse to the same customer.
func TestParseAcceptsEquivalentSyntaxes(t *testing.T) {
	const plain = "kind: Customer\nid: \"17\"\nname: \"\u00c5 \U00020BB7\"\nofficial: [203.0.113.0/24]\nmax_mitigations: 10\nmitigation: manual\n"
	want, err := Parse("plain.yaml", []byte(plain))
	if err != nil {
		t.Fatal(err)
	}
	body := `"id": 17, "name": "\u00c5 \ud842\udfb7", "official": ["203.0.113.0/24"], "maxMitigations": 10, "max_rules": null, "mitigation": "manual"`
	for name, text := range map[string]string{
		"a number without quotes, one entry without a list": "kind: customer\nid: 17\nname: Å 𠮷\nofficial: 203.0.113.0/24\nmax_mitigations: \"010\"\nmitigation: manual\n",
		"an alias and a merge key":                          "kind: Customer\nid: 17\n<<: {name: Å 𠮷, mitigation: &m manual, id: 18}\nofficial: [203.0.113.0/24]\nmax_mitigations: 1_0\n",
		"JSON with surrogate pairs, in a list":              `[{"kind": "Customer", ` + body + "}]",
		"JSON with tabs":                                    "{\n\t\"kind\": \"Customer\",\n\t" + body + "\n}\n",
		"what document list -o json prints":                 `{"documents": [{"kind": "Customer", ` + body + `}], "read": {"index": 7}}`,
		"what REST prints":                                  `{"document": {"customer": {` + body + "}}}",
		"a byte-order mark and Windows line ends":           "\ufeff" + strings.ReplaceAll(plain, "\n", "\r\n"),
	} {
		t.Run(name, func(t *testing.T) {
			got, err := Parse("f", []byte(text))
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(Protos(want), Protos(got), protocmp.Transform()); diff != "" {
				t.Errorf("documents (-want +got):\n%s", diff)
			}
		})
	}
}

// TestParseExplainsUnparsableText checks that the error for text that is not a valid document names
// the cause or the remedy.
func TestParseExplainsUnparsableText(t *testing.T) {
	for _, row := range []struct{ name, in, want string }{
		{"a table", "id;name;official\nuni-a;Uni A;203.0.113.0/24\n", "f: this looks like a CSV table"},
		{"a no-break space behind a colon", "kind: Customer\nid:\u00a0a\nofficial: []\n", "f:2:3: this is not valid YAML: "},
		{"the same in braces", "{kind: Customer, id:\u00a0a}\n", "it contains a no-break space or similar character; use an ordinary space"},
		{"a colon in a text", "kind: Customer\nname: Uni: A\n", "quote values that contain a colon"},
		{"a control character", "kind: Customer\nid: a\x01\n", "f:2:6: unexpected control character (U+0001)"},
		{"half of two JSON values", "{\"kind\": \"Customer\", \"id\": \"a\"}\n{\"kind\": \"Customer\", \"id\":", "that the file is complete"},
	} {
		t.Run(row.name, func(t *testing.T) {
			if docs, err := Parse("f", []byte(row.in)); err == nil || !strings.Contains(err.Error(), row.want) {
				t.Errorf("Parse() = %v, %v; want an error containing %q", docs, err, row.want)
			}
		})
	}
}

// TestParseLongFileKeepsOrderAndPositions checks that a long file, which is parsed in parallel
// chunks, yields its documents in order and with correct line numbers, also in errors.
func TestParseLongFileKeepsOrderAndPositions(t *testing.T) {
	var text strings.Builder
	const many = 2500
	for i := range many {
		// Each document takes seven lines and has the key official on the last, so the whole text
		// has 17,500 lines. The indented "---" is part of the name and must not split the document.
		fmt.Fprintf(&text, "---\nkind: Customer\nid: uni-%d\nname: >-\n  University%s\n   --- %d\nofficial: [2001:db8:%x::/48]\n", i, strings.Repeat("x", 1000), i, i)
	}
	docs, err := Parse("all.yaml", []byte(text.String()))
	if err != nil || len(docs) != many {
		t.Fatalf("%d documents (%v), want %d", len(docs), err, many)
	}
	for i, d := range docs {
		if want := fmt.Sprintf("uni-%d", i); d.Name != want || d.Proto.GetCustomer().GetOfficial()[0] != fmt.Sprintf("2001:db8:%x::/48", i) {
			t.Fatalf("document %d is %v, want %s", i, d.Proto, want)
		}
	}
	for i := 0; i < many; i += many / 10 {
		if got, want := docs[i].problemAt("official", "").Position(), fmt.Sprintf("all.yaml:%d:1", 7*i+7); got != want {
			t.Errorf("document %d: the key official is at %s, want %s", i, got, want)
		}
	}
	// Each row appends one faulty document to the long text.
	for _, tt := range []struct{ name, text, want string }{
		{"a document twice", "---\nkind: Customer\nid: uni-2000\n", "all.yaml:17502:1: Customer/uni-2000 is defined twice, first at all.yaml:14002:1; remove one of them"},
		{"no YAML", "---\nkind: Customer\nid: [\n", "all.yaml:17504:1: this is not valid YAML: "},
		{"an unknown key", "---\nkind: Customer\nidd: new\n", `all.yaml:17503:1: idd: unknown key; did you mean "id"?`},
		{"no text", "---\nkind: Customer\nid: \x00\n", "all.yaml:17503:5: unexpected control character (U+0000); remove it, or save the file as plain text"},
	} {
		if _, err := Parse("all.yaml", []byte(text.String()+tt.text)); err == nil || !strings.HasPrefix(err.Error(), tt.want) {
			t.Errorf("%s: Parse() error = %v, want prefix %q", tt.name, err, tt.want)
		}
	}
}
