package incident

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// staleUpdateAge is the age at which the leader's last update counts as stale, which is after three
// missed updates.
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
	// elapsed is the time for which the incident's current state counts at this tick.
	elapsed time.Duration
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
	// activeKeys lists the keys of the map active in a deterministic order.
	activeKeys []incidentKey

	// attackBits is the total peak rate of the recent attacks, and pagedCount is how many of them have
	// paged. See summarizeRecentAttacks.
	attackBits float64
	pagedCount int
}

// Tick publishes a new Snapshot. On the leader, it first opens, updates and ends the incidents from
// the current attacks, mitigations and harm findings. Every node calls it about once a second.
func (store *Store) Tick(s *policy.State, leads bool, now time.Time) {
	if waits := store.mustWaitForCatchUp(s, leads, now); waits || !leads {
		store.tickCopies(s, now)
		return
	}
	store.DropReportsAfterLeaderlessPeriod(s, now)
	names, shortLived, endedMitigations := store.beginTick(now)
	rows := slices.Concat(store.trackedAttacks(s, "", now), store.buildListing(s, shortLived).merged, store.drillAttacks(now))
	t := store.newTickPass(s, now)

	t.mu.Lock()
	t.takeOver(now)
	t.loadDormantIncidents(rows)
	t.summarizeRecentAttacks()
	opened := t.rekeyMarkedIncidents(store.Harms())
	t.assignActivities(rows, store.Harms())
	t.assignLostMitigations(endedMitigations)
	maps.Copy(opened, t.openIncidents(names))
	maps.Copy(opened, t.updateIncidents())
	t.retireOldIncidents()
	t.lastTick = now
	hasNews := s.MemberCount() > 1 && t.hasRecordsToShare()
	store.publishSnapshot()
	t.mu.Unlock()

	if len(opened) > 0 || hasNews {
		store.queueIdentities(opened)
	}
}

func (store *Store) newTickPass(s *policy.State, now time.Time) *tickPass {
	return &tickPass{store: store, incidentSet: &store.incidents, state: s, now: now, effects: store.Effects(), active: map[incidentKey]*incidentActivity{}}
}

// loadDormantIncidents loads the incidents that have outlasted a downtime of the nodes, or that only
// seem old because a slow clock has dated them. A node that is catching up with the raft log may not
// know their mitigations yet, even if it has been elected, so the others are dropped only once it has
// led for ResumeWithin.
func (t *tickPass) loadDormantIncidents(rows []MergedAttack) {
	if len(t.dormant) == 0 {
		return
	}
	reported := collectorsReports(rows)
	isReported := func(a *pb.AttackSummary) bool {
		return reported[Key{a.GetAttack().GetSource(), a.GetAttack().GetAttackId()}]
	}
	attacked := map[incidentKey]bool{}
	for i := range rows {
		attacked[t.incidentKeyFor(&rows[i])] = true
	}
	var waiting []*pb.Incident
	for _, in := range t.dormant {
		brief := &pb.Incident{Customer: in.GetCustomer(), Mitigations: in.GetMitigations(), Ended: in.GetEnded()}
		for _, a := range in.GetAttacks() {
			brief.Attacks = append(brief.Attacks, &pb.AttackSummary{Attack: a.GetAttack()})
		}
		resumes := attacked[keyOfRecord(in)] && t.store.LogTime(t.now).Sub(lastActiveInLog(in)) <= ResumeWithin
		if resumes || slices.ContainsFunc(in.GetAttacks(), isReported) || t.hasActiveMitigation(newIncidentRecord(brief)) {
			t.load(in)
		} else if !t.writes || t.now.Sub(t.writesSince) < ResumeWithin {
			waiting = append(waiting, in)
		}
	}
	t.dormant = waiting
}

// collectorsReports returns the keys of the built-in detector's reports in rows. The IDs of other
// detectors do not identify an attack, because they may use one again.
func collectorsReports(rows []MergedAttack) map[Key]bool {
	keys := map[Key]bool{}
	for i := range rows {
		for _, report := range rows[i].Reports {
			if strings.HasPrefix(report.ID, attack.BuiltInPrefix) {
				keys[report.Key] = true
			}
		}
	}
	return keys
}

// retireOldIncidents retires the incidents that can no longer be resumed. An incident without a
// recorded end is kept for as long as it has an active mitigation.
func (t *tickPass) retireOldIncidents() {
	for k, r := range t.open {
		if t.now.Sub(r.lastActive) <= ResumeWithin {
			continue
		}
		if unfinished := r.interrupted || r.overview.GetEnded() == nil; !unfinished || !t.hasActiveMitigation(r) {
			t.retireIncident(k)
		}
	}
}

// hasActiveMitigation reports whether one of an incident's mitigations is announced and not expired.
func (t *tickPass) hasActiveMitigation(r *incidentRecord) bool {
	for id := range r.loggedChanges {
		if m, ok := t.state.Mitigation(id); ok && m.Announced() && t.store.LogTime(t.now).Before(m.Expires) && !t.isReusedID(r, m) {
			return true
		}
	}
	return false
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
	} else {
		store.shortLived, store.endedMitigations = nil, nil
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

// beginTick removes and returns the previous leader's incident identities, the reports that both
// began and ended since the last tick, and the mitigations whose attack has ended since then.
func (store *Store) beginTick(now time.Time) (names map[string]Identity, shortLived []*SignalRecord, endedMitigations []record.MitigationID) {
	store.mu.Lock()
	defer store.mu.Unlock()
	names = store.leaderNames
	store.leaderNames = nil
	shortLived = store.shortLived
	endedMitigations = store.endedMitigations
	store.shortLived, store.endedMitigations = nil, nil
	store.lastTick = now
	return names, shortLived, endedMitigations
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

// assignLostMitigations assigns those of the given mitigations that no incident has. No tick has seen
// their report, because it was lost with a leader, or was stored late and ended at once.
func (t *tickPass) assignLostMitigations(ids []record.MitigationID) {
	if len(ids) == 0 {
		return
	}
	recorded := map[record.MitigationID]bool{}
	for _, r := range t.open {
		for id := range r.loggedChanges {
			recorded[id] = true
		}
	}
	for _, a := range t.active {
		for _, row := range a.attacks {
			for _, id := range row.Mitigations {
				recorded[id] = true
			}
		}
		for _, m := range a.mitigations {
			recorded[m.ID] = true
		}
	}
	for _, id := range ids {
		m, ok := t.state.Mitigation(id)
		// The incident of an older mitigation may have been retired.
		if ok && !recorded[id] && t.now.Sub(t.store.localTime(m.Created)) < ResumeWithin {
			recorded[id] = true
			t.getOrAddActivity(incidentKey{kind: kindAttack, customer: m.Customer}, t.store.localTime(AttackStartOf(m))).addMitigation(m)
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
	onTargets := func(row *MergedAttack) bool { return impact.Overlap(row.Targets, m.Targets) && !row.isUnaffectedBy(m) }
	// An outage counts in one incident only.
	isOutageOfAttack := t.open[k].hasMitigation(m.ID) && t.store.cutsOffTargets(m)
	if t.open[manual].hasMitigation(m.ID) && !isOutageOfAttack {
		t.getOrAddActivity(manual, t.store.localTime(m.Created)).addMitigation(m)
	}
	switch {
	case isOutageOfAttack:
		// The outage lasts as long as the rule, even if the attack has ended.
		t.getOrAddActivity(k, t.store.localTime(AttackStartOf(m))).addMitigation(m)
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
	case t.open[k].hasMitigation(m.ID) && t.open[k].awaitsReports(t.now):
		t.getOrAddActivity(k, t.store.localTime(m.Created)).addMitigation(m)
	case !t.open[k].hasMitigation(m.ID) && !t.open[manual].hasMitigation(m.ID) && t.now.Sub(announced) < ResumeWithin:
		t.getOrAddActivity(manual, announced).addMitigation(m)
	}
}

func (a *incidentActivity) addMitigation(m *record.Mitigation) {
	a.mitigations = append(a.mitigations, m)
}

// openIncidents opens an incident for each active key that has none, and returns the identities of
// the new incidents. At a leader's first tick, names holds the identities that the previous leader
// has assigned, whose records may not have arrived yet. An open incident with another ID is replaced.
func (t *tickPass) openIncidents(names map[string]Identity) (opened map[string]Identity) {
	opened = map[string]Identity{}
	for _, k := range t.activeKeys {
		key := k.String()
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
		if len(t.open) >= MaxAttacks {
			continue
		}
		began := t.active[k].began
		in := &pb.Incident{Id: cmp.Or(id, t.unusedIncidentID(k, t.replicatedStart(t.active[k]))), Kind: k.kind, Customer: string(k.customer), Began: timestamppb.New(began)}
		if k.customer != "" && k.prefix.IsValid() {
			in.Link = k.prefix.String()
		}
		in.Group = t.groupIDFor(in, names[key].Group)
		t.open[k] = newIncidentRecord(in)
		t.open[k].needsPromptSave = true
		t.open[k].inheritedPage = names[key].PagedFor
		opened[key] = identityOf(in)
	}
	return opened
}

// replicatedStart returns the start of a new incident as the raft log records it, which is a moment
// before the leader stores the report. Every leader derives the same ID from that time.
func (t *tickPass) replicatedStart(a *incidentActivity) time.Time {
	start := a.began
	for _, row := range a.attacks {
		for _, report := range row.Reports {
			if since, ok := t.store.mitigatedSince(t.state, report); ok && since.Before(start) && a.began.Sub(since) <= commitTime {
				start = since
			}
		}
	}
	return start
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
		if k.kind == kindCircuit {
			continue
		}
		r.overview.Followed = durationpb.New(r.overview.GetFollowed().AsDuration() + elapsed)
		page, hold := r.overview.GetPagedFor(), r.overview.GetPageHold()
		status := r.overview.GetStatus()
		if a := t.active[k]; a != nil {
			t.updateIncident(r, a)
		} else {
			r.markEnded()
		}
		if r.overview.GetPagedFor() != page || r.overview.GetPageHold() != hold {
			r.needsPromptSave = true
			r.share = shareNow
			repaged[k.String()] = identityOf(r.overview)
		}
		if r.overview.GetStatus() != status {
			r.share = shareNow
		}
		t.logMitigations(r)
	}
	return repaged
}

// retireIncident removes an incident from the open ones, and queues it for saving. The caller must
// hold all.mu.
func (all *incidentSet) retireIncident(k incidentKey) {
	all.queueForSaving(all.open[k])
	delete(all.open, k)
}

// queueForSaving queues a record that leaves the map open. The caller must hold all.mu.
func (all *incidentSet) queueForSaving(r *incidentRecord) {
	if len(all.retired) < MaxAttacks { // The queue must stay bounded even if nothing saves it.
		all.retired = append(all.retired, r)
	}
}
