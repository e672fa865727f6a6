package kafka

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

const (
	// latestOffset is the special timestamp with which a ListOffsets request selects the end of a
	// partition.
	latestOffset = -1
	// pastTimeout is how long a partition may deliver nothing before its remaining messages are
	// skipped. A broker restarts in less time.
	pastTimeout = time.Minute
)

// Span identifies the messages of one partition from a past time up to the partition's end at the
// time of the request.
type Span struct {
	Partition  int32
	First, End int64 // offsets; End is exclusive
}

// SpansSince returns a Span for each partition that has messages from the given time or later, sorted by
// partition.
func (c *Config) SpansSince(ctx context.Context, since time.Time) ([]Span, error) {
	client, err := c.newClient()
	if err != nil {
		return nil, err
	}
	defer client.Close()
	topic, err := c.describeTopic(ctx, client)
	if err != nil {
		return nil, err
	}
	firsts, err := c.listOffsets(ctx, client, topic, max(since.UnixMilli(), 0))
	if err != nil {
		return nil, err
	}
	ends, err := c.listOffsets(ctx, client, topic, latestOffset)
	if err != nil {
		return nil, err
	}
	var spans []Span
	for partition, first := range firsts {
		if first >= 0 && first < ends[partition] {
			spans = append(spans, Span{partition, first, ends[partition]})
		}
	}
	slices.SortFunc(spans, func(a, b Span) int { return cmp.Compare(a.Partition, b.Partition) })
	return spans, nil
}

// listOffsets returns, for each partition, the offset of the first message whose timestamp is not
// before the given time in Unix milliseconds. The offset is negative if the partition has no such
// message.
func (c *Config) listOffsets(ctx context.Context, client *kgo.Client, topic *kmsg.MetadataResponseTopic, at int64) (map[int32]int64, error) {
	ctx, cancel := context.WithTimeout(ctx, pastTimeout)
	defer cancel()
	asked := kmsg.ListOffsetsRequestTopic{Topic: c.Topic}
	for _, p := range topic.Partitions {
		partition := kmsg.NewListOffsetsRequestTopicPartition()
		partition.Partition = p.Partition
		partition.Timestamp = at
		asked.Partitions = append(asked.Partitions, partition)
	}
	request := kmsg.NewPtrListOffsetsRequest()
	request.Topics = []kmsg.ListOffsetsRequestTopic{asked}
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return nil, c.explainError(err)
	}
	offsets := map[int32]int64{}
	for _, t := range response.Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return nil, c.explainError(err)
			}
			offsets[p.Partition] = p.Offset
		}
	}
	return offsets, nil
}

// ReadSpan passes the datagrams of a span to the callback each, together with the fraction of the
// span read so far. It stops if the callback returns false. An error may also describe messages
// that were skipped.
func (c *Config) ReadSpan(ctx context.Context, s Span, each func(in decode.Input, done float64) bool) error {
	start := map[string]map[int32]kgo.Offset{c.Topic: {s.Partition: kgo.NewOffset().At(s.First)}}
	// Control records are needed because the last offset may be a transaction marker.
	client, err := c.newClient(kgo.ConsumePartitions(start), kgo.KeepControlRecords())
	if err != nil {
		return err
	}
	defer client.Close()
	var firstForeign error
	foreignCount := 0
	for next := s.First; next < s.End; {
		poll, cancel := context.WithTimeout(ctx, pastTimeout)
		fetches := client.PollFetches(poll)
		cancel()
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("cannot read the last %d messages: %w", s.End-next, c.explainError(err))
		}
		for record := range fetches.RecordsAll() {
			next = record.Offset + 1
			if record.Attrs.IsControl() || next > s.End {
				continue
			}
			in, err := parseRawFlow(record)
			if err != nil {
				foreignCount++
				firstForeign = cmp.Or(firstForeign, foreignMessageError(record, err))
			} else if !each(in, float64(next-s.First)/float64(s.End-s.First)) {
				next = s.End
				break
			}
		}
	}
	if foreignCount > 0 {
		return fmt.Errorf("%d messages were skipped: %w", foreignCount, firstForeign)
	}
	return nil
}
