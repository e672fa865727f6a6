package incident

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// staleUpdate is three missed updates. A follower then stops recording: it would only repeat what it heard last.
const staleUpdate = 3 * Step

// catchUpTime is two rounds of the exchange of histories. A node that leads without knowing the open incidents waits so long for them.
const catchUpTime = 5 * time.Second

// activity is what keeps an incident going at one tick.
type activity struct {
	began       time.Time
	rows        []*MergedAttack      // the most urgent first
	detailed    int                  // how many of the rows get a summary
	mitigations []*policy.Mitigation // without a report
	harm        *pb.Harm
}

// tick is one pass over all incidents. Their lock is held.
type tick struct {
	*incidents
	store    *Store
	state    *policy.State
	now      time.Time
	effects  Effects
	active   map[subject]*activity
	waiting  map[string]bool // the subjects with a mark that the leader has and this node lacks
	subjects []subject       // those of active, in a fixed order
}

// Tick carries the current rows, mitigations and harms into the incidents, and publishes a Snapshot.
func (store *Store) Tick(s *policy.State, leads bool, now time.Time) {
	if store.catchesUp(s, leads, now) {
		return
	}
	if leads {
		store.Lead(s, now)
	}
	names, fleeting := store.beginTick(leads, now)
	rows := slices.Concat(store.followedRows(s, "", now), store.list(s, fleeting).merged)
	informed := leads
	if !leads {
		asOf := store.AsOf()
		upToDate := now.Sub(asOf) <= staleUpdate
		hasNamesOnly := len(names) > 0 && asOf.IsZero()
		informed = upToDate || hasNamesOnly
	}
	t := tick{store: store, incidents: &store.incidents, state: s, now: now, effects: store.Effects(), active: map[subject]*activity{}}

	t.mu.Lock()
	var opened map[string]Name
	if informed {
		opened = t.separate(store.Harms(), names, leads)
		if !leads {
			t.awaitMarks(names)
		}
		t.gather(rows, store.Harms())
		maps.Copy(opened, t.name(names, leads || names == nil))
		maps.Copy(opened, t.advance())
	}
	for k, r := range t.open {
		if now.Sub(r.seen) > ResumeWithin {
			t.retire(k)
		}
	}
	t.ticked = now
	store.publish()
	t.mu.Unlock()

	if leads && len(opened) > 0 {
		store.announce(opened)
	}
}

// catchesUp reports whether a new leader should not name incidents yet, because other members may have them under other IDs.
func (store *Store) catchesUp(s *policy.State, leads bool, now time.Time) bool {
	store.mu.Lock()
	defer store.mu.Unlock()
	if leads && s.MemberCount() > 1 && now.Sub(store.informed) > staleUpdate {
		store.takeover = cmp.Or(store.takeover, now)
		if now.Sub(store.takeover) < catchUpTime {
			return true
		}
	}
	store.takeover = time.Time{}
	if leads {
		store.informed = now
	}
	return false
}

// CatchingUp reports whether this node has just begun to lead, and does not know the open incidents yet.
func (store *Store) CatchingUp() bool {
	store.mu.Lock()
	defer store.mu.Unlock()
	return !store.takeover.IsZero()
}

// beginTick returns the leader's IDs, and the reports that began and ended since the last tick.
func (store *Store) beginTick(leads bool, now time.Time) (names map[string]Name, fleeting []*SignalRecord) {
	store.mu.Lock()
	defer store.mu.Unlock()
	names = maps.Clone(store.names)
	fleeting = store.fleeting
	store.fleeting = nil
	store.ticked = now
	if leads {
		store.names = nil
	}
	return names, fleeting
}

// announce has new and changed names sent to the followers.
func (store *Store) announce(opened map[string]Name) {
	store.mu.Lock()
	defer store.mu.Unlock()
	if len(store.opened) < maxNews {
		maps.Copy(store.opened, opened)
	}
	store.wake()
}

// ids returns the ID of each subject's incident.
func (all *incidents) ids() map[string]Name {
	all.mu.Lock()
	defer all.mu.Unlock()
	out := make(map[string]Name, len(all.open))
	for k, r := range all.open {
		if k.judged == "" || r.brief.GetMark().GetNotAnAttack() {
			out[k.String()] = nameOf(r.brief)
		}
	}
	return out
}

// subjectFor keeps an attack in its incident while it fades. mu is held.
func (all *incidents) subjectFor(row *MergedAttack) subject {
	attacked := all.route(row.subject(kindAttack), row)
	if !row.Harmless || all.open[attacked].attackOf(row) != nil {
		return attacked
	}
	return all.route(row.subject(kindHarmless), row)
}

func (t *tick) activityOf(k subject, began time.Time) *activity {
	a := t.active[k]
	if a == nil {
		a = &activity{began: began}
		t.active[k] = a
		t.subjects = append(t.subjects, k)
	}
	if began.Before(a.began) {
		a.began = began
	}
	return a
}

// gather assigns everything that goes on to its subject.
func (t *tick) gather(rows []MergedAttack, harms []*pb.Harm) {
	reported := map[policy.MitigationID]bool{}
	mostUrgent := map[inventory.CustomerID]subject{}
	for i := range rows {
		row := &rows[i]
		k := t.subjectFor(row)
		row = t.sinceJudgement(k, row)
		began := row.First
		if t.now.Sub(began) > ResumeWithin && t.open[row.subject(kindHarmless)].attackOf(row) != nil {
			began = t.now // hours of a harmless surge are no part of the attack
		}
		a := t.activityOf(k, began)
		a.rows = append(a.rows, row)
		if i < MaxVictims || a.detailed == 0 {
			a.detailed++
		}
		for _, id := range row.Mitigations {
			reported[id] = true
		}
		first, known := mostUrgent[row.Customer]
		replaceable := !known || first.judged != ""
		if replaceable && k.kind == kindAttack && !row.bystander {
			mostUrgent[row.Customer] = k
		}
	}
	for _, h := range harms {
		customer := inventory.CustomerID(h.GetCustomer())
		k := cmp.Or(mostUrgent[customer], subject{kind: kindAttack, customer: customer})
		t.activityOf(t.routeHarm(k, h), h.GetSince().AsTime()).harm = h
	}
	for m := range t.state.Active() {
		if !reported[m.ID] && m.Announced() {
			t.gatherMitigation(m)
		}
	}
}

// gatherMitigation assigns a mitigation that no row names.
func (t *tick) gatherMitigation(m *policy.Mitigation) {
	k := subject{kind: kindAttack, customer: m.Customer}
	if !t.open[k].has(m.ID) {
		k = t.judgedWith(k, func(r *record) bool { return r.has(m.ID) })
	}
	manual := subject{kind: kindManual, customer: m.Customer}
	announced := cmp.Or(m.ApprovedAt, m.Created)
	onTargets := func(row *MergedAttack) bool { return impact.Overlap(row.Targets, m.Targets) }
	if t.open[manual].has(m.ID) {
		t.activityOf(manual, m.Created).addMitigation(m)
	}
	switch {
	case m.Policy != "":
		reportsLost := m.Phase == policy.Active && t.now.Before(m.Expires) // as in a restart
		e := t.effects.OfMitigation(m.ID)
		needsAttention := e.Harms || e.Leaks
		if reportsLost || (t.open[k].has(m.ID) && needsAttention) {
			t.activityOf(k, Began(m)).addMitigation(m)
		}
	case t.active[k] != nil && slices.ContainsFunc(t.active[k].rows, onTargets):
		t.active[k].addMitigation(m)
	case !t.open[k].has(m.ID) && !t.open[manual].has(m.ID) && t.now.Sub(announced) < ResumeWithin:
		t.activityOf(manual, announced).addMitigation(m)
	}
}

func (a *activity) addMitigation(m *policy.Mitigation) { a.mitigations = append(a.mitigations, m) }

// name opens the incidents that are missing, under the leader's IDs, and returns these. Without mayName, the others wait for theirs.
func (t *tick) name(names map[string]Name, mayName bool) (opened map[string]Name) {
	opened = map[string]Name{}
	for _, k := range t.subjects {
		key := k.String()
		if t.waiting[key] {
			continue
		}
		id := names[key].ID
		if t.open[k.judgedAs(id)] != nil && id != k.judged { // the name is from before its mark
			id = ""
		}
		if r := t.open[k]; r != nil {
			if id == "" || id == r.brief.GetId() {
				r.brief.Group = cmp.Or(names[key].Group, r.brief.GetGroup())
				if id != "" {
					r.inheritedPage = names[key].PagedFor
				}
				continue
			}
			t.retire(k)
		}
		if id == "" && !mayName || len(t.open) >= MaxAttacks {
			continue
		}
		began := t.active[k].began
		in := &pb.Incident{Id: cmp.Or(id, t.unusedID(k, began)), Kind: k.kind, Customer: string(k.customer), Began: timestamppb.New(began)}
		if k.customer != "" && k.place.IsValid() {
			in.Link = k.place.String()
		}
		in.Group = t.groupOf(in, names[key].Group)
		t.open[k] = recordFrom(in)
		t.open[k].urgent = true
		opened[key] = nameOf(in)
	}
	return opened
}

// groupOf returns the group of a new incident, which the leader may have named.
func (t *tick) groupOf(in *pb.Incident, named string) string {
	if in.GetKind() != kindAttack {
		return in.GetId()
	}
	if t.group == nil || in.GetBegan().AsTime().Sub(FirstReported(t.group)).Abs() > groupWithin {
		t.group = in
	}
	return cmp.Or(named, t.group.GetGroup(), in.GetId())
}

func (t *tick) elapsed() time.Duration { return min(max(t.now.Sub(t.ticked), 0), Step) }

// advance updates every record. It returns the names of those whose page has begun or ended.
func (t *tick) advance() (repaged map[string]Name) {
	repaged = map[string]Name{}
	elapsed := t.elapsed()
	for k, r := range t.open {
		if len(t.waiting) > 0 && t.waiting[k.String()] {
			continue
		}
		r.brief.Followed = durationpb.New(r.brief.GetFollowed().AsDuration() + elapsed)
		page := r.brief.GetPagedFor()
		if a := t.active[k]; a != nil {
			t.update(r, a)
		} else {
			r.end()
		}
		if r.brief.GetPagedFor() != page {
			r.urgent = true
			repaged[k.String()] = nameOf(r.brief)
		}
		r.logMitigations(t.state)
	}
	return repaged
}

// retire moves an incident out of memory. mu is held.
func (all *incidents) retire(k subject) {
	if len(all.retired) < MaxAttacks { // else nothing saves them
		all.retired = append(all.retired, all.open[k].saved())
	}
	delete(all.open, k)
}
