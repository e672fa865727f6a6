// Package qualify measures what a router does with each form of FlowSpec rule, and derives the profile under which it enforces
// exactly. It announces test rules through the cluster, and compares the fate of probes with RFC 8955 and RFC 8956.
// The safeguards on those rules are in policy/decide. It is called by tidegate router qualify.
package qualify

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/internal/router/qualify/probe"
	"github.com/tidegate/tidegate/policy"
)

// TimeLimit bounds the measurement, so that the command ends within ten minutes.
const TimeLimit = 9*time.Minute + 40*time.Second

// Cluster announces test rules to one router.
type Cluster interface {
	// Announce replaces the test rules. It fails if the earlier ones have ended meanwhile. A safeguard's error is a *RefusedError.
	Announce(ctx context.Context, rules []flowspec.Rule) error
	Sessions(ctx context.Context) (Sessions, error)
}

// Sessions holds each node's BGP session with the router, by the node's name.
type Sessions map[string]Session

// Session is what a node reports of its BGP session.
type Session struct {
	Since   time.Time // when it was established; zero if it is down or unknown
	Unknown bool      // the node does not answer, or is starting
}

func (s Sessions) anyUp() bool {
	for _, session := range s {
		if !session.Since.IsZero() {
			return true
		}
	}
	return false
}

// RefusedError is the cluster's refusal of test rules.
type RefusedError struct {
	Text string
	Err  error
}

func (e *RefusedError) Error() string { return e.Text }
func (e *RefusedError) Unwrap() error { return e.Err }

// Wire sends probes through the router. A *probe.Sender is one.
type Wire interface {
	Source(dst netip.Addr) netip.Addr
	Exchange(ctx context.Context, bursts []probe.Burst) ([]probe.Fate, error)
}

// Config is what a run needs.
type Config struct {
	Cluster  Cluster
	Wire     Wire
	Prefixes []netip.Prefix   // the test addresses of each family
	MaxRules int              // that the router may hold at once
	Profile  *profile.Profile // the router's current one
	// All also tries the forms that the profile excludes, and those of which a simpler form has failed.
	All bool
	// Progress is told what comes next, and how many checks are done.
	Progress func(done, total int, next string)
}

// Result is what a run has measured.
type Result struct {
	InstallTime time.Duration // 0 if no rule took effect
	trials      []*trial
}

// Checks returns the result of each check.
func (r *Result) Checks() []policy.CheckResult {
	var out []policy.CheckResult
	for _, t := range r.trials {
		out = append(out, t.CheckResult)
	}
	return out
}

// Measured reports whether any check was measured.
func (r *Result) Measured() bool {
	return slices.ContainsFunc(r.trials, func(t *trial) bool { return t.Outcome != policy.CheckNotMeasured })
}

// run is a qualification in progress.
type run struct {
	Config
	trials []*trial

	announced []flowspec.Rule
	marker    int       // which of the two is announced
	renewed   time.Time // the last request
	requested time.Time // the first request for the rules under test
	settled   time.Time // from when on a difference is not a matter of waiting
	installs  []time.Duration
	sessions  Sessions
	silent    int // exchanges in a row without a control

	reassembles map[flowspec.Family]bool // the path holds back single fragments
}

// Run measures the router. Checks that it cannot finish within TimeLimit are not measured. After an error there is no result.
// The caller withdraws the last test rules.
func Run(ctx context.Context, cfg Config) (*Result, error) {
	r := &run{Config: cfg, renewed: time.Now(), reassembles: map[flowspec.Family]bool{}}
	for _, prefix := range cfg.Prefixes {
		s := site{prefix: prefix, sender: cfg.Wire.Source(prefix.Addr())}
		for _, c := range checksOf(s.family(), cfg.MaxRules) {
			t, err := s.place(c, 0) // measureRound gives it its slot
			if err != nil {
				return nil, err
			}
			r.trials = append(r.trials, t)
		}
	}
	deadline := time.Now().Add(TimeLimit)
	limited, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	err := r.measureAll(limited)
	var d *disruption
	switch {
	case errors.As(err, &d):
		concludeRest(r.trials, notMeasured("the run stopped early: "+d.detail))
	case !time.Now().Before(deadline):
		concludeRest(r.trials, notMeasured("the run reached its time limit"))
	case err != nil:
		return nil, err
	}
	return &Result{InstallTime: r.installTime(), trials: r.trials}, nil
}

// measureAll leaves the checks for last that are most likely to reset the session.
func (r *run) measureAll(ctx context.Context) error {
	if err := r.checkSessions(ctx); err != nil {
		return err
	}
	for _, prefix := range r.Prefixes {
		if err := r.measureFamily(ctx, r.open(func(t *trial) bool { return t.site.prefix == prefix })); err != nil {
			return err
		}
	}
	for _, t := range r.open(func(t *trial) bool { return t.check.kind == countKind }) {
		if err := r.measureCount(ctx, t); err != nil {
			return err
		}
	}
	if err := r.measureSizes(ctx); err != nil {
		return err
	}
	return r.measureFloods(ctx)
}

// open returns the selected trials that have no result yet.
func (r *run) open(selected func(*trial) bool) []*trial {
	return slices.DeleteFunc(slices.Clone(r.trials), func(t *trial) bool { return t.Outcome != "" || !selected(t) })
}

func (r *run) tell(s site, next string) {
	left := r.open(func(*trial) bool { return true })
	r.Progress(len(r.trials)-len(left), len(r.trials), fmt.Sprintf("%s: %s", s.family(), next))
}

// measureFamily measures the checks of one family that can share the router with others. The first is the plain discard.
func (r *run) measureFamily(ctx context.Context, trials []*trial) error {
	s := trials[0].site
	r.tell(s, "the path to the receiver, and a first rule")
	err := r.checkPath(ctx, s)
	if err == nil {
		err = r.detectReassembly(ctx, s)
	}
	if err == nil {
		err = r.installFirstRule(ctx, s)
	}
	var d *disruption
	switch {
	case errors.As(err, &d):
		return r.giveUpFamily(ctx, trials, d.verdict)
	case err != nil:
		return err
	}
	for _, round := range rounds(trials) {
		if err := r.measureRound(ctx, round); err != nil {
			return err
		}
	}
	return nil
}

// installFirstRule installs the marker. It tries again after a session reset, which may have had another cause.
func (r *run) installFirstRule(ctx context.Context, s site) error {
	err := r.install(ctx, s, nil, longestInstall)
	var d *disruption
	if !errors.As(err, &d) || d.outcome != policy.CheckResets {
		return err
	}
	r.tell(s, d.detail+"; waiting for the router")
	if err := r.withdrawAndWait(ctx, s); err != nil {
		return err
	}
	return r.install(ctx, s, nil, longestInstall)
}

func (r *run) measureRound(ctx context.Context, trials []*trial) error {
	for batch := r.nextBatch(trials); len(batch) > 0; batch = r.nextBatch(trials) {
		for slot, t := range batch {
			placed, err := t.site.place(t.check, slot)
			if err != nil {
				return err
			}
			*t = *placed
		}
		if err := r.measureBatch(ctx, batch); err != nil {
			return err
		}
	}
	return nil
}

// giveUpFamily concludes the checks of a family in which not even the marker works.
func (r *run) giveUpFamily(ctx context.Context, trials []*trial, v verdict) error {
	if v.outcome == policy.CheckStopsUpdates {
		v.outcome = policy.CheckTooLittle
		v.detail += "; check that the router accepts and installs rules of this family on the sender's interface"
	}
	trials[0].conclude(v)
	if v.outcome.Differs() {
		v = notMeasured("not even a plain discard works")
	}
	concludeRest(trials, v)
	if trials[0].Outcome == policy.CheckResets { // the other family needs the session
		return r.withdrawAndWait(ctx, trials[0].site)
	}
	return r.announce(ctx, nil)
}

// measureBatch measures checks side by side. If they disrupt the router or are refused, it tries each alone to find the cause.
func (r *run) measureBatch(ctx context.Context, batch []*trial) error {
	if len(batch) == 1 {
		return r.measureAlone(ctx, batch[0], "")
	}
	failure, err := r.attempt(ctx, batch)
	if failure == nil || err != nil {
		return err
	}
	for _, t := range batch {
		if err := r.measureAlone(ctx, t, failure.outcome); err != nil {
			return err
		}
	}
	explained := slices.ContainsFunc(batch, func(t *trial) bool { return t.disrupted() || t.spills })
	if !failure.outcome.Differs() || explained {
		return nil
	}
	// No check does it alone. It was chance, or the router cannot hold these rules together.
	failure, err = r.attempt(ctx, batch)
	for _, t := range batch {
		if failure != nil && t.Outcome == policy.CheckExact {
			t.conclude(notMeasured("exact alone, but twice not beside other rules: " + failure.detail))
		}
	}
	return err
}

// measureAlone measures one check. A disruption may have another cause, so it must recur, unless the rules have had that outcome before.
func (r *run) measureAlone(ctx context.Context, t *trial, before policy.CheckOutcome) error {
	for range attempts {
		failure, err := r.attempt(ctx, []*trial{t})
		if failure == nil {
			return err
		}
		if err != nil || failure.outcome == before {
			t.enforced = 0 // a disruption is never a caveat
			t.spills = failure.outcome == policy.CheckTooMuch
			t.conclude(failure.verdict)
			return err
		}
		before = failure.outcome
	}
	t.conclude(notMeasured("repeated attempts failed in different ways"))
	return nil
}

// attempt measures a batch, or returns why it could not. Unless there is an error, the router is then ready for the next.
func (r *run) attempt(ctx context.Context, batch []*trial) (*disruption, error) {
	s := batch[0].site
	r.tell(s, batch[0].Name)
	err := r.tryBatch(ctx, batch)
	var d *disruption
	var refused *RefusedError
	flexible := slices.IndexFunc(batch, func(t *trial) bool { return t.check.fallback != nil })
	switch {
	case errors.As(err, &refused) && flexible >= 0:
		t := batch[flexible]
		fallback, err := s.place(*t.check.fallback, t.slot)
		if err != nil {
			return nil, err
		}
		*t = *fallback
		return r.attempt(ctx, batch)
	case errors.As(err, &refused): // the renewal fails too if the refusal is about the whole run
		return &disruption{verdict: notMeasured("refused: " + refused.Text)}, r.announce(ctx, r.announced)
	case errors.As(err, &d):
		r.tell(s, d.detail+"; waiting for the router")
		err := r.recoverRouter(ctx, s)
		if d.silence && err == nil {
			d.verdict = verdict{policy.CheckTooMuch, "control packets stopped until the rule was withdrawn: the router applies it to other destinations"}
		}
		return d, err
	}
	return nil, err
}

func (r *run) installBatch(ctx context.Context, batch []*trial) error {
	var before, rules []flowspec.Rule
	for _, t := range batch {
		before = append(before, t.before...)
		rules = append(rules, t.Rules...)
	}
	patience := max(shortestStall, stallFactor*slices.Max(r.installs))
	if len(batch) == 1 { // this attempt decides
		patience *= 2
	}
	if batch[0].check.kind == countKind {
		patience = max(patience, longestInstall)
	}
	// A router that ignores a new action would keep those of the previous batch, which may happen to be the expected ones.
	if slices.ContainsFunc(batch, func(t *trial) bool { return t.check.replaces }) {
		if err := r.moveMarker(ctx, batch[0].site, nil, patience); err != nil {
			return err
		}
	}
	if len(before) > 0 {
		if err := r.moveMarker(ctx, batch[0].site, before, patience); err != nil {
			return err
		}
	}
	return r.install(ctx, batch[0].site, rules, patience)
}

func (r *run) tryBatch(ctx context.Context, batch []*trial) error {
	s := batch[0].site
	controls, err := r.workingControls(ctx, batch)
	var d *disruption
	if errors.As(err, &d) {
		d.silence = false // the rules are not announced yet, so they are not the cause
	}
	if err != nil {
		return err
	}
	if err := r.installBatch(ctx, batch); err != nil {
		return err
	}
	if err := r.checkControls(ctx, s, controls); err != nil {
		return err
	}
	var verdicts []verdict
	for _, t := range batch {
		v, err := r.measure(ctx, t)
		if err == nil && v.outcome == policy.CheckNotMeasured { // a rule may have been installed after the marker
			err = r.checkControls(ctx, s, controls)
		}
		if err != nil {
			return err
		}
		verdicts = append(verdicts, v)
	}
	if err := r.verify(ctx); err != nil {
		return err
	}
	for i, t := range batch {
		t.conclude(verdicts[i])
	}
	return nil
}
