package detect

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// sender sends attack updates to the cluster as signals, and passes the verdicts back to the
// detector. It queues only the latest update of each signal, so an outage leaves no backlog of
// stale rules.
type sender struct {
	detector *Detector
	cluster  Cluster
	wake     chan struct{}
	// withdrawn receives a value when a verdict shows that an operator has withdrawn an attack's
	// rules or added an exception for it.
	withdrawn chan struct{}
	seq       uint64
	// lastOutcome holds the last logged outcome of each signal that has started, by signal ID.
	lastOutcome map[string]string

	mu      sync.Mutex // guards the fields below
	waiting map[string]AttackUpdate
	// retryAt holds the earliest time of the next attempt for each signal that the cluster has
	// asked to send again.
	retryAt map[string]time.Time
}

func newSender(d *Detector, cluster Cluster) *sender {
	return &sender{
		detector: d, cluster: cluster, wake: make(chan struct{}, 1), lastOutcome: map[string]string{}, waiting: map[string]AttackUpdate{}, retryAt: map[string]time.Time{},
		withdrawn: make(chan struct{}, 1),
	}
}

// enqueue queues updates, replacing older ones with the same ID, and wakes the sender. It is called
// at every tick, even without updates, which also paces retries.
func (s *sender) enqueue(reports []AttackUpdate) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range reports {
		s.waiting[r.ID] = r.withInheritedRevision(s.waiting[r.ID].Revision)
	}
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// withInheritedRevision returns the update to send in place of an undelivered one that had the given revision.
// Without that revision, the cluster may keep the old rules. A final update does not inherit it,
// because its rules would then be withdrawn without their hold-down time.
func (r *AttackUpdate) withInheritedRevision(revision string) AttackUpdate {
	out := *r
	if !out.Ended {
		out.Revision = cmp.Or(out.Revision, revision)
	}
	return out
}

// nextBatch removes and returns up to maxBatch queued updates that are not waiting for a retry.
// Final updates come last, so that new rules are announced before the rules that they replace are
// withdrawn.
func (s *sender) nextBatch() (batch []AttackUpdate) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for _, ended := range []bool{false, true} {
		for id, r := range s.waiting {
			if r.Ended == ended && len(batch) < maxBatch && !now.Before(s.retryAt[id]) {
				delete(s.waiting, id)
				delete(s.retryAt, id)
				batch = append(batch, r)
			}
		}
	}
	return batch
}

// retryAfter requeues one update and delays it, without delaying other updates. The delay is
// clamped to between minRetryDelay and maxRetryDelay.
func (s *sender) retryAfter(r AttackUpdate, after time.Duration) {
	s.requeue([]AttackUpdate{r})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retryAt[r.ID] = time.Now().Add(min(max(after, minRetryDelay), maxRetryDelay))
}

// requeue returns updates to the queue. A newer update that is already queued replaces the returned
// one.
func (s *sender) requeue(batch []AttackUpdate) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range batch {
		if newer, queued := s.waiting[r.ID]; queued {
			r = newer.withInheritedRevision(r.Revision)
		}
		s.waiting[r.ID] = r
	}
}

// run sends the queued updates whenever enqueue wakes it, until ctx is done. A batch that fails is
// requeued until the next wake-up.
func (s *sender) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.wake:
		}
		for batch := s.nextBatch(); len(batch) > 0; batch = s.nextBatch() {
			if err := s.send(ctx, batch); err != nil {
				s.requeue(batch)
				s.detector.metrics.failures.Inc()
				s.detector.log.Error("cannot report attacks; retrying", "attacks", len(batch), "error", err)
				break
			}
		}
	}
}

// send reports one batch of updates to the cluster and records the verdicts.
func (s *sender) send(ctx context.Context, batch []AttackUpdate) error {
	// The sequence number is based on the clock, so that it increases across restarts.
	s.seq = max(s.seq+1, uint64(time.Now().UnixMilli()))
	signals := make([]*pb.Signal, len(batch))
	for i, r := range batch {
		signals[i] = r.toSignal(s.seq, s.lastOutcome[r.ID] != "")
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	verdicts, err := s.cluster.ReportOnce(ctx, signals...)
	if err != nil {
		return err
	}
	for i, v := range verdicts {
		s.recordVerdict(batch[i], v)
	}
	return nil
}

// recordVerdict stores the cluster's verdict on an update for the detector, and schedules a retry
// if the cluster requests one. It logs the outcome if that has changed.
func (s *sender) recordVerdict(r AttackUpdate, v *pb.Verdict) {
	in := &s.detector.inbox
	log := s.detector.log
	kind := v.GetKind()
	if r.Revision != "" {
		log.Info("rules revised", "attack", r.ID, "customer", r.Customer, "reason", r.Revision)
	}
	if kind == pb.VerdictKind_VERDICT_KIND_RETRY {
		s.retryAfter(r, v.GetRetryAfter().AsDuration())
	} else if r.Ended {
		in.setVerdict(r.ID, clusterVerdict{})
		if s.lastOutcome[r.ID] != "" {
			log.Info("attack ended", "attack", r.ID, "customer", r.Customer)
		}
		delete(s.lastOutcome, r.ID)
	}
	if r.Ended {
		return
	}
	accepted := kind == pb.VerdictKind_VERDICT_KIND_MITIGATED || kind == pb.VerdictKind_VERDICT_KIND_MERGED
	// A refused update leaves the earlier rules in force.
	code := reason.Code(v.GetCode())
	withdrawn := code == reason.StaysWithdrawn || code == reason.Excepted
	gone := withdrawn || code == reason.NothingToRenew || code == reason.NotApproved
	stays := in.verdictFor(r.ID).mitigated && !gone
	in.setVerdict(r.ID, clusterVerdict{
		known: true, mitigated: accepted || stays, noPolicy: code == reason.NoSafeRule && len(r.Result.Proposals) > 0,
		contradicted: len(v.GetContradictedSignatures()) > 0, overreaching: v.GetOverreachingSignatures(),
	})

	matches := allMatches(&r.Result)
	outcome := fmt.Sprint(accepted, r.Result.Verdict, r.Targets, matches)
	if outcome == s.lastOutcome[r.ID] {
		return
	}
	s.lastOutcome[r.ID] = outcome
	if withdrawn {
		select {
		case s.withdrawn <- struct{}{}:
		default:
		}
	}
	details := []any{
		"attack", r.ID, "customer", r.Customer, "targets", r.Targets, "explanation", r.Result.Explanation,
		"signatures", fmt.Sprint(matches), "verdict", v.GetText(),
	}
	if r.Result.Verdict == signature.Doubtful {
		log.Info("doubtful traffic reported: it may be legitimate", details...)
	} else {
		log.Warn("attack detected", details...)
	}
}

// toSignal converts the update to a signal with the sequence number seq. The argument started is
// true if the signal has been reported before, which makes it an update rather than a start.
func (r *AttackUpdate) toSignal(seq uint64, started bool) *pb.Signal {
	if r.Ended {
		// The end is also sent normally in observe mode, which may have been turned on during the
		// attack.
		return &pb.Signal{AttackId: r.ID, Seq: seq, Kind: pb.SignalKind_SIGNAL_KIND_END, Revision: r.Revision}
	}
	s := &pb.Signal{
		AttackId: r.ID, Seq: seq, Kind: pb.SignalKind_SIGNAL_KIND_START, Drill: r.Observe, Confidence: r.Result.Confidence,
		Vector: string(r.Result.Vector), PartOf: r.PartOf, RenewOnly: r.RenewOnly,
		Explanation: attack.TruncateExplanation(r.Result.Explanation),
		Inseparable: r.Result.Verdict != signature.Separable, Doubtful: r.Result.Verdict == signature.Doubtful,
		BitsPerSecond: r.Result.Excess.Bits, PacketsPerSecond: r.Result.Excess.Packets,
		BaselineBitsPerSecond: r.Result.Baseline.Bits, BaselinePacketsPerSecond: r.Result.Baseline.Packets,
		ObserveMode: r.Observe, AllVectors: true, Harmful: r.Result.Harmful, NeedsPerson: r.NeedsPerson,
		Contradiction: string(r.Result.Contradiction), MeasuredCapacityBitsPerSecond: r.Result.MeasuredCapacity,
		Revision: r.Revision, ExceededExceptions: r.Exceeded, OutrunsRules: r.OutrunsRules,
	}
	if r.Result.ListOnly && !r.RenewOnly {
		s.ListOnly = true
		s.RenewOnly = true // Older nodes do not understand ListOnly.
	}
	if started {
		s.Kind = pb.SignalKind_SIGNAL_KIND_UPDATE
	}
	if r.Result.Vector == attack.VectorUnknown {
		s.Protocols = []uint32{uint32(r.Result.Protocol)}
	}
	for _, t := range r.Targets {
		s.Targets = append(s.Targets, t.String())
	}
	for _, one := range r.Result.Signatures {
		s.Signatures = append(s.Signatures, &pb.Signature{
			Match: one.Match.String(), AttackShare: one.Share,
			LegitimateShare: wrapperspb.Double(one.ServiceShare), LegitimateBitsPerSecond: one.Legitimate.Bits,
		})
	}
	for _, p := range r.Result.Proposals {
		limit, routers := r.limitAndRouters(p.Limit)
		s.Proposal = &pb.Proposal{
			LimitBitsPerSecond: limit, IngressRouters: routers, Separable: p.Separable && !s.GetDoubtful(),
			DeliveredWith: p.With, DeliveredWithout: p.Without, LegitimateShare: p.ServiceShare, MayBeLegitimate: !r.Result.Hostile,
		}
		for _, one := range p.Shares {
			s.Proposal.Shares = append(s.Proposal.Shares, &pb.LimitShare{Prefix: one.Prefix.String(), Share: one.Share})
		}
		for _, m := range p.Matches {
			s.Proposal.Matches = append(s.Proposal.Matches, m.String())
		}
	}
	return s
}
