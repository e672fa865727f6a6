// Package summary records each attack for `attack show`, the attack's page and reports: its traffic over time, its composition beside the
// baseline's, and what the services get. Every node does so from its own flow store, so a summary survives the loss of the leader. Summaries
// are kept in memory and in a file, never in the raft log, and hold no flow records. Readers never wait for the flow store.
package summary

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// maxOpen bounds the attacks that are followed at once, at up to 2 MB each for the baseline.
	maxOpen = 200
	// maxKept bounds memory and the file, at under 10 kB for each summary.
	maxKept = 2000
	// pause is how long an attack may be gone, or a node may take to restart, before a report counts as a new attack.
	pause = 2 * time.Minute
	// followEvery is short enough for the briefest attacks.
	followEvery = 2 * time.Second
	// maxMitigations bounds those of one summary.
	maxMitigations = 32
)

// Deps are the recorder's neighbours.
type Deps struct {
	State   func() *policy.State
	Traffic *traffic.Book
	Store   flow.Sampler // nil: there is none
	// Listed converts an attack as the API lists it.
	Listed func(*policy.State, *traffic.Merged) *pb.Attack
	Path   string // of the file; empty: none is kept
	Logger *slog.Logger
}

// Recorder records while Run runs.
type Recorder struct {
	deps Deps

	mu      sync.Mutex // guards the fields below, and each record
	records []*record  // the oldest first
	changed bool       // since the file was written
}

// record is a summary and what is needed to continue it.
type record struct {
	*pb.AttackSummary
	targets []netip.Prefix
	listed  traffic.Merged // zero until a restored attack is reported again
	seen    time.Time      // when it was listed last

	describer *impact.Describer // nil: it has not been sampled, or it is over
	due       time.Time
	peak      float64 // the highest volume in the samples
	last      float64 // the volume at the last look
	withRules bool    // the services were measured under rules
}

// New returns a Recorder with the summaries of its file.
func New(deps Deps) *Recorder {
	r := &Recorder{deps: deps}
	r.load()
	return r
}

// Run records until ctx ends.
func (r *Recorder) Run(ctx context.Context) error {
	if r.deps.Store != nil {
		go r.sampleAll(ctx) // not awaited: a store on a hung disk may never return
	}
	follow := time.NewTicker(followEvery)
	defer follow.Stop()
	save := time.NewTicker(saveEvery)
	defer save.Stop()
	for {
		select {
		case <-ctx.Done():
			r.save()
			return nil
		case <-follow.C:
			r.follow(time.Now())
		case <-save.C:
			r.save()
		}
	}
}

// follow brings the records up to date with the list of attacks.
func (r *Recorder) follow(now time.Time) {
	s := r.deps.State()
	attacks := r.deps.Traffic.Merged(s, "", now)
	r.mu.Lock()
	defer r.mu.Unlock()
	var open []*record
	for _, one := range r.records {
		if now.Sub(one.seen) < pause {
			open = append(open, one)
		} else {
			one.describer = nil
		}
	}
	listed := map[*record]bool{}
	for _, a := range attacks[:min(len(attacks), maxOpen)] {
		targets := targetsOf(s, &a)
		i := slices.IndexFunc(open, func(one *record) bool { return one.continuedBy(&a, targets) })
		if i < 0 {
			i = len(open)
			open = append(open, &record{AttackSummary: &pb.AttackSummary{Missing: []string{r.notSampled()}}})
			r.records = append(r.records, open[i])
		}
		one := open[i]
		if listed[one] { // a less urgent attack on the same targets
			continue
		}
		listed[one] = true
		one.update(s, r.deps.Listed(s, &a), targets)
		one.listed = a
		one.seen = now
		if one.GetSampled() == nil && (r.deps.Store == nil || one.describer != nil) {
			one.plotReported(now)
		}
	}
	for _, one := range open {
		if !listed[one] && one.GetEnded() == nil {
			one.Ended = timestamppb.New(one.seen)
			r.changed = true
		}
	}
	r.changed = r.changed || len(listed) > 0
	r.expire(now)
}

func (r *Recorder) notSampled() string {
	if r.deps.Store == nil {
		return "this node has no flow store, so the composition, the usual traffic and the services are unknown"
	}
	return "no flow samples of it have been read yet"
}

// expire drops old summaries, and the oldest ended ones if there are too many.
func (r *Recorder) expire(now time.Time) {
	surplus := len(r.records) - maxKept
	r.records = slices.DeleteFunc(r.records, func(one *record) bool {
		drop := one.GetEnded() != nil && (surplus > 0 || now.Sub(one.seen) > traffic.HistoryKept)
		if drop {
			surplus--
			r.changed = true
		}
		return drop
	})
}

// targetsOf returns all targets of an attack, of which the Book has only the first. If they are not all one customer's, it returns only
// those: the listed targets decide who may see the traffic.
func targetsOf(s *policy.State, a *traffic.Merged) []netip.Prefix {
	if stored, ok := s.Attack(a.Source, a.ID); ok && a.TargetCount > len(a.Targets) && official(s, stored.Targets) {
		return space.Fewest(stored.Targets)
	}
	return space.Fewest(a.Targets)
}

// official reports whether targets are official addresses of one customer.
func official(s *policy.State, targets []netip.Prefix) bool {
	_, err := impact.VictimOf(s, targets)
	return err == nil
}

func (r *record) continuedBy(a *traffic.Merged, targets []netip.Prefix) bool {
	was := r.GetAttack()
	sameReport := was.GetSource() == a.Source && was.GetAttackId() == a.ID
	return was.GetCustomer() == string(a.Customer) && (sameReport || slices.Equal(r.targets, targets))
}

// update takes the latest listing, and keeps the start, the peak and the mitigations of earlier ones.
func (r *record) update(s *policy.State, a *pb.Attack, targets []netip.Prefix) {
	a.PeakBitsPerSecond = max(a.GetPeakBitsPerSecond(), a.GetInboundBitsPerSecond())
	if was := r.GetAttack(); was != nil {
		a.FirstReported = was.GetFirstReported()
		a.PeakBitsPerSecond = max(a.GetPeakBitsPerSecond(), was.GetPeakBitsPerSecond())
		a.Mitigations = union(was.GetMitigations(), a.GetMitigations())
	}
	if !slices.Equal(r.targets, targets) { // the baseline is that of other addresses
		r.describer = nil
		r.peak = 0
		r.last = 0
		if len(r.targets) > 0 && !official(s, r.targets) { // what was sampled may be the traffic of others
			r.AttackSummary = &pb.AttackSummary{}
		}
	}
	r.Attack = a
	r.Ended = nil
	r.targets = targets
	if c, ok := s.Customer(inventory.CustomerID(a.GetCustomer())); ok {
		r.CapacityBitsPerSecond = 8 * float64(c.Capacity)
	}
}

func union(old, more []string) []string {
	out := slices.Clone(old)
	for _, id := range more {
		if !slices.Contains(out, id) {
			out = append(out, id)
		}
	}
	return out[max(len(out)-maxMitigations, 0):]
}

// Query selects summaries. What is zero selects all.
type Query struct {
	Customer   string
	Target     netip.Prefix
	Mitigation string
	At         time.Time // first reported by then, to the second
}

// Selects reports whether an attack on some targets is asked for.
func (q Query) Selects(a *pb.Attack, targets []netip.Prefix) bool {
	began := a.GetFirstReported().AsTime().Truncate(time.Second)
	return (q.Customer == "" || a.GetCustomer() == q.Customer) &&
		(!q.Target.IsValid() || slices.ContainsFunc(targets, q.Target.Overlaps)) &&
		(q.Mitigation == "" || slices.Contains(a.GetMitigations(), q.Mitigation)) &&
		(q.At.IsZero() || !began.After(q.At))
}

// Find returns a copy of the latest summary that a query selects, or nil, and when the others began, the latest first. Without a time in
// the query, an attack that goes on comes before one that is over.
func (r *Recorder) Find(q Query) (found *pb.AttackSummary, earlier []*timestamppb.Timestamp) {
	const maxEarlier = 10 // a line of links
	r.mu.Lock()
	defer r.mu.Unlock()
	var selected []*record
	for _, one := range slices.Backward(r.records) {
		if q.Selects(one.GetAttack(), one.targets) {
			selected = append(selected, one)
		}
	}
	if len(selected) == 0 {
		return nil, nil
	}
	chosen := 0
	if q.At.IsZero() {
		chosen = max(slices.IndexFunc(selected, func(one *record) bool { return one.GetEnded() == nil }), 0)
	}
	for _, one := range selected[chosen+1 : min(len(selected), chosen+1+maxEarlier)] {
		earlier = append(earlier, one.GetAttack().GetFirstReported())
	}
	return proto.CloneOf(selected[chosen].AttackSummary), earlier
}

// List returns the attacks that a query selects and that had not ended by a time, the latest first. They are brief, since there may be
// thousands: they have no traffic, estimate or prepared rule.
func (r *Recorder) List(q Query, since time.Time) []*pb.AttackSummary {
	r.mu.Lock()
	defer r.mu.Unlock()
	var out []*pb.AttackSummary
	for _, one := range slices.Backward(r.records) {
		endedBefore := one.GetEnded() != nil && one.GetEnded().AsTime().Before(since)
		if endedBefore || !q.Selects(one.GetAttack(), one.targets) {
			continue
		}
		a := proto.CloneOf(one.GetAttack())
		a.Effect = nil
		a.Proposal = nil
		a.Prepared = nil
		a.StartCommands = nil
		out = append(out, &pb.AttackSummary{Attack: a, Ended: one.GetEnded()})
	}
	return out
}
