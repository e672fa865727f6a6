package incident

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// staleUpdateAge is the age at which the leader's last update counts as stale, which is after three
// missed updates. A follower then stops updating incidents, because it would only repeat the last
// state that it received.
const staleUpdateAge = 3 * Step

// catchUpTime is how long a new leader that does not know the open incidents waits for them. It
// allows for two rounds of history replication.
const catchUpTime = 5 * time.Second

// incidentActivity holds the attacks, mitigations and harm that keep an incident open at one tick.
type incidentActivity struct {
	began   time.Time
	attacks []*MergedAttack // most urgent first
	// summaryCount is how many attacks, counted from the start of the list above, may get a new
	// summary.
	summaryCount int
	// mitigations lists the mitigations that have no report.
	mitigations []*record.Mitigation
	harm        *pb.Harm
}

// tickPass holds the state of one call of Store.Tick. Its methods require the lock of the
// incidentSet.
type tickPass struct {
	*incidentSet
	store   *Store
	state   *policy.State
	now     time.Time
	effects Effects
	active  map[incidentKey]*incidentActivity
	// awaitingMark holds the keys of the victims whose incident the leader has marked as not an
	// attack, while this node has not received the mark yet.
	awaitingMark map[string]bool
	// activeKeys lists the keys of the map active in a deterministic order.
	activeKeys []incidentKey

	follows bool // true if this node is not the leader
	// attackBits is the total peak rate of the recent attacks, and pagedCount is how many of them have
	// paged. See summarizeRecentAttacks.
	attackBits float64
	pagedCount int
}

// Tick updates the incidents from the current attacks, mitigations and harm findings, and publishes
// a new Snapshot. It opens and ends incidents as needed. Every node calls it about once a second.
func (store *Store) Tick(s *policy.State, leads bool, now time.Time) {
	if store.mustWaitForCatchUp(s, leads, now) {
		return
	}
	if leads {
		store.DropReportsAfterLeaderlessPeriod(s, now)
	}
	names, shortLived := store.beginTick(leads, now)
	rows := slices.Concat(store.trackedAttacks(s, "", now), store.buildListing(s, shortLived).merged, store.drillAttacks(now))
	informed := leads
	if !leads {
		asOf := store.LastCompleteAt()
		upToDate := now.Sub(asOf) <= staleUpdateAge
		hasNamesOnly := len(names) > 0 && asOf.IsZero()
		informed = upToDate || hasNamesOnly
	}
	t := tickPass{store: store, incidentSet: &store.incidents, state: s, now: now, effects: store.Effects(), active: map[incidentKey]*incidentActivity{}}
	t.follows = !leads

	t.mu.Lock()
	t.summarizeRecentAttacks()
	var opened map[string]Identity
	if informed {
		opened = t.rekeyMarkedIncidents(store.Harms(), names, leads)
		if !leads {
			t.findVictimsWithUnreplicatedMarks(names)
		}
		t.assignActivities(rows, store.Harms())
		maps.Copy(opened, t.openIncidents(names, leads || names == nil))
		maps.Copy(opened, t.updateIncidents())
	}
	for k, r := range t.open {
		if now.Sub(r.lastActive) > ResumeWithin {
			t.retireIncident(k)
		}
	}
	t.lastTick = now
	store.publishSnapshot()
	t.mu.Unlock()

	if leads && len(opened) > 0 {
		store.queueIdentities(opened)
	}
}

// mustWaitForCatchUp reports whether a new leader must not assign incident IDs yet, because other
// nodes may hold the same incidents under other IDs. It also starts and ends that waiting period.
func (store *Store) mustWaitForCatchUp(s *policy.State, leads bool, now time.Time) bool {
	store.mu.Lock()
	defer store.mu.Unlock()
	if leads && s.MemberCount() > 1 && now.Sub(store.namesKnownAt) > staleUpdateAge {
		store.catchUpSince = cmp.Or(store.catchUpSince, now)
		if now.Sub(store.catchUpSince) < catchUpTime {
			return true
		}
	}
	store.catchUpSince = time.Time{}
	if leads {
		store.namesKnownAt = now
	}
	return false
}

// CatchingUp reports whether this node has just become leader and is still waiting to learn the
// open incidents.
func (store *Store) CatchingUp() bool {
	store.mu.Lock()
	defer store.mu.Unlock()
	return !store.catchUpSince.IsZero()
}

// beginTick returns the leader's incident identities, and removes and returns the reports that both
// began and ended since the last tick.
func (store *Store) beginTick(leads bool, now time.Time) (names map[string]Identity, shortLived []*SignalRecord) {
	store.mu.Lock()
	defer store.mu.Unlock()
	names = maps.Clone(store.leaderNames)
	shortLived = store.shortLived
	store.shortLived = nil
	store.lastTick = now
	if leads {
		store.leaderNames = nil
	}
	return names, shortLived
}

// queueIdentities queues new and changed incident identities for sending to the followers.
func (store *Store) queueIdentities(opened map[string]Identity) {
	store.mu.Lock()
	defer store.mu.Unlock()
	if len(store.changedNames) < maxPendingChanges {
		maps.Copy(store.changedNames, opened)
	}
	store.notifyChanged()
}

// identitiesByKey returns the identity of each open incident by its key.
func (all *incidentSet) identitiesByKey() map[string]Identity {
	all.mu.Lock()
	defer all.mu.Unlock()
	out := make(map[string]Identity, len(all.open))
	for k, r := range all.open {
		if k.markedID == "" || r.overview.GetMark().GetNotAnAttack() {
			out[k.String()] = identityOf(r.overview)
		}
	}
	return out
}

// incidentKeyFor returns the key of the incident to which an attack belongs. An attack that looks
// harmless as it fades stays in its original incident. The caller must hold all.mu.
func (all *incidentSet) incidentKeyFor(row *MergedAttack) incidentKey {
	attacked := all.keyForAttack(row.incidentKey(kindAttack), row)
	if !row.Harmless || all.open[attacked].findAttack(row) != nil {
		return attacked
	}
	return all.keyForAttack(row.incidentKey(kindHarmless), row)
}

func (t *tickPass) getOrAddActivity(k incidentKey, began time.Time) *incidentActivity {
	a := t.active[k]
	if a == nil {
		a = &incidentActivity{began: began}
		t.active[k] = a
		t.activeKeys = append(t.activeKeys, k)
	}
	if began.Before(a.began) {
		a.began = began
	}
	return a
}

// assignActivities fills t.active by assigning each current attack, harm finding and unreported
// mitigation to an incident key.
func (t *tickPass) assignActivities(rows []MergedAttack, harms []*pb.Harm) {
	reported := map[record.MitigationID]bool{}
	mostUrgent := map[inventory.CustomerID]incidentKey{}
	for i := range rows {
		row := &rows[i]
		k := t.incidentKeyFor(row)
		row = t.withoutMarkedPeriod(k, row)
		began := row.First
		if t.now.Sub(began) > ResumeWithin && t.open[row.incidentKey(kindHarmless)].findAttack(row) != nil {
			began = t.now // A long harmless surge before the attack is not part of the attack.
		}
		a := t.getOrAddActivity(k, began)
		a.attacks = append(a.attacks, row)
		if i < MaxVictims || a.summaryCount == 0 {
			a.summaryCount++
		}
		for _, id := range row.Mitigations {
			reported[id] = true
		}
		first, known := mostUrgent[row.Customer]
		replaceable := !known || first.markedID != ""
		if replaceable && k.kind == kindAttack && !row.bystander {
			mostUrgent[row.Customer] = k
		}
	}
	for _, h := range harms {
		customer := inventory.CustomerID(h.GetCustomer())
		k := cmp.Or(mostUrgent[customer], incidentKey{kind: kindAttack, customer: customer})
		t.getOrAddActivity(t.keyForHarm(k, h), h.GetSince().AsTime()).harm = h
	}
	for m := range t.state.Active() {
		if !reported[m.ID] && m.Announced() {
			t.assignMitigation(m)
		}
	}
}

// assignMitigation assigns a mitigation that no current attack refers to. Depending on its origin
// and age, it keeps an attack incident open, keeps a manual incident open, or is ignored.
func (t *tickPass) assignMitigation(m *record.Mitigation) {
	k := incidentKey{kind: kindAttack, customer: m.Customer}
	if !t.open[k].hasMitigation(m.ID) {
		k = t.findMarkedKey(k, func(r *incidentRecord) bool { return r.hasMitigation(m.ID) })
	}
	manual := incidentKey{kind: kindManual, customer: m.Customer}
	announced := t.store.localTime(cmp.Or(m.ApprovedAt, m.Created))
	onTargets := func(row *MergedAttack) bool { return impact.Overlap(row.Targets, m.Targets) }
	if t.open[manual].hasMitigation(m.ID) {
		t.getOrAddActivity(manual, t.store.localTime(m.Created)).addMitigation(m)
	}
	switch {
	case t.open[k].hasMitigation(m.ID) && t.cutsOffTargets(m):
		// The outage lasts as long as the rule, even if the attack has ended.
		t.getOrAddActivity(k, AttackStartOf(m)).addMitigation(m)
	case m.Policy != "":
		// The mitigation is active but has no report, for example because reports are lost in a
		// restart.
		reportsLost := m.Phase == record.Active && t.store.LogTime(t.now).Before(m.Expires)
		e := t.effects.OfMitigation(m.ID)
		needsAttention := e.Harms || e.Leaks
		if reportsLost || (t.open[k].hasMitigation(m.ID) && needsAttention) {
			t.getOrAddActivity(k, t.store.localTime(AttackStartOf(m))).addMitigation(m)
		}
	case t.active[k] != nil && slices.ContainsFunc(t.active[k].attacks, onTargets):
		t.active[k].addMitigation(m)
	case !t.open[k].hasMitigation(m.ID) && !t.open[manual].hasMitigation(m.ID) && t.now.Sub(announced) < ResumeWithin:
		t.getOrAddActivity(manual, announced).addMitigation(m)
	}
}

func (a *incidentActivity) addMitigation(m *record.Mitigation) {
	a.mitigations = append(a.mitigations, m)
}

// openIncidents opens an incident for each active key that has none, and returns the identities of
// the new incidents. The argument names holds the IDs that the leader has assigned. An open
// incident whose ID differs from the leader's is replaced. If the leader has assigned no ID, a new
// one is generated if mayName is true, and otherwise the incident is not opened yet.
func (t *tickPass) openIncidents(names map[string]Identity, mayName bool) (opened map[string]Identity) {
	opened = map[string]Identity{}
	for _, k := range t.activeKeys {
		key := k.String()
		if t.awaitingMark[key] {
			continue
		}
		id := names[key].ID
		if t.open[k.withMarkedID(id)] != nil && id != k.markedID {
			// The ID belongs to an incident that has since been marked as not an attack.
			id = ""
		}
		if r := t.open[k]; r != nil {
			if id == "" || id == r.overview.GetId() {
				r.overview.Group = cmp.Or(names[key].Group, r.overview.GetGroup())
				if id != "" {
					r.inheritedPage = names[key].PagedFor
				}
				continue
			}
			t.retireIncident(k)
		}
		if id == "" && !mayName || len(t.open) >= MaxAttacks {
			continue
		}
		began := t.active[k].began
		in := &pb.Incident{Id: cmp.Or(id, t.unusedIncidentID(k, began)), Kind: k.kind, Customer: string(k.customer), Began: timestamppb.New(began)}
		if k.customer != "" && k.prefix.IsValid() {
			in.Link = k.prefix.String()
		}
		in.Group = t.groupIDFor(in, names[key].Group)
		t.open[k] = newIncidentRecord(in)
		t.open[k].needsPromptSave = true
		opened[key] = identityOf(in)
	}
	return opened
}

// groupIDFor returns the group ID for a new incident. The second argument is the group that the
// leader has assigned, if any. For an attack incident, it takes precedence.
func (t *tickPass) groupIDFor(in *pb.Incident, named string) string {
	if in.GetKind() != kindAttack || IsDrill(in) {
		return in.GetId()
	}
	if t.groupLeader == nil || in.GetBegan().AsTime().Sub(FirstReported(t.groupLeader)).Abs() > groupingWindow {
		t.groupLeader = in
	}
	return cmp.Or(named, t.groupLeader.GetGroup(), in.GetId())
}

func (t *tickPass) timeSinceLastTick() time.Duration { return min(max(t.now.Sub(t.lastTick), 0), Step) }

// updateIncidents updates or ends each open incident. It returns the identities of the incidents
// whose reason for paging, or for not paging, has changed.
func (t *tickPass) updateIncidents() (repaged map[string]Identity) {
	repaged = map[string]Identity{}
	elapsed := t.timeSinceLastTick()
	for k, r := range t.open {
		awaitsMark := len(t.awaitingMark) > 0 && t.awaitingMark[k.String()]
		if awaitsMark || k.kind == kindCircuit {
			continue
		}
		r.overview.Followed = durationpb.New(r.overview.GetFollowed().AsDuration() + elapsed)
		page, hold := r.overview.GetPagedFor(), r.overview.GetPageHold()
		if a := t.active[k]; a != nil {
			t.updateIncident(r, a)
		} else {
			r.markEnded()
		}
		if r.overview.GetPagedFor() != page || r.overview.GetPageHold() != hold {
			r.needsPromptSave = true
			repaged[k.String()] = identityOf(r.overview)
		}
		r.logMitigations(t.state)
	}
	return repaged
}

// retireIncident removes an incident from the open ones, and queues it for saving. The caller must
// hold all.mu.
func (all *incidentSet) retireIncident(k incidentKey) {
	if len(all.retired) < MaxAttacks {
		// The queue must stay bounded even if nothing saves its entries.
		all.retired = append(all.retired, all.open[k].toStoredIncident())
	}
	delete(all.open, k)
}
