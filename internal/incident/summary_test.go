package incident

import (
	"net/netip"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestNarrowedAttackDoesNotInheritWiderSamples checks that, when an attack narrows from a prefix to
// one host, the samples stay in the summary of the prefix. A summary's targets determine who may
// see its samples.
func TestNarrowedAttackDoesNotInheritWiderSamples(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	host := []netip.Prefix{netip.MustParsePrefix("203.0.113.10/32")}
	row := &MergedAttack{Listed: Listed{SignalRecord: &SignalRecord{Targets: host, First: now}, Status: Status{Effect: &Effect{}}}}
	r := newIncidentRecord(&pb.Incident{})
	a := r.findOrAddAttack(row, host, nil, now)
	r.updateAttack(policy.NewState(), a, row, host, now)

	// Make the attack a sampled one on the whole /24, and store it in that form.
	a.targets = []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}
	a.summary.Attack.Targets = formatPrefixes(a.targets)
	a.setDescription(&pb.AttackSummary{Sampled: timestamppb.New(now)})
	r.lastActive = now
	stored := r.toStoredIncident()

	// The next report targets only the host.
	r.updateAttack(policy.NewState(), a, row, host, now.Add(Step))
	for _, s := range Consolidate(r.copyWithDetails(), stored).GetAttacks() {
		if wide := s.GetAttack().GetTargets()[0] != host[0].String(); wide != (s.GetSampled() != nil) {
			t.Errorf("summary = %v, want Sampled set for the /24 and unset for the single host", s)
		}
	}
}
