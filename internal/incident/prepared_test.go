package incident_test

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
)

// TestPreparedRulesIncludeUnlistedTargets checks that prepared rules cover all targets, including
// those beyond the MaxTargets that a report lists. The rules remain on offer until a mitigation
// covers all targets.
func TestPreparedRulesIncludeUnlistedTargets(t *testing.T) {
	udp, err := flowspec.ParseMatch("ipv4 proto udp")
	if err != nil {
		t.Fatal(err)
	}
	var targets []netip.Prefix
	for i := range byte(3 * incident.MaxTargets) {
		targets = append(targets, netip.PrefixFrom(netip.AddrFrom4([4]byte{203, 0, 113, 2 * i}), 32))
	}
	w := newTestLeader(t)
	w.reportSignal(attack.Signal{
		AttackID: "a", Vector: attack.VectorUDPFlood, Targets: targets, Inseparable: true, Doubtful: true,
		Proposal: &attack.Proposal{Matches: []flowspec.Match{udp}},
	})
	listed := func() incident.MergedAttack { return w.store.MergedAttacks(w.State(), "", w.now)[0] }
	prepared := listed().Prepared.PreparedRules(w.State())
	if prepared == nil || !slices.Equal(prepared.Targets, targets) {
		t.Fatalf("PreparedRules() = %+v, want rules for the targets %v", prepared, targets)
	}
	prepared.Matches = []string{"proto udp sport 53", "frag is-fragment"}
	if got, want := prepared.Match(), "ipv4 proto udp sport 53; ipv4 frag is-fragment"; got != want {
		t.Errorf("Match() of two matches = %q, want them kept separate as %q", got, want)
	}
	if got, want := prepared.Command("a"), "tidegate mitigation start --prepared 'a' --reason 'prepared rule'"; got != want {
		t.Errorf("Command() = %q, want %q", got, want)
	}
	for _, started := range [][]netip.Prefix{targets[:incident.MaxTargets], targets} {
		request := &decide.StartRequest{Targets: started, Match: udp, Action: prepared.Action}
		out, err := w.Node("n1").Write(t.Context(), controller.Command{By: "operator/ann", Reason: "test", Request: request})
		if err != nil || out.Decision.Verdict.Kind != record.Mitigated {
			t.Fatalf("starting a mitigation of %d targets: error %v, verdict %+v; want no error and Mitigated", len(started), err, out.Decision.Verdict)
		}
		if answered, want := listed().Prepared == nil, len(started) == len(targets); answered != want {
			t.Errorf("with %d targets mitigated: (Prepared == nil) = %v, want %v", len(started), answered, want)
		}
	}
}
