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
	"github.com/tidegate/tidegate/internal/lib/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// newID returns a random ID for a request or an attack.
func newID() string { return "drill-" + rand.Text() }

// scenarioRun holds the state of one scenario while it runs.
type scenarioRun struct {
	testbed  *Testbed
	scenario *Scenario
	record   *Record
	counts   *packetCounter
	// began is the start time of the run. Goroutines that may run earlier must wait until the
	// channel started is closed before they read this field.
	began    time.Time
	started  chan struct{}  // closed when began is set
	reporter *client.Client // client with the detector role
	detector *process       // nil if the scenario has no detector
	transit  *transitLink   // nil if no transit link is limited

	// mu guards the fields below, record.Events and record.Covered.
	mu       sync.Mutex
	cleanups []func(context.Context) error
	// endSignals holds the signals that end the attacks which the drill itself has reported.
	endSignals []*pb.Signal
	calls      []*pendingCall
	rules      map[string]*expectedRules // keyed by mitigation ID
	errs       []error
}

// pendingCall is a call to the operators whose response the drill is watching for.
type pendingCall struct {
	*CallStep
	at time.Time
	// done is true once the expected action has happened. If no action is expected, it becomes true
	// when any action happens or the deadline passes.
	done bool
	// recordedActions holds the mitigation ID and action of each response that has been recorded.
	recordedActions []string
}

// RunScenario runs a scenario, returns its record and restores the lab to its previous state. It returns
// an error if the lab could not be restored or ctx is done. Failures within the scenario are stored
// in Record.Broken instead.
func (a *Testbed) RunScenario(ctx context.Context, s *Scenario) (*Record, error) {
	standard, err := standardTraffic()
	if err != nil {
		return nil, err
	}
	p := &scenarioRun{testbed: a, scenario: s, started: make(chan struct{}), rules: map[string]*expectedRules{}, record: &Record{
		Format: RecordFormat, Scenario: s.Name, Title: s.Title, Story: s.Story, Began: time.Now(), Lasted: Offset(s.Lasts), Program: a.cfg.Version,
		Where: a.description, Detector: s.Detector.description(), Objectives: a.measurableObjectives(s.Objectives), Events: []Event{},
	}}
	for _, step := range s.Steps {
		if at := step.Attack; at != nil {
			p.record.Attacks = append(p.record.Attacks, newAttackRecord(at))
		}
	}
	p.record.Routers = a.testedRouters(p.record.Attacks)
	if err := p.prepareLab(ctx); err == nil {
		err = p.run(ctx, standard)
		p.recordError(err)
	} else {
		p.recordError(err)
	}
	if ctx.Err() != nil {
		err := context.Cause(ctx)
		if a.deployed {
			// A deployed lab outlives the drill, so its faults must be repaired even after
			// cancellation.
			cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), rpcTimeout)
			defer cancel()
			err = errors.Join(err, p.runCleanups(cleanupCtx))
		}
		return nil, err
	}
	p.finishRecord()
	return p.record, preferContextCause(ctx, errors.Join(p.runCleanups(ctx), a.resetLab(ctx), p.endAttacks(ctx), p.transit.close(ctx)))
}

func newAttackRecord(s *AttackStep) AttackRecord {
	out := AttackRecord{
		Name: s.Flow.Class, Vector: string(s.Flow.Vector), Unanswered: s.Unanswered,
		From: Offset(s.Flow.Start), Until: Offset(s.Flow.Start + s.Flow.Duration),
	}
	for _, d := range s.Flow.Destinations {
		out.Targets = append(out.Targets, d.String())
	}
	return out
}

// recordError stores err, if it is not nil, for Record.Broken.
func (p *scenarioRun) recordError(err error) {
	if err == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.errs = append(p.errs, err)
}

// recordEvent appends e to the record and passes it to the OnEvent callback.
func (p *scenarioRun) recordEvent(e Event) {
	p.mu.Lock()
	p.record.Events = append(p.record.Events, e)
	p.mu.Unlock()
	if p.testbed.cfg.OnEvent != nil {
		p.testbed.cfg.OnEvent(e)
	}
}

// waitStarted waits until the run has started. It returns false if ctx is done and the run has not
// started.
func (p *scenarioRun) waitStarted(ctx context.Context) bool {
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
func (p *scenarioRun) elapsed() Offset { return Offset(time.Since(p.began)) }

// prepareLab shapes the scenario's line and applies its documents. If the scenario limits a transit
// link, prepare also sets up that link and waits for the BGP sessions.
func (p *scenarioRun) prepareLab(ctx context.Context) error {
	if err := p.shapeLine(ctx); err != nil {
		return err
	}
	if p.scenario.samplesTransit() && !p.scenario.probesLine() { // Probes enable the flow store too.
		if err := p.restartWithFlowStore(ctx, ""); err != nil {
			return err
		}
	}
	if len(p.scenario.Documents) == 0 {
		return nil
	}
	_, err := p.testbed.admin.Inventory.Apply(ctx, &pb.ApplyRequest{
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
	p.record.Links = p.scenario.links(p.testbed.baseInventory)
	if p.transit, err = p.testbed.openTransit(ctx, limited, p.recordEventNow); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, readyTimeout, fmt.Errorf("the BGP sessions with the provider are not ready after %s", readyTimeout))
	defer cancel()
	return errors.Join(p.testbed.retry(ctx, p.transit.checkReady), p.testbed.retry(ctx, p.testbed.checkHealthy))
}

// recordEventNow records e with the current time. It drops the event if the run has not started or
// has already ended.
func (p *scenarioRun) recordEventNow(e Event) {
	select {
	case <-p.started:
		e.At = p.elapsed()
		if e.At < p.record.Lasted {
			p.recordEvent(e)
		}
	default:
	}
}

// run starts the traffic, the detector and the watchers, and executes the scenario's steps. It
// returns when the scenario's duration has elapsed and all of them have stopped.
func (p *scenarioRun) run(ctx context.Context, standard []TrafficSource) error {
	a, s := p.testbed, p.scenario
	var err error
	if p.reporter, err = a.newClient("detector"); err != nil {
		return err
	}
	defer p.reporter.Close() //nolint:errcheck // no request is in flight
	ending, stop := context.WithCancel(ctx)
	defer stop()
	p.counts = a.newPacketCounter(s, standard)
	senders := senderSpecs(s, standard)
	receivers := a.receiverSpecs(senders)
	running, halt := context.WithCancel(ctx)
	var listening, sending []*process
	defer func() { // Stop the processes on early returns too.
		stop()
		halt()
		_ = waitForProcesses(append(append(sending, listening...), p.detector))
	}()
	if listening, err = p.startTrafficProcesses(ending, "receive", receivers); err != nil {
		return err
	}
	if p.detector, err = p.startDetector(ending); err != nil {
		return err
	}
	if sending, err = p.startTrafficProcesses(running, "send", senders); err != nil {
		return err
	}
	if err := startProcessesTogether(ctx, append(listening, p.detector)); err != nil {
		return err
	}
	if err := sleep.For(ctx, socketSetupDelay); err != nil {
		return err
	}
	p.began = time.Now()
	p.record.Began = p.began
	close(p.started)
	p.counts.setStart(p.began)
	if err := startProcessesTogether(ctx, sending); err != nil {
		return err
	}
	var watchers, steps sync.WaitGroup
	watchers.Go(func() { p.watchMitigations(ending) })
	watchers.Go(func() { p.watchStatus(ending) })
	watchers.Go(func() { p.watchRouters(ending) })
	watchers.Go(func() { p.reportProgress(ending) })
	watchers.Go(func() { p.watchTransit(ending) })
	watchers.Go(func() { p.reportTransitLoad(ending) })
	watchers.Go(func() { p.watchCircuitIncidents(ending) })
	watchers.Go(func() { p.exportFlows(ending) })
	for _, step := range s.Steps {
		steps.Go(func() { p.recordError(p.runStep(ctx, step)) })
	}
	err = sleep.For(ctx, time.Until(p.began.Add(s.Lasts)))
	steps.Wait()
	err = errors.Join(err, waitForProcesses(sending))
	stop()
	watchers.Wait()
	err = errors.Join(err, waitForProcesses(listening))
	// A shutdownError of the detector is ignored. It means that the detector missed packets, and
	// the effect of that is already visible in its signals.
	lost := waitForProcesses([]*process{p.detector})
	if _, late := errors.AsType[shutdownError](lost); !late && !p.hasDetectorFault() {
		err = errors.Join(err, lost)
	}
	return err
}

// hasDetectorFault reports whether the scenario injects a fault that involves the detector node.
func (p *scenarioRun) hasDetectorFault() bool {
	return slices.ContainsFunc(p.scenario.Steps, func(s Step) bool { return s.Fault != nil && slices.Contains(s.Fault.Nodes, DetectorNode) })
}

// socketSetupDelay is the time that the receivers and the detector get to open their sockets before
// traffic starts.
const socketSetupDelay = 500 * time.Millisecond

// startTrafficProcesses starts `tidegate lab traffic` on each node in specs. The processes wait
// until startProcessesTogether is called.
func (p *scenarioRun) startTrafficProcesses(ctx context.Context, subcommand string, specs map[string]*traffic.Spec) ([]*process, error) {
	var out []*process
	for _, node := range slices.Sorted(maps.Keys(specs)) {
		one, err := p.testbed.startTrafficProcess(ctx, node, subcommand, specs[node], p.counts)
		if err != nil {
			return out, err
		}
		out = append(out, one)
	}
	return out, nil
}

// startProcessesTogether waits until all processes have read their input, and then lets them start their
// work at the same time. It skips nil entries.
func startProcessesTogether(ctx context.Context, all []*process) error {
	var errs []error
	for _, one := range all {
		if one != nil {
			errs = append(errs, one.waitInputRead(ctx))
		}
	}
	for _, one := range all {
		if one != nil {
			errs = append(errs, one.closeInput())
		}
	}
	return errors.Join(errs...)
}

// waitForProcesses waits until the processes have exited and joins their errors. It skips nil
// entries. A repeated call returns nil.
func waitForProcesses(all []*process) error {
	var errs []error
	for _, one := range all {
		if one != nil {
			err := <-one.ended
			one.ended <- nil
			_ = one.closeInput() // This only releases the pipe, because the process has exited.
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// runStep waits until the step is due and executes it. Attack steps need no action here, because
// the senders' specifications include them.
func (p *scenarioRun) runStep(ctx context.Context, s Step) error {
	if err := sleep.For(ctx, time.Until(p.began.Add(s.At))); err != nil {
		return err
	}
	switch {
	case s.Signal != nil:
		return p.runSignalStep(ctx, s.Signal)
	case s.Fault != nil:
		return p.runFaultStep(ctx, s.Fault)
	case s.Apply != nil:
		_, err := p.testbed.admin.Inventory.Apply(ctx, &pb.ApplyRequest{RequestId: newID(), Reason: s.Apply.Why, Documents: s.Apply.Documents, BreakGlass: true})
		if err != nil {
			return fmt.Errorf("cannot change the inventory: %w", err)
		}
		var refs []string
		for _, d := range s.Apply.Documents {
			refs = append(refs, describeDocument(d))
		}
		p.recordEvent(Event{At: p.elapsed(), Kind: Acted, Who: "the drill", Text: fmt.Sprintf("changes %s: %s", strings.Join(refs, ", "), s.Apply.Why)})
	case s.Call != nil:
		return p.runCallStep(ctx, s.Call)
	case s.Request != nil:
		return p.runRequestStep(ctx, s.Request)
	}
	return nil
}

func describeDocument(d *pb.Document) string {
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
func (p *scenarioRun) runSignalStep(ctx context.Context, s *SignalStep) error {
	sig := proto.CloneOf(s.Signal)
	sig.AttackId, sig.Seq = newID(), 1
	at := p.elapsed()
	r, err := p.reporter.Signals.Report(ctx, &pb.ReportRequest{Signals: []*pb.Signal{sig}})
	if err != nil {
		return fmt.Errorf("cannot report signal %s: %w", s.Name, err)
	}
	if n := len(r.GetVerdicts()); n != 1 {
		return fmt.Errorf("signal %s got %d verdicts instead of one", s.Name, n)
	}
	p.mu.Lock()
	p.endSignals = append(p.endSignals, &pb.Signal{AttackId: sig.GetAttackId(), Seq: sig.GetSeq() + 1, Kind: pb.SignalKind_SIGNAL_KIND_END})
	p.mu.Unlock()
	v := r.GetVerdicts()[0]
	p.recordEvent(Event{
		At: at, Kind: Signalled, Who: "the drill, as a detector", Name: s.Name, Targets: sig.GetTargets(), Code: v.GetCode(),
		Text: fmt.Sprintf("reports %s on %s: %s", sig.GetVector(), strings.Join(sig.GetTargets(), ", "), v.GetText()),
	})
	return nil
}

// endAttacks sends an end signal for each attack that the drill itself or the built-in detector has
// reported. Later scenarios would otherwise share the incidents and pages of those attacks, and
// their rules would stay withdrawn.
func (p *scenarioRun) endAttacks(ctx context.Context) error {
	if p.scenario.Detector == Flows {
		list, err := p.testbed.admin.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{})
		if err != nil {
			return fmt.Errorf("cannot list the detector's attacks: %w", err)
		}
		for _, attack := range list.GetAttacks() {
			for _, id := range attack.GetAttackIds() {
				p.endSignals = append(p.endSignals, &pb.Signal{AttackId: id, Kind: pb.SignalKind_SIGNAL_KIND_END})
			}
		}
	}
	if len(p.endSignals) == 0 {
		return nil
	}
	reporter, err := p.testbed.newClient("detector")
	if err != nil {
		return err
	}
	_, err = reporter.Signals.Report(ctx, &pb.ReportRequest{Signals: p.endSignals})
	return errors.Join(err, reporter.Close())
}

// runFaultStep injects a fault and repairs it after f.Lasts. If f.Lasts is 0, the scenario's
// cleanups repair it.
func (p *scenarioRun) runFaultStep(ctx context.Context, f *FaultStep) error {
	b, err := p.injectFault(ctx, f)
	var once sync.Once
	var outcome error
	repairOnce := func(ctx context.Context) error {
		once.Do(func() { outcome = b.repair(ctx) })
		return outcome
	}
	if b.repair != nil {
		p.mu.Lock()
		p.cleanups = append(p.cleanups, repairOnce)
		p.mu.Unlock()
	}
	if err != nil {
		return fmt.Errorf("cannot inject the scenario's fault: %w", err)
	}
	p.recordEvent(Event{At: p.elapsed(), Kind: FaultInjected, Who: "the drill", Text: b.injectText, Name: string(f.What) + " " + strings.Join(f.Nodes, " ")})
	if f.Lasts == 0 {
		return nil
	}
	if err := sleep.For(ctx, f.Lasts); err != nil {
		return err
	}
	if err := repairOnce(ctx); err != nil {
		return fmt.Errorf("cannot repair the injected fault: %w", err)
	}
	p.recordEvent(Event{At: p.elapsed(), Kind: FaultRepaired, Who: "the drill", Text: b.repairText})
	return nil
}

// runCleanups repairs the remaining faults and undoes the scenario's changes to the lab's
// configuration.
func (p *scenarioRun) runCleanups(ctx context.Context) error {
	var errs []error
	for _, m := range p.cleanups {
		errs = append(errs, m(ctx))
	}
	return errors.Join(errs...)
}

// finishRecord adds the packet counts and errors to the record, and sorts and merges its events.
func (p *scenarioRun) finishRecord() {
	if p.counts != nil {
		p.record.Traffic = p.counts.finalSeries()
	}
	slices.SortStableFunc(p.record.Events, func(a, b Event) int { return cmp.Compare(a.At, b.At) })
	p.record.Events = mergeSimultaneousSignals(p.record.Events)
	if err := errors.Join(p.errs...); err != nil {
		p.record.Broken = err.Error()
	}
}

// mergeSimultaneousSignals merges consecutive signal events that have the same verdict and lie
// within one Bucket, because a carpet-bombing attack produces hundreds of them. An event with a
// name is not merged into its predecessor.
func mergeSimultaneousSignals(events []Event) []Event {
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
			out[last].Text = fmt.Sprintf("%s; and %d more at the same time", first, more)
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
func (p *scenarioRun) reportProgress(ctx context.Context) {
	if p.testbed.cfg.OnProgress == nil {
		return
	}
	t := time.NewTicker(200 * time.Millisecond)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-t.C:
			p.testbed.cfg.OnProgress(p.counts.progress(now))
		}
	}
}
