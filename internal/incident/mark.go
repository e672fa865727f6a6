package incident

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// An incident that is marked as not an attack moves to a key of its own (see incidentKey.markedID),
// and from then on receives only the traffic that the mark covers. Any other traffic to the same
// victim opens a new incident.

const (
	markedSeparator = " judged "
	// maxGrowthAfterMark is the factor by which traffic may exceed its peak at the time of a mark
	// and still be covered by the mark. A legitimate transfer grows less than that after an
	// operator has inspected it.
	maxGrowthAfterMark = 4
	// Automatic is the author of the marks that tidegate sets itself. Such a mark ends an
	// operator's mark, which then applies only to the earlier attacks.
	Automatic = "tidegate"
)

func (k incidentKey) withMarkedID(id string) incidentKey {
	k.markedID = id
	return k
}

// rekeyMarkedIncidents moves each incident whose "not an attack" mark was set or removed to its new
// map key, and rebuilds markedByVictim. On the leader, it also records new false alarms. It returns
// the identities of the moved incidents by their new keys.
func (t *tickPass) rekeyMarkedIncidents(harms []*pb.Harm) map[string]Identity {
	moved := map[string]Identity{}
	t.markedByVictim = map[incidentKey][]*incidentRecord{}
	for k, r := range maps.Clone(t.open) {
		if t.writes {
			r.recordFalseAlarms(t.state)
		}
		if k.kind == kindManual {
			continue
		}
		if t.writes && k.markedID == "" {
			r.applyMark(endMarkAtLaterAttack(r.overview.GetMark(), r.attackSummaries()))
		}
		victim := k.withMarkedID("")
		to := victim
		if mark := r.overview.GetMark(); mark.GetNotAnAttack() {
			to = k.withMarkedID(r.overview.GetId())
			t.markedByVictim[victim] = append(t.markedByVictim[victim], r)
			r.superseded = slices.ContainsFunc(harms, func(h *pb.Harm) bool {
				return h.GetCustomer() == string(k.customer) && IsUnverified(h) && compareTimes(h.GetSince(), mark.GetAt()) > 0
			})
		}
		if t.open[to] == nil {
			delete(t.open, k)
			t.open[to] = r
			moved[to.String()] = identityOf(r.overview)
		}
	}
	for _, records := range t.markedByVictim {
		slices.SortFunc(records, func(a, b *incidentRecord) int { return cmp.Compare(b.overview.GetId(), a.overview.GetId()) })
	}
	return moved
}

// endMarkAtLaterAttack ends a "not an attack" mark if a further attack began after the mark was
// set. A node that did not know the mark yet may have added such an attack to the incident. The
// result is then an automatic mark dated at the start of that attack, so that the attack still
// alerts and counts. Otherwise the given mark is returned unchanged.
func endMarkAtLaterAttack(mark *pb.IncidentMark, attacks []*pb.AttackSummary) *pb.IncidentMark {
	if !mark.GetNotAnAttack() {
		return mark
	}
	for _, s := range attacks {
		a := s.GetAttack()
		joinedLater := compareStarts(s, attacks[0]) > 0 && compareTimes(a.GetFirstReported(), mark.GetAt()) > 0
		if joinedLater && a.GetWhyCode() != string(reason.Excepted) {
			why := fmt.Sprintf(NewAttack+": %s; the earlier traffic stays marked as not an attack by %s: %s",
				newAttackEvent(a, time.Time{}).GetText(), mark.GetBy(), mark.GetReason())
			return &pb.IncidentMark{By: Automatic, At: a.GetFirstReported(), Reason: why}
		}
	}
	return mark
}

// effectiveMark returns the mark that applies to a merged incident, whose copies may not all have
// known the mark. A "not an attack" mark ends at the first later attack that differs from the
// marked traffic. Deriving this from the merged incident keeps the result independent of the merge
// order.
func effectiveMark(in *pb.Incident) *pb.IncidentMark {
	mark := in.GetMark()
	attacks := in.GetAttacks()
	if !mark.GetNotAnAttack() || len(attacks) < 2 {
		return mark
	}
	isLater := func(name string) bool { return firstAppearance(in, name).After(mark.GetAt().AsTime()) }
	vectors := slices.DeleteFunc(slices.Clone(in.GetVectors()), isLater)
	targets := slices.DeleteFunc(slices.Clone(in.GetTargets()), isLater)
	var peak float64
	var unlistedTargets bool
	var distinct []*pb.AttackSummary
	for _, s := range attacks { // The attacks are sorted by start time.
		a := s.GetAttack()
		if compareStarts(s, attacks[0]) == 0 || compareTimes(a.GetFirstReported(), mark.GetAt()) <= 0 {
			vectors = append(vectors, a.GetVector())
			targets = append(targets, a.GetTargets()...)
			unlistedTargets = unlistedTargets || int(a.GetTargetCount()) > len(a.GetTargets())
			peak += a.GetPeakBitsPerSecond()
			distinct = append(distinct, s)
			continue
		}
		sameVector := a.GetVector() == "" || slices.Contains(vectors, a.GetVector())
		sameTargets := unlistedTargets || impact.Overlap(ParsePrefixes(a.GetTargets()), ParsePrefixes(targets))
		grown := peak > 0 && a.GetPeakBitsPerSecond() > maxGrowthAfterMark*peak
		mitigatedAgain := len(in.GetFalseAlarms()) > 0 && len(a.GetMitigations()) > 0 && !intersects(a.GetMitigations(), in.GetFalseAlarms())
		if !sameVector || !sameTargets || grown || mitigatedAgain {
			distinct = append(distinct, s)
		}
	}
	return endMarkAtLaterAttack(mark, distinct)
}

// findMarkedKey searches the victim's incidents that are marked as not an attack, and returns the
// key of the newest one that satisfies the predicate. If there is none, it returns the victim's key
// k. The caller must hold all.mu.
func (all *incidentSet) findMarkedKey(k incidentKey, test func(*incidentRecord) bool) incidentKey {
	if i := slices.IndexFunc(all.markedByVictim[k], test); i >= 0 {
		return k.withMarkedID(all.markedByVictim[k][i].overview.GetId())
	}
	return k
}

// keyForAttack returns the key of the victim's incident whose "not an attack" mark covers the
// attack. If there is none, it returns the victim's key k. An attack that already belongs to the
// unmarked incident stays in it while the traffic fades, unless an exception applies to the attack.
// The caller must hold all.mu.
func (all *incidentSet) keyForAttack(k incidentKey, row *MergedAttack) incidentKey {
	if all.open[k].findAttack(row) != nil && row.Why.Code != reason.Excepted {
		return k
	}
	return all.findMarkedKey(k, func(r *incidentRecord) bool { return r.markCovers(row) })
}

// markCovers reports whether an attack is the same traffic that the operator saw when marking the
// incident as not an attack.
func (r *incidentRecord) markCovers(row *MergedAttack) bool {
	targets := ParsePrefixes(r.overview.GetTargets())
	if !impact.Overlap(row.Targets, targets) {
		return false
	}
	if row.Why.Code == reason.Excepted {
		return true
	}
	for _, id := range row.Mitigations {
		if len(r.overview.GetFalseAlarms()) > 0 && !r.hasMitigation(id) {
			// A new mitigation shows that the false alarm's exception does not apply.
			return false
		}
	}
	sameVector := row.Vector == "" || slices.Contains(r.overview.GetVectors(), string(row.Vector))
	sameTargets := len(targets) == maxListLength || space.Covered(row.Targets, space.Fewest(targets))
	grown := r.markedPeak > 0 && max(row.Bits, row.Inbound) > maxGrowthAfterMark*r.markedPeak
	return sameVector && sameTargets && !grown && !r.superseded
}

// flagDismissedAttacks flags the attacks whose targets an operator has already marked as not under attack,
// so that they do not request another review.
func flagDismissedAttacks(rows []MergedAttack, incidents []*pb.Incident) {
	marked := map[string][]netip.Prefix{}
	attacked := map[string][]netip.Prefix{}
	if !slices.ContainsFunc(incidents, func(in *pb.Incident) bool { return in.GetMark().GetNotAnAttack() }) {
		return
	}
	for _, in := range incidents {
		switch customer := in.GetCustomer(); {
		case in.GetEnded() != nil || in.GetKind() != kindAttack:
		case in.GetMark().GetNotAnAttack():
			marked[customer] = append(marked[customer], ParsePrefixes(in.GetTargets())...)
		default: // Traffic that outgrows a mark opens a new, unmarked incident.
			attacked[customer] = append(attacked[customer], ParsePrefixes(in.GetTargets())...)
		}
	}
	for i := range rows {
		row := &rows[i]
		customer := string(row.Customer)
		row.dismissed = impact.Overlap(row.Targets, marked[customer]) && !impact.Overlap(row.Targets, attacked[customer])
	}
}

// keyForHarm returns the key of the incident to which a finding of the harm check belongs. k is the
// key of the customer's most urgent attack.
func (t *tickPass) keyForHarm(k incidentKey, h *pb.Harm) incidentKey {
	if r := t.open[k]; k.markedID != "" && r.superseded {
		return k.withMarkedID("")
	}
	if t.active[k] != nil {
		return k
	}
	return t.findMarkedKey(k, func(r *incidentRecord) bool { return compareTimes(h.GetSince(), r.overview.GetMark().GetAt()) <= 0 })
}

// withoutMarkedPeriod handles an attack that earlier belonged to an incident marked as not an
// attack. It returns a copy whose start time and peak rate exclude that earlier period. If there
// was no such period, it returns the attack unchanged.
func (t *tickPass) withoutMarkedPeriod(k incidentKey, row *MergedAttack) *MergedAttack {
	var since time.Time
	if a := t.open[k].findAttack(row); a != nil {
		since = a.summary.GetAttack().GetFirstReported().AsTime()
	} else if before := t.findMarkedKey(k, func(r *incidentRecord) bool { return r.findAttack(row) != nil }); before != k {
		since = t.open[before].findAttack(row).lastSeen
	}
	if !since.After(row.First) {
		return row
	}
	out := *row
	out.SignalRecord = new(*row.SignalRecord)
	out.First = since
	out.Peak = row.Bits
	return &out
}

// unusedIncidentID returns an ID for a new incident. It avoids the ID of a marked incident that
// began in the same second.
func (t *tickPass) unusedIncidentID(k incidentKey, began time.Time) string {
	for t.open[k.withMarkedID(newIncidentID(k.String(), began))] != nil {
		began = began.Add(time.Second)
	}
	return newIncidentID(k.String(), began)
}
