package decide_test

import (
	"reflect"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestPrevalidatedApplyGetsSameDecision checks that caching the validation of an apply does not
// alter its decision, even if mitigations or documents change between the validation and the
// decision.
func TestPrevalidatedApplyGetsSameDecision(t *testing.T) {
	link := &inventory.ProtectedBlock{Name: "late", Kind: inventory.BlockInfrastructure, Prefixes: pfxs("198.51.100.8/32")}
	for _, row := range []struct {
		name string
		docs []inventory.Document
		do   func(w *world) // runs after the documents were validated
		code reason.Code
	}{
		{"nothing", []inventory.Document{link}, func(*world) {}, reason.Applied},
		{"a mitigation that the documents end", []inventory.Document{link}, func(w *world) {
			w.must(record.Mitigated, reason.Started, discard("198.51.100.8/32"))
		}, reason.Applied},
		{"the same documents", []inventory.Document{link}, func(w *world) {
			w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{link}})
		}, reason.Unchanged},
		{"a customer with the same space", []inventory.Document{&inventory.Customer{ID: "new", Name: "New", Official: pfxs("100.64.0.0/16")}}, func(w *world) {
			w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{&inventory.Customer{ID: "other", Name: "Other", Official: pfxs("100.64.0.0/16")}}})
		}, reason.Malformed},
		// At the time of the validation, 203.0.114.0/24 still belongs to lab-b.
		{"the conflicting customer is removed", []inventory.Document{&inventory.Customer{ID: "new", Name: "New", Within: "uni-a", Official: pfxs("203.0.114.0/24")}}, func(w *world) {
			d := w.decide(&decide.ApplyRequest{Documents: baseDocsWithout([]string{"lab-b"}), Prune: true})
			if d.Verdict.Kind != record.Mitigated {
				w.t.Fatalf("removing lab-b: verdict = %+v, want Mitigated", d.Verdict)
			}
		}, reason.Applied},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t)
			r := &decide.ApplyRequest{Documents: row.docs}
			judged := r.Validated(w.s)
			row.do(w)
			e := policy.Entry{Index: w.index + 1, At: w.now, By: w.by}
			want, got := decide.Decide(w.s, r, e), decide.Decide(w.s, judged, e)
			if got.Verdict.Reason.Code != row.code {
				t.Errorf("reason = %s (%s), want %s", got.Verdict.Reason.Code, got.Verdict.Reason.Text, row.code)
			}
			if diff := cmp.Diff(want, got, comparePrefixes(), cmp.Exporter(func(reflect.Type) bool { return true })); diff != "" {
				t.Errorf("decision on the prevalidated request (-want +got):\n%s", diff)
			}
			if again := decide.Decide(w.s, judged, e); !cmp.Equal(got.Plan, again.Plan, comparePrefixes()) || len(again.Changes) != len(got.Changes) {
				t.Errorf("second Decide: plan %+v with %d changes, want %+v with %d", again.Plan, len(again.Changes), got.Plan, len(got.Changes))
			}
		})
	}
}
