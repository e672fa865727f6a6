// Package qualify measures how a router enforces each form of FlowSpec rule, and derives a profile
// that permits only the forms that the router enforces exactly. It is called by the command
// tidegate router qualify.
//
// Run announces test rules through a Cluster (Remote implements it with the API), sends probe
// packets through the router over a Wire (see package probe), and compares their treatment with RFC
// 8955 and RFC 8956. Target reads the router's documents beforehand, and turns the Result into new
// documents. The safeguards that restrict test rules are in package policy/decide.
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
	"github.com/tidegate/tidegate/policy/record"
)

// TimeLimit is the maximum duration of the measurements, chosen so that the command ends within ten
// minutes.
const TimeLimit = 9*time.Minute + 40*time.Second

// Cluster announces test rules to one router, and reports the state of the nodes' BGP sessions with
// it.
type Cluster interface {
	// Announce replaces the test rules. It fails if the previous rules have ended in the meantime.
	// If a safeguard refuses the rules, the error is a *RefusedError.
	Announce(ctx context.Context, rules []flowspec.Rule) error
	Sessions(ctx context.Context) (Sessions, error)
}

// Sessions holds each node's BGP session with the router, keyed by node name.
type Sessions map[string]Session

// Session is the state of one node's BGP session with the router.
type Session struct {
	// Since is when the session was established. It is zero if the session is down or its state is
	// unknown.
	Since time.Time
	// Unknown is true if the node does not respond or is still starting.
	Unknown bool
}

func (s Sessions) anyUp() bool {
	for _, session := range s {
		if !session.Since.IsZero() {
			return true
		}
	}
	return false
}

// RefusedError is the error returned when the cluster refuses to announce test rules.
type RefusedError struct {
	Text string
	Err  error
}

func (e *RefusedError) Error() string { return e.Text }
func (e *RefusedError) Unwrap() error { return e.Err }

// Wire sends probes through the router and reports which of them arrived. *probe.Sender implements
// it.
type Wire interface {
	Source(dst netip.Addr) netip.Addr
	Exchange(ctx context.Context, bursts []probe.Burst) ([]probe.Fate, error)
}

// Config holds the inputs of Run.
type Config struct {
	Cluster  Cluster
	Wire     Wire
	Prefixes []netip.Prefix // one test prefix per address family
	// MaxRules is the number of test rules that the router may hold at once.
	MaxRules int
	Profile  *profile.Profile // the router's current profile
	// All makes the function Run also test the forms of rules that the profile excludes, and those
	// for which a simpler form has already failed.
	All bool
	// Progress is called with the numbers of completed and total checks, and a description of the
	// next step.
	Progress func(done, total int, next string)
}

// Result holds the measurements of a completed run.
type Result struct {
	// InstallTime is the median time until a rule took effect. It is 0 if no rule took effect.
	InstallTime time.Duration
	trials      []*trial
}

// Checks returns the result of each check.
func (r *Result) Checks() []record.CheckResult {
	var out []record.CheckResult
	for _, t := range r.trials {
		out = append(out, t.CheckResult)
	}
	return out
}

// Measured reports whether any check was measured.
func (r *Result) Measured() bool {
	return slices.ContainsFunc(r.trials, func(t *trial) bool { return t.Outcome != record.CheckNotMeasured })
}

// run holds the state of a qualification in progress.
type run struct {
	Config
	trials []*trial

	announced []flowspec.Rule
	// marker is the index, 0 or 1, of the test address that the marker rule currently discards.
	marker      int
	renewedAt   time.Time // time of the last Announce call
	requestedAt time.Time // when the rules under test were first announced
	// settledAt is the time after which a deviation can no longer be explained by a late
	// installation.
	settledAt    time.Time
	installTimes []time.Duration
	sessions     Sessions
	// silentExchanges counts the consecutive exchanges in which no control packet arrived.
	silentExchanges int

	// reassembles is true for a family if the path holds back fragments until their datagram is
	// complete.
	reassembles map[flowspec.Family]bool
}

// Run qualifies the router. Checks that it cannot finish within TimeLimit are reported as not
// measured. If it returns an error, the result is nil. The caller must withdraw the last test
// rules.
func Run(ctx context.Context, cfg Config) (*Result, error) {
	r := &run{Config: cfg, renewedAt: time.Now(), reassembles: map[flowspec.Family]bool{}}
	for _, prefix := range cfg.Prefixes {
		s := testAddresses{prefix: prefix, sender: cfg.Wire.Source(prefix.Addr())}
		for _, c := range checksForFamily(s.family(), cfg.MaxRules) {
			t, err := s.newTrial(c, 0) // measureRound assigns the final addresses.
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
		recordResultForPendingTrials(r.trials, notMeasured("the run stopped early: "+d.detail))
	case !time.Now().Before(deadline):
		recordResultForPendingTrials(r.trials, notMeasured("the run reached its time limit"))
	case err != nil:
		return nil, err
	}
	return &Result{InstallTime: r.medianInstallTime(), trials: r.trials}, nil
}

// measureAll runs all checks. Those that are most likely to reset the session or affect later
// checks come last.
func (r *run) measureAll(ctx context.Context) error {
	if err := r.checkSessions(ctx); err != nil {
		return err
	}
	for _, prefix := range r.Prefixes {
		if err := r.measureFamily(ctx, r.pendingTrials(func(t *trial) bool { return t.addrs.prefix == prefix })); err != nil {
			return err
		}
	}
	for _, t := range r.pendingTrials(func(t *trial) bool { return t.check.kind == countKind }) {
		if err := r.measureRuleCount(ctx, t); err != nil {
			return err
		}
	}
	if err := r.measureRuleLengths(ctx); err != nil {
		return err
	}
	return r.measureFloods(ctx)
}

// pendingTrials returns the trials that have no result yet and that the given predicate selects.
func (r *run) pendingTrials(selected func(*trial) bool) []*trial {
	return slices.DeleteFunc(slices.Clone(r.trials), func(t *trial) bool { return t.Outcome != "" || !selected(t) })
}

func (r *run) reportProgress(s testAddresses, next string) {
	left := r.pendingTrials(func(*trial) bool { return true })
	r.Progress(len(r.trials)-len(left), len(r.trials), fmt.Sprintf("%s: %s", s.family(), next))
}

// measureFamily runs those checks of one address family whose rules can be installed together with
// others. trials[0] must be the check of the plain discard.
func (r *run) measureFamily(ctx context.Context, trials []*trial) error {
	s := trials[0].addrs
	r.reportProgress(s, "checking the path to the receiver, and installing the first rule")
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
		return r.giveUpFamily(ctx, trials, d.checkResult)
	case err != nil:
		return err
	}
	for _, round := range splitIntoRounds(trials) {
		if err := r.measureRound(ctx, round); err != nil {
			return err
		}
	}
	return nil
}

// installFirstRule installs only the marker rule, which is a plain discard. It retries once after a
// session reset, which may have had an unrelated cause.
func (r *run) installFirstRule(ctx context.Context, s testAddresses) error {
	err := r.installRules(ctx, s, nil, installTimeout)
	var d *disruption
	if !errors.As(err, &d) || d.outcome != record.CheckResets {
		return err
	}
	r.reportProgress(s, d.detail+"; waiting for the router")
	if err := r.withdrawAndWait(ctx, s); err != nil {
		return err
	}
	return r.installRules(ctx, s, nil, installTimeout)
}

// measureRound measures the given trials in batches. Each trial of a batch gets its own pair of
// test addresses (a slot).
func (r *run) measureRound(ctx context.Context, trials []*trial) error {
	for batch := r.nextBatch(trials); len(batch) > 0; batch = r.nextBatch(trials) {
		for slot, t := range batch {
			placed, err := t.addrs.newTrial(t.check, slot)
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

// giveUpFamily records results for all trials of an address family in which even a plain discard
// rule does not work, and withdraws the test rules.
func (r *run) giveUpFamily(ctx context.Context, trials []*trial, v checkResult) error {
	if v.outcome == record.CheckStopsUpdates {
		v.outcome = record.CheckTooLittle
		v.detail += "; check that the router accepts and installs rules of this family on the sender's interface"
	}
	trials[0].recordResult(v)
	if v.outcome.Differs() {
		v = notMeasured("even a plain discard rule does not work")
	}
	recordResultForPendingTrials(trials, v)
	if trials[0].Outcome == record.CheckResets { // The checks of the other family need the session.
		return r.withdrawAndWait(ctx, trials[0].addrs)
	}
	return r.announce(ctx, nil)
}

// measureBatch measures several checks at the same time. If their rules disrupt the router or are
// refused, it measures each check alone to find the cause.
func (r *run) measureBatch(ctx context.Context, batch []*trial) error {
	if len(batch) == 1 {
		return r.measureAlone(ctx, batch[0], "")
	}
	failure, err := r.attemptBatch(ctx, batch)
	if failure == nil || err != nil {
		return err
	}
	for _, t := range batch {
		if err := r.measureAlone(ctx, t, failure.outcome); err != nil {
			return err
		}
	}
	explained := slices.ContainsFunc(batch, func(t *trial) bool { return t.disruptedRouter() || t.hitsOtherDestinations })
	if !failure.outcome.Differs() || explained {
		return nil
	}
	// No single check causes the failure. Either it was a coincidence, or the router cannot hold
	// these rules together.
	failure, err = r.attemptBatch(ctx, batch)
	for _, t := range batch {
		if failure != nil && t.Outcome == record.CheckExact {
			t.recordResult(notMeasured("correct when tested alone, but failed twice together with other rules: " + failure.detail))
		}
	}
	return err
}

// measureAlone measures one check by itself. A disruption, such as a session reset, may have an
// unrelated cause, so it counts only if it occurs twice in a row. If these rules have already
// failed once, the argument before holds that outcome, which counts as the first occurrence.
// Otherwise it is "".
func (r *run) measureAlone(ctx context.Context, t *trial, before record.CheckOutcome) error {
	for range maxAttempts {
		failure, err := r.attemptBatch(ctx, []*trial{t})
		if failure == nil {
			return err
		}
		if err != nil || failure.outcome == before {
			t.enforced = 0 // This prevents the disruption from being tolerated as a caveat.
			t.hitsOtherDestinations = failure.outcome == record.CheckTooMuch
			t.recordResult(failure.checkResult)
			return err
		}
		before = failure.outcome
	}
	t.recordResult(notMeasured("repeated attempts failed in different ways"))
	return nil
}

// attemptBatch installs and measures a batch once. It returns a disruption if the rules were
// refused or disrupted the router. Unless it also returns an error, the router is then ready for
// the next batch.
func (r *run) attemptBatch(ctx context.Context, batch []*trial) (*disruption, error) {
	s := batch[0].addrs
	r.reportProgress(s, batch[0].Name)
	err := r.installAndMeasure(ctx, batch)
	var d *disruption
	var refused *RefusedError
	withFallback := slices.IndexFunc(batch, func(t *trial) bool { return t.check.fallback != nil })
	switch {
	case errors.As(err, &refused) && withFallback >= 0:
		t := batch[withFallback]
		fallback, err := s.newTrial(*t.check.fallback, t.slot)
		if err != nil {
			return nil, err
		}
		*t = *fallback
		return r.attemptBatch(ctx, batch)
	case errors.As(err, &refused):
		// If the refusal concerns the whole run, renewing the previous rules fails too.
		return &disruption{checkResult: notMeasured("refused: " + refused.Text)}, r.announce(ctx, r.announced)
	case errors.As(err, &d):
		r.reportProgress(s, d.detail+"; waiting for the router")
		err := r.recoverRouter(ctx, s)
		if d.controlsStopped && err == nil {
			d.checkResult = checkResult{record.CheckTooMuch, "control packets stopped until the rule was withdrawn: the router applies it to other destinations"}
		}
		return d, err
	}
	return nil, err
}

// installBatch installs the initial rules of the batch, if there are any, and then its rules under
// test. The timeout is based on the router's slowest installation so far.
func (r *run) installBatch(ctx context.Context, batch []*trial) error {
	var before, rules []flowspec.Rule
	for _, t := range batch {
		before = append(before, t.initialRules...)
		rules = append(rules, t.Rules...)
	}
	timeout := max(minStallTimeout, stallFactor*slices.Max(r.installTimes))
	if len(batch) == 1 { // A timeout for a single check determines its result, so allow more time.
		timeout *= 2
	}
	if batch[0].check.kind == countKind {
		timeout = max(timeout, installTimeout)
	}
	// Withdraw the previous batch first. A router that ignores a changed action would otherwise
	// keep the actions of that batch, which may happen to be the expected ones.
	if slices.ContainsFunc(batch, func(t *trial) bool { return t.check.replacesAction }) {
		if err := r.announceWithMovedMarkerRule(ctx, batch[0].addrs, nil, timeout); err != nil {
			return err
		}
	}
	if len(before) > 0 {
		if err := r.announceWithMovedMarkerRule(ctx, batch[0].addrs, before, timeout); err != nil {
			return err
		}
	}
	return r.installRules(ctx, batch[0].addrs, rules, timeout)
}

// installAndMeasure installs the rules of batch and measures each trial. It records the results
// only if the control packets kept arriving and the router held the rules throughout.
func (r *run) installAndMeasure(ctx context.Context, batch []*trial) error {
	s := batch[0].addrs
	controls, err := r.deliveredControlPackets(ctx, batch)
	if d, ok := errors.AsType[*disruption](err); ok {
		d.controlsStopped = false // The rules are not announced yet, so they are not the cause.
	}
	if err != nil {
		return err
	}
	if err := r.installBatch(ctx, batch); err != nil {
		return err
	}
	if err := r.checkControlPackets(ctx, s, controls); err != nil {
		return err
	}
	var verdicts []checkResult
	for _, t := range batch {
		v, err := r.measureTrial(ctx, t)
		if err == nil && v.outcome == record.CheckNotMeasured {
			// A rule may have been installed after the marker, and may be blocking the controls.
			err = r.checkControlPackets(ctx, s, controls)
		}
		if err != nil {
			return err
		}
		verdicts = append(verdicts, v)
	}
	if err := r.verifyUninterrupted(ctx); err != nil {
		return err
	}
	for i, t := range batch {
		t.recordResult(verdicts[i])
	}
	return nil
}
