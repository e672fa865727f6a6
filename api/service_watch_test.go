package api

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// TestWatchCursorMissesNoMitigation checks that a cursor that is polled rarely still returns every
// changed mitigation, in its latest state.
func TestWatchCursorMissesNoMitigation(t *testing.T) {
	s := policy.NewState()
	apply := func(ms ...*record.Mitigation) {
		t.Helper()
		var changes []policy.Change
		for _, m := range ms {
			changes = append(changes, &policy.PutMitigation{Mitigation: m})
		}
		next, err := s.Apply(policy.Entry{Index: s.Index() + 1, At: time.Unix(int64(s.Index()), 0).UTC()}, changes)
		if err != nil {
			t.Fatal(err)
		}
		s = next
	}
	active := func(id record.MitigationID, customer inventory.CustomerID) *record.Mitigation {
		return &record.Mitigation{
			ID: id, Customer: customer, Origin: record.FromOperator, Phase: record.Active, Action: attack.Action{Kind: attack.Discard},
			Created: time.Unix(0, 0).UTC(), Expires: time.Unix(9999, 0).UTC(), Lifetime: time.Hour,
		}
	}
	over := func(id record.MitigationID, customer inventory.CustomerID) *record.Mitigation {
		m := active(id, customer)
		m.Phase, m.End, m.EndedAt = record.Over, record.EndWithdrawn, time.Unix(5, 0).UTC()
		return m
	}
	all := watchCursor{}
	onlyA := watchCursor{customer: "a"}
	look := func(w *watchCursor) string {
		var out []string
		for _, id := range w.pollChanges(s) {
			out = append(out, convert.FormatID(id)+" "+convert.PhaseText(w.markSent(s, id).Phase))
		}
		return fmt.Sprint(out)
	}
	var got, want []string
	// The function step polls both cursors. Its arguments are the events expected from the cursor
	// for all customers and from the cursor for customer a.
	step := func(wantAll, wantA string) {
		got = append(got, look(&all), look(&onlyA))
		want = append(want, wantAll, wantA)
	}
	apply(active(1, "a"), active(2, "b"))
	apply(over(2, "b"))
	step("[M1 active]", "[M1 active]") // M2 ended before the first poll and is omitted.
	step("[]", "[]")
	apply(active(3, "a"))
	apply(over(3, "a"), active(4, "b"))
	step("[M3 over M4 active]", "[M3 over]") // M3 started and ended between two polls.
	apply(over(1, "a"))
	step("[M1 over]", "[M1 over]")
	apply(active(5, "a"))
	apply(active(5, "a")) // extended
	step("[M5 active]", "[M5 active]")
	apply(active(5, "a"))
	step("[M5 active]", "[M5 active]")
	apply()
	step("[]", "[]")
	// A mitigation that changed between the poll and the send is sent in its newer state. It is not
	// sent again unless it changes once more.
	apply(active(6, "a"), active(7, "a"))
	ids := onlyA.pollChanges(s)
	apply(over(6, "a"), over(7, "a"))
	for _, id := range ids {
		got, want = append(got, convert.FormatID(id)+" "+convert.PhaseText(onlyA.markSent(s, id).Phase)), append(want, convert.FormatID(id)+" over")
	}
	apply(active(7, "a"))
	step("[M6 over M7 active]", "[M7 active]")
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("watch events (-want +got):\n%s", diff)
	}
}
