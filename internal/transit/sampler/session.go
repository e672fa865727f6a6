package sampler

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/transit"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// learnedBudget is how long one analysis may spend on fetching learned baselines. The next analysis
// continues with the remaining customers.
const learnedBudget = 4 * time.Second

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
	// lastFull is when an analysis last found the circuit full.
	lastFull time.Time
	// failing is true if the last analysis failed, so that a lasting failure is logged only once.
	failing bool
}

// analyze samples and analyses the circuit's traffic. A failure is described in the result.
func (s *session) analyze(ctx context.Context, deps *Deps, st *policy.State, u *inventory.Upstream, full bool) *transit.Analysis {
	store, ok := deps.Store.(flow.Sampler)
	if !ok {
		return &transit.Analysis{Upstream: u.Name, Unknown: "this node has no flow store: set flows in its config file"}
	}
	analysis, err := s.sampleAndAnalyze(ctx, &inboundStore{store: store, state: st, upstream: u}, deps.Now(), full)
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
	return &transit.Analysis{Upstream: u.Name, Unknown: err.Error()}
}

func (s *session) sampleAndAnalyze(ctx context.Context, inbound *inboundStore, now time.Time, full bool) (*transit.Analysis, error) {
	network := &impact.Victim{Targets: []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}, Reported: now}
	current, err := inbound.current(ctx, network, now)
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
	if full {
		s.lastFull = now
	}
	if s.baseline != nil {
		if in.Baseline, err = network.Window(s.baseline.Records, s.baseline.Duration); err != nil {
			return nil, err
		}
	}
	learnedCtx, cancel := context.WithTimeout(ctx, learnedBudget)
	defer cancel()
	allLearned := true
	in.Learned = func(prefixes []netip.Prefix) (signature.Window, bool) {
		w, final := learnedBaseline(learnedCtx, inbound.store, prefixes)
		allLearned = allLearned && final
		return w, final
	}
	analysis := s.history.Analyze(in)
	if !inbound.attributed {
		analysis.Notes = append(analysis.Notes, "the analysis covers all inbound traffic, not only this circuit's, "+
			"because the Upstream document and the flow store do not name the same interfaces")
	}
	if s.baseline == nil {
		analysis.Notes = append(analysis.Notes, "there are no samples from before the circuit filled, so only traffic that is never legitimate in volume is recognised")
	}
	if !allLearned {
		analysis.Notes = append(analysis.Notes, "some customers' learned baselines have not been checked yet, so the filters may change in the next seconds")
	}
	return analysis, nil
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
	return nil
}

// learnedBaseline implements transit.Input.Learned.
func learnedBaseline(ctx context.Context, store flow.Sampler, prefixes []netip.Prefix) (w signature.Window, final bool) {
	learner, ok := store.(flow.Learner)
	if !ok {
		return w, true
	}
	learned, err := learner.Learned(ctx, prefixes)
	if err != nil {
		hasNone := errors.Is(err, flow.ErrNoFlows) || errors.Is(err, errors.ErrUnsupported)
		return w, hasNone && ctx.Err() == nil
	}
	w, err = (&impact.Victim{}).Window(learned.Records, learned.To.Sub(learned.From))
	return w, err == nil
}
