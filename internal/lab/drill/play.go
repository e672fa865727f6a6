package drill

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/lab/traffic"
	"github.com/tidegate/tidegate/internal/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// newID returns a random ID for a request or an attack.
func newID() string { return "drill-" + rand.Text() }

// scenarioRun holds the state of one scenario while it runs.
type play struct {
	arena    *Testbed
	scenario *Scenario
	record   *Record
	counts   *counts
	// began is the start time of the run. Goroutines that may run earlier must wait for started
	// before they read it.
	began    time.Time
	started  chan struct{}  // closed when began is set
	reporter *client.Client // client with the detector role
	detector *process       // nil if the scenario has no detector
	transit  *transit       // nil if no transit link is limited

	// mu guards the fields below and record.Events.
	mu    sync.Mutex
	mends []func(context.Context) error
	// endSignals holds the signals that end the attacks which the drill itself has reported.
	ends   []*pb.Signal
	calls  []*calling
	rules  map[string]*wanted // keyed by mitigation ID
	failed []error
}

// pendingCall is a call to the operators whose response the drill is watching for.
type calling struct {
	*CallStep
	at time.Time
	// done is true once the expected action has happened. If no action is expected, any action or
	// the deadline sets it.
	done bool
	// recordedActions holds the mitigation ID and action of each response that has been recorded.
	deeds []string
}

// Play runs a scenario, returns its record and restores the lab to its previous state. It returns
// an error if the lab could not be restored or ctx is done. Failures within the scenario are stored
// in Record.Broken instead.
func (a *Testbed) Play(ctx context.Context, s *Scenario) (*Record, error) {
	standard, err := standard()
	if err != nil {
		return nil, err
	}
	p := &play{arena: a, scenario: s, started: make(chan struct{}), rules: map[string]*wanted{}, record: &Record{
		Format: RecordFormat, Scenario: s.Name, Title: s.Title, Story: s.Story, Began: time.Now(), Lasted: Offset(s.Lasts), Program: a.cfg.Version,
		Where: a.where, Detector: s.Detector.words(), Objectives: a.measurable(s.Objectives), Events: []Event{},
	}}
	for _, step := range s.Steps {
		if at := step.Attack; at != nil {
			p.record.Attacks = append(p.record.Attacks, attacked(at))
		}
	}
	p.record.Routers = a.tried(p.record.Attacks)
	if err := p.prepare(ctx); err == nil {
		err = p.run(ctx, standard)
		p.fail(err)
	} else {
		p.fail(err)
	}
	if ctx.Err() != nil {
		err := context.Cause(ctx)
		if a.deployed {
			// A deployed lab outlives the drill, so its faults must be repaired even after
			// cancellation.
			whole, cancel := context.WithTimeout(context.WithoutCancel(ctx), callWithin)
			defer cancel()
			err = errors.Join(err, p.mend(whole))
		}
		return nil, err
	}
	p.finish()
	return p.record, interrupted(ctx, errors.Join(p.mend(ctx), a.reset(ctx), p.endAttacks(ctx), p.transit.close(ctx)))
}

func attacked(s *AttackStep) Attacked {
	out := Attacked{
		Name: s.Flow.Class, Vector: string(s.Flow.Vector), Unanswered: s.Unanswered,
		From: Offset(s.Flow.Start), Until: Offset(s.Flow.Start + s.Flow.Duration),
	}
	for _, d := range s.Flow.Destinations {
		out.Targets = append(out.Targets, d.String())
	}
	return out
}

// recordError stores err, if it is not nil, for Record.Broken.
func (p *play) fail(err error) {
	if err == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failed = append(p.failed, err)
}

// recordEvent appends e to the record and passes it to the OnEvent callback.
func (p *play) happen(e Event) {
	p.mu.Lock()
	p.record.Events = append(p.record.Events, e)
	p.mu.Unlock()
	if p.arena.cfg.Tell != nil {
		p.arena.cfg.Tell(e)
	}
}

// waitStarted waits until the run has started. It returns false if ctx is done and the run has not
// started.
func (p *play) running(ctx context.Context) bool {
	select {
	case <-p.started:
		return true
	case <-ctx.Done():
	}
	select {
	case <-p.started:
		return true
	default:
		return false
	}
}

// elapsed returns the time since the start of the run.
func (p *play) now() Offset { return Offset(time.Since(p.began)) }

// prepare shapes the scenario's line and applies its documents. If the scenario limits a transit
// link, prepare also sets up that link and waits for the BGP sessions.
func (p *play) prepare(ctx context.Context) error {
	if err := p.shapeLine(ctx); err != nil {
		return err
	}
	if len(p.scenario.Documents) == 0 {
		return nil
	}
	_, err := p.arena.admin.Apply(ctx, &pb.ApplyRequest{
		RequestId: newID(), Reason: "for the drill " + p.scenario.Name, Documents: p.scenario.Documents, BreakGlass: true,
	})
	if err != nil {
		return fmt.Errorf("cannot apply the documents of the scenario: %w", err)
	}
	limited := p.scenario.Transit
	if limited == nil {
		return nil
	}
	p.record.Transit = &Load{Limit: float64(limited.Limit) * 8, Rates: make([]float64, int(p.record.Lasted/LoadBucket))}
	if p.transit, err = p.arena.openTransit(ctx, limited, p.noted); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, wholeWithin, fmt.Errorf("the provider cannot be asked after %s", wholeWithin))
	defer cancel()
	return errors.Join(p.arena.until(ctx, p.transit.ready), p.arena.until(ctx, p.arena.whole))
}

// recordEventNow records e with the current time. It drops the event if the run has not started or
// has already ended.
func (p *play) noted(e Event) {
	select {
	case <-p.started:
		if e.At = p.now(); e.At < p.record.Lasted {
			p.happen(e)
		}
	default:
	}
}

// run starts the traffic, the detector and the watchers, and executes the scenario's steps. It
// returns when the scenario's duration has elapsed and all of them have stopped.
func (p *play) run(ctx context.Context, standard []Flowing) error {
	a, s := p.arena, p.scenario
	var err error
	if p.reporter, err = a.connect("detector"); err != nil {
		return err
	}
	defer p.reporter.Close() //nolint:errcheck // nothing is on its way
	ending, stop := context.WithCancel(ctx)
	defer stop()
	p.counts = a.newCounts(s, standard)
	senders := senders(s, standard)
	receivers := a.receivers(senders)
	running, halt := context.WithCancel(ctx)
	var listening, sending []*process
	defer func() { // Stop the processes on early returns too.
		stop()
		halt()
		_ = drain(append(append(sending, listening...), p.detector))
	}()
	if listening, err = p.start(ending, "receive", receivers); err != nil {
		return err
	}
	if p.detector, err = p.detect(ending); err != nil {
		return err
	}
	if sending, err = p.start(running, "send", senders); err != nil {
		return err
	}
	if err := begin(ctx, append(listening, p.detector)); err != nil {
		return err
	}
	if err := sleep.For(ctx, settle); err != nil {
		return err
	}
	p.began = time.Now()
	p.record.Began = p.began
	close(p.started)
	p.counts.begin(p.began)
	if err := begin(ctx, sending); err != nil {
		return err
	}
	var watchers, steps sync.WaitGroup
	watchers.Go(func() { p.watchMitigations(ending) })
	watchers.Go(func() { p.watchStatus(ending) })
	watchers.Go(func() { p.watchRouters(ending) })
	watchers.Go(func() { p.watchTraffic(ending) })
	watchers.Go(func() { p.watchTransit(ending) })
	watchers.Go(func() { p.reportLoad(ending) })
	watchers.Go(func() { p.exportFlows(ending) })
	for _, step := range s.Steps {
		steps.Go(func() { p.fail(p.step(ctx, step)) })
	}
	err = sleep.For(ctx, time.Until(p.began.Add(s.Lasts)))
	steps.Wait()
	err = errors.Join(err, drain(sending))
	stop()
	watchers.Wait()
	err = errors.Join(err, drain(listening))
	// A shutdown error of the detector is ignored, because packets that it missed already show in
	// its signals.
	lost := drain([]*process{p.detector})
	if _, late := errors.AsType[lastWords](lost); !late && !p.killedDetector() {
		err = errors.Join(err, lost)
	}
	return err
}

// hasDetectorFault reports whether the scenario injects a fault that involves the detector node.
func (p *play) killedDetector() bool {
	return slices.ContainsFunc(p.scenario.Steps, func(s Step) bool { return s.Fault != nil && slices.Contains(s.Fault.Nodes, DetectorNode) })
}

// socketSetupDelay is the time that the receivers and the detector get to open their sockets before
// traffic starts.
const settle = 500 * time.Millisecond

// startTrafficProcesses starts `tidegate lab traffic` on each node in specs. The processes wait
// until releaseProcesses is called.
func (p *play) start(ctx context.Context, what string, specs map[string]*traffic.Spec) ([]*process, error) {
	var out []*process
	for _, node := range slices.Sorted(maps.Keys(specs)) {
		one, err := p.arena.traffic(ctx, node, what, specs[node], p.counts)
		if err != nil {
			return out, err
		}
		out = append(out, one)
	}
	return out, nil
}

// releaseProcesses waits until all processes have read their input, and then lets them start their
// work at the same time. It skips nil entries.
func begin(ctx context.Context, all []*process) error {
	var errs []error
	for _, one := range all {
		if one != nil {
			errs = append(errs, one.ready(ctx))
		}
	}
	for _, one := range all {
		if one != nil {
			errs = append(errs, one.begin())
		}
	}
	return errors.Join(errs...)
}

// waitForProcesses waits until the processes have exited and joins their errors. It skips nil
// entries. A repeated call returns nil.
func drain(all []*process) error {
	var errs []error
	for _, one := range all {
		if one != nil {
			err := <-one.ended
			one.ended <- nil
			_ = one.begin() // This only releases the pipe, because the process has exited.
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// runStep waits until the step is due and executes it. Attack steps need no action here, because
// the senders' specifications include them.
func (p *play) step(ctx context.Context, s Step) error {
	if err := sleep.For(ctx, time.Until(p.began.Add(s.At))); err != nil {
		return err
	}
	switch {
	case s.Signal != nil:
		return p.signal(ctx, s.Signal)
	case s.Fault != nil:
		return p.fault(ctx, s.Fault)
	case s.Apply != nil:
		_, err := p.arena.admin.Apply(ctx, &pb.ApplyRequest{RequestId: newID(), Reason: s.Apply.Why, Documents: s.Apply.Documents, BreakGlass: true})
		if err != nil {
			return fmt.Errorf("cannot change the inventory: %w", err)
		}
		var refs []string
		for _, d := range s.Apply.Documents {
			refs = append(refs, nameOf(d))
		}
		p.happen(Event{At: p.now(), Kind: Acted, Who: "the drill", Text: fmt.Sprintf("changes %s: %s", strings.Join(refs, ", "), s.Apply.Why)})
	case s.Call != nil:
		return p.call(ctx, s.Call)
	}
	return nil
}

func nameOf(d *pb.Document) string {
	switch {
	case d.GetCustomer() != nil:
		return "customer " + d.GetCustomer().GetId()
	case d.GetPolicy() != nil:
		return "policy " + d.GetPolicy().GetName()
	case d.GetProtectedBlock() != nil:
		return "protected block " + d.GetProtectedBlock().GetName()
	default:
		return "the inventory"
	}
}

// runSignalStep sends the step's signal to the cluster as a detector, and records the verdict.
func (p *play) signal(ctx context.Context, s *SignalStep) error {
	sig := proto.CloneOf(s.Signal)
	sig.AttackId, sig.Seq = newID(), 1
	at := p.now()
	r, err := p.reporter.Report(ctx, &pb.ReportRequest{Signals: []*pb.Signal{sig}})
	if err != nil || len(r.GetVerdicts()) != 1 {
		return fmt.Errorf("cannot report signal %s: %w", s.Name, err)
	}
	p.mu.Lock()
	p.ends = append(p.ends, &pb.Signal{AttackId: sig.GetAttackId(), Seq: sig.GetSeq() + 1, Kind: pb.SignalKind_SIGNAL_KIND_END})
	p.mu.Unlock()
	v := r.GetVerdicts()[0]
	p.happen(Event{
		At: at, Kind: Signalled, Who: "the drill, as a detector", Name: s.Name, Targets: sig.GetTargets(), Code: v.GetCode(),
		Text: fmt.Sprintf("reports %s on %s: %s", sig.GetVector(), strings.Join(sig.GetTargets(), ", "), v.GetText()),
	})
	return nil
}

// endAttacks sends an end signal for each attack that the drill itself reported. Later scenarios
// would otherwise share the incidents and pages of those attacks.
func (p *play) endAttacks(ctx context.Context) error {
	if len(p.ends) == 0 {
		return nil
	}
	reporter, err := p.arena.connect("detector")
	if err != nil {
		return err
	}
	_, err = reporter.Report(ctx, &pb.ReportRequest{Signals: p.ends})
	return errors.Join(err, reporter.Close())
}

// runFaultStep injects a fault and repairs it after f.Lasts. If f.Lasts is 0, the scenario's
// cleanups repair it.
func (p *play) fault(ctx context.Context, f *FaultStep) error {
	b, err := p.inject(ctx, f)
	var once sync.Once
	var outcome error
	whole := func(ctx context.Context) error {
		once.Do(func() { outcome = b.mend(ctx) })
		return outcome
	}
	if b.mend != nil {
		p.mu.Lock()
		p.mends = append(p.mends, whole)
		p.mu.Unlock()
	}
	if err != nil {
		return fmt.Errorf("cannot break what the scenario says: %w", err)
	}
	p.happen(Event{At: p.now(), Kind: Broke, Who: "the drill", Text: b.did, Name: string(f.What) + " " + strings.Join(f.Nodes, " ")})
	if f.Lasts == 0 {
		return nil
	}
	if err := sleep.For(ctx, f.Lasts); err != nil {
		return err
	}
	if err := whole(ctx); err != nil {
		return fmt.Errorf("cannot mend what was broken: %w", err)
	}
	p.happen(Event{At: p.now(), Kind: Mended, Who: "the drill", Text: b.undone})
	return nil
}

// runCleanups repairs the remaining faults and undoes the scenario's changes to the lab's
// configuration.
func (p *play) mend(ctx context.Context) error {
	var errs []error
	for _, m := range p.mends {
		errs = append(errs, m(ctx))
	}
	return errors.Join(errs...)
}

// finishRecord adds the packet counts and errors to the record, and sorts and merges its events.
func (p *play) finish() {
	if p.counts != nil {
		p.record.Traffic = p.counts.whole()
	}
	slices.SortStableFunc(p.record.Events, func(a, b Event) int { return cmp.Compare(a.At, b.At) })
	p.record.Events = together(p.record.Events)
	if err := errors.Join(p.failed...); err != nil {
		p.record.Broken = err.Error()
	}
}

// mergeSimultaneousSignals merges consecutive signal events that have the same verdict and lie
// within one Bucket, because a carpet-bombing attack produces hundreds of them. An event with a
// name is not merged into its predecessor.
func together(events []Event) []Event {
	var out []Event
	var first string // the original text of the last event in out
	more := 0
	for _, e := range events {
		last := len(out) - 1
		followsSignal := last >= 0 && out[last].Kind == Signalled
		unnamedSignal := e.Kind == Signalled && e.Name == ""
		simultaneous := followsSignal && e.At-out[last].At < Bucket
		if unnamedSignal && simultaneous && e.Code == out[last].Code {
			more++
			out[last].Text = fmt.Sprintf("%s; and %d more in the same moment", first, more)
			out[last].Targets = append(out[last].Targets, e.Targets...)
			continue
		}
		first = e.Text
		more = 0
		out = append(out, e)
	}
	return out
}

// reportProgress calls the OnProgress callback every 200 ms until ctx is done.
func (p *play) watchTraffic(ctx context.Context) {
	if p.arena.cfg.Watch == nil {
		return
	}
	t := time.NewTicker(200 * time.Millisecond)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-t.C:
			p.arena.cfg.Watch(p.counts.live(now))
		}
	}
}
