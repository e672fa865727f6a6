package decide_test

import (
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestObsoletePendingRequestsLapse checks that a pending request lapses, with a note that explains
// why, once approving it would change nothing.
func TestObsoletePendingRequestsLapse(t *testing.T) {
	// The function expect checks that the pending request A1 has lapsed with the given note.
	expect := func(t *testing.T, w *world, why string) {
		t.Helper()
		if o, _ := w.s.Order(1); o.Status != record.OrderLapsed || !strings.Contains(o.Note, why) {
			t.Errorf("A1 is %s (%s), want lapsed because %s", o.Status, o.Note, why)
		}
	}
	t.Run("a withdrawal of ended mitigations", func(t *testing.T) {
		w := newWorld(t, baseDocsWithout(nil, safeguardsWith(func(sg *inventory.Safeguards) { sg.ApprovalWithdrawals = 1 }))...)
		w.must(record.Mitigated, reason.Started, discard("198.51.100.7/32"))
		w.must(record.Mitigated, reason.Started, discard("198.51.100.9/32"))
		w.must(record.AwaitsApproval, reason.AwaitsApproval, &decide.WithdrawAllRequest{})
		w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
		if due, ok := w.s.NextDue(); !ok || !due.After(w.now) {
			t.Fatalf("with one mitigation left to withdraw: NextDue() = %v, want a time in the future", due)
		}
		w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 2})
		if due, ok := w.s.NextDue(); !ok || due.After(w.now) {
			t.Fatalf("with no mitigation left to withdraw: NextDue() = %v, want now or earlier", due)
		}
		w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
		expect(t, w, "all mitigations in the request have ended")
	})
	t.Run("an apply of documents that are already stored", func(t *testing.T) {
		base := baseDocsWithout([]string{"uni-a", "lab-b", "solo-c"}, customerWithLinks(20), safeguardsWith(func(sg *inventory.Safeguards) { sg.ApprovalRemovals = 5 }))
		w := newWorld(t, base...)
		w.must(record.AwaitsApproval, reason.AwaitsApproval, &decide.ApplyRequest{Documents: []inventory.Document{customerWithLinks(10)}, AllowRemovals: 10})
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{customerWithLinks(15)}, AllowRemovals: 5})
		if o, _ := w.s.Order(1); o.Status != record.OrderPending {
			t.Fatalf("with links left to remove: A1 is %s, want pending", o.Status)
		}
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{customerWithLinks(10)}, AllowRemovals: 5})
		expect(t, w, "the documents already match the request")
	})
	t.Run("a deletion stays pending when other documents change", func(t *testing.T) {
		base := baseDocsWithout([]string{"uni-a", "lab-b", "solo-c"}, customerWithLinks(20), safeguardsWith(func(sg *inventory.Safeguards) { sg.ApprovalRemovals = 5 }))
		w := newWorld(t, base...)
		w.must(record.AwaitsApproval, reason.AwaitsApproval, &decide.ApplyRequest{Deletes: []inventory.DocumentRef{inventory.RefOf(customerWithLinks(20))}, AllowRemovals: 20})
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{router("edge-9", "more", "127.0.0.99", 1000, flowspec.IPv4)}})
		if o, _ := w.s.Order(1); o.Status != record.OrderPending {
			t.Errorf("A1 is %s (%s), want pending", o.Status, o.Note)
		}
	})
}

// TestApplyPlanListsBGPSessionResets checks that the plan lists the router changes that reset a BGP
// session, and that removing the last router of a group must be confirmed.
func TestApplyPlanListsBGPSessionResets(t *testing.T) {
	edge := func(change func(*inventory.Router)) *inventory.Router {
		r := router("edge-9", "lonely", "127.0.0.99", 1000, flowspec.IPv4, flowspec.IPv6)
		change(r)
		return r
	}
	// The field want is the expected reason for the reset, or empty if the session stays up.
	rows := []struct {
		name   string
		change func(*inventory.Router)
		want   string
	}{
		{"another AS", func(r *inventory.Router) { r.ASN++ }, "asn changes"},
		{"port and hops", func(r *inventory.Router) { r.Port, r.Multihop = 1179, 2 }, "port, multihop change"},
		{"pacing", func(r *inventory.Router) { r.RulesPerSecond = 7 }, ""},
		{"the port by its default", func(r *inventory.Router) { r.Port = 179 }, ""},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t, baseDocsWithout(nil, edge(func(*inventory.Router) {}))...)
			d := w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{edge(row.change)}})
			got := ""
			for _, r := range d.Plan.Resets {
				got += r.Why
			}
			if got != row.want {
				t.Errorf("reasons in Plan.Resets = %q, want %q", got, row.want)
			}
		})
	}
	t.Run("renamed", func(t *testing.T) {
		w := newWorld(t, baseDocsWithout(nil, edge(func(*inventory.Router) {}))...)
		d := w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{
			Documents: baseDocsWithout(nil, edge(func(r *inventory.Router) { r.Name = "edge-10" })), Prune: true,
		})
		if len(d.Plan.Resets) != 1 || d.Plan.Resets[0].Why != "renamed to edge-10" || len(d.Plan.GroupsGone) > 0 {
			t.Errorf("Plan.Resets = %v, GroupsGone = %v, want one reset \"renamed to edge-10\" and no groups", d.Plan.Resets, d.Plan.GroupsGone)
		}
	})
	t.Run("the last of its group", func(t *testing.T) {
		w := newWorld(t, baseDocsWithout(nil, edge(func(*inventory.Router) {}))...)
		d := w.must(record.Refused, reason.RemovalsNeedNumber, &decide.ApplyRequest{Documents: baseDocsWithout(nil), Prune: true})
		expectText(t, d.Verdict.Reason, "the last router of group lonely", "allow exactly 1 removal")
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: baseDocsWithout(nil), Prune: true, AllowRemovals: 1})
	})
}
