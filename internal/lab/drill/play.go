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

// newID is a request id.
func newID() string { return "drill-" + rand.Text() }

// play is one scenario being played.
type play struct {
	arena    *Testbed
	scenario *Scenario
	record   *Record
	counts   *counts
	began    time.Time      // read it behind started, if you may be earlier
	started  chan struct{}  // closed when began is known
	reporter *client.Client // in the name of a detector
	detector *process       // nil: there is none
	transit  *transit       // nil: no link is limited

	mu     sync.Mutex // guards what follows and record.Events
	mends  []func(context.Context) error
	ends   []*pb.Signal // of the attacks that the drill has reported
	calls  []*calling
	rules  map[string]*wanted // by mitigation
	failed []error
}

// calling is a call that awaits somebody's action.
type calling struct {
	*CallStep
	at    time.Time
	done  bool     // what is expected, or what is wrong if nothing is
	deeds []string // that were told
}

// Play plays a scenario and records it. Afterwards the lab is as it was before; an error says that it could not be made
// so, or that ctx has ended. What went wrong inside of the scenario stands in the record.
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
		if a.deployed { // that lab stays: what the scenario broke is mended all the same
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

// fail keeps what went wrong.
func (p *play) fail(err error) {
	if err == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failed = append(p.failed, err)
}

// happen records an event and tells of it.
func (p *play) happen(e Event) {
	p.mu.Lock()
	p.record.Events = append(p.record.Events, e)
	p.mu.Unlock()
	if p.arena.cfg.Tell != nil {
		p.arena.cfg.Tell(e)
	}
}

// running waits for the begin of the run. It returns false if there was none before ctx ended.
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

// now is the time of the run.
func (p *play) now() Offset { return Offset(time.Since(p.began)) }

// prepare applies the documents of the scenario. If it limits a link, it waits for the sessions that they ask for.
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

// noted tells of something that happens now, if that is within the run.
func (p *play) noted(e Event) {
	select {
	case <-p.started:
		if e.At = p.now(); e.At < p.record.Lasted {
			p.happen(e)
		}
	default:
	}
}

// run lets everything happen. It returns when the time of the scenario is over and everybody has stopped.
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
	defer func() { // for whoever returns early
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
	// What the detector did not see shows in its reports.
	lost := drain([]*process{p.detector})
	if _, late := errors.AsType[lastWords](lost); !late && !p.killedDetector() {
		err = errors.Join(err, lost)
	}
	return err
}

// killedDetector reports whether the scenario itself ends the detector.
func (p *play) killedDetector() bool {
	return slices.ContainsFunc(p.scenario.Steps, func(s Step) bool { return s.Fault != nil && slices.Contains(s.Fault.Nodes, DetectorNode) })
}

// settle is how long receivers and the detector have to open their sockets.
const settle = 500 * time.Millisecond

// start starts `tidegate lab traffic` on each node; they wait for begin.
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

// begin lets processes begin at the same moment, once all of them are ready.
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

// drain waits until processes have ended. It may be called again.
func drain(all []*process) error {
	var errs []error
	for _, one := range all {
		if one != nil {
			err := <-one.ended
			one.ended <- nil
			_ = one.begin() // nobody reads any more
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// step does one thing of the timeline at its time. Attacks are in the files of the senders.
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

// signal reports in the name of a detector.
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

// endAttacks ends the drill's own reports. Later scenarios would otherwise share their incidents and pages.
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

// fault breaks something and mends it in time.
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

// mend takes back every fault that is left.
func (p *play) mend(ctx context.Context) error {
	var errs []error
	for _, m := range p.mends {
		errs = append(errs, m(ctx))
	}
	return errors.Join(errs...)
}

// finish completes the record.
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

// together makes one event of signals that came in the same moment with the same verdict: a carpet has hundreds.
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

// watchTraffic tells how it goes.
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
