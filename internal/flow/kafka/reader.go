package kafka

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lib/sleep"
)

const (
	// MaxLag is the message age above which flows are discarded as stale. It allows for the
	// election of a new partition leader.
	MaxLag = 10 * time.Second
	// lateLag is the message age above which a datagram is marked as late, because such a delay
	// could be mistaken for a drop in traffic. It is a third of the detector's shortest window.
	lateLag = time.Second
	// behindLag is the message age above which a backlog indicates overload instead of normal
	// batching.
	behindLag = 2 * time.Second
	// skipLag is the message age above which the reader skips a backlog, because reading it would
	// delay the detection of current attacks.
	skipLag = 2 * MaxLag
	// A broker answers a fetch once it has minFetchBytes octets, or after fetchWait. Fetching each
	// datagram separately would cost more than decoding it.
	minFetchBytes = 64 << 10
	fetchWait     = 100 * time.Millisecond
	// probeInterval is the interval at which the reader requests the topic's metadata to detect
	// faults, because the client retries most faults silently.
	probeInterval = 2 * time.Second
)

// Sink receives a batch of datagrams, sorted by their time of receipt. The argument behind is true
// if datagrams arrive faster than the sink processes them.
type Sink func(batch []decode.Input, behind bool)

// Reader consumes new messages from the end of the topic, and tracks faults and lag.
type Reader struct {
	cfg           Config
	log           *slog.Logger
	probeInterval time.Duration
	health        healthTracker
}

// NewReader returns a Reader for cfg. It does not connect until Run is called.
func NewReader(cfg Config, log *slog.Logger) *Reader {
	return &Reader{cfg: cfg, log: log, probeInterval: probeInterval, health: healthTracker{log: log, hold: faultHold}}
}

// Run passes the topic's datagrams to sink until ctx is done. It keeps retrying after any fault,
// which it logs and reports in Status.
func (r *Reader) Run(ctx context.Context, sink Sink) {
	for {
		if err := r.runSession(ctx, sink); ctx.Err() == nil {
			r.health.reportFault(err)
		}
		if sleep.For(ctx, r.probeInterval/2) != nil {
			return
		}
	}
}

// runSession consumes the topic from its current end. The client follows leader changes and
// reconnects by itself without losing messages. The session therefore ends only when ctx is done or
// its offsets have become useless, because the topic was deleted or the backlog exceeds skipLag.
func (r *Reader) runSession(ctx context.Context, sink Sink) error {
	client, err := r.cfg.newClient(kgo.ConsumeTopics(r.cfg.Topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()),
		kgo.FetchMinBytes(minFetchBytes), kgo.FetchMaxWait(fetchWait))
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, end := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() { end(r.watchBrokers(ctx, client)) })
	defer watcher.Wait()
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		fetches.EachError(func(_ string, _ int32, err error) {
			if ctx.Err() == nil {
				r.health.reportFault(r.cfg.explainError(err))
			}
		})
		if lag := r.deliverDatagrams(fetches, time.Now(), sink); lag > skipLag {
			end(fmt.Errorf("%w: a backlog of %s is skipped", errStaleMessages, lag.Round(time.Second)))
		}
	}
	return context.Cause(ctx)
}

// deliverDatagrams parses the fetched messages and passes their datagrams to the sink. It returns
// the largest lag among the partitions that have more messages to fetch.
func (r *Reader) deliverDatagrams(fetches kgo.Fetches, now time.Time, sink Sink) (backlog time.Duration) {
	batch := make([]decode.Input, 0, fetches.NumRecords())
	var t fetchStats
	fetches.EachPartition(func(p kgo.FetchTopicPartition) {
		var lag time.Duration
		for _, record := range p.Records {
			in, err := parseRawFlow(record)
			if err != nil {
				t.foreign++
				t.foreignErr = foreignMessageError(record, err)
				continue
			}
			lag = now.Sub(in.At)
			// A time in the future indicates a wrong clock, so the message could have any age.
			in.Stale = lag.Abs() > MaxLag
			in.Late = lag > lateLag
			t.add(lag, in.Stale)
			batch = append(batch, in)
		}
		if n := len(p.Records); n > 0 && p.Records[n-1].Offset+1 < p.HighWatermark {
			backlog = max(backlog, lag)
		}
	})
	slices.SortStableFunc(batch, func(a, b decode.Input) int { return a.At.Compare(b.At) })
	r.health.recordFetch(t)
	if len(batch) > 0 {
		sink(batch, backlog > behindLag)
	}
	return backlog
}

// watchBrokers periodically probes the brokers and reports their faults. It returns when ctx is
// done, or when the topic is missing or has been recreated.
func (r *Reader) watchBrokers(ctx context.Context, client *kgo.Client) error {
	var known *kmsg.MetadataResponseTopic
	for {
		topic, err := r.cfg.describeTopic(ctx, client)
		if errors.Is(err, errNoTopic) {
			return err
		}
		if err == nil {
			if known != nil && known.TopicID != topic.TopicID {
				return fmt.Errorf("topic %q was deleted and created again", r.cfg.Topic)
			}
			r.handleLeaderChanges(client, known, topic)
			known = topic
			err = r.probeLeaders(ctx, client, topic)
		}
		if err != nil && ctx.Err() == nil {
			r.health.reportFault(err)
		}
		if err := sleep.For(ctx, r.probeInterval); err != nil {
			return err
		}
	}
}

// handleLeaderChanges logs new partitions and changed leaders. It then refreshes the client's
// metadata, so that the client reads those partitions immediately.
func (r *Reader) handleLeaderChanges(client *kgo.Client, before, now *kmsg.MetadataResponseTopic) {
	if before == nil {
		return
	}
	leaders := map[int32]int32{}
	for _, p := range before.Partitions {
		leaders[p.Partition] = p.Leader
	}
	for _, p := range now.Partitions {
		if leader, known := leaders[p.Partition]; !known || leader != p.Leader {
			r.log.Info("a Kafka partition has a new leader", "partition", p.Partition, "broker", p.Leader)
			client.ForceMetadataRefresh()
		}
	}
}

// probeLeaders returns an error if a partition has no leader or its leader does not respond. Such a
// partition cannot be read even though the others can, and its flows would be missing from every
// rate.
func (r *Reader) probeLeaders(ctx context.Context, client *kgo.Client, topic *kmsg.MetadataResponseTopic) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	probed := map[int32]bool{}
	for _, p := range topic.Partitions {
		if p.Leader < 0 {
			return fmt.Errorf("%w: partition %d has no leader", errUnreachable, p.Partition)
		}
		if probed[p.Leader] {
			continue
		}
		probed[p.Leader] = true
		request := kmsg.NewPtrMetadataRequest()
		request.Topics = []kmsg.MetadataRequestTopic{{Topic: &r.cfg.Topic}}
		if _, err := client.Broker(int(p.Leader)).Request(ctx, request); err != nil {
			return fmt.Errorf("broker %d, the leader of partition %d: %w", p.Leader, p.Partition, r.cfg.explainError(err))
		}
	}
	return nil
}
