package apply

import (
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestCompareDocumentsListsChangedFields checks that compareDocuments reports each changed field
// with its old and new value in document syntax, and ignores a default value that is merely written
// out.
func TestCompareDocumentsListsChangedFields(t *testing.T) {
	prefix := netip.MustParsePrefix
	for _, row := range []struct {
		name     string
		was, now inventory.Document
		want     []string
	}{
		{"nothing", &inventory.Customer{ID: "a"}, &inventory.Customer{ID: "a"}, nil},
		{
			"a default that is written out is no difference", &inventory.Safeguards{Name: "default"}, &inventory.Safeguards{Name: "default", ApprovalRemovals: 100}, nil,
		},
		{
			"numbers and durations", &inventory.Safeguards{Name: "default", ApprovalAddresses: 512, MaxLifetime: time.Hour}, &inventory.Safeguards{Name: "default", MaxLifetime: 90 * time.Minute},
			[]string{"Safeguards/default max_lifetime: 1h -> 1h30m", "Safeguards/default approval_addresses: 512 -> (none)"},
		},
		{
			"lists show removed and added items",
			&inventory.Customer{ID: "a", Official: []netip.Prefix{prefix("203.0.113.0/25"), prefix("198.51.100.0/24")}},
			&inventory.Customer{ID: "a", Official: []netip.Prefix{prefix("198.51.100.0/24"), prefix("2001:db8::/32")}},
			[]string{"Customer/a official: 203.0.113.0/25 -> 2001:db8::/32"},
		},
		{
			"a new document", nil, &inventory.Customer{ID: "b", Mitigation: inventory.ConsentNone, Links: []inventory.Link{{Prefix: prefix("192.0.2.0/31"), PE: "pe1"}}},
			[]string{"Customer/b id: (none) -> b", "Customer/b links: (none) -> prefix 192.0.2.0/31 pe pe1", "Customer/b mitigation: (none) -> none"},
		},
		{
			"a removed document", &inventory.ProtectedBlock{Name: "core", Prefixes: []netip.Prefix{prefix("192.0.2.0/24")}}, nil,
			[]string{"ProtectedBlock/core name: core -> (none)", "ProtectedBlock/core prefixes: 192.0.2.0/24 -> (none)"},
		},
		{
			"an action", &inventory.Policy{Name: "p", Action: attack.Action{Kind: attack.Discard}}, &inventory.Policy{Name: "p", Action: attack.Action{Kind: attack.RateLimit, Rate: flowspec.BytesPerSecond(1.25e6)}},
			[]string{"Policy/p action: discard -> rate 10Mbps"},
		},
		{
			"an upstream", &inventory.Upstream{Name: "a", Capacity: 1.25e9}, &inventory.Upstream{Name: "a", Capacity: 12.5e9, RPKI: inventory.RPKIOrigin, Classes: []inventory.UpstreamClass{{
				Name: "ntp", Protocol: 17, SourcePorts: []flowspec.Range{flowspec.One(123), {Lo: 8000, Hi: 8100}}, Communities: []string{"64510:123"},
			}}},
			[]string{"Upstream/a capacity: 10Gbps -> 100Gbps", "Upstream/a classes: (none) -> name ntp protocol 17 source_ports 123,8000-8100 communities 64510:123", "Upstream/a rpki: (none) -> origin"},
		},
		{
			"the route kind of a router", &inventory.Router{Name: "r", Carries: wanted.RTBH}, &inventory.Router{Name: "r", Carries: wanted.Upstream},
			[]string{"Router/r carries: rtbh -> upstream"},
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			ref := inventory.RefOf(firstNonNil(row.was, row.now))
			var got []string
			for _, d := range compareDocuments(ref, row.was, row.now) {
				got = append(got, d.String())
			}
			if diff := cmp.Diff(row.want, got); diff != "" {
				t.Errorf("differences (-want +got):\n%s", diff)
			}
		})
	}
}

func firstNonNil(a, b inventory.Document) inventory.Document {
	if a != nil {
		return a
	}
	return b
}

// TestDocumentFieldNamesHaveNoSingleLetters checks that documentFieldName keeps acronyms such as
// RTBH whole, instead of splitting them into single letters.
func TestDocumentFieldNamesHaveNoSingleLetters(t *testing.T) {
	var odd []string
	for _, d := range []any{inventory.Customer{}, inventory.ProtectedBlock{}, inventory.Router{}, inventory.Policy{}, inventory.Safeguards{}, inventory.Detector{}, inventory.Upstream{}, inventory.UpstreamRouter{}, inventory.UpstreamClass{}, inventory.Link{}, attack.Service{}, inventory.Step{}, inventory.Aggregate{}, inventory.QuarantineThresholds{}} {
		for field := range reflect.TypeOf(d).Fields() {
			name := documentFieldName(field.Name)
			if slices.ContainsFunc(strings.Split(name, "_"), func(part string) bool { return len(part) < 2 && part != "v" }) {
				odd = append(odd, name)
			}
		}
	}
	if len(odd) > 0 {
		t.Errorf("field names with a single-letter part = %q, want none", odd)
	}
}

// TestDifferencesNameKeysOfDocuments checks that each field of a document is reported under a key
// that the document's API form has.
func TestDifferencesNameKeysOfDocuments(t *testing.T) {
	kinds := (&pb.Document{}).ProtoReflect().Descriptor().Fields()
	for kind, d := range map[protoreflect.Name]any{
		"customer": inventory.Customer{}, "protected_block": inventory.ProtectedBlock{}, "router": inventory.Router{}, "policy": inventory.Policy{},
		"safeguards": inventory.Safeguards{}, "detector": inventory.Detector{}, "upstream": inventory.Upstream{}, "scrubber": inventory.Scrubber{},
		"profile": inventory.Profile{}, "network": inventory.Network{},
	} {
		for i := range reflect.TypeOf(d).NumField() {
			if key := documentKey(reflect.TypeOf(d), i); kinds.ByName(kind).Message().Fields().ByName(protoreflect.Name(key)) == nil {
				t.Errorf("a difference in a %s names %q, want one of its keys", kind, key)
			}
		}
	}
}
