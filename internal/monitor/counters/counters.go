// Package counters holds the routers' packet and byte counters for each FlowSpec rule, and derives
// rates from them.
//
// A Store keeps the latest counters of each router. Routers either report them through the API
// (Store.Put), or a Poller on the leader reads them through package telemetry. Package
// internal/node runs the Poller, and package api reads the Store. The data is not replicated, and
// no decision waits for it.
package counters

import (
	"cmp"
	"encoding/hex"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// MaxAge is how long a report that a router sent remains valid. It is long enough for the router to
// miss several reports.
const MaxAge = 30 * time.Second

// These are the states of a pb.CounterSource.
const (
	OK         = "ok"
	Incomplete = "incomplete"
	Failing    = "failing"
	Waiting    = "waiting"
)

// Reported is the value of pb.CounterSource.Reader for a router that sends its own reports instead
// of being polled.
const Reported = "report"

// ErrPolled is the error for a report from a router that is also polled. Accepting the report would
// count the router's traffic twice.
var ErrPolled = errors.New("the cluster already polls this router's counters")

// Store holds the latest counters of each router in memory. The zero value is ready to use. Times
// are offsets on a monotonic clock.
type Store struct {
	// mu guards reports. It is held only while pointers are copied or replaced.
	mu      sync.Mutex
	reports map[string]*routerCounters

	seriesMu sync.Mutex // guards series
	series   map[string]map[flowspec.Key]*series
}

// routerCounters holds the result of one report or poll of a router. It is not modified after it is
// stored.
type routerCounters struct {
	source *pb.CounterSource // Node and LastAnswer are unset
	// at is the time of the report or poll. The field maxAge is how long the result remains valid,
	// and is 0 until the router has been polled.
	at, maxAge time.Duration
	answered   *time.Duration // time of the last response, or nil
	// standby is true if the router is not polled because this node is not the leader.
	standby bool
	// incomplete explains why the state of unlisted rules is unknown. It is empty if the list of
	// rules is complete.
	incomplete string
	rules      map[flowspec.Key]*pb.RuleEvidence
	// counts holds the rates of the rules whose rates are known. An idle rule has a zero entry.
	counts map[flowspec.Key]incident.Count
}

// recordRates stores the rates of a listed rule in r.counts, unless the router refused the rule or
// it may carry traffic at an unknown rate.
func (r *routerCounters) recordRates(key flowspec.Key, h *series, cached bool) {
	if r.rules[key].GetState() != pb.EvidenceState_EVIDENCE_STATE_REFUSED && (h.rates != nil || h.isIdle(cached)) {
		r.counts[key] = incident.Count{Met: h.rates.GetBitsPerSecond(), Passed: h.rates.GetBitsPerSecond() - h.rates.GetDiscardedBitsPerSecond()}
	}
}

// recordRefusal sets the router's problem text if the router refused a rule and has no other
// problem.
func (r *routerCounters) recordRefusal(e *pb.RuleEvidence) {
	if e.GetState() == pb.EvidenceState_EVIDENCE_STATE_REFUSED {
		r.source.Problem = cmp.Or(r.source.GetProblem(), e.GetDetail(), "the router refuses a rule")
	}
}

func (r *routerCounters) isValid(now time.Duration) bool { return r.maxAge > 0 && now-r.at <= r.maxAge }

func (s *Store) setRouterCounters(r *routerCounters) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.reports == nil {
		s.reports = make(map[string]*routerCounters)
	}
	s.reports[r.source.GetRouter()] = r
}

// snapshot returns the counters of all routers, sorted by router name. It first deletes the expired
// entries of routers that are not polled.
func (s *Store) snapshot(now time.Duration) []*routerCounters {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.reports, func(_ string, r *routerCounters) bool { return r.source.GetReader() == Reported && !r.isValid(now) })
	out := make([]*routerCounters, 0, len(s.reports))
	for _, name := range slices.Sorted(maps.Keys(s.reports)) {
		out = append(out, s.reports[name])
	}
	return out
}

// Len returns the number of routers that are polled or send reports.
func (s *Store) Len() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.reports)
}

// Put replaces the counters of a router with those in its own report. It retains and modifies req.
// It returns ErrPolled if the router is polled.
func (s *Store) Put(router string, req *pb.ReportEvidenceRequest, now time.Duration) error {
	s.mu.Lock()
	old := s.reports[router]
	s.mu.Unlock()
	if old != nil && old.source.GetReader() != Reported {
		return ErrPolled
	}
	r := &routerCounters{
		source: &pb.CounterSource{Router: router, Reader: Reported, State: OK, Problem: req.GetIncomplete()},
		at:     now, maxAge: MaxAge, answered: &now, incomplete: req.GetIncomplete(), rules: make(map[flowspec.Key]*pb.RuleEvidence, len(req.GetRules())),
		counts: make(map[flowspec.Key]incident.Count, len(req.GetRules())),
	}
	s.seriesMu.Lock()
	defer s.seriesMu.Unlock()
	before, after := s.series[router], make(map[flowspec.Key]*series, len(req.GetRules()))
	for _, rule := range req.GetRules() {
		raw, err := hex.DecodeString(rule.GetKey())
		if err != nil {
			continue // The API's ReportEvidence has already validated the key.
		}
		key := flowspec.Key(raw)
		r.rules[key] = rule
		if rule.GetState() == pb.EvidenceState_EVIDENCE_STATE_UNKNOWN {
			r.rules[key] = &pb.RuleEvidence{Key: rule.GetKey(), State: rule.GetState(), Detail: rule.GetDetail()}
			r.source.RulesUnknown++
			continue
		}
		r.source.RulesListed++
		r.recordRefusal(rule)
		h := before[key]
		if h == nil || now-h.last.at > MaxAge {
			h = &series{}
		}
		sample := sample{at: now, packets: rule.GetPackets(), bytes: rule.GetBytes(), droppedPackets: rule.GetDiscardedPackets(), droppedBytes: rule.GetDiscardedBytes()}
		if req.GetCachedCounters() {
			h.addCachedSample(sample)
		} else {
			h.addLiveSample(sample)
		}
		rule.Rates = h.rates
		after[key] = h
		r.recordRates(key, h, req.GetCachedCounters())
	}
	if r.source.GetProblem() != "" || r.source.GetRulesUnknown() > 0 {
		r.source.State = Incomplete
	}
	if s.series == nil {
		s.series = make(map[string]map[flowspec.Key]*series)
	}
	s.series[router] = after
	s.setRouterCounters(r)
	return nil
}

// Rates returns the sum of the routers' rates for each mitigation, and omits mitigations without
// any data. If a router that is polled or sends reports should have one of the rules but provides
// no rate for it, the attack may pass there. The passed rate of that mitigation is then
// incident.Unknown.
func (s *Store) Rates(st *policy.State, now time.Duration) map[record.MitigationID]incident.Count {
	out := make(map[record.MitigationID]incident.Count)
	reports := slices.DeleteFunc(s.snapshot(now), func(r *routerCounters) bool { return r.standby })
	if len(reports) == 0 {
		return out
	}
	// An entry is nil if the router has no document, and so receives no rules.
	routers := make([]*inventory.Router, len(reports))
	for i, r := range reports {
		doc, _ := st.Document(inventory.DocumentRef{Kind: inventory.KindRouter, Name: cmp.Or(r.source.GetVia(), r.source.GetRouter())})
		routers[i], _ = doc.(*inventory.Router)
	}
	for key, route := range st.Routes() {
		var sum incident.Count
		for i, r := range reports {
			if c, known := r.counts[key]; known && r.isValid(now) {
				c.Routers = 1
				sum = sum.Add(c)
			} else if routers[i] != nil && routers[i].Hears(route.Kind, route.Groups, route.Rule.Match.Family) {
				sum.Passed = incident.Unknown
			}
		}
		for _, id := range route.Owners {
			before, seen := out[id]
			total := before.Add(sum)
			if seen {
				total.Routers = min(before.Routers, sum.Routers)
			}
			out[id] = total
		}
	}
	maps.DeleteFunc(out, func(_ record.MitigationID, c incident.Count) bool { return c == incident.Count{} })
	return out
}

// Reports returns the routers' valid reports, limited to the rules that p selects. The first result
// holds the reports that list all of a router's rules, and the second holds the others.
func (s *Store) Reports(now time.Duration, p wanted.Part) (complete, incomplete []*pb.RouterReport) {
	for _, r := range s.snapshot(now) {
		if !r.isValid(now) {
			continue
		}
		one := &pb.RouterReport{
			Router: r.source.GetRouter(), Via: r.source.GetVia(), Age: durationpb.New(now - r.at), MaxAge: durationpb.New(r.maxAge), Incomplete: r.incomplete,
		}
		if p.Router == "" || p.Router == one.GetRouter() || p.Router == one.GetVia() {
			keys := maps.Keys(r.rules)
			if len(p.Keys) > 0 {
				keys = slices.Values(p.Keys)
			}
			for key := range keys {
				if rule := r.rules[key]; rule != nil && p.Has(key) {
					one.Rules = append(one.Rules, rule)
				}
			}
		}
		if r.incomplete == "" {
			complete = append(complete, one)
		} else {
			incomplete = append(incomplete, one)
		}
	}
	return complete, incomplete
}

// Sources returns the status of each router that is polled or sends reports, sorted by name. The
// arguments now and wall are the current time on the monotonic clock and on the wall clock.
func (s *Store) Sources(node string, now time.Duration, wall time.Time) []*pb.CounterSource {
	var out []*pb.CounterSource
	for _, r := range s.snapshot(now) {
		source := proto.CloneOf(r.source)
		source.Node = node
		if r.answered != nil {
			source.LastAnswer = timestamppb.New(wall.Add(*r.answered - now))
		}
		out = append(out, source)
	}
	return out
}
