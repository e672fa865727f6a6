package schedule

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// TestDiversionIsRequestedAtProviderThatValidatesOrigins checks that the leader asks for a diversion
// when the full circuit's provider would drop blackhole routes as RPKI-invalid.
func TestDiversionIsRequestedAtProviderThatValidatesOrigins(t *testing.T) {
	now := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	discard := attack.Action{Kind: attack.Discard}
	s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: now}, []policy.Change{
		&policy.PutDocument{Document: &inventory.Upstream{Name: "transit", Capacity: 10e9 / 8, RPKI: inventory.RPKIOrigin}},
		&policy.PutMitigation{Mitigation: &record.Mitigation{
			ID: 1, Origin: record.FromPolicy, Phase: record.Active, Action: discard, StepSince: now.Add(-time.Hour), Expires: now.Add(time.Hour),
			Ladder: []inventory.Step{{Action: discard}, {Action: attack.Action{Kind: attack.RTBH, Upstreams: "centre", Divert: true}, After: time.Minute}},
		}},
	})
	if err != nil {
		t.Fatal(err)
	}
	// A circuit counts as full from 90% of its capacity. A report in the request asks for the
	// mitigation's next step.
	for share, want := range map[flowspec.BytesPerSecond]int{0.5: 0, 0.95: 1} {
		cache := &Cache{Reported: map[record.MitigationID]LastReport{1: {At: now}}}
		loads := []record.LinkLoad{{Upstream: "transit", Rate: share * 10e9 / 8, At: now}}
		if got := len(cache.EscalationRequest(s, now, loads).Reports); got != want {
			t.Errorf("at %v of the capacity, the request has %d reports, want %d", float64(share), got, want)
		}
	}
}
