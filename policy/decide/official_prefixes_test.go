package decide_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestTargetsAreClippedToOfficialPrefixes checks that a target is mitigated as far as it lies in
// the union of the customer's official prefixes, however they are split. A note must name the
// remainder.
func TestTargetsAreClippedToOfficialPrefixes(t *testing.T) {
	for _, row := range []struct {
		name     string
		official []string
		targets  []string
		pieces   []string // nil if the request is refused
		beyond   string
	}{
		{"two halves", []string{"203.0.113.0/25", "203.0.113.128/25"}, []string{"203.0.113.0/24"}, []string{"203.0.113.0/24"}, ""},
		{"four quarters and a part of one", []string{"203.0.113.0/26", "203.0.113.64/26", "203.0.113.64/27", "203.0.113.128/26", "203.0.113.192/26"}, []string{"203.0.113.0/24"}, []string{"203.0.113.0/24"}, ""},
		{"half of it", []string{"203.0.113.0/25"}, []string{"203.0.113.0/24"}, []string{"203.0.113.0/25"}, "203.0.113.128/25 is in no official prefix"},
		{"one of two targets", []string{"203.0.113.0/25"}, []string{"203.0.113.7/32", "198.51.100.1/32"}, []string{"203.0.113.7/32"}, "198.51.100.1 is in no official prefix"},
		{"none", []string{"203.0.113.0/25"}, []string{"203.0.113.128/25"}, nil, ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			docs := edgeDocs(1000, func(c *inventory.Customer) { c.Official = pfxs(row.official...) })
			docs = append(docs, &inventory.Policy{Name: "udp", Vectors: []attack.Vector{attack.VectorUDPFlood}, Action: attack.Action{Kind: attack.Discard}})
			for who, req := range map[string]decide.Request{
				"operator": discard(row.targets...), "detector": signal("x", 1, attack.VectorUDPFlood, pfxs(row.targets...)),
			} {
				w := newWorld(t, docs...)
				d := w.decide(req)
				if row.pieces == nil {
					if d.Verdict.Reason.Code != reason.TargetNotOfficial {
						t.Errorf("%s: reason = %s, want TargetNotOfficial", who, d.Verdict.Reason)
					}
					continue
				}
				if d.Verdict.Kind != record.Mitigated {
					t.Fatalf("%s: reason = %s, want verdict Mitigated", who, d.Verdict.Reason)
				}
				m := d.Mitigations[0]
				if diff := cmp.Diff(pfxs(row.pieces...), m.Cut.Pieces, comparePrefixes()); diff != "" {
					t.Errorf("%s: destinations (-want +got):\n%s", who, diff)
				}
				if notes := strings.Join(m.Notes, "\n"); !strings.Contains(notes, row.beyond) || row.beyond == "" && strings.Contains(notes, "in no official prefix") {
					t.Errorf("%s: notes = %q, want substring %q (if that is empty, no note on unofficial space)", who, notes, row.beyond)
				}
			}
		})
	}
	// A target is refused if its halves belong to different customers.
	docs := append(edgeDocs(1000, func(c *inventory.Customer) { c.Official = pfxs("203.0.113.0/25") }), &inventory.Customer{ID: "b", Official: pfxs("203.0.113.128/25")})
	d := newWorld(t, docs...).must(record.Refused, reason.TargetsSpanCustomers, discard("203.0.113.0/24"))
	expectText(t, d.Verdict.Reason, "a, b")
}
