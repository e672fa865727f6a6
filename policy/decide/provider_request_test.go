package decide_test

import (
	"slices"
	"testing"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

const filterRequest = "Subject: Please filter\n\n  dst 192.0.2.1/32 proto udp => discard\n"

// providerWorld returns a world whose upstream "noc" has a mail address and a webhook, and whose
// upstream "silent" has neither.
func providerWorld(t *testing.T) *world {
	t.Helper()
	return finalizedWorld(t, append(baseDocs(),
		&inventory.Upstream{Name: "noc", Capacity: gbps, RequestTo: []string{"noc@provider.example"}, RequestWebhook: "hook"},
		&inventory.Upstream{Name: "silent", Capacity: gbps})...)
}

// TestFiltersStandUntilTheirRemovalIsDelivered also checks that a removal ends the attempts to
// deliver the filters, but that an attempt which was under way still counts.
func TestFiltersStandUntilTheirRemovalIsDelivered(t *testing.T) {
	t.Parallel()
	w := providerWorld(t)
	w.must(record.Refused, reason.CannotAskProvider, &decide.AskProviderRequest{Upstream: "silent", Text: filterRequest})
	w.must(record.Refused, reason.UnknownUpstream, &decide.AskProviderRequest{Upstream: "typo", Text: filterRequest})
	d := w.must(record.Merged, reason.ProviderAsked, &decide.AskProviderRequest{Upstream: "noc", Text: filterRequest})
	auditsFilter := func(c policy.Change) bool {
		note, ok := c.(*policy.NoteDifferences)
		return ok && slices.Contains(note.Lines, "dst 192.0.2.1/32 proto udp => discard")
	}
	if !slices.ContainsFunc(d.Changes, auditsFilter) || policy.LevelOf(d.Changes[0]) != policy.Level9 {
		t.Errorf("changes = %+v, want a request of level 9, and its filter for the audit log", d.Changes)
	}
	if d := decide.Decide(w.s, &decide.AskProviderRequest{Upstream: "noc", Text: filterRequest}, policy.Entry{At: w.now, By: w.by}); len(d.Changes) != 2 {
		t.Errorf("changes of a further request for filters = %+v, want it to leave the first one pending", d.Changes)
	}
	w.must(record.Merged, reason.ProviderAsked, &decide.AskProviderRequest{Upstream: "noc", Remove: true, Text: "Subject: Please remove\n"})
	if first, _ := w.s.ProviderRequest("noc", 1); slices.ContainsFunc(first.Deliveries, record.ProviderDelivery.IsPending) {
		t.Errorf("deliveries of the first request = %+v, want none pending", first.Deliveries)
	}
	for _, step := range []struct {
		name         string
		outcome      decide.ProviderDeliveryRequest
		code         reason.Code
		wantStanding int
	}{
		{"a late failure", decide.ProviderDeliveryRequest{Number: 1, Problem: "timeout"}, reason.NothingToDo, 1},
		{"a late acceptance", decide.ProviderDeliveryRequest{Number: 1}, reason.ProviderAsked, 1},
		{"an unknown delivery", decide.ProviderDeliveryRequest{Number: 2, Delivery: 2}, reason.NothingToDo, 1},
		{"the removal fails", decide.ProviderDeliveryRequest{Number: 2, Problem: "refused", Abandon: true}, reason.ProviderAsked, 1},
		{"the removal reaches the webhook", decide.ProviderDeliveryRequest{Number: 2, Delivery: 1}, reason.ProviderAsked, 0},
	} {
		step.outcome.Upstream = "noc"
		code := w.decide(&step.outcome).Verdict.Reason.Code
		if standing := len(w.s.StandingProviderRequests("noc")); code != step.code || standing != step.wantStanding {
			t.Errorf("%s: reason %s and %d standing requests, want %s and %d", step.name, code, standing, step.code, step.wantStanding)
		}
	}
}

func TestOnlyTheLatestProviderRequestsAreKept(t *testing.T) {
	t.Parallel()
	w := providerWorld(t)
	for range record.MaxProviderRequests + 2 {
		w.must(record.Merged, reason.ProviderAsked, &decide.AskProviderRequest{Upstream: "noc", Text: filterRequest})
	}
	if all := w.s.ProviderRequests("noc"); len(all) != record.MaxProviderRequests || all[0].Number != 3 {
		t.Errorf("got %d requests from number %d, want %d from number 3", len(all), all[0].Number, record.MaxProviderRequests)
	}
}

// TestDiversionNeedsASessionOfItsFamily checks that no diversion starts whose route would stay in the
// edge router.
func TestDiversionNeedsASessionOfItsFamily(t *testing.T) {
	t.Parallel()
	for neighbour, kind := range map[string]record.VerdictKind{"198.51.100.17": record.Mitigated, "2001:db8::17": record.Refused} {
		w := diversionWorld(t)
		d := centre("100.64.0.0/24")
		d.Routers[0].Neighbour = neighbour
		w.mustApply(t, d)
		start := &decide.StartRequest{Targets: pfxs("100.64.0.7/32"), Action: attack.AskUpstream("centre")}
		if got := w.decide(start).Verdict; got.Kind != kind {
			t.Errorf("neighbour %s: verdict = %+v, want %s", neighbour, got, verdictName(kind))
		}
	}
}
