package detector

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// LogRecord is the line of JSON that Run writes for a signal and its verdict.
type LogRecord struct {
	At               time.Time `json:"at"` // time of detection
	Attack           string    `json:"attack"`
	Kind             string    `json:"kind"` // start, update, end
	Target           string    `json:"target,omitempty"`
	Vector           string    `json:"vector,omitempty"`
	PacketsPerSecond float64   `json:"pps,omitempty"`
	BitsPerSecond    float64   `json:"bps,omitempty"`
	Verdict          string    `json:"verdict"`
	Code             string    `json:"code"`
	Text             string    `json:"text,omitempty"`
}

const (
	// maxBatchSize is the maximum number of signals in one Report call.
	maxBatchSize = 1000
	// reportTimeout limits one Report call. After a timeout, the signals are sent again, or
	// replaced by newer ones for the same attacks.
	reportTimeout = 2 * time.Second
)

// reportState tracks the signals that were sent for one attack, and holds the next one to send.
type reportState struct {
	id         string
	seq        uint64
	sent       bool // a signal has been sent
	gotVerdict bool // a signal has received a verdict
	pending    *pb.Signal
}

// reportQueue sends attack signals to a Reporter. It keeps only the latest pending signal of each
// attack, so it never holds more signals than there are attacks.
type reportQueue struct {
	cfg      Config
	reporter Reporter
	w        io.Writer
	wake     chan struct{}

	mu      sync.Mutex // guards attacks and order
	attacks map[attackKey]*reportState
	order   []attackKey // attacks with a pending signal
}

func newReportQueue(cfg Config, r Reporter, w io.Writer) *reportQueue {
	return &reportQueue{cfg: cfg, reporter: r, w: w, wake: make(chan struct{}, 1), attacks: map[attackKey]*reportState{}}
}

// enqueue queues a signal for each event, replacing any pending signal of the same attack, and
// wakes the sender.
func (q *reportQueue) enqueue(changes []attackEvent) {
	if len(changes) == 0 {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	for _, c := range changes {
		b := q.attacks[c.attackKey]
		if b == nil {
			b = &reportState{id: fmt.Sprintf("lab-%s-%s-%d", c.to, c.vector, now.UnixNano())}
			q.attacks[c.attackKey] = b
		}
		if b.pending == nil {
			q.order = append(q.order, c.attackKey)
		}
		b.pending = q.buildSignal(&c, now)
	}
	select {
	case q.wake <- struct{}{}:
	default: // a wake-up is already pending
	}
}

// buildSignal returns the signal for an event. popBatch later sets its attack ID and sequence
// number, and its kind unless the attack has ended.
func (q *reportQueue) buildSignal(c *attackEvent, now time.Time) *pb.Signal {
	s := &pb.Signal{DetectedAt: timestamppb.New(now), Drill: q.cfg.Drill}
	if c.ended {
		s.Kind = pb.SignalKind_SIGNAL_KIND_END
		return s
	}
	s.Targets = []string{c.to.String()}
	s.Vector = string(c.vector)
	// The rates are measured over a fraction of a second, so more digits would be meaningless.
	s.PacketsPerSecond = math.Round(c.rate.packets)
	s.BitsPerSecond = math.Round(c.rate.bits/1000) * 1000
	s.Confidence = q.cfg.Confidence
	t := c.rate.counter
	if (c.vector == attack.VectorFragmentFlood || c.vector == attack.VectorUnknown) && !t.mixedProtocols {
		s.Protocols = []uint32{uint32(t.protocol)}
	}
	switch c.vector { // the port narrows the rules, which spares other services
	case attack.VectorUDPFlood, attack.VectorSYNFlood, attack.VectorACKFlood, attack.VectorRSTFlood, attack.VectorTCPFlood:
		if port := uint32(t.dominantPort()); port != 0 {
			s.DestinationPorts = []*pb.Range{{Low: port, High: port}}
		}
	default:
	}
	return s
}

// popBatch removes up to maxBatchSize pending signals from the queue, and returns them with the
// keys of their attacks.
func (q *reportQueue) popBatch() ([]*pb.Signal, []attackKey) {
	q.mu.Lock()
	defer q.mu.Unlock()
	var out []*pb.Signal
	var keys []attackKey
	for len(q.order) > 0 && len(out) < maxBatchSize {
		key := q.order[0]
		q.order = q.order[1:]
		b := q.attacks[key]
		s := b.pending
		b.pending = nil
		if s.Kind == pb.SignalKind_SIGNAL_KIND_END {
			delete(q.attacks, key)
			if !b.sent {
				continue // ended before it was ever reported
			}
		} else if s.Kind = pb.SignalKind_SIGNAL_KIND_START; b.gotVerdict {
			s.Kind = pb.SignalKind_SIGNAL_KIND_UPDATE
		}
		b.seq++
		b.sent = true
		s.AttackId, s.Seq = b.id, b.seq
		out, keys = append(out, s), append(keys, key)
	}
	return out, keys
}

// run sends the pending signals until ctx is done.
func (q *reportQueue) run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-q.wake:
		}
		for signals, keys := q.popBatch(); len(signals) > 0; signals, keys = q.popBatch() {
			calling, cancel := context.WithTimeout(ctx, reportTimeout)
			verdicts, err := q.reporter.Report(calling, signals...)
			cancel()
			if ctx.Err() != nil {
				return nil
			}
			if err != nil && !errors.Is(err, context.DeadlineExceeded) {
				return fmt.Errorf("cannot report signals: %w", err)
			}
			if err := q.recordVerdicts(signals, keys, verdicts); err != nil {
				return err
			}
		}
	}
}

// recordVerdicts logs the signals that received a verdict. It requeues those that received none, or
// a verdict that requests a retry.
func (q *reportQueue) recordVerdicts(signals []*pb.Signal, keys []attackKey, verdicts []*pb.Verdict) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i, s := range signals {
		b := q.attacks[keys[i]]
		if i >= len(verdicts) || verdicts[i] == nil || verdicts[i].GetKind() == pb.VerdictKind_VERDICT_KIND_RETRY {
			q.requeue(s, keys[i], b)
			continue
		}
		if b != nil && b.id == s.GetAttackId() {
			b.gotVerdict = true
		}
		if err := q.logVerdict(s, verdicts[i]); err != nil {
			return err
		}
	}
	return nil
}

// requeue puts a signal back into the queue, unless a newer signal for the attack is pending. b is
// the attack's state, or nil if it was deleted.
func (q *reportQueue) requeue(s *pb.Signal, key attackKey, b *reportState) {
	if b == nil { // the end signal deleted the state
		b = &reportState{id: s.GetAttackId(), seq: s.GetSeq(), sent: true}
		q.attacks[key] = b
	}
	// If a new attack with the same key has started meanwhile, the signal is dropped, and the old
	// attack ends when its lifetime expires.
	if b.pending == nil && b.id == s.GetAttackId() {
		b.pending = s
		q.order = append(q.order, key)
	}
}

func (q *reportQueue) logVerdict(s *pb.Signal, v *pb.Verdict) error {
	word := func(s, prefix string) string { return strings.ToLower(strings.TrimPrefix(s, prefix)) }
	line, err := json.Marshal(LogRecord{
		At: s.GetDetectedAt().AsTime(), Attack: s.GetAttackId(), Kind: word(s.GetKind().String(), "SIGNAL_KIND_"),
		Target: strings.Join(s.GetTargets(), ","), Vector: s.GetVector(), PacketsPerSecond: s.GetPacketsPerSecond(), BitsPerSecond: s.GetBitsPerSecond(),
		Verdict: word(v.GetKind().String(), "VERDICT_KIND_"), Code: v.GetCode(), Text: v.GetText(),
	})
	if err == nil {
		_, err = q.w.Write(append(line, '\n'))
	}
	if err != nil {
		return fmt.Errorf("cannot log the verdict: %w", err)
	}
	return nil
}
