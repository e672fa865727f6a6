package incident

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy/attack"
)

// staleReport is three missed reports of a detector that states Facts.AllVectors.
const staleReport = 45 * time.Second

// sameTraffic reports whether two reports on overlapping targets are about the same packets. Detectors name one flood differently, while
// a detector that reports two vectors has counted each by itself.
func sameTraffic(a, b *SignalRecord) bool {
	vague := func(a *SignalRecord) bool {
		return a.Vector == attack.VectorUnknown || a.Vector == attack.VectorUDPFlood || a.Vector == attack.VectorTCPFlood
	}
	named := a.Source != b.Source && (vague(a) || vague(b))
	coversAllVectors := a.AllVectors || b.AllVectors
	return a.Customer == b.Customer && (a.Vector == b.Vector || coversAllVectors || named)
}

// sameAttacks returns the places of the reports, grouped by the attack that they are about. With perDetector, a group has the reports of
// one detector only.
func sameAttacks(reports []*SignalRecord, perDetector bool) [][]int {
	sets := newPartition(len(reports))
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
	// In this order a prefix comes right before those inside it.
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
			if !sameTraffic(a, b) || (perDetector && a.Source != b.Source) {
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

// partition is a union-find forest: each element has the place of its parent.
type partition []int

func newPartition(n int) partition {
	p := make(partition, n)
	for i := range p {
		p[i] = i
	}
	return p
}

func (p partition) root(i int) int {
	for p[i] != i {
		p[i] = p[p[i]]
		i = p[i]
	}
	return i
}

func (p partition) join(i, j int) {
	a := p.root(i)
	b := p.root(j)
	p[max(a, b)] = min(a, b)
}

// groups returns the sets in the order of their first elements.
func (p partition) groups() [][]int {
	members := make([][]int, len(p))
	for i := range p {
		root := p.root(i)
		members[root] = append(members[root], i)
	}
	return slices.DeleteFunc(members, func(set []int) bool { return len(set) == 0 })
}

// upToDate drops from a group the reports that were left behind, such as those of a collector that died.
func upToDate(reports []*SignalRecord, group []int) []int {
	if len(group) == 1 {
		return group
	}
	newest := reports[slices.MaxFunc(group, func(i, j int) int { return reports[i].Last.Compare(reports[j].Last) })].Last
	return slices.DeleteFunc(slices.Clone(group), func(i int) bool {
		return reports[i].AllVectors && newest.Sub(reports[i].Last) > staleReport
	})
}

// noteEnd marks the other collectors' reports of an attack that one has ended. Those that are not repeated are from a dead collector,
// and would keep the attack listed. mu is held.
func (store *Store) noteEnd(ended *SignalRecord) {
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

// Apportioned returns the reports with rates that add up: a detector's reports of one attack share the highest rate among them.
// Different detectors still state it once each.
func Apportioned(reports []*SignalRecord) []*SignalRecord {
	out := make([]*SignalRecord, 0, len(reports))
	for _, group := range sameAttacks(reports, true) {
		if len(group) == 1 {
			out = append(out, reports[group[0]])
			continue
		}
		group = upToDate(reports, group)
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

// Total returns the bits and packets per second of reported attacks, each counted once: the highest sum of any detector.
func Total(reports []*SignalRecord) (bits, packets float64) {
	bitsOf := map[string]float64{}
	packetsOf := map[string]float64{}
	for _, a := range Apportioned(reports) {
		bitsOf[a.Source] += a.Bits
		packetsOf[a.Source] += a.Packets
		bits = max(bits, bitsOf[a.Source])
		packets = max(packets, packetsOf[a.Source])
	}
	return bits, packets
}
