package incident

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// An incident that is marked as not an attack gets a subject of its own, and keeps only the traffic that was judged. All other traffic
// to its victim opens a new incident.

const (
	judgedSeparator = " judged "
	// outgrown is more than a transfer ramps up after somebody has looked at it.
	outgrown = 4
	// Automatic is the author of the mark that ends a person's mark, which then applies only to the attacks before it.
	Automatic = "tidegate"
)

func (k subject) judgedAs(id string) subject {
	k.judged = id
	return k
}

// separate moves incidents whose mark has changed to their new subjects. It returns the names of those that it moved.
func (t *tick) separate(harms []*pb.Harm, names map[string]Name, leads bool) map[string]Name {
	moved := map[string]Name{}
	t.judged = map[subject][]*record{}
	for k, r := range maps.Clone(t.open) {
		// A follower may have missed a real attack, which its mark would hide on every node.
		if _, markedByLeader := names[k.judgedAs(r.brief.GetId()).String()]; leads || markedByLeader {
			r.noteFalseAlarms(t.state)
		}
		if k.kind == kindManual {
			continue
		}
		if leads && k.judged == "" {
			r.mark(endLateMark(r.brief.GetMark(), r.summaries()))
		}
		victim := k.judgedAs("")
		to := victim
		if mark := r.brief.GetMark(); mark.GetNotAnAttack() {
			to = k.judgedAs(r.brief.GetId())
			t.judged[victim] = append(t.judged[victim], r)
			r.superseded = slices.ContainsFunc(harms, func(h *pb.Harm) bool {
				return h.GetCustomer() == string(k.customer) && Unverified(h) && compareTimes(h.GetSince(), mark.GetAt()) > 0
			})
		}
		if t.open[to] == nil {
			delete(t.open, k)
			t.open[to] = r
			moved[to.String()] = nameOf(r.brief)
		}
	}
	for _, records := range t.judged {
		slices.SortFunc(records, func(a, b *record) int { return cmp.Compare(b.brief.GetId(), a.brief.GetId()) })
	}
	return moved
}

// endLateMark returns the mark for an incident whose attacks were recorded without knowledge of that mark. If a further attack has
// joined since it was set, the mark ends there, so that this attack still alerts and counts.
func endLateMark(mark *pb.IncidentMark, attacks []*pb.AttackSummary) *pb.IncidentMark {
	if !mark.GetNotAnAttack() {
		return mark
	}
	for _, s := range attacks {
		a := s.GetAttack()
		joinedLater := compareStarts(s, attacks[0]) > 0 && compareTimes(a.GetFirstReported(), mark.GetAt()) > 0
		if joinedLater && a.GetWhyCode() != string(reason.Excepted) {
			why := fmt.Sprintf(NewAttack+": %s; the earlier traffic stays marked as not an attack by %s: %s",
				attackEvent(a, time.Time{}).GetText(), mark.GetBy(), mark.GetReason())
			return &pb.IncidentMark{By: Automatic, At: a.GetFirstReported(), Reason: why}
		}
	}
	return mark
}

// effectiveMark returns the mark of a union of records, some of which may not have known it. It ends at the first later attack that
// is not the judged traffic again. Deriving that from the union keeps it independent of the order of merges.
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
	for _, s := range attacks { // in the order of their starts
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
		sameTargets := unlistedTargets || impact.Overlap(Prefixes(a.GetTargets()), Prefixes(targets))
		grown := peak > 0 && a.GetPeakBitsPerSecond() > outgrown*peak
		mitigatedAgain := len(in.GetFalseAlarms()) > 0 && len(a.GetMitigations()) > 0 && !intersects(a.GetMitigations(), in.GetFalseAlarms())
		if !sameVector || !sameTargets || grown || mitigatedAgain {
			distinct = append(distinct, s)
		}
	}
	return endLateMark(mark, distinct)
}

// awaitMarks pauses a follower's recording of a victim until it has the leader's marks. Otherwise it would mix the traffic of two incidents.
func (t *tick) awaitMarks(names map[string]Name) {
	t.waiting = map[string]bool{}
	for key := range names {
		if victim, id, marked := strings.Cut(key, judgedSeparator); marked {
			r := t.find(id)
			t.waiting[victim] = t.waiting[victim] || r == nil || !r.brief.GetMark().GetNotAnAttack()
		}
	}
}

// judgedWith returns the subject of a victim's latest marked incident that passes a test, or else the victim's own. mu is held.
func (all *incidents) judgedWith(k subject, test func(*record) bool) subject {
	if i := slices.IndexFunc(all.judged[k], test); i >= 0 {
		return k.judgedAs(all.judged[k][i].brief.GetId())
	}
	return k
}

// route returns the subject for a row. What has become an attack stays one while it fades. mu is held.
func (all *incidents) route(k subject, row *MergedAttack) subject {
	if all.open[k].attackOf(row) != nil && row.Why.Code != reason.Excepted {
		return k
	}
	return all.judgedWith(k, func(r *record) bool { return r.covers(row) })
}

// covers reports whether a row is the traffic that the author of the mark has seen.
func (r *record) covers(row *MergedAttack) bool {
	targets := Prefixes(r.brief.GetTargets())
	if !impact.Overlap(row.Targets, targets) {
		return false
	}
	if row.Why.Code == reason.Excepted {
		return true
	}
	for _, id := range row.Mitigations {
		if len(r.brief.GetFalseAlarms()) > 0 && !r.has(id) { // the exception does not apply to it
			return false
		}
	}
	sameVector := row.Vector == "" || slices.Contains(r.brief.GetVectors(), string(row.Vector))
	sameTargets := len(targets) == maxListed || space.Covered(row.Targets, space.Fewest(targets))
	grown := r.markedPeak > 0 && max(row.Bits, row.Inbound) > outgrown*r.markedPeak
	return sameVector && sameTargets && !grown && !r.superseded
}

// markDismissed finds the rows that ask for a review which a person has already given.
func markDismissed(rows []MergedAttack, incidents []*pb.Incident) {
	marked := map[string][]netip.Prefix{}
	attacked := map[string][]netip.Prefix{}
	if !slices.ContainsFunc(incidents, func(in *pb.Incident) bool { return in.GetMark().GetNotAnAttack() }) {
		return
	}
	for _, in := range incidents {
		switch customer := in.GetCustomer(); {
		case in.GetEnded() != nil || in.GetKind() != kindAttack:
		case in.GetMark().GetNotAnAttack():
			marked[customer] = append(marked[customer], Prefixes(in.GetTargets())...)
		default: // traffic that outgrows a mark opens such an incident
			attacked[customer] = append(attacked[customer], Prefixes(in.GetTargets())...)
		}
	}
	for i := range rows {
		row := &rows[i]
		customer := string(row.Customer)
		row.dismissed = impact.Overlap(row.Targets, marked[customer]) && !impact.Overlap(row.Targets, attacked[customer])
	}
}

// routeHarm returns the subject for a finding of the harm check, given that of the customer's most urgent row.
func (t *tick) routeHarm(k subject, h *pb.Harm) subject {
	if r := t.open[k]; k.judged != "" && r.superseded {
		return k.judgedAs("")
	}
	if t.active[k] != nil {
		return k
	}
	return t.judgedWith(k, func(r *record) bool { return compareTimes(h.GetSince(), r.brief.GetMark().GetAt()) <= 0 })
}

// sinceJudgement returns a row without the start and the peak that its report had while it was part of a marked incident.
func (t *tick) sinceJudgement(k subject, row *MergedAttack) *MergedAttack {
	var since time.Time
	if a := t.open[k].attackOf(row); a != nil {
		since = a.summary.GetAttack().GetFirstReported().AsTime()
	} else if before := t.judgedWith(k, func(r *record) bool { return r.attackOf(row) != nil }); before != k {
		since = t.open[before].attackOf(row).seen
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

// unusedID avoids the ID of a marked incident that began in the same second.
func (t *tick) unusedID(k subject, began time.Time) string {
	for t.open[k.judgedAs(newID(k.String(), began))] != nil {
		began = began.Add(time.Second)
	}
	return newID(k.String(), began)
}
