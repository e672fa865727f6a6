package lifecycle

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// findRelatedByScan is the reference implementation of FindRelatedMitigations. It scans every
// active mitigation of the customer instead of using the index.
func findRelatedByScan(s *policy.State, p *draft.Draft, current *record.Mitigation, leaving bool) draft.RelatedMitigations {
	var f draft.RelatedMitigations
	for m := range s.ActiveOf(p.Customer.ID) {
		if leaving && m.ID == current.ID {
			f.Leaving, f.Ending = 1, m
			continue
		}
		f.RemainingActive++
		if p.Origin == record.FromPolicy && f.Covering == nil && p.IsSatisfiedBy(m) {
			f.Covering = m
		}
		f.RecordComposedOverlap(p, m)
	}
	f.Notes = append(f.Notes, p.CombinedRateNotes(s, f.Ending)...)
	return f
}

// TestPropertyFindRelatedMatchesFullScan checks, for random drafts among many overlapping
// mitigations, that lookups through the destination index give the same results as a full scan.
func TestPropertyFindRelatedMatchesFullScan(t *testing.T) {
	t.Parallel()
	seen := map[string]int{}
	for seed := range uint64(150) {
		r := rand.New(rand.NewPCG(seed, 9))
		variants := sampleVariants(t)
		s := policy.NewState()
		for i := range 40 {
			s = applyAt(t, s, record.Index(i+1), &policy.PutMitigation{Mitigation: randomMitigation(r, record.MitigationID(1+r.IntN(25)), variants)})
		}
		for range 60 {
			m := randomMitigation(r, 99, variants)
			m.Phase = record.Active
			p := &draft.Draft{
				Origin: m.Origin, PolicyName: m.Policy, Customer: &inventory.Customer{ID: m.Customer}, Targets: m.Targets, Variants: m.Variants,
				Action: m.Action, Groups: m.Groups, Cut: m.Cut,
			}
			current, ok := s.Mitigation(record.MitigationID(1 + r.IntN(25)))
			if !ok || current.Phase != record.Active {
				current = nil
			}
			leaving := current != nil && r.IntN(2) == 0
			got, want := draft.FindRelatedMitigations(s, p, current, leaving), findRelatedByScan(s, p, current, leaving)
			expectEqual(t, fmt.Sprint("remainingActive, leaving and notes for ", p), fmt.Sprint(got.RemainingActive, got.Leaving, got.Notes),
				fmt.Sprint(want.RemainingActive, want.Leaving, want.Notes))
			expectEqual(t, "covering mitigation", got.Covering, want.Covering)
			// The search for an identical mitigation must also agree with a full scan.
			var order, twinOrder *record.Mitigation
			for m := range s.ActiveNear(p.Customer.ID, p.Cut.Pieces[:1], true) {
				if order == nil && IdenticalTo(p, m) {
					order = m
				}
			}
			for m := range s.ActiveOf(p.Customer.ID) {
				if twinOrder == nil && IdenticalTo(p, m) {
					twinOrder = m
				}
			}
			expectEqual(t, "identical manual mitigation", order, twinOrder)
			for name, found := range map[string]bool{
				"cover": got.Covering != nil, "notes": len(got.Notes) > 0, "order": order != nil, "leaving": got.Leaving > 0,
			} {
				if found {
					seen[name]++
				}
			}
		}
	}
	t.Logf("found: %v", seen)
	for _, name := range []string{"cover", "notes", "order", "leaving"} {
		if seen[name] < 50 {
			t.Errorf("case %q occurred %d times, want at least 50 for adequate coverage", name, seen[name])
		}
	}
}

func sampleVariants(t *testing.T) [][]flowspec.Match {
	t.Helper()
	udp, err := flowspec.NewMatch(flowspec.IPv4, flowspec.Proto(17))
	if err != nil {
		t.Fatal(err)
	}
	tcp, err := flowspec.NewMatch(flowspec.IPv4, flowspec.Proto(6))
	if err != nil {
		t.Fatal(err)
	}
	return [][]flowspec.Match{{udp}, {tcp}, {udp, tcp}, {{Family: flowspec.IPv4}}}
}

// randomMitigation returns a mitigation for one or two prefixes in 203.0.113.0/29. The range is
// small so that mitigations often overlap.
func randomMitigation(r *rand.Rand, id record.MitigationID, variants [][]flowspec.Match) *record.Mitigation {
	var ps []netip.Prefix
	for range 1 + r.IntN(2) {
		ps = append(ps, netip.PrefixFrom(netip.AddrFrom4([4]byte{203, 0, 113, byte(r.IntN(8))}), 29+r.IntN(4)).Masked())
	}
	m := &record.Mitigation{
		ID: id, Customer: customerID(r.IntN(2)), Origin: record.Origin(1 + r.IntN(2)), Phase: record.Active, Expires: start(),
		Targets: space.Outermost(ps), Cut: record.Cut{Pieces: space.Outermost(ps)}, Variants: variants[r.IntN(len(variants))],
		Action: attack.Action{Kind: attack.ActionKind(1 + r.IntN(2))}, Groups: [][]string{nil, {"edge"}, {"transit"}}[r.IntN(3)],
	}
	if m.Origin == record.FromPolicy {
		m.Policy = "all"
	}
	if r.IntN(5) == 0 {
		m.Phase, m.End = record.Over, record.EndExpired
	}
	return m
}
