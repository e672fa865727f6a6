package decide_test

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestNarrowingIsAllowedAboveLimits checks that a mitigation narrows even while a router, customer
// or policy limit is exceeded, provided that it needs no additional rules.
func TestNarrowingIsAllowedAboveLimits(t *testing.T) {
	// A mitigation of a /24 narrows to one or to two hosts. Two hosts need an additional rule, so
	// the verdict is Repetition and nothing narrows.
	one, two := []string{"100.64.0.1/32", "100.64.0.1/32"}, []string{"100.64.0.1/32", "100.64.0.200/32"}
	for _, row := range []struct {
		name  string
		lower func(inventory.Document)
		left  []string // targets of the two attacks that continue
		code  reason.Code
	}{
		{"a router exceeds its limit", func(d inventory.Document) {
			if r, ok := d.(*inventory.Router); ok {
				r.MaxPrefix = 1
			}
		}, one, reason.Narrowed},
		{"more rules for a router that exceeds its limit", func(d inventory.Document) {
			if r, ok := d.(*inventory.Router); ok {
				r.MaxPrefix = 1
			}
		}, two, reason.Repetition},
		{"a customer exceeds its rule quota", func(d inventory.Document) {
			if c, ok := d.(*inventory.Customer); ok {
				c.MaxRules = 1
			}
		}, one, reason.Narrowed},
		{"a policy exceeds its mitigation limit", func(d inventory.Document) {
			if p, ok := d.(*inventory.Policy); ok {
				p.MaxMitigations = 1
			}
		}, one, reason.Narrowed},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t, carpetDocs()...)
			bomb := func(id string, seq uint64, target string) *decide.SignalRequest {
				return signal(id, seq, attack.VectorCarpetBombing, pfxs(target))
			}
			w.must(record.Mitigated, reason.Mitigated, signal("other", 1, attack.VectorCarpetBombing, pfxs("100.64.2.0/32")))
			w.must(record.Mitigated, reason.Mitigated, bomb("a", 1, "100.64.0.0/24"))
			w.must(record.Merged, reason.Merged, bomb("b", 1, row.left[0]))
			w.must(record.Merged, reason.Merged, bomb("c", 1, row.left[1]))
			// The lower limit is stored directly, without the validation of an apply.
			var changes []policy.Change
			for _, d := range carpetDocs() {
				row.lower(d)
				changes = append(changes, &policy.PutDocument{Document: d})
			}
			w.index++
			lower, err := w.s.Apply(policy.Entry{Index: w.index, At: w.now}, changes)
			if err != nil {
				t.Fatal(err)
			}
			w.s, w.now = lower, w.now.Add(time.Minute)
			w.must(record.Ended, reason.AttackOver, end("a", 2))
			w.must(record.Merged, row.code, bomb("b", 2, row.left[0]))
		})
	}
}
