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
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

// maxBatchBytes is the size limit of a log entry with several items. A larger item gets an entry of
// its own.
const maxBatchBytes = 256 << 10

// signalsPerClockCheck is the number of signals that a batch decides between two checks of its time
// limit. The limit is not checked for each signal, because reading the clock is a system call.
const signalsPerClockCheck = 16

var (
	// errBatchFull means that an item must wait for the next batch.
	errBatchFull = errors.New("batch is full")
	// errDocumentsChanged means that the stored documents changed after a large write was validated
	// against them. Write then validates the request again, because doing so in the decider would
	// delay signals.
	errDocumentsChanged = errors.New("documents changed")
)

// batch collects the items of one log entry. Each request is decided against a provisional State
// that includes the earlier items.
type batch struct {
	log    *slog.Logger
	packer *codec.Packer
	base   *policy.State // the committed State
	// state is the provisional State: base with the items so far applied. Adding another item
	// invalidates the previous value.
	state      *policy.State
	draft      *policy.Batch // applies the items to produce state
	rolledBack bool          // an item failed and was rolled back
	index      record.Index  // lowest index that the entry can get
	at         time.Time
	items      [][]byte
	size       int
	// data is the encoded log entry if the batch consists of one large item. Otherwise it is nil.
	data      []byte
	termCache *schedule.Cache // signals seen earlier in this term
	// batchCache holds the signals of this batch. It is merged into termCache after the commit.
	batchCache *schedule.Cache
	loads      *linkLoads
	// deadlinePassed reports whether the time limit for signals has passed. It is nil if there is
	// no limit.
	deadlinePassed func() bool
	signalsDecided int // number of signals with a verdict

	// movesDiversions is true if an item may have ended a mitigation's diversion to a scrubber; see
	// replayDivertedSignals.
	movesDiversions bool

	writes []*queuedWrite
	chunks []chunkProgress
}

// chunkProgress records the range of a chunk's signals that one batch has decided.
type chunkProgress struct {
	*signalChunk
	from, upTo int
}

func newBatch(log *slog.Logger, p *codec.Packer, base *policy.State, at time.Time, term *schedule.Cache) *batch {
	return &batch{
		log: log, packer: p, base: base, state: base, draft: policy.NewBatch(base), index: base.Index() + 1, at: at.Round(0).UTC(),
		termCache: term, batchCache: schedule.NewCache(),
	}
}

// decideAndAdd evaluates cmd against the provisional State and adds the resulting changes to the
// batch.
func (b *batch) decideAndAdd(cmd Command, digest [32]byte) (decide.Decision, error) {
	e := cmd.entry(b.index, b.at)
	d := decide.Decide(b.state, cmd.Request, b.loads.withOutboundFlowCheck(e))
	if len(d.Changes) == 0 {
		return d, nil
	}
	return b.addDecision(cmd, digest, d)
}

// addLeaderCommand decides a command that the leader issues itself, and adds its changes to the
// batch. If they are too large for one entry, it adds only some of them, with their consequences.
// The leader issues the others again in a later batch.
func (b *batch) addLeaderCommand(cmd Command) error {
	e := b.loads.withOutboundFlowCheck(cmd.entry(b.index, b.at))
	d := decide.Decide(b.state, cmd.Request, e)
	for n := len(d.Changes); len(d.Changes) > 0; {
		done, err := b.addDecision(cmd, [32]byte{}, d)
		if n /= 2; err != nil || done.Verdict.Reason.Code != reason.TooLarge || n == 0 {
			return err
		}
		d.Changes = decide.FirstChanges(b.state, cmd.Request, e, n)
	}
	return nil
}

// addDecision adds the changes of d to the batch as one item, with a stored result if cmd has a
// request ID. It returns a refusal if the changes are too large or cannot be applied, and
// errBatchFull if they must wait for the next batch.
func (b *batch) addDecision(cmd Command, digest [32]byte, d decide.Decision) (decide.Decision, error) {
	e := cmd.entry(b.index, b.at)
	changes := d.Changes
	if _, signal := cmd.Request.(*decide.SignalRequest); !signal && b.base.UsesScrubbers() {
		b.movesDiversions = true
	}
	if cmd.RequestID != "" {
		ids := mapSlice(d.Mitigations, func(m *record.Mitigation) record.MitigationID { return m.ID })
		changes = append(changes[:len(changes):len(changes)], &policy.PutResult{Result: policy.Result{
			RequestID: cmd.RequestID, By: cmd.By, Digest: digest, Verdict: d.Verdict, Mitigations: ids,
		}})
	}
	err := b.addItem(e, changes, cmd.packed)
	switch {
	case errors.Is(err, errBatchFull):
		return decide.Decision{}, err
	case errors.Is(err, ErrTooLarge):
		return refusedDecision(reason.TooLarge, err), nil
	case err != nil:
		b.log.Error("cannot apply a decision; discarding it", "error", err)
		return refusedDecision(reason.Internal, errors.New("internal error: the decision was inconsistent and was discarded; see the leader's log for details")), nil
	}
	return d, nil
}

func refusedDecision(code reason.Code, err error) decide.Decision {
	return decide.Decision{Verdict: record.Verdict{
		Kind: record.Refused, Reason: reason.Reason{Code: code, Text: err.Error()},
	}}
}

// addItem encodes the changes, applies them to the provisional State and appends them to the batch.
// On error, the batch keeps its previous items. The argument prepacked optionally holds document
// changes that are already encoded.
func (b *batch) addItem(e policy.Entry, changes []policy.Change, prepacked *codec.PackedDocuments) error {
	packed, read, err := prepacked.Pack(codec.Item{By: e.By, Reason: e.Reason, RequestID: e.RequestID, Changes: changes})
	if err != nil {
		return err
	}
	var data []byte
	switch {
	case len(b.items) > 0 && b.size+len(packed) > maxBatchBytes:
		return errBatchFull
	case len(packed) > maxBatchBytes:
		// A large item needs its own entry. Check now that it fits into one.
		if data, err = b.packer.Pack(b.base.Index(), b.at, [][]byte{packed}); err != nil {
			return err
		}
	}
	it, err := read() // Apply the decoded item, exactly as the other nodes will.
	if err != nil {
		return err
	}
	if b.state, err = b.draft.Apply(policyEntryForItem(it, b.state, b.index, b.at), it.Changes); err != nil {
		b.rolledBack = true
		return err
	}
	b.items = append(b.items, packed)
	b.size += len(packed)
	b.data = data
	return nil
}

// addWrite decides w and adds it to the batch. It returns false if w must wait for the next batch.
func (b *batch) addWrite(w *queuedWrite) bool {
	out, err := b.decideWrite(w)
	if errors.Is(err, errBatchFull) {
		return false
	}
	w.out, w.err = out, err
	b.writes = append(b.writes, w)
	return true
}

// decideWrite returns the stored outcome if the write repeats an earlier request. Otherwise it
// decides the write and adds its changes to the batch.
func (b *batch) decideWrite(w *queuedWrite) (Outcome, error) {
	if w.cmd.RequestID != "" {
		if r, ok := b.state.Result(w.alternateRequestID()); ok && r.Digest == w.digest && r.By == w.cmd.By {
			return outcomeForRepeatedRequest(b.state, r, w), nil
		}
		if r, ok := b.state.Result(w.cmd.RequestID); ok {
			return outcomeForRepeatedRequest(b.state, r, w), nil
		}
	}
	cmd := w.cmd
	switch {
	case cmd.validatedOn != nil && !cmd.validatedOn.SameDocuments(b.state):
		return Outcome{}, errDocumentsChanged
	case len(b.items) > 0 && cmd.packed.Size() > maxBatchBytes:
		return Outcome{}, errBatchFull // Return before deciding, because the item cannot fit.
	}
	cmd.Request = b.withLeaderObservations(cmd.Request)
	d, err := b.decideAndAdd(cmd, w.digest)
	acceptedWithoutChanges := len(d.Changes) == 0 && d.Verdict.Kind != record.Refused
	if err == nil && w.cmd.RequestID != "" && acceptedWithoutChanges {
		// Store the result, so that a retry also gets "nothing to do" regardless of later changes.
		w.resultStored = true
		d, err = b.addDecision(w.cmd, w.digest, d)
	}
	if err != nil {
		return Outcome{}, err
	}
	return Outcome{Decision: d, Index: b.base.Index()}, nil
}

// alternateRequestID returns the other request ID under which the same write may have been sent
// before. Given the request ID X, the CLI sends the IDs X-M1 and X-M2 for a command on the two
// mitigations M1 and M2, but plain X for a command on M1 alone.
func (w *queuedWrite) alternateRequestID() policy.RequestID {
	about := ""
	switch r := w.cmd.Request.(type) {
	case *decide.ExtendRequest:
		about = fmt.Sprintf("-M%d", r.ID)
	case *decide.WithdrawRequest:
		about = fmt.Sprintf("-M%d", r.ID)
	case *decide.ApproveRequest:
		about = fmt.Sprintf("-M%d", r.Mitigation)
		if r.Order != 0 {
			about = fmt.Sprintf("-A%d", r.Order)
		}
	}
	if alone, ok := strings.CutSuffix(string(w.cmd.RequestID), about); ok {
		return policy.RequestID(alone)
	}
	return w.cmd.RequestID + policy.RequestID(about)
}

// withLeaderObservations adds what only the leader knows to a request that approves an operation on
// a mitigation: the latest attack report of this term and the upstream link loads. It returns other
// requests unchanged. The decision needs this data because an escalation step is applied only if
// the attack continues, and an upstream blackhole only while the links are full.
func (b *batch) withLeaderObservations(r decide.Request) decide.Request {
	a, ok := r.(*decide.ApproveRequest)
	if !ok || a.Mitigation == 0 {
		return r
	}
	last, ok := b.batchCache.Reported[a.Mitigation]
	if !ok {
		last = b.termCache.Reported[a.Mitigation]
	}
	cp := *a
	cp.Report = &record.AttackReport{ID: a.Mitigation, At: last.At, Confidence: last.Confidence, Source: last.Source, Rate: last.Rate}
	cp.Loads = b.loads.measuredSince(b.at.Add(-LoadsRemembered))
	return &cp
}

// outcomeForRepeatedRequest returns the outcome for a write whose request ID has the stored result r. It
// refuses the write if the ID was used for a different request or by another principal.
func outcomeForRepeatedRequest(s *policy.State, r policy.Result, w *queuedWrite) Outcome {
	if r.Digest != w.digest || r.By != w.cmd.By {
		return Outcome{Index: s.Index(), Decision: refusedDecision(reason.RequestIDReused,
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

// addSignals decides the remaining signals of the chunk r. It returns false if some of them must
// wait for the next batch.
func (b *batch) addSignals(r *signalChunk) bool {
	done := r.next
	for ; done < len(r.signals) && !b.timeLimitReached(); done++ {
		v, ok := b.decideSignal(r.by, &r.signals[done])
		if !ok {
			break
		}
		r.verdicts[done] = v
		b.signalsDecided++
	}
	b.chunks = append(b.chunks, chunkProgress{signalChunk: r, from: r.next, upTo: done})
	return done == len(r.signals)
}

func (b *batch) timeLimitReached() bool {
	checkDue := b.signalsDecided > 0 && b.signalsDecided%signalsPerClockCheck == 0
	return b.deadlinePassed != nil && checkDue && b.deadlinePassed()
}

// decideSignal returns the verdict for one signal, from the signal cache if possible, and adds any
// changes to the batch. It returns false if the batch is full.
func (b *batch) decideSignal(by record.Principal, sig *attack.Signal) (record.Verdict, bool) {
	k := schedule.AttackKey{Source: sig.Source, AttackID: sig.AttackID}
	s, ok := b.batchCache.Get(k)
	if !ok {
		s, ok = b.termCache.Get(k)
	}
	last := s.Last.Seq
	if a, known := b.state.Attack(sig.Source, sig.AttackID); sig.Seq == 0 && known {
		last = max(last, a.Seq)
	}
	sig = sig.Numbered(last)
	digest := attack.SignalDigest(*sig)
	if ok && !sig.Drill {
		if v, enough := s.CachedVerdict(sig, digest, b.state, len(b.items) == 0, b.at); enough && b.isCachedVerdictValid(sig, v) {
			b.recordRepeatedSignal(sig, v)
			return v, true
		}
	}
	var index record.Index
	if len(b.items) == 0 {
		index = b.state.Index()
	}
	d, err := b.decideAndAdd(Command{By: by, Request: &decide.SignalRequest{Signal: *sig}}, [32]byte{})
	if err != nil {
		return record.Verdict{}, false
	}
	if len(d.Violations) > 0 || sig.Drill {
		return d.Verdict, true // Not cached, so the sequence number can be used again.
	}
	code := d.Verdict.Reason.Code
	if code == reason.SeqConflict || code == reason.Stale {
		b.recordRepeatedSignal(sig, d.Verdict) // The State already has a newer signal for this attack.
		return d.Verdict, true
	}
	if !ok || code != s.Verdict.Reason.Code {
		b.recordDetectorEvent(sig, code) // Count an attack again only when its reason code changes.
	}
	latest := schedule.CachedSignal{Verdict: d.Verdict, Index: index, Last: record.Attack{Source: k.Source, AttackID: k.AttackID, At: b.at, Seq: sig.Seq, Digest: digest}}
	if d.Verdict.Kind == record.Ended {
		latest.Last.Ended = true
	} else {
		latest.Last.Mitigation = d.Verdict.Mitigation
		latest.Last.Vector = sig.Vector
		latest.Last.Targets = sig.Targets
	}
	if m, ok := b.state.Mitigation(latest.Last.Mitigation); ok && m.Diversion.Scrubber != "" {
		latest.Diverted = &schedule.DivertedSignal{By: by, Sig: *sig}
		if sig.RenewOnly {
			// A renew-only signal cannot start a fallback mitigation if the scrubber fails, so keep
			// the earlier signal for that purpose.
			latest.Diverted = s.Diverted
		}
	}
	b.batchCache.Put(k, latest)
	b.recordOngoingAttack(sig, d.Verdict)
	return d.Verdict, true
}

// recordOngoingAttack updates the LastReport of the mitigation that the verdict names, if the
// signal shows that the attack continues.
func (b *batch) recordOngoingAttack(sig *attack.Signal, v record.Verdict) {
	if !decide.Renews(&v, sig) {
		return
	}
	last, ok := b.batchCache.Reported[v.Mitigation]
	if !ok {
		last = b.termCache.Reported[v.Mitigation]
	}
	last.RenewalAt = b.at
	m, active := b.state.Mitigation(v.Mitigation)
	key := schedule.AttackKey{Source: sig.Source, AttackID: sig.AttackID}
	last.Unseen = sig.RenewOnly && (last.Unseen || key == last.RateOf)
	if v.Kind != record.Observed && !sig.RenewOnly {
		last.At = b.at
		last.Confidence = sig.Confidence
		last.Source = sig.Source
		last.ObserveMode = active && b.state.InObserveMode(m)
		rate := flowspec.BytesPerSecond(sig.BitsPerSecond / 8)
		if sig.Proposal != nil && sig.Proposal.MayBeLegitimate {
			last.LegitimateOf = key
			last.LegitimateAt = b.at
		} else if key == last.LegitimateOf {
			last.LegitimateAt = time.Time{}
		}
		if rate == 0 {
			last.RatelessAt = b.at
		} else if rate >= last.Rate || key == last.RateOf || b.at.Sub(last.RateAt) > record.EscalationFreshness {
			last.Rate = rate
			last.RateOf = key
			last.RateAt = b.at
		}
	}
	if active {
		last.Due = schedule.NextRenewalOrStep(m)
		b.batchCache.RenewSoon = b.batchCache.RenewSoon || m.Expires.Sub(b.at) < 2*renewEvery
	}
	b.batchCache.Reported[v.Mitigation] = last
}

// recordRepeatedSignal records a signal that repeats, predates or conflicts with an earlier one.
func (b *batch) recordRepeatedSignal(sig *attack.Signal, v record.Verdict) {
	if v.Reason.Code == reason.SeqConflict {
		b.recordDetectorEvent(sig, v.Reason.Code)
	}
	b.recordOngoingAttack(sig, v)
}

// recordDetectorEvent records a verdict's reason code for the automatic quarantine of the signal's
// detector.
func (b *batch) recordDetectorEvent(sig *attack.Signal, code reason.Code) {
	b.batchCache.DetectorEvents = append(b.batchCache.DetectorEvents, schedule.DetectorEvent{Source: sig.Source, Code: code})
}

// isCachedVerdictValid reports whether the cached verdict v may be reused. A signal from a detector
// that is now quarantined must not be answered as a repetition.
func (b *batch) isCachedVerdictValid(sig *attack.Signal, v record.Verdict) bool {
	if v.Reason.Code != reason.Repetition {
		return true
	}
	_, quarantined := b.state.Quarantined(sig.Source, b.at)
	return !quarantined
}

// sendResponses responds to the writes and the fully decided signal chunks of a committed batch.
// The argument s is the State after the commit. It also merges the batch's signal cache into that
// of the term.
func (b *batch) sendResponses(s *policy.State) {
	b.termCache.Merge(b.batchCache, b.at)
	for _, w := range b.writes {
		out := w.out
		if len(out.Decision.Changes) > 0 || w.resultStored {
			out.Index = s.Index()
			out.Decision.Mitigations = mapSlice(out.Decision.Mitigations, func(m *record.Mitigation) *record.Mitigation {
				if now, ok := s.Mitigation(m.ID); ok {
					return now
				}
				return m
			})
		} else if out.Repeated && out.Index > b.base.Index() {
			out.Index = s.Index() // The original request is in this same batch.
		}
		w.finish(out, w.err)
	}
	for i, r := range b.chunks {
		r.next, r.hadTurn = r.upTo, i == 0 && r.upTo > r.from
		if r.next == len(r.signals) {
			r.finish(nil)
		}
	}
}

// mapSlice returns the results of applying f to each element of in, or nil if in is empty.
func mapSlice[A, B any](in []A, f func(A) B) []B {
	if len(in) == 0 {
		return nil
	}
	out := make([]B, len(in))
	for i, v := range in {
		out[i] = f(v)
	}
	return out
}
