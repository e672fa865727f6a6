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
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// ResumeWithin is how long an incident may be quiet and still continue. Pulse attacks pause for some minutes.
	ResumeWithin = 10 * time.Minute
	// groupWithin is how soon after another an incident begins if one campaign has caused both.
	groupWithin = time.Minute
	// maxListed bounds an incident's attacks, and each of its lists of names.
	maxListed = 256
	// idTime is the layout of the time in an ID. IDs sort by it.
	idTime = "I20060102-150405"

	kindAttack   = pb.IncidentKind_INCIDENT_KIND_ATTACK
	kindHarmless = pb.IncidentKind_INCIDENT_KIND_HARMLESS
	kindManual   = pb.IncidentKind_INCIDENT_KIND_MANUAL
)

// subject is what an incident is about. Each has at most one open incident.
type subject struct {
	kind     pb.IncidentKind
	customer inventory.CustomerID
	place    netip.Prefix // a link, or without a customer the first target's network; invalid: the customer's official addresses
	judged   string       // the ID of an incident that was marked as not an attack, and takes no other traffic
}

// String is hashed into IDs and sent between nodes, so it must not change.
func (k subject) String() string {
	text := fmt.Sprintf("%d %s %s", k.kind, k.customer, k.place.AppendTo(nil))
	if k.judged != "" {
		text += judgedSeparator + k.judged
	}
	return text
}

func (a *SignalRecord) subject(kind pb.IncidentKind) subject {
	if a.Customer == "" && len(a.Targets) > 0 {
		return subject{kind: kind, place: flow.Network(a.Targets[0].Addr())}
	}
	return subject{kind: kind, customer: a.Customer, place: a.Link}
}

func subjectOf(in *pb.Incident) subject {
	a := SignalRecord{Customer: inventory.CustomerID(in.GetCustomer()), Targets: Prefixes(in.GetTargets())}
	a.Link, _ = netip.ParsePrefix(in.GetLink()) // invalid without a link
	return a.subject(in.GetKind())
}

// newID depends on nothing that a restore resets. Nodes under an older leader, which names no incidents, arrive at the same one.
func newID(subject string, began time.Time) string {
	sum := sha256.Sum256([]byte(subject))
	return fmt.Sprintf("%s-%x", began.UTC().Format(idTime), sum[:4])
}

var idPattern = regexp.MustCompile(`^I[0-9]{8}-[0-9]{6}-[0-9a-f]{8}$`)

// IsID reports whether a text has the form of an incident's ID.
func IsID(text string) bool { return idPattern.MatchString(text) }

// record is an incident that goes on, or may resume.
type record struct {
	brief    *pb.Incident // without what lists leave out
	seen     time.Time    // when it last went on
	timeline []*pb.IncidentEvent
	chart    series
	series   map[string]*series
	attacks  []*attackRecord
	byReport map[Key]*attackRecord
	sources  sources
	// logged says up to which change each of its mitigations is in the timeline.
	logged map[policy.MitigationID]policy.Index
	// inheritedPage is the page from before a restart, or that of the leader. It keeps its name until this node has evidence of its own.
	inheritedPage pb.IncidentNeed

	estimated  bool    // flow samples have contributed to the chart
	restored   bool    // it was loaded, and has not gone on since
	changed    bool    // since it was saved
	urgent     bool    // it began, ended or was marked since then
	superseded bool    // since its mark, the harm check has found other traffic
	markedPeak float64 // its peak when it was marked
}

// incidents are the records in memory.
type incidents struct {
	mu      sync.Mutex // guards the fields below, and each record
	open    map[subject]*record
	judged  map[subject][]*record // the marked ones among them as of the last tick, by their subject before the mark
	retired []*pb.Incident        // left memory, and are not saved yet
	group   *pb.Incident          // the first of the latest group
	ticked  time.Time
}

// recordFrom continues a saved or a new incident, which it takes over.
func recordFrom(in *pb.Incident) *record {
	fold(in)
	r := &record{
		seen: in.GetEnded().AsTime(), timeline: in.GetTimeline(), restored: in.GetEnded() != nil,
		chart: seriesFrom(in.GetTraffic(), true), estimated: in.GetTraffic().GetEstimated(), sources: sourcesFrom(in.GetSources()),
		byReport: map[Key]*attackRecord{}, logged: map[policy.MitigationID]policy.Index{}, series: map[string]*series{},
	}
	for _, one := range in.GetSeries() {
		r.series[one.GetName()] = new(seriesFrom(one.GetChart(), true))
	}
	for _, summary := range in.GetAttacks() {
		one := attackRecordFrom(summary)
		r.attacks = append(r.attacks, one)
		r.byReport[Key{summary.GetAttack().GetSource(), summary.GetAttack().GetAttackId()}] = one
	}
	for _, id := range in.GetMitigations() {
		r.logged[mitigationID(id)] = 0
	}
	StripDetails(in)
	r.brief = in
	r.inheritedPage = in.GetPagedFor()
	r.markedPeak = in.GetPeakBitsPerSecond()
	return r
}

// StripDetails removes from an incident what lists leave out.
func StripDetails(in *pb.Incident) {
	in.Timeline = nil
	in.Traffic = nil
	in.Series = nil
	in.Attacks = nil
	in.Sources = nil
}

// whole returns a copy of the incident with all details but its sources.
func (r *record) whole() *pb.Incident {
	out := proto.CloneOf(r.brief)
	out.Traffic = r.chart.proto(r.estimated)
	for _, name := range slices.Sorted(maps.Keys(r.series)) {
		out.Series = append(out.Series, &pb.Series{Name: name, Chart: r.series[name].proto(name != probeLoss)})
	}
	for _, e := range r.timeline {
		out.Timeline = append(out.Timeline, proto.CloneOf(e))
	}
	for _, a := range r.attacks {
		summary := proto.CloneOf(a.summary)
		summary.Traffic = a.chart.proto(!a.charted.IsZero())
		out.Attacks = append(out.Attacks, summary)
	}
	return out
}

func (r *record) summaries() []*pb.AttackSummary {
	var out []*pb.AttackSummary
	for _, a := range r.attacks {
		out = append(out, a.summary)
	}
	return out
}

// find returns nil if the incident is not in memory. mu is held.
func (all *incidents) find(id string) *record {
	for _, r := range all.open {
		if r.brief.GetId() == id {
			return r
		}
	}
	return nil
}

// publish replaces the snapshot. The lock of the incidents is held.
func (store *Store) publish() {
	out := make([]*pb.Incident, 0, len(store.incidents.open))
	for _, r := range store.incidents.open {
		brief := proto.CloneOf(r.brief)
		keepMarkedDuplicate(brief)
		discountFalseAlarms(brief, r.summaries())
		out = append(out, brief)
	}
	slices.SortFunc(out, func(a, b *pb.Incident) int { return cmp.Compare(b.GetId(), a.GetId()) })
	store.snapshot.Store(&out)
}

// Snapshot returns the incidents that go on or may resume, as lists show them, the latest first. The caller must not change them.
func (store *Store) Snapshot() []*pb.Incident {
	if all := store.snapshot.Load(); all != nil {
		return *all
	}
	return nil
}

// Incident returns a copy of an incident that goes on or may resume, or nil.
func (store *Store) Incident(id string, withSources bool) *pb.Incident {
	store.incidents.mu.Lock()
	defer store.incidents.mu.Unlock()
	r := store.incidents.find(id)
	if r == nil {
		return nil
	}
	out := r.whole()
	if withSources {
		out.Sources = r.sources.proto()
	}
	return out
}

// IncidentOf returns the ID of a row's incident; empty until the next Tick has opened it.
func (store *Store) IncidentOf(row *MergedAttack) string {
	store.incidents.mu.Lock()
	defer store.incidents.mu.Unlock()
	if r := store.incidents.open[store.incidents.subjectFor(row)]; r != nil {
		return r.brief.GetId()
	}
	return ""
}

// Mark records a person's judgement of an incident in memory, and reports whether it is there.
func (store *Store) Mark(id string, mark *pb.IncidentMark) bool {
	store.incidents.mu.Lock()
	defer store.incidents.mu.Unlock()
	r := store.incidents.find(id)
	if r == nil {
		return false
	}
	r.mark(mark)
	store.publish()
	store.edits.Add(1)
	return true
}

// mark keeps the later of two marks.
func (r *record) mark(mark *pb.IncidentMark) {
	if latest := laterMark(r.brief.GetMark(), mark); latest != r.brief.GetMark() {
		r.brief.Mark = latest
		r.markedPeak = r.brief.GetPeakBitsPerSecond()
		r.urgent = true
	}
}

// union appends the names that a list lacks, as far as there is room.
func union(list []string, names ...string) []string {
	for _, name := range names {
		if name != "" && len(list) < maxListed && !slices.Contains(list, name) {
			list = append(list, name)
		}
	}
	return list
}

func intersects(a, b []string) bool {
	return slices.ContainsFunc(a, func(name string) bool { return slices.Contains(b, name) })
}

// addNames adds an attack's targets, vector and detectors to an incident.
func addNames(in *pb.Incident, a *pb.Attack) {
	in.Targets = union(in.GetTargets(), a.GetTargets()...)
	in.Vectors = union(in.GetVectors(), a.GetVector())
	in.Detectors = union(in.GetDetectors(), a.GetDetectors()...)
}
