package incident

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// ResumeWithin is how long an incident may be quiet and still be resumed. Pulse attacks pause
	// for several minutes.
	ResumeWithin = 10 * time.Minute
	// groupingWindow is the largest difference between the start of an incident and the start of a
	// group's first incident at which the incident still joins that group (one attack campaign).
	groupingWindow = time.Minute
	// maxListLength limits the number of attacks in an incident, and the length of its lists of
	// targets, vectors, detectors and mitigations.
	maxListLength = 256
	// idTimeLayout is the layout of the timestamp that begins an incident ID, so that IDs sort by
	// time.
	idTimeLayout = "I20060102-150405"

	kindAttack   = pb.IncidentKind_INCIDENT_KIND_ATTACK
	kindHarmless = pb.IncidentKind_INCIDENT_KIND_HARMLESS
	kindManual   = pb.IncidentKind_INCIDENT_KIND_MANUAL
)

// incidentKey identifies the kind and the victim of an incident. At most one incident is open for
// each key.
type incidentKey struct {
	kind     pb.IncidentKind
	customer inventory.CustomerID
	// prefix is the attacked link or, if there is no customer, the network of the first target. It
	// is invalid for the customer's official addresses.
	prefix netip.Prefix
	// markedID is the incident's ID if it was marked as not an attack, and otherwise empty. It
	// keeps other traffic out of a marked incident.
	markedID string
	// upstream is set only for the incident of a congested circuit.
	upstream string
}

// String formats the key. The result is hashed into incident IDs and sent between nodes, so the
// format must not change.
func (k incidentKey) String() string {
	text := fmt.Sprintf("%d %s %s", k.kind, k.customer, k.prefix.AppendTo(nil)) + k.upstream
	if k.markedID != "" {
		text += markedSeparator + k.markedID
	}
	return text
}

func (a *SignalRecord) incidentKey(kind pb.IncidentKind) incidentKey {
	if a.Customer == "" && len(a.Targets) > 0 {
		return incidentKey{kind: kind, prefix: flow.Network(a.Targets[0].Addr())}
	}
	return incidentKey{kind: kind, customer: a.Customer, prefix: a.Link}
}

func incidentKeyOf(in *pb.Incident) incidentKey {
	if IsCircuitIncident(in) {
		return incidentKey{kind: kindCircuit, upstream: in.GetUpstream()}
	}
	a := SignalRecord{Customer: inventory.CustomerID(in.GetCustomer()), Targets: ParsePrefixes(in.GetTargets())}
	a.Link, _ = netip.ParsePrefix(in.GetLink()) // The prefix stays invalid if there is no link.
	return a.incidentKey(in.GetKind())
}

// newIncidentID derives an ID from an incident's key and start time, which both survive a restore
// from backup. A leader that has not heard of an incident therefore derives the same ID from the
// incident's mitigation.
func newIncidentID(key string, began time.Time) string {
	sum := sha256.Sum256([]byte(key))
	return fmt.Sprintf("%s-%x", began.UTC().Format(idTimeLayout), sum[:4])
}

var idPattern = regexp.MustCompile(`^I[0-9]{8}-[0-9]{6}-[0-9a-f]{8}$`)

// IsID reports whether text has the format of an incident ID.
func IsID(text string) bool { return idPattern.MatchString(text) }

// incidentRecord is the in-memory state of an incident that is ongoing or may still be resumed.
type incidentRecord struct {
	overview *pb.Incident // overview is the incident without the details that StripDetails removes.
	// lastActive is the time of the last tick at which the incident was ongoing.
	lastActive time.Time
	// clockAhead is how far the clock of the recorded times is ahead of that of lastActive.
	clockAhead time.Duration
	timeline   []*pb.IncidentEvent
	chart      series
	series     map[string]*series
	attacks    []*attackRecord
	byReport   map[Key]*attackRecord
	sources    sourceSet
	// loggedChanges maps each of the incident's mitigations to the index of its last change that
	// was copied into the timeline.
	loggedChanges map[record.MitigationID]record.Index
	// inheritedPage is the reason for paging that was saved before a restart or received from the
	// leader. This node keeps paging for that reason until it has evidence of its own.
	inheritedPage pb.IncidentNeed
	// activeSince is the time at which the attack traffic was first reported or last returned.
	activeSince time.Time
	// needsPersonSince is the time since which the incident has had a reason to page, or zero.
	needsPersonSince time.Time
	// filledAt is the time at which this leader learned that the incident's circuit had filled.
	filledAt time.Time
	// floodedFor is the total time for which this leader has seen recent floods fill that circuit,
	// as of the time in the field pageCheckedAt.
	floodedFor    time.Duration
	pageCheckedAt time.Time
	// beforeReports holds the circuit's lists from before reported attacks were added to them, or is
	// nil. Reports name no circuit, so these lists return once flow samples show what fills this one.
	beforeReports *floodLists

	// estimated is true if flow samples have contributed to the chart.
	estimated bool
	// restored is true if the incident was loaded from a saved entry and has not been active since.
	restored bool
	// interrupted is true if the incident is restored, and was ongoing when it was saved.
	interrupted bool
	// provisional is the status of an interrupted incident that no leader has continued yet, or nil
	// if nothing shows that the incident goes on. It is never saved.
	provisional *provisionalStatus
	// copied is true if the record is the leader's copy, and this node has not written to it.
	copied bool
	// takenOver is true from this node's election until it first writes to the ongoing incident.
	takenOver bool
	// reportsDueBy is the time until which a manual mitigation keeps the incident open without a
	// report, because the reports were lost while the cluster had no leader.
	reportsDueBy time.Time
	// peakStep is the step of the chart in which the peak rate was seen, or 0.
	peakStep int64
	// share tells how soon the followers need the record, which they last got at sharedAt.
	share    shareUrgency
	sharedAt time.Time

	dirty bool // dirty is true if the incident has changed since it was saved.
	// needsPromptSave is true if, since it was last saved, the incident began, ended, was marked or
	// changed its reason for paging.
	needsPromptSave bool
	// superseded is true if the harm check has found other traffic since the incident was marked as
	// not an attack.
	superseded bool
	// markedPeak is the incident's peak rate, in bits per second, at the time when it was marked.
	markedPeak float64
}

// incidentSet holds the incidents that are in memory.
type incidentSet struct {
	mu   sync.Mutex // guards the fields below, and each record
	open map[incidentKey]*incidentRecord
	// markedByVictim lists the open incidents that were marked as not an attack as of the last
	// tick, newest first. Its keys have no markedID.
	markedByVictim map[incidentKey][]*incidentRecord
	// retired holds the incidents that were removed from the map open but have not been saved yet.
	retired []*incidentRecord
	// dormant holds saved incidents that were interrupted long ago. Each tick loads those that
	// continue.
	dormant     []*pb.Incident
	groupLeader *pb.Incident // groupLeader is the first incident of the latest group.
	lastTick    time.Time
	// writes is true while this node is the leader, and so the one writer of the incidents.
	writes      bool
	writesSince time.Time
	// copiesFrom names the leader that sent the last update.
	copiesFrom string

	// readings holds the arguments of the last call of ObserveCircuits, which was at observedAt.
	readings   []CircuitReading
	observedAt time.Time
	// observingSince is the time since which ObserveCircuits has been called without interruption.
	observingSince time.Time
}

// newIncidentRecord returns the in-memory record for a saved or new incident. It takes ownership of
// its argument.
func newIncidentRecord(in *pb.Incident) *incidentRecord {
	deduplicateEventsAndAttacks(in)
	r := &incidentRecord{
		interrupted: wasInterrupted(in),
		lastActive:  in.GetEnded().AsTime(), timeline: in.GetTimeline(), restored: in.GetEnded() != nil,
		chart: seriesFromChart(in.GetTraffic(), true), estimated: in.GetTraffic().GetEstimated(), sources: sourceSetFromProto(in.GetSources()),
		byReport: map[Key]*attackRecord{}, loggedChanges: map[record.MitigationID]record.Index{}, series: map[string]*series{},
	}
	for _, one := range in.GetSeries() {
		r.series[one.GetName()] = new(seriesFromChart(one.GetChart(), true))
	}
	for _, summary := range in.GetAttacks() {
		one := attackRecordFromSummary(summary)
		r.attacks = append(r.attacks, one)
		r.byReport[Key{summary.GetAttack().GetSource(), summary.GetAttack().GetAttackId()}] = one
	}
	for _, id := range in.GetMitigations() {
		r.loggedChanges[parseMitigationID(id)] = 0
	}
	StripDetails(in)
	r.overview = in
	r.inheritedPage = in.GetPagedFor()
	r.activeSince = FirstReported(in)
	r.markedPeak = in.GetPeakBitsPerSecond()
	r.peakStep = r.chart.firstStepReaching(in.GetPeakBitsPerSecond())
	return r
}

// setLastActive sets the time up to which the ongoing parts of a new record are known.
func (r *incidentRecord) setLastActive(at time.Time) {
	r.lastActive = cmp.Or(TimeFrom(r.overview.GetEnded()), at)
	for _, a := range r.attacks {
		if a.summary.GetEnded() == nil {
			a.setLastSeen(at, !a.chartedUntil.IsZero())
		}
	}
}

// copyOverview returns a copy of the incident without details.
func (r *incidentRecord) copyOverview() *pb.Incident {
	out := proto.CloneOf(r.overview)
	if p := r.provisional; p != nil {
		out.Ended = nil
		out.Status = p.Status
		out.Need = p.legacyNeed()
		out.Assessment = proto.CloneOf(p.assessment)
	}
	return out
}

// StripDetails removes the fields that incident lists omit: the timeline, the charts, the attacks
// and the sources.
func StripDetails(in *pb.Incident) {
	in.Timeline = nil
	in.Traffic = nil
	in.Series = nil
	in.Attacks = nil
	in.Sources = nil
}

// copyWithDetails returns a copy of the incident with its timeline, charts and attacks, but without
// its sources.
func (r *incidentRecord) copyWithDetails() *pb.Incident {
	out := r.copyOverview()
	out.Traffic = r.chart.proto(r.estimated)
	for _, name := range slices.Sorted(maps.Keys(r.series)) {
		out.Series = append(out.Series, &pb.Series{Name: name, Chart: r.series[name].proto(name != probeLossSeries)})
	}
	for _, e := range r.timeline {
		out.Timeline = append(out.Timeline, proto.CloneOf(e))
	}
	for _, a := range r.attacks {
		summary := proto.CloneOf(a.summary)
		summary.Traffic = a.chart.proto(!a.chartedUntil.IsZero())
		if r.provisional != nil && a.lastSeen.Equal(r.lastActive) {
			summary.Ended = nil
		}
		out.Attacks = append(out.Attacks, summary)
	}
	return out
}

// copyWithSources is like copyWithDetails, but includes the sources.
func (r *incidentRecord) copyWithSources() *pb.Incident {
	out := r.copyWithDetails()
	out.Sources = r.sources.proto()
	return out
}

func (r *incidentRecord) attackSummaries() []*pb.AttackSummary {
	var out []*pb.AttackSummary
	for _, a := range r.attacks {
		out = append(out, a.summary)
	}
	return out
}

// findByID returns the open incident with the given ID, or nil. The caller must hold all.mu.
func (all *incidentSet) findByID(id string) *incidentRecord {
	for _, r := range all.open {
		if r.overview.GetId() == id {
			return r
		}
	}
	return nil
}

// publishSnapshot rebuilds the list that Snapshot returns. The caller must hold store.incidents.mu.
func (store *Store) publishSnapshot() {
	out := make([]*pb.Incident, 0, len(store.incidents.open))
	for _, r := range store.incidents.open {
		brief := r.copyOverview()
		detachDuplicateIfMarked(brief)
		excludeFalseAlarmsFromPeak(brief, r.attackSummaries())
		out = append(out, brief)
	}
	slices.SortFunc(out, func(a, b *pb.Incident) int { return cmp.Compare(b.GetId(), a.GetId()) })
	store.snapshot.Store(&out)
	store.circuits.Store(new(slices.DeleteFunc(slices.Clone(out), func(in *pb.Incident) bool { return !IsCircuitIncident(in) })))
}

// Snapshot returns the incidents that are ongoing or may be resumed, without details and newest
// first. The caller must not modify them.
func (store *Store) Snapshot() []*pb.Incident {
	if all := store.snapshot.Load(); all != nil {
		return *all
	}
	return nil
}

// Incident returns a copy of the incident with the given ID, or nil if it is not in memory.
func (store *Store) Incident(id string, withSources bool) *pb.Incident {
	store.incidents.mu.Lock()
	defer store.incidents.mu.Unlock()
	r := store.incidents.findByID(id)
	if r == nil {
		return nil
	}
	if withSources {
		return r.copyWithSources()
	}
	return r.copyWithDetails()
}

// Details is like Incident without sources, for an incident from a list. Its time does not grow with
// the number of incidents in memory.
func (store *Store) Details(brief *pb.Incident) *pb.Incident {
	store.incidents.mu.Lock()
	defer store.incidents.mu.Unlock()
	if _, r := store.incidents.findSame(brief); r != nil {
		return r.copyWithDetails()
	}
	return nil
}

// IncidentOf returns the ID of the incident to which an attack belongs. It returns "" until Tick
// has opened that incident.
func (store *Store) IncidentOf(row *MergedAttack) string {
	store.incidents.mu.Lock()
	defer store.incidents.mu.Unlock()
	if r := store.incidents.open[store.incidents.incidentKeyFor(row)]; r != nil {
		return r.overview.GetId()
	}
	return ""
}

// ListedAttack is like MergedAttack.Proto, but adds the ID of the attack's incident and the peak
// rate that the incident has recorded, so that attack lists, alerts and reports give the same peak.
func (store *Store) ListedAttack(s *policy.State, row *MergedAttack) *pb.Attack {
	out := row.Proto(s)
	store.incidents.mu.Lock()
	defer store.incidents.mu.Unlock()
	r := store.incidents.open[store.incidents.incidentKeyFor(row)]
	if r != nil {
		out.Incident, out.Mark = r.overview.GetId(), proto.CloneOf(FalseAlarmMark(r.overview))
	}
	if a := r.findAttack(row); a != nil {
		out.PeakBitsPerSecond = max(row.Inbound, a.summary.GetAttack().GetPeakBitsPerSecond())
	}
	return out
}

// Mark records an operator's mark, such as "not an attack", on an incident. It returns false if the
// incident is not in memory.
func (store *Store) Mark(id string, mark *pb.IncidentMark) bool {
	defer store.wakeSharer()
	store.incidents.mu.Lock()
	defer store.incidents.mu.Unlock()
	r := store.incidents.findByID(id)
	if r == nil {
		return false
	}
	r.applyMark(mark)
	store.publishSnapshot()
	store.edits.Add(1)
	return true
}

// applyMark sets the incident's mark, unless the existing mark is newer.
func (r *incidentRecord) applyMark(mark *pb.IncidentMark) {
	if latest := laterMark(r.overview.GetMark(), mark); latest != r.overview.GetMark() {
		r.overview.Mark = latest
		r.markedPeak = r.overview.GetPeakBitsPerSecond()
		r.needsPromptSave = true
		r.share = shareNow
	}
}

// appendUnique appends the non-empty names that are not in the list yet. It stops when the list has
// maxListLength elements.
func appendUnique(list []string, names ...string) []string {
	for _, name := range names {
		if name != "" && len(list) < maxListLength && !slices.Contains(list, name) {
			list = append(list, name)
		}
	}
	return list
}

func intersects(a, b []string) bool {
	return slices.ContainsFunc(a, func(name string) bool { return slices.Contains(b, name) })
}

// addAttackAttributes adds an attack's targets, vector and detectors to the lists of an incident.
func addAttackAttributes(in *pb.Incident, a *pb.Attack) {
	in.Targets = appendUnique(in.GetTargets(), a.GetTargets()...)
	in.Vectors = appendUnique(in.GetVectors(), a.GetVector())
	in.Detectors = appendUnique(in.GetDetectors(), a.GetDetectors()...)
}
