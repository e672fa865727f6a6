package incident

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy/attack"
)

// staleReportAge is how long a collector's report may go without an update before it counts as
// stale. It equals three reporting intervals, and applies only to reports that set
// Facts.AllVectors.
const staleReportAge = 45 * time.Second

// isSameTraffic reports whether two reports on overlapping targets describe the same packets.
// Different detectors may classify one flood differently, so a generic vector from another detector
// matches any vector. A single detector that reports two vectors has counted each separately.
func isSameTraffic(a, b *SignalRecord) bool {
	vague := func(a *SignalRecord) bool {
		return a.Vector == attack.VectorUnknown || a.Vector == attack.VectorUDPFlood || a.Vector == attack.VectorTCPFlood
	}
	named := a.Source != b.Source && (vague(a) || vague(b))
	coversAllVectors := a.AllVectors || b.AllVectors
	return a.Customer == b.Customer && (a.Vector == b.Vector || coversAllVectors || named)
}

// groupReportsByAttack returns the indexes of the reports, grouped by the attack that they
// describe. If perDetector is true, reports from different detectors are never in the same group.
func groupReportsByAttack(reports []*SignalRecord, perDetector bool) [][]int {
	sets := newUnionFind(len(reports))
	type place struct {
		target netip.Prefix
		report int
	}
	var places []place
	firstPart := make(map[Key]int, len(reports))
	for i, a := range reports {
		whole := Key{a.Source, cmp.Or(a.PartOf, a.ID)}
		if other, known := firstPart[whole]; known && reports[other].Customer == a.Customer {
			sets.join(other, i)
		} else {
			firstPart[whole] = i
		}
		for _, t := range a.Targets {
			places = append(places, place{t, i})
		}
	}
	// In this order, each prefix directly precedes the prefixes that it contains.
	slices.SortFunc(places, func(a, b place) int {
		return cmp.Or(a.target.Addr().Compare(b.target.Addr()), cmp.Compare(a.target.Bits(), b.target.Bits()))
	})
	var around []place
	for _, p := range places {
		around = slices.DeleteFunc(around, func(outer place) bool { return !outer.target.Overlaps(p.target) })
		a := reports[p.report]
		represented := false
		for _, outer := range around {
			b := reports[outer.report]
			if !isSameTraffic(a, b) || (perDetector && a.Source != b.Source) {
				continue
			}
			sets.join(outer.report, p.report)
			sameKind := a.Source == b.Source && a.Vector == b.Vector && a.AllVectors == b.AllVectors
			represented = represented || sameKind
		}
		if !represented {
			around = append(around, p)
		}
	}
	return sets.groups()
}

// unionFind is a disjoint-set forest. Each element holds the index of its parent.
type unionFind []int

func newUnionFind(n int) unionFind {
	p := make(unionFind, n)
	for i := range p {
		p[i] = i
	}
	return p
}

func (p unionFind) root(i int) int {
	for p[i] != i {
		p[i] = p[p[i]]
		i = p[i]
	}
	return i
}

func (p unionFind) join(i, j int) {
	a := p.root(i)
	b := p.root(j)
	p[max(a, b)] = min(a, b)
}

// groups returns the sets in the order of their first elements.
func (p unionFind) groups() [][]int {
	members := make([][]int, len(p))
	for i := range p {
		root := p.root(i)
		members[root] = append(members[root], i)
	}
	return slices.DeleteFunc(members, func(set []int) bool { return len(set) == 0 })
}

// withoutStaleReports filters a group of report indexes. It drops the reports that are more than
// staleReportAge older than the newest one, such as those of a failed collector. Only reports that
// set AllVectors are dropped.
func withoutStaleReports(reports []*SignalRecord, group []int) []int {
	if len(group) == 1 {
		return group
	}
	newest := reports[slices.MaxFunc(group, func(i, j int) int { return reports[i].Last.Compare(reports[j].Last) })].Last
	return slices.DeleteFunc(slices.Clone(group), func(i int) bool {
		return reports[i].AllVectors && newest.Sub(reports[i].Last) > staleReportAge
	})
}

// markEndedByOtherCollector is called when one collector has ended an attack. It flags the other
// collectors' reports on the same targets. If a flagged report is not repeated, its collector has
// failed, and the report expires early so that it does not keep the attack listed. The caller must
// hold store.mu.
func (store *Store) markEndedByOtherCollector(ended *SignalRecord) {
	if !ended.AllVectors {
		return
	}
	onTargets := func(t netip.Prefix) bool { return slices.ContainsFunc(ended.Targets, t.Overlaps) }
	for k, a := range store.attacks {
		if a.AllVectors && a.Customer == ended.Customer && slices.ContainsFunc(a.Targets, onTargets) {
			marked := *a
			marked.EndedElsewhere = true
			store.attacks[k] = &marked
		}
	}
}

// ApportionRates returns the reports with their rates adjusted so that they can be summed per
// detector. If one detector has several reports of the same attack, they are replaced by copies
// that share the highest of their rates evenly. The sum for each detector thus counts the attack
// once.
func ApportionRates(reports []*SignalRecord) []*SignalRecord {
	out := make([]*SignalRecord, 0, len(reports))
	for _, group := range groupReportsByAttack(reports, true) {
		if len(group) == 1 {
			out = append(out, reports[group[0]])
			continue
		}
		group = withoutStaleReports(reports, group)
		var bits, packets float64
		for _, i := range group {
			bits = max(bits, reports[i].Bits)
			packets = max(packets, reports[i].Packets)
		}
		for _, i := range group {
			share := *reports[i]
			share.Bits = bits / float64(len(group))
			share.Packets = packets / float64(len(group))
			out = append(out, &share)
		}
	}
	return out
}

// TotalRate returns the total bits and packets per second of the reported attacks. It uses the
// highest sum of any one detector, so that no attack is counted twice.
func TotalRate(reports []*SignalRecord) (bits, packets float64) {
	bitsOf := map[string]float64{}
	packetsOf := map[string]float64{}
	for _, a := range ApportionRates(reports) {
		bitsOf[a.Source] += a.Bits
		packetsOf[a.Source] += a.Packets
		bits = max(bits, bitsOf[a.Source])
		packets = max(packets, packetsOf[a.Source])
	}
	return bits, packets
}
