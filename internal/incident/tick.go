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

// staleUpdateAge is the time in which three updates from the leader are missed. A follower then
// stops updating incidents, because it would only repeat the last state that it received.
const staleUpdate = 3 * Step

// catchUpTime is how long a new leader that does not know the open incidents waits for them. It
// allows for two rounds of history replication.
const catchUpTime = 5 * time.Second

// incidentActivity holds the attacks, mitigations and harm that keep an incident open at one tick.
type activity struct {
	began time.Time
	rows  []*MergedAttack // most urgent first
	// summaryCount is the number of leading attacks for which a summary may be created.
	detailed int
	// mitigations lists the mitigations that have no report.
	mitigations []*policy.Mitigation
	harm        *pb.Harm
}

// tickPass holds the state of one call of Store.Tick. Its methods require the lock of the
// incidentSet.
type tick struct {
	*incidents
	store   *Store
	state   *policy.State
	now     time.Time
	effects Effects
	active  map[subject]*activity
	// awaitingMark holds the keys of the victims for which the leader has a mark that this node
	// lacks.
	waiting  map[string]bool
	subjects []subject // activeKeys lists the keys of active in a deterministic order.
}

// Tick updates the incidents from the current attacks, mitigations and harm findings, and publishes
// a new Snapshot. It opens and ends incidents as needed. Every node calls it about once a second.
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

// mustWaitForCatchUp reports whether a new leader must not assign incident IDs yet, because other
// nodes may hold the same incidents under other IDs. It also starts and ends that waiting period.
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

// CatchingUp reports whether this node has just become leader and is still waiting to learn the
// open incidents.
func (store *Store) CatchingUp() bool {
	store.mu.Lock()
	defer store.mu.Unlock()
	return !store.takeover.IsZero()
}

// beginTick returns the leader's incident identities, and removes and returns the reports that both
// began and ended since the last tick.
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

// queueNames queues new and changed incident identities for sending to the followers.
func (store *Store) announce(opened map[string]Name) {
	store.mu.Lock()
	defer store.mu.Unlock()
	if len(store.opened) < maxNews {
		maps.Copy(store.opened, opened)
	}
	store.wake()
}

// names returns the identity of each open incident by its key.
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

// keyFor returns the key of the incident to which an attack belongs. An attack that looks harmless
// as it fades stays in its original incident. The caller must hold all.mu.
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

// assignActivities fills t.active by assigning each current attack, harm finding and unreported
// mitigation to an incident key.
func (t *tick) gather(rows []MergedAttack, harms []*pb.Harm) {
	reported := map[policy.MitigationID]bool{}
	mostUrgent := map[inventory.CustomerID]subject{}
	for i := range rows {
		row := &rows[i]
		k := t.subjectFor(row)
		row = t.sinceJudgement(k, row)
		began := row.First
		if t.now.Sub(began) > ResumeWithin && t.open[row.subject(kindHarmless)].attackOf(row) != nil {
			began = t.now // A long harmless surge before the attack is not part of the attack.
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

// assignMitigation assigns a mitigation that no current attack refers to. Depending on its origin
// and age, it keeps an attack incident open, keeps a manual incident open, or is ignored.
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
		// Reports are lost in a restart, for example.
		reportsLost := m.Phase == policy.Active && t.now.Before(m.Expires)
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

// openIncidents opens an incident for each active key that has none, using the leader's ID from
// names, and returns the identities of the new incidents. An open incident whose ID differs from
// the leader's is replaced. If names has no ID, a new one is generated if mayName is true, and
// otherwise the incident is not opened yet.
func (t *tick) name(names map[string]Name, mayName bool) (opened map[string]Name) {
	opened = map[string]Name{}
	for _, k := range t.subjects {
		key := k.String()
		if t.waiting[key] {
			continue
		}
		id := names[key].ID
		if t.open[k.judgedAs(id)] != nil && id != k.judged {
			// The ID belongs to an incident that has since been marked.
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

// groupFor returns the group ID for a new incident. named is the group that the leader has
// assigned, if any, and takes precedence.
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

// updateIncidents updates or ends each open incident. It returns the identities of those whose page
// has changed.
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

// retire removes an incident from the open ones, and queues it for saving. The caller must hold
// all.mu.
func (all *incidents) retire(k subject) {
	if len(all.retired) < MaxAttacks {
		// The queue must stay bounded even if nothing saves its entries.
		all.retired = append(all.retired, all.open[k].saved())
	}
	delete(all.open, k)
}
