package controller

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
)

// batchBody is the size at which an entry with several items is closed. A single larger item gets its own.
const batchBody = 256 << 10

// clockEvery is the number of signals between two checks of a batch's time limit. Reading the clock is a system call.
const clockEvery = 16

var (
	// errFull says that an item belongs into the next batch.
	errFull = errors.New("batch is full")
	// errOutdated says that documents changed since those of a write were judged, which takes long: signals wait while the decider does it.
	errOutdated = errors.New("documents changed")
)

// batch is what goes into one entry: decided on a State that evolves provisionally with each item.
type batch struct {
	log    *slog.Logger
	packer *codec.Packer
	base   *policy.State // as committed
	state  *policy.State // as it will be; invalid after the next item
	draft  *policy.Batch // applies the items
	undone bool          // an item failed and was rolled back
	index  policy.Index  // the lowest that the entry can get
	at     time.Time
	items  [][]byte
	size   int
	data   []byte  // the entry, if it was packed already, with a single item
	term   *memory // of the term
	memory *memory // of this batch, merged into term when it is committed
	loads  *linkLoads
	late   func() bool // whether the time limit for signals has passed; nil: no limit
	judged int         // how many signals have their verdict

	movesDiversions bool // an item may have moved mitigations off a scrubber

	writes  []*write
	reports []reported
}

// reported is how far a report got in this batch.
type reported struct {
	*report
	from, upTo int
}

func newBatch(log *slog.Logger, p *codec.Packer, base *policy.State, at time.Time, term *memory) *batch {
	return &batch{
		log: log, packer: p, base: base, state: base, draft: policy.NewBatch(base), index: base.Index() + 1, at: at.Round(0).UTC(),
		term: term, memory: newMemory(),
	}
}

// decide judges a request on the state as it will be, and adds what it changes.
func (b *batch) decide(cmd Command, digest [32]byte) (decide.Decision, error) {
	e := cmd.entry(b.index, b.at)
	d := decide.Decide(b.state, cmd.Request, e)
	if len(d.Changes) == 0 {
		return d, nil
	}
	return b.carryOut(cmd, digest, d)
}

// own carries out what the leader does by itself. The changes of such a decision do not depend on one another: when
// all together are too large for one entry, some are made now, and the rest is still due afterwards.
func (b *batch) own(cmd Command) error {
	d := decide.Decide(b.state, cmd.Request, cmd.entry(b.index, b.at))
	for n := len(d.Changes); n > 0; n /= 2 {
		part := d
		part.Changes = d.Changes[:n]
		done, err := b.carryOut(cmd, [32]byte{}, part)
		if err != nil || done.Verdict.Reason.Code != reason.TooLarge {
			return err
		}
	}
	return nil
}

// carryOut adds what a decision changes.
func (b *batch) carryOut(cmd Command, digest [32]byte, d decide.Decision) (decide.Decision, error) {
	e := cmd.entry(b.index, b.at)
	changes := d.Changes
	if _, signal := cmd.Request.(*decide.SignalRequest); !signal && b.base.UsesScrubbers() {
		b.movesDiversions = true
	}
	if cmd.RequestID != "" {
		ids := list(d.Mitigations, func(m *policy.Mitigation) policy.MitigationID { return m.ID })
		changes = append(changes[:len(changes):len(changes)], &policy.PutResult{Result: policy.Result{
			RequestID: cmd.RequestID, By: cmd.By, Digest: digest, Verdict: d.Verdict, Mitigations: ids,
		}})
	}
	err := b.add(e, changes, cmd.packed)
	switch {
	case errors.Is(err, errFull):
		return decide.Decision{}, err
	case errors.Is(err, ErrTooLarge):
		return refusal(reason.TooLarge, err), nil
	case err != nil:
		b.log.Error("a decision cannot be carried out and is thrown away", "error", err)
		return refusal(reason.Internal, errors.New("the decision came out inconsistent and was thrown away; the log of the leader says more")), nil
	}
	return d, nil
}

func refusal(code reason.Code, err error) decide.Decision {
	return decide.Decision{Verdict: policy.Verdict{
		Kind: policy.Refused, Reason: reason.Reason{Code: code, Text: err.Error()},
	}}
}

// add appends an item, or leaves the batch as it was. Some of the changes may be packed already.
func (b *batch) add(e policy.Entry, changes []policy.Change, some *codec.PackedDocuments) error {
	packed, read, err := some.Pack(b.state.Level(), codec.Item{By: e.By, Reason: e.Reason, RequestID: e.RequestID, Changes: changes})
	if err != nil {
		return err
	}
	var data []byte
	switch {
	case len(b.items) > 0 && b.size+len(packed) > batchBody:
		return errFull
	case len(packed) > batchBody: // an entry of its own, if it fits into one
		if data, err = b.packer.Pack(b.base.Index(), b.at, [][]byte{packed}); err != nil {
			return err
		}
	}
	it, err := read() // as every node will
	if err != nil {
		return err
	}
	if b.state, err = b.draft.Apply(entryOf(it, b.state, b.index, b.at), it.Changes); err != nil {
		b.undone = true
		return err
	}
	b.items = append(b.items, packed)
	b.size = b.size + len(packed)
	b.data = data
	return nil
}

// write decides a write; false: it belongs into the next batch.
func (b *batch) write(w *write) bool {
	out, err := b.outcome(w)
	if errors.Is(err, errFull) {
		return false
	}
	w.out, w.err = out, err
	b.writes = append(b.writes, w)
	return true
}

func (b *batch) outcome(w *write) (Outcome, error) {
	if w.cmd.RequestID != "" {
		if r, ok := b.state.Result(w.otherID()); ok && r.Digest == w.digest && r.By == w.cmd.By {
			return repeated(b.state, r, w), nil
		}
		if r, ok := b.state.Result(w.cmd.RequestID); ok {
			return repeated(b.state, r, w), nil
		}
	}
	cmd := w.cmd
	switch {
	case cmd.judgedOn != nil && !cmd.judgedOn.SameDocuments(b.state):
		return Outcome{}, errOutdated
	case len(b.items) > 0 && cmd.packed.Size() > batchBody:
		return Outcome{}, errFull // before it is decided in vain
	}
	cmd.Request = b.informed(cmd.Request)
	d, err := b.decide(cmd, w.digest)
	acceptedWithoutChanges := len(d.Changes) == 0 && d.Verdict.Kind != policy.Refused
	if err == nil && w.cmd.RequestID != "" && acceptedWithoutChanges {
		// The answer that nothing needed to be done is one that a retry must get too, whatever was done since.
		w.noted = true
		d, err = b.carryOut(w.cmd, w.digest, d)
	}
	if err != nil {
		return Outcome{}, err
	}
	return Outcome{Decision: d, Index: b.base.Index()}, nil
}

// otherID is the request id under which the same write may have come before. A command line about M1 and M2 with the request id X sends
// X-M1 and X-M2, one about M1 alone X.
func (w *write) otherID() policy.RequestID {
	about := ""
	switch r := w.cmd.Request.(type) {
	case *decide.ExtendRequest:
		about = fmt.Sprintf("-M%d", r.ID)
	case *decide.WithdrawRequest:
		about = fmt.Sprintf("-M%d", r.ID)
	case *decide.ApproveRequest:
		if about = fmt.Sprintf("-M%d", r.Mitigation); r.Order != 0 {
			about = fmt.Sprintf("-A%d", r.Order)
		}
	}
	if alone, ok := strings.CutSuffix(string(w.cmd.RequestID), about); ok {
		return policy.RequestID(alone)
	}
	return w.cmd.RequestID + policy.RequestID(about)
}

// informed adds to an approval what was reported of the attack in this term, and of the links to upstreams: a step is taken only for an attack that
// goes on, and one that asks upstreams not once their links are free.
func (b *batch) informed(r decide.Request) decide.Request {
	a, ok := r.(*decide.ApproveRequest)
	if !ok || a.Mitigation == 0 {
		return r
	}
	last, ok := b.memory.reported[a.Mitigation]
	if !ok {
		last = b.term.reported[a.Mitigation]
	}
	cp := *a
	cp.Report = &policy.AttackReport{ID: a.Mitigation, At: last.at, Confidence: last.confidence, Source: last.source, Rate: last.rate}
	cp.Loads = b.loads.since(b.at.Add(-LoadsRemembered))
	return &cp
}

// repeated answers a write whose request id is known.
func repeated(s *policy.State, r policy.Result, w *write) Outcome {
	if r.Digest != w.digest || r.By != w.cmd.By {
		return Outcome{Index: s.Index(), Decision: refusal(reason.RequestIDReused,
			fmt.Errorf("request id %q was used for another request at index %d", string(r.RequestID), r.Index))}
	}
	out := Outcome{Repeated: true, Index: r.Index, Decision: decide.Decision{Verdict: r.Verdict}}
	for _, id := range r.Mitigations {
		if m, ok := s.Mitigation(id); ok {
			out.Decision.Mitigations = append(out.Decision.Mitigations, m)
		}
	}
	return out
}

// report judges the signals of r from where it stands; false: the rest belongs into the next batch.
func (b *batch) report(r *report) bool {
	done := r.next
	for ; done < len(r.signals) && !b.timeIsOver(); done++ {
		v, ok := b.signal(r.by, &r.signals[done])
		if !ok {
			break
		}
		r.verdicts[done] = v
		b.judged++
	}
	b.reports = append(b.reports, reported{report: r, from: r.next, upTo: done})
	return done == len(r.signals)
}

func (b *batch) timeIsOver() bool {
	checkDue := b.judged > 0 && b.judged%clockEvery == 0
	return b.late != nil && checkDue && b.late()
}

func (b *batch) signal(by policy.Principal, sig *attack.Signal) (policy.Verdict, bool) {
	k := attackKey{sig.Source, sig.AttackID}
	s, ok := b.memory.get(k)
	if !ok {
		s, ok = b.term.get(k)
	}
	last := s.last.Seq
	if a, known := b.state.Attack(sig.Source, sig.AttackID); sig.Seq == 0 && known {
		last = max(last, a.Seq)
	}
	sig = sig.Numbered(last)
	digest := attack.SignalDigest(*sig)
	if ok && !sig.Drill {
		if v, enough := s.judge(sig, digest, b.state, len(b.items) == 0, b.at); enough && b.stillHolds(sig, v) {
			b.noteRepeated(sig, v)
			return v, true
		}
	}
	var index policy.Index
	if len(b.items) == 0 {
		index = b.state.Index()
	}
	d, err := b.decide(Command{By: by, Request: &decide.SignalRequest{Signal: *sig}}, [32]byte{})
	if err != nil {
		return policy.Verdict{}, false
	}
	if len(d.Violations) > 0 || sig.Drill {
		return d.Verdict, true // without a trace: the sequence number is not used up
	}
	code := d.Verdict.Reason.Code
	if code == reason.SeqConflict || code == reason.Stale {
		b.noteRepeated(sig, d.Verdict) // what the State knows of the attack is newer
		return d.Verdict, true
	}
	if !ok || code != s.verdict.Reason.Code {
		b.incident(sig, code) // an attack counts once for one answer
	}
	now := seen{verdict: d.Verdict, index: index, last: policy.Attack{Source: k.source, AttackID: k.attackID, At: b.at, Seq: sig.Seq, Digest: digest}}
	if d.Verdict.Kind == policy.Ended {
		now.last.Ended = true
	} else {
		now.last.Mitigation = d.Verdict.Mitigation
		now.last.Vector = sig.Vector
		now.last.Targets = sig.Targets
	}
	if m, ok := b.state.Mitigation(now.last.Mitigation); ok && m.Diversion.Scrubber != "" {
		now.diverted = &divertedSignal{by, *sig}
		if sig.RenewOnly { // it could not start a fallback
			now.diverted = s.diverted
		}
	}
	b.memory.put(k, now)
	b.stillReported(sig, d.Verdict)
	return d.Verdict, true
}

// stillReported notes that the attack of a mitigation goes on, if the signal says so.
func (b *batch) stillReported(sig *attack.Signal, v policy.Verdict) {
	if !decide.Renews(&v, sig) {
		return
	}
	last, ok := b.memory.reported[v.Mitigation]
	if !ok {
		last = b.term.reported[v.Mitigation]
	}
	last.renews = b.at
	m, active := b.state.Mitigation(v.Mitigation)
	if v.Kind != policy.Observed && !sig.RenewOnly {
		last.at = b.at
		last.confidence = sig.Confidence
		last.source = sig.Source
		last.observeMode = active && b.state.InObserveMode(m)
		of, rate := attackKey{sig.Source, sig.AttackID}, flowspec.BytesPerSecond(sig.BitsPerSecond/8)
		if sig.Proposal != nil && sig.Proposal.MayBeLegitimate {
			last.legitimateOf = of
			last.legitimateAt = b.at
		} else if of == last.legitimateOf {
			last.legitimateAt = time.Time{}
		}
		if rate == 0 {
			last.unstated = b.at
		} else if rate >= last.rate || of == last.rateOf || b.at.Sub(last.rateAt) > policy.EscalationFreshness {
			last.rate = rate
			last.rateOf = of
			last.rateAt = b.at
		}
	}
	if active {
		last.due = nextDue(m)
		b.memory.renewSoon = b.memory.renewSoon || m.Expires.Sub(b.at) < 2*renewEvery
	}
	b.memory.reported[v.Mitigation] = last
}

// noteRepeated notes a signal that was answered from what was seen before.
func (b *batch) noteRepeated(sig *attack.Signal, v policy.Verdict) {
	if v.Reason.Code == reason.SeqConflict {
		b.incident(sig, v.Reason.Code)
	}
	b.stillReported(sig, v)
}

// incident counts an answer for or against the detector that it was given to.
func (b *batch) incident(sig *attack.Signal, code reason.Code) {
	b.memory.incidents = append(b.memory.incidents, incident{sig.Source, code})
}

// stillHolds reports whether what was answered before holds for a detector that may be in quarantine by now: then a
// repetition is none.
func (b *batch) stillHolds(sig *attack.Signal, v policy.Verdict) bool {
	if v.Reason.Code != reason.Repetition {
		return true
	}
	_, quarantined := b.state.Quarantined(sig.Source, b.at)
	return !quarantined
}

// answer tells everybody what was decided, now that it is committed in s.
func (b *batch) answer(s *policy.State) {
	b.term.merge(b.memory, b.at)
	for _, w := range b.writes {
		out := w.out
		if len(out.Decision.Changes) > 0 || w.noted {
			out.Index = s.Index()
			out.Decision.Mitigations = list(out.Decision.Mitigations, func(m *policy.Mitigation) *policy.Mitigation {
				if now, ok := s.Mitigation(m.ID); ok {
					return now
				}
				return m
			})
		} else if out.Repeated && out.Index > b.base.Index() {
			out.Index = s.Index() // the first of them is in this very batch
		}
		w.finish(out, w.err)
	}
	for i, r := range b.reports {
		r.next, r.hadTurn = r.upTo, i == 0 && r.upTo > r.from
		if r.next == len(r.signals) {
			r.finish(nil)
		}
	}
}

// list maps a slice.
func list[A, B any](in []A, f func(A) B) []B {
	if len(in) == 0 {
		return nil
	}
	out := make([]B, len(in))
	for i, v := range in {
		out[i] = f(v)
	}
	return out
}
