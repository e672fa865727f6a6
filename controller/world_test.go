package controller

import (
	"bytes"
	"container/heap"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

// world is a deterministic simulation of a network under attack, in virtual time. It has an
// inventory, attacks, detectors, operators, and three replicas whose leader runs the real decider
// code. It has no concurrency and one random source, so a seed determines the whole run. Raft and
// BGP are left out: the simulation decides when an entry is committed.
//
// After every step, the checks in world_check_test.go compare the announced routes with two
// independent models: model holds the documents, and oracle tracks the requests and verdicts.
type world struct {
	r       *rand.Rand
	now     time.Duration // time since the start, which is every replica's elapsed clock
	steps   int
	pending eventQueue
	order   int // sequence number that orders simultaneous events

	packer   *codec.Packer
	replicas []*replica
	leader   *replica  // nil if there is no leader
	ledFrom  time.Time // log time at which the leader was elected
	shadow   *replica  // decides the same input on its own State, and must agree
	wakeAt   time.Duration
	term     uint64
	drifted  time.Duration // how far the log time is behind real time, or negative if ahead

	inFlight []inFlightSignal // signals on their way to the leader
	orders   []*queuedWrite
	requests int // counter for request IDs
	last     *decide.StartRequest

	model     *inventoryModel
	loads     *linkLoads
	scrubbers []*appliance
	detectors []*detector
	attacks   []*realAttack
	oracle    *oracle
	checks    *checks
	fault     faults

	trace []string
	facts []string // see world_story_test.go
	count map[string]int
	hours time.Duration // total duration of all attacks
}

// worldLength is the duration of a simulation.
const worldLength = 12 * time.Hour

// The checks allow work that is due to happen one leader tick late. worldTick replaces the one
// second that a real leader waits between two renewal scans.
const (
	worldTick  = 10 * time.Second
	worldSlack = worldTick + 2*time.Second
	// worldAway is the longest period without a leader.
	worldAway = 10 * time.Minute
	// worldLease is how long a node keeps announcing without contact with a leader.
	worldLease = 30 * time.Minute
)

func worldEpoch() time.Time { return time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC) }

// replica is one simulated node: its FSM, its decider, and the last Set that its speaker received.
type replica struct {
	w         *world
	name      string
	fsm       *fsm
	tracker   *syncTracker
	rec       *reconciler
	decider   *decider
	session   *leaderSession // nil unless it leads or shadows
	skew      time.Duration  // offset of its wall clock
	behind    []raft.Log     // entries that it has not applied yet
	paused    bool           // whether it queues entries instead of applying them
	announced wanted.Set
	// restarted is true if the node has restarted, and so knows deadlines only from the log. The
	// field drifted is the most by which the log time has been behind real time since then.
	restarted bool
	drifted   time.Duration
}

// faults describes the faults that a test injects into a simulation, to check that an invariant
// detects them. The zero value injects none.
type faults struct {
	// entry alters a log entry before the commit, and reports whether it changed anything.
	entry  func(*codec.Envelope) bool
	one    func(*codec.Envelope) bool // like entry, but only for the shadow replica
	set    func(*wanted.Set)          // alters the desired set that the checks see
	wire   func(*replica)             // alters the routes that a node announces
	signal func(*attack.Signal)       // alters a signal before the leader receives it
	load   func(*record.LinkLoad)
	probe  func(*scrubberReport)
	only   string // if set, violations of other invariants are ignored
	// The field latest injects no fault. It enables the highest cluster level, source prefixes in
	// operator requests, redirect steps and upstream blackholes. The simulations with golden
	// stories predate these features and run without it.
	latest bool
	// The field scrubbers injects no fault. It adds scrubbers to the simulation; see addScrubbers.
	scrubbers bool
	// The field proposals injects no fault. It adds proposals to signals; see addProposals.
	proposals bool
}

// isFatal reports whether err stops the simulation.
func (f *faults) isFatal(err error) bool { return err != nil && (f.only == "" || breaks(err, f.only)) }

// inFlightSignal is a signal that has been sent and has no verdict yet.
type inFlightSignal struct {
	from        *detector
	sig         attack.Signal
	leaderChunk *signalChunk
	shadowChunk *signalChunk
}

// worldEvent is a scheduled event.
type worldEvent struct {
	at    time.Duration
	order int
	do    func()
}

type eventQueue []worldEvent

func (a eventQueue) Len() int { return len(a) }
func (a eventQueue) Less(i, j int) bool {
	return a[i].at < a[j].at || a[i].at == a[j].at && a[i].order < a[j].order
}
func (a eventQueue) Swap(i, j int) { a[i], a[j] = a[j], a[i] }
func (a *eventQueue) Push(e any)   { *a = append(*a, e.(worldEvent)) }
func (a *eventQueue) Pop() any {
	old := *a
	e := old[len(old)-1]
	*a = old[:len(old)-1]
	return e
}

// brokenError is the violation of a named invariant.
type brokenError struct {
	invariant string
	text      string
}

func (e *brokenError) Error() string { return e.invariant + ": " + e.text }

// breaks reports whether err contains a violation of the named invariant.
func breaks(err error, invariant string) bool {
	if joined, ok := err.(interface{ Unwrap() []error }); ok { // errors.As stops at the first of them
		return slices.ContainsFunc(joined.Unwrap(), func(e error) bool { return breaks(e, invariant) })
	}
	var b *brokenError
	return errors.As(err, &b) && b.invariant == invariant
}

// broken returns an error for a violation of the named invariant.
func broken(invariant, format string, args ...any) error {
	return &brokenError{invariant, fmt.Sprintf(format, args...)}
}

// newWorld returns a simulation with a leader and a random inventory. All random choices come from
// src.
func newWorld(src rand.Source, fault faults) (*world, error) {
	p, err := codec.NewPacker()
	if err != nil {
		return nil, err
	}
	w := &world{fault: fault, r: rand.New(src), packer: p, count: map[string]int{}, model: newInventoryModel(), oracle: newOracle()}
	w.checks = newChecks(w)
	for i := range 3 {
		w.replicas = append(w.replicas, w.newReplica(fmt.Sprint("n", i+1)))
	}
	w.elect(w.replicas[0])
	if err := w.settle(); err != nil {
		return w, err
	}
	if fault.latest {
		w.submitAndWait(&decide.FinalizeRequest{Level: policy.LevelMax})
	}
	w.populate()
	return w, nil
}

func (w *world) newReplica(name string) *replica {
	log := slog.New(slog.DiscardHandler)
	p := &replica{w: w, name: name, skew: time.Duration(w.r.IntN(240)-120) * time.Second}
	elapsed := func() wanted.Instant { return wanted.Instant(w.now) }
	p.tracker = &syncTracker{elapsed: elapsed, lease: worldLease, isLatestCommit: func(uint64, record.Index) bool { return !p.paused }}
	p.tracker.wall = func() time.Time { return worldEpoch().Add(w.now + p.skew) }
	p.fsm = newFSM(log, w.packer, p.tracker.onApplied)
	p.rec = &reconciler{log: log, fsm: p.fsm, tracker: p.tracker, elapsed: elapsed, deadlines: map[record.MitigationID]mitigationDeadline{}}
	p.decider = &decider{
		log: log, fsm: p.fsm, tracker: p.tracker, queue: newQueue(0), packer: w.packer, elapsed: elapsed, leaseEvery: 10 * time.Minute, member: "node/leader",
	}
	return p
}

// restart replaces p with a new replica that restores its State from a snapshot, and so loses
// everything else that was in memory.
func (p *replica) restart() error {
	fresh := p.w.newReplica(p.name)
	var snap bytes.Buffer
	if err := codec.WriteSnapshot(&snap, p.state(), nil); err != nil {
		return err
	}
	if err := fresh.fsm.Restore(io.NopCloser(&snap)); err != nil {
		return err
	}
	fresh.behind, fresh.paused, fresh.restarted, fresh.drifted = p.behind, p.paused, true, p.w.drifted
	fresh.announced = p.announced // the speaker persists its Set in a file
	i := slices.Index(p.w.replicas, p)
	p.w.replicas[i] = fresh
	return nil
}

func (p *replica) state() *policy.State { return p.fsm.state.Load() }

// apply applies a committed entry, or queues it while the replica is paused.
func (p *replica) apply(l raft.Log) error {
	if p.paused {
		p.behind = append(p.behind, l)
		return nil
	}
	if res, ok := p.fsm.Apply(&l).(applyResult); !ok || res.err != nil || res.conflict {
		return broken("log is applied", "%s: entry %d: conflict %v, error %v", p.name, l.Index, res.conflict, res.err)
	}
	p.updateSpeaker()
	return nil
}

// updateSpeaker recomputes the announced Set, as the reconciler does when it wakes.
func (p *replica) updateSpeaker() {
	if last := p.tracker.lastSync(); last.caughtUp() {
		p.announced, _ = p.rec.desiredSet(p.state(), last)
		if p.w.fault.wire != nil {
			p.w.fault.wire(p)
		}
	}
}

// catchUp resumes a paused replica and applies its queued entries. The replica needs one more entry
// to know that the leader is alive, so catchUp makes the leader write a lease immediately, as a
// real leader would.
func (p *replica) catchUp() error {
	behind := p.behind
	p.behind = nil
	for _, l := range behind {
		if res, ok := p.fsm.Apply(&l).(applyResult); !ok || res.err != nil || res.conflict {
			return broken("log is applied", "%s: entry %d: conflict %v, error %v", p.name, l.Index, res.conflict, res.err)
		}
		p.updateSpeaker()
	}
	p.paused = false
	for _, o := range p.w.replicas {
		if o.session != nil {
			o.session.leaseAt = schedule.MinTime(o.session.leaseAt, o.session.entryTime())
		}
	}
	p.w.wakeAt = p.w.now
	return nil
}

// at schedules a function to run at the simulation time t.
func (w *world) at(t time.Duration, do func()) {
	w.order++
	heap.Push(&w.pending, worldEvent{max(t, w.now), w.order, do})
}

func (w *world) after(d time.Duration, do func()) { w.at(w.now+d, do) }

// wall returns the simulated real time.
func (w *world) wall() time.Time { return worldEpoch().Add(w.now) }

// logTime returns the current time on the log's clock.
func (w *world) logTime() time.Time {
	if w.leader != nil {
		return w.leader.session.entryTime()
	}
	return w.newest().At()
}

// newest returns the State after all committed entries.
func (w *world) newest() *policy.State {
	best := w.replicas[0]
	for _, p := range w.replicas {
		if p.state().Index() > best.state().Index() {
			best = p
		}
	}
	return best.state()
}

// note appends a line to the trace, which keeps at most 4,000 lines.
func (w *world) note(format string, args ...any) {
	if len(w.trace) >= 4000 {
		w.trace = slices.Delete(w.trace, 0, 2000)
	}
	w.trace = append(w.trace, fmt.Sprintf("%5d %9s  ", w.steps, w.now.Truncate(time.Millisecond))+fmt.Sprintf(format, args...))
}

// elect makes p the leader, and another replica that is not paused its shadow.
func (w *world) elect(p *replica) {
	w.term++
	w.leader, w.loads = p, newLinkLoads()
	for _, o := range w.replicas {
		o.decider.loads = w.loads
	}
	p.session = p.decider.newSession(w.term)
	w.oracle.newTerm(w)
	for _, o := range w.replicas {
		if o == p || o.paused {
			continue
		}
		w.shadow = o
		o.session = &leaderSession{decider: o.decider, anchor: p.session.anchor, start: p.session.start, cache: schedule.NewCache(), leaseAt: p.session.leaseAt}
		break
	}
	w.wakeAt, w.drifted, w.ledFrom = w.now, w.wall().Sub(w.logTime()), w.logTime()
	for _, o := range w.replicas {
		if o.restarted {
			o.drifted = max(o.drifted, w.drifted)
		}
	}
	w.note("%s leads, its time is %s behind", p.name, w.drifted.Truncate(time.Second))
}

// depose leaves the cluster without a leader.
func (w *world) depose() {
	for _, p := range w.replicas {
		p.session = nil
	}
	w.leader, w.shadow = nil, nil
}

// run runs the simulation to its end, or for the given number of steps if that is not 0.
func (w *world) run(steps int) error {
	for w.steps < steps || steps == 0 {
		next := worldLength
		if len(w.pending) > 0 {
			next = min(next, w.pending[0].at)
		}
		if w.leader != nil {
			next = min(next, max(w.wakeAt, w.now))
		}
		if next >= worldLength {
			return w.finish()
		}
		w.now = next
		w.steps++
		for len(w.pending) > 0 && w.pending[0].at <= w.now {
			e, _ := heap.Pop(&w.pending).(worldEvent)
			e.do()
		}
		if err := w.settle(); err != nil {
			return err
		}
	}
	return nil
}

// finish sums up the attack hours, counting each attack only until the end of the simulation, and
// runs the final checks.
func (w *world) finish() error {
	for _, a := range w.attacks {
		w.hours += max(0, min(a.to, worldLength)-a.from)
	}
	w.now = worldLength
	if err := w.checks.checkReplicasAgree(); err != nil || !w.fault.latest {
		return err
	}
	return w.checkLastNodeWithdraws()
}

// settle lets the leader decide all waiting work, and then runs the checks.
func (w *world) settle() error {
	before := w.newest().Index()
	for w.leader != nil {
		again, err := w.round()
		if err != nil {
			return err
		}
		if !again {
			break
		}
	}
	if w.leader != nil {
		w.wakeAt = w.now + max(min(w.leader.session.timeUntilNextWork(), time.Hour), time.Millisecond)
		if mem := w.leader.session.cache; len(mem.Reported)+len(mem.Detectors)+len(w.scrubbers) > 0 {
			// A real leader would scan every second.
			w.wakeAt = max(w.wakeAt, min(w.now+worldTick, w.dueAt()))
		}
	}
	return w.checks.step(w.newest().Index() != before)
}

// dueAt returns the simulation time of the leader's next deadline.
func (w *world) dueAt() time.Duration {
	t, ok := w.leader.state().NextDue()
	if !ok {
		return worldLength
	}
	return w.now + max(t.Sub(w.leader.session.entryTime()), time.Millisecond)
}

// round processes one batch like leaderSession.processBatch, but with a simulated commit. It
// reports whether work is left.
func (w *world) round() (again bool, err error) {
	lead, twin := w.leader.session, w.shadow
	w.deliver()
	w.probe()
	b, nw, nr := decideRound(lead)
	var tb *batch
	if twin != nil {
		tb, _, _ = decideRound(twin.session)
	}
	w.count["decisions"] += len(b.chunks) + len(b.writes)
	if len(b.items) > 0 {
		if err := w.commit(b, tb); err != nil {
			return false, err
		}
		if w.leader == nil { // the leader was lost during the commit
			return false, nil
		}
	}
	b.sendResponses(lead.fsm.state.Load())
	conclude(lead, nw, nr)
	if twin != nil {
		tb.sendResponses(twin.state())
		conclude(twin.session, nw, nr)
		if err := w.checks.checkSameVerdicts(b, tb); w.fault.isFatal(err) {
			return false, err
		}
	}
	if err := w.recordResponses(b); err != nil {
		return false, err
	}
	return len(lead.writes)+len(lead.chunks) > 0, nil
}

// decideRound mirrors the part of leaderSession.processBatch that builds the batch.
func decideRound(s *leaderSession) (b *batch, writes, reports int) {
	now, st := s.entryTime(), s.fsm.state.Load()
	b = newBatch(s.log, s.packer, st, now, s.cache)
	for _, cmd := range s.leaderCommands(st, now) {
		if err := b.addLeaderCommand(cmd); err != nil {
			break
		}
	}
	writes, reports = s.fillBatch(b)
	return b, writes, reports
}

// conclude mirrors the part of leaderSession.processBatch that follows the commit.
func conclude(s *leaderSession, writes, reports int) {
	if s.fsm.state.Load().LeaseAt().Equal(s.entryTime()) {
		s.leaseAt = s.entryTime().Add(s.leaseEvery)
	}
	s.writes, s.chunks = s.writes[writes:], s.chunks[reports:]
}

// deliver passes the signals and writes that have arrived to the leader, and copies of them to its
// shadow.
func (w *world) deliver() {
	for i := range w.inFlight {
		l := &w.inFlight[i]
		if l.leaderChunk != nil {
			continue
		}
		by := record.Principal("detector/" + l.sig.Source)
		one := func() *signalChunk {
			sig := l.sig
			if w.fault.signal != nil {
				w.fault.signal(&sig)
			}
			return &signalChunk{by: by, signals: []attack.Signal{sig}, verdicts: make([]record.Verdict, 1), done: make(chan struct{})}
		}
		l.leaderChunk = one()
		w.leader.session.chunks = append(w.leader.session.chunks, l.leaderChunk)
		if w.shadow != nil {
			l.shadowChunk = one()
			w.shadow.session.chunks = append(w.shadow.session.chunks, l.shadowChunk)
		}
	}
	for _, o := range w.orders {
		w.leader.session.writes = append(w.leader.session.writes, o)
		if w.shadow != nil {
			w.shadow.session.writes = append(w.shadow.session.writes, &queuedWrite{cmd: o.cmd, digest: o.digest, done: make(chan struct{})})
		}
	}
	w.orders = nil
}

// commit applies a batch on all replicas. Occasionally it simulates the loss of the leader just
// before or after the commit.
func (w *world) commit(b, tb *batch) error {
	data, err := w.packer.Pack(b.base.Index(), b.at, b.items)
	if err != nil {
		return broken("entries can be written", "%v", err)
	}
	if tb != nil {
		other, err := w.packer.Pack(tb.base.Index(), tb.at, tb.items)
		if err != nil || !bytes.Equal(data, other) {
			err = broken("same input, same decision", "the leader and its shadow built different entries from the same State and requests (error: %v)\n%s\n%s",
				err, w.describeEntry(data), w.describeEntry(other))
			if w.fault.isFatal(err) {
				return err
			}
		}
	}
	if data, err = w.injectFault(data, w.fault.entry); err != nil {
		return err
	}
	fate := w.r.IntN(400)
	if fate == 0 {
		w.note("the leader is lost, the entry with it")
		w.loseLeader()
		return nil
	}
	w.count["entries"]++
	l := raft.Log{Index: uint64(b.base.Index()) + 1 + uint64(w.r.IntN(2)), Term: w.term, Data: data}
	for _, p := range w.replicas {
		l := l
		if p == w.shadow {
			if l.Data, err = w.injectFault(data, w.fault.one); err != nil {
				return err
			}
		}
		if err := p.apply(l); err != nil {
			return err
		}
	}
	w.recordEntryFacts()
	if fate == 1 {
		w.note("the entry is committed and the leader lost before it could answer")
		unheard := slices.Clone(w.inFlight)
		if err := w.recordResponses(b); err != nil {
			// The verdicts are in effect although no caller received them.
			return err
		}
		w.inFlight = unheard
		w.loseLeader()
	}
	return nil
}

// injectFault lets fault alter an encoded entry. An item that is left without changes gets a lease
// instead.
func (w *world) injectFault(data []byte, fault func(*codec.Envelope) bool) ([]byte, error) {
	if fault == nil {
		return data, nil
	}
	env, err := w.packer.Unpack(data)
	if err != nil || !fault(&env) {
		return data, err
	}
	var items [][]byte
	for _, it := range env.Items {
		if len(it.Changes) == 0 {
			it.Changes = []policy.Change{&policy.PutLease{}}
		}
		b, err := codec.PackItem(it)
		if err != nil {
			return nil, err
		}
		items = append(items, b)
	}
	return w.packer.Pack(env.Base, env.At, items)
}

// describeEntry returns a readable summary of an encoded entry.
func (w *world) describeEntry(data []byte) string {
	env, err := w.packer.Unpack(data)
	if err != nil {
		return err.Error()
	}
	var out strings.Builder
	for _, it := range env.Items {
		fmt.Fprintf(&out, "  %s: %s:", it.By, it.Reason)
		for _, c := range it.Changes {
			switch c := c.(type) {
			case *policy.PutMitigation:
				fmt.Fprintf(&out, " put M%d", c.Mitigation.ID)
			case *policy.EndMitigation:
				fmt.Fprintf(&out, " end M%d", c.ID)
			default:
				fmt.Fprintf(&out, " %T", c)
			}
		}
		out.WriteByte('\n')
	}
	return out.String()
}

// loseLeader deposes the leader and schedules an election. Most of the signals in flight are sent
// again.
func (w *world) loseLeader() {
	for _, l := range w.inFlight {
		w.resend(l)
	}
	w.inFlight = nil
	away := time.Duration(w.r.Int64N(int64(worldAway)))
	if w.r.IntN(4) > 0 {
		away = time.Duration(w.r.Int64N(int64(5 * time.Second)))
	}
	w.depose()
	w.after(away, w.electSuccessor)
}

// electSuccessor elects a random replica if there is no leader.
func (w *world) electSuccessor() {
	if w.leader != nil {
		return
	}
	p := w.replicas[w.r.IntN(len(w.replicas))]
	for _, o := range w.replicas { // the new leader always catches up, and the others may
		if o != p && len(o.behind) > 0 && w.r.IntN(2) == 0 {
			continue
		}
		if err := o.catchUp(); err != nil {
			w.checks.failed = errors.Join(w.checks.failed, err)
		}
	}
	w.elect(p)
}

func (w *world) resend(l inFlightSignal) {
	if w.r.IntN(8) == 0 {
		return
	}
	again := inFlightSignal{from: l.from, sig: l.sig}
	w.after(time.Duration(1+w.r.IntN(5))*time.Second, func() { w.inFlight = append(w.inFlight, again) })
}

// recordResponses updates the counters, the story and the oracle with the verdicts of a batch.
func (w *world) recordResponses(b *batch) error {
	for _, o := range b.writes {
		v := o.out.Decision.Verdict
		w.count[string(v.Reason.Code)]++
		w.recordVerdictFact(string(o.cmd.By), v)
		w.note("%s %T: %s", o.cmd.By, o.cmd.Request, v.Reason.Text)
		if d := o.out.Decision; d.Plan != nil && len(d.Changes) > 0 {
			w.checks.givesUp = append(w.checks.givesUp, d.Plan.GivesUp...)
		}
		if err := w.oracle.recordWrite(w, o); w.fault.isFatal(err) {
			return err
		}
	}
	rest := w.inFlight[:0]
	for _, l := range w.inFlight {
		if l.leaderChunk == nil || l.leaderChunk.next < len(l.leaderChunk.signals) && !slices.ContainsFunc(b.chunks, func(r chunkProgress) bool { return r.signalChunk == l.leaderChunk && r.upTo == 1 }) {
			rest = append(rest, l)
			continue
		}
		v := l.leaderChunk.verdicts[0]
		w.count[string(v.Reason.Code)]++
		w.recordVerdictFact(fmt.Sprint(l.sig.Source, " ", l.sig.AttackID, " #", l.sig.Seq), v)
		if v.Reason.Code != reason.Repetition || v.Kind != record.Merged {
			w.note("%s %q #%d %s %v %s: %s", l.sig.Source, l.sig.AttackID, l.sig.Seq, signalWord(l.sig.Kind), l.sig.Targets, l.sig.Vector, v.Reason.Text)
		}
		if err := w.oracle.recordVerdict(w, &l.sig, v); w.fault.isFatal(err) {
			return err
		}
	}
	w.inFlight = rest
	return w.recordReplayedSignals(b)
}

func signalWord(k attack.SignalKind) string {
	return map[attack.SignalKind]string{attack.SignalStart: "start", attack.SignalUpdate: "update", attack.SignalEnd: "end"}[k]
}

// submit queues a write for the leader. Without a leader, it drops the write and returns nil.
func (w *world) submit(by record.Principal, r decide.Request) *queuedWrite {
	if w.leader == nil {
		return nil
	}
	w.requests++
	o := &queuedWrite{cmd: Command{By: by, Reason: "the world wants it", Request: r}, done: make(chan struct{})}
	if w.r.IntN(3) == 0 {
		o.cmd.RequestID = policy.RequestID(fmt.Sprint("r", w.requests))
		o.digest, _ = decide.RequestDigest(r)
	}
	w.orders = append(w.orders, o)
	return o
}

// submitAndWait submits an operator's request and lets the leader decide it immediately, together
// with all other waiting work.
func (w *world) submitAndWait(r decide.Request) (decide.Decision, bool) {
	o := w.submit(operator, r)
	if o == nil {
		return decide.Decision{}, false
	}
	if err := w.settle(); err != nil {
		w.checks.failed = errors.Join(w.checks.failed, err)
		return decide.Decision{}, false
	}
	return o.out.Decision, true
}
