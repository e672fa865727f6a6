package sampler

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sort"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

const (
	// ownersBudget is how long one analysis may spend on fetching the baselines of single customers.
	// The next analysis continues with the remaining ones.
	ownersBudget = 4 * time.Second
	// ownerSamples is the number of samples in such a baseline if it comes from the stored flows. A
	// service with 1 % of the packets then has 20.
	ownerSamples = 2000
	// repairInterval is the time between two attempts to complete a partial baseline. Each attempt
	// reads half an hour of flows.
	repairInterval = 30 * time.Second
)

// session holds the baseline and the recent floods of one circuit. It is not safe for concurrent
// use.
type session struct {
	history transit.History
	// baseline is the traffic before the circuit filled, as sampled at the time in the field
	// baselineAt. It is kept during an attack, because the store may expire those flows.
	baseline   *impact.Baseline
	baselineAt time.Time
	// attributed is true if the baseline holds only the traffic of the circuit's interfaces.
	attributed bool
	// partial is true if a collector was missing when the baseline was first sampled. The next attempt
	// to complete it is due at the time in the field repairAt.
	partial  bool
	repairAt time.Time
	// lastFull is when an analysis last found the circuit full.
	lastFull time.Time
	// failing is true if the last analysis failed, so that a lasting failure is logged only once.
	failing bool
}

// analyze samples and analyses the circuit's traffic. A failure is described in the result.
func (s *session) analyze(ctx context.Context, deps *Deps, st *policy.State, u *inventory.Upstream, full, preliminary bool) *transit.Analysis {
	store, ok := deps.Store.(flow.Sampler)
	if !ok {
		return &transit.Analysis{Upstream: u.Name, Unknown: "this node has no flow store: set flows in its config file"}
	}
	inbound := &inboundStore{store: store, state: st, upstream: u, indexOf: deps.InterfaceIndex}
	for _, one := range deps.Collectors {
		if collector, ok := one.(flow.Sampler); ok && len(deps.Collectors) > 1 {
			inbound.collectors = append(inbound.collectors, collector)
		}
	}
	analysis, err := s.sampleAndAnalyze(ctx, inbound, deps.Now(), full, preliminary)
	wasFailing := s.failing
	s.failing = err != nil
	if err == nil {
		return analysis
	}
	if !wasFailing {
		deps.Logger.Warn("cannot analyse the traffic of a transit circuit", "upstream", u.Name, "error", err)
	}
	if errors.Is(err, flow.ErrNoFlows) {
		return &transit.Analysis{Upstream: u.Name, Unknown: "the flow store has no recent samples of inbound traffic: check that the routers export flows"}
	}
	if ctx.Err() != nil {
		return &transit.Analysis{Upstream: u.Name, Unknown: "the flow store did not answer within " + analysisTimeout.String()}
	}
	return &transit.Analysis{Upstream: u.Name, Unknown: err.Error()}
}

func (s *session) sampleAndAnalyze(ctx context.Context, inbound *inboundStore, now time.Time, full, preliminary bool) (*transit.Analysis, error) {
	network := &impact.Victim{Targets: []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}, Reported: now}
	current, err := inbound.sampleLatest(ctx, network, now)
	if err != nil {
		return nil, err
	}
	in := &transit.Input{State: inbound.state, Upstream: inbound.upstream, Full: full, From: current.From, To: current.To}
	if in.Current, err = network.Window(current.Records, current.To.Sub(current.From)); err != nil {
		return nil, err
	}
	if err := s.updateBaseline(ctx, inbound, network, now); err != nil {
		return nil, err
	}
	s.repairBaseline(ctx, inbound, *network, current, now)
	if full {
		s.lastFull = now
	}
	// The usual traffic of a router that the baseline lacks would look like a flood.
	hasBaseline := s.baseline != nil && !s.lacksRouters(current)
	if hasBaseline {
		if in.Baseline, err = network.Window(s.baseline.Records, s.baseline.Duration); err != nil {
			return nil, err
		}
	}
	var analysis *transit.Analysis
	if preliminary {
		// A flood on a circuit with room must not enter later requests, or keep the baseline from being
		// renewed.
		analysis = new(transit.History).Analyze(in)
		analysis.Preliminary = true
		analysis.Filters = nil
	} else {
		ownersCtx, cancel := context.WithTimeout(ctx, ownersBudget)
		defer cancel()
		in.BaselineOf = func(prefixes []netip.Prefix) signature.Window { return s.baselineOf(ownersCtx, inbound, prefixes) }
		analysis = s.history.Analyze(in)
	}
	if _, live := inbound.store.(flow.Live); live && current.TypicalRecordDuration() <= time.Second {
		analysis.Overloaded = overloadedSeconds(analysis, current, inbound.capacity())
		analysis.Timely = !inbound.incomplete
	}
	analysis.Attributed = inbound.attributed
	if !inbound.attributed {
		analysis.Notes = append(analysis.Notes, "the analysis covers all inbound traffic, not only this circuit's, "+
			"because the Upstream document and the flow store do not name the same interfaces")
	}
	if inbound.incomplete {
		analysis.Notes = append(analysis.Notes, "a collector did not answer, so floods on the routers that export only to it are missing")
	}
	if !hasBaseline {
		analysis.Notes = append(analysis.Notes, "samples from before the circuit filled are missing, so only traffic that is never legitimate at high rates, such as amplification, is recognised")
	}
	if analysis.Unchecked > 0 {
		analysis.Notes = append(analysis.Notes, "some customers' baselines are unavailable or not checked yet, so the filters cover only their attacked addresses")
	}
	return analysis, nil
}

// overloadedSeconds returns the value of Analysis.Overloaded. A load that is averaged over several
// seconds hides a flood that moves or pulses, but the arrival times of the samples show it, unless the
// routers export long flow records.
func overloadedSeconds(analysis *transit.Analysis, current *flow.Samples, capacity float64) (starts []time.Time) {
	// The seconds overlap, because pulses do not begin on whole seconds.
	const step = time.Second / 4
	if len(analysis.Floods) == 0 {
		return nil
	}
	records := current.Records
	slices.SortFunc(records, func(a, b flow.Record) int { return a.Time.Compare(b.Time) })
	indexAt := func(at time.Time) int {
		return sort.Search(len(records), func(i int) bool { return !records[i].Time.Before(at) })
	}
	for from := current.From.Truncate(step); !from.Add(time.Second).After(current.To); from = from.Add(step) {
		second := records[indexAt(from):indexAt(from.Add(time.Second))]
		if analysis.IsOverloaded(windowOrZero(second, time.Second), capacity) {
			starts = append(starts, from)
		}
	}
	return starts
}

// updateBaseline samples the traffic before the circuit filled, unless the session has a baseline
// that is recent or belongs to an ongoing attack.
func (s *session) updateBaseline(ctx context.Context, inbound *inboundStore, network *impact.Victim, now time.Time) error {
	ongoing := s.history.Expire(now) || now.Sub(s.lastFull) < impact.BaselinePeriod
	recent := now.Sub(s.baselineAt) < impact.BaselinePeriod
	if s.baseline != nil && s.attributed == inbound.attributed && (ongoing || recent) {
		return nil
	}
	baseline, err := inbound.baseline(ctx, *network)
	if err != nil {
		return err
	}
	s.baseline = baseline
	s.baselineAt = now
	s.attributed = inbound.attributed
	s.partial = inbound.incomplete
	return nil
}

// lacksRouters reports whether the baseline has no records of a router in the current samples,
// because a collector was missing.
func (s *session) lacksRouters(current *flow.Samples) bool {
	if !s.partial || s.baseline == nil {
		return false
	}
	known := map[netip.Addr]bool{}
	for i := range s.baseline.Records {
		known[s.baseline.Records[i].Exporter] = true
	}
	return slices.ContainsFunc(current.Records, func(r flow.Record) bool { return !known[r.Exporter] })
}

// repairBaseline samples the period of the baseline again once a missing collector has returned. If
// that fails, the analysis continues without a baseline.
func (s *session) repairBaseline(ctx context.Context, inbound *inboundStore, network impact.Victim, current *flow.Samples, now time.Time) {
	if now.Before(s.repairAt) || !s.lacksRouters(current) {
		return
	}
	s.repairAt = now.Add(repairInterval)
	network.Reported = s.baselineAt
	if baseline, err := inbound.baseline(ctx, network); err == nil && baseline != nil {
		s.baseline = baseline
	}
}

// baselineOf implements transit.Input.BaselineOf. It returns the baseline that a detector has learned,
// or else the stored flows of the period of the circuit's baseline.
func (s *session) baselineOf(ctx context.Context, inbound *inboundStore, prefixes []netip.Prefix) signature.Window {
	if learner, ok := inbound.store.(flow.Learner); ok {
		if learned, err := learner.Learned(ctx, prefixes); err == nil {
			return windowOrZero(learned.Records, learned.To.Sub(learned.From))
		}
	}
	if ctx.Err() != nil || s.baseline == nil || s.baseline.Learned {
		return signature.Window{}
	}
	stored, err := inbound.sampleAll(ctx, flow.SampleQuery{From: s.baseline.From, To: s.baseline.To, Targets: prefixes, Limit: ownerSamples})
	if err != nil {
		return signature.Window{}
	}
	// The circuit's baseline has no records from the times of earlier floods.
	calm := map[int64]bool{}
	for i := range s.baseline.Records {
		calm[s.baseline.Records[i].Time.Unix()] = true
	}
	records := slices.DeleteFunc(stored.Records, func(r flow.Record) bool { return !calm[r.Time.Unix()] || r.Status == flow.Dropped })
	// An owner without records is idle, unless its traffic may have gone to a missing collector.
	if len(records) == 0 && inbound.incomplete && !inbound.attributed {
		return signature.Window{}
	}
	return windowOrZero(records, min(s.baseline.Duration, stored.To.Sub(stored.From)))
}

// windowOrZero converts the records of a period. It returns a zero Window if their rates are unknown.
func windowOrZero(records []flow.Record, period time.Duration) signature.Window {
	w, err := (&impact.Victim{}).Window(records, period)
	if err != nil {
		return signature.Window{}
	}
	return w
}
