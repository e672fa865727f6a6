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
	// latestOffset stands in place of a time for the end of a partition (Kafka protocol, ListOffsets).
	latestOffset = -1
	// pastTimeout is how long a partition may deliver nothing before its rest is given up. A broker restarts in less.
	pastTimeout = time.Minute
)

// Span is the messages of one partition from a past time to its present end.
type Span struct {
	Partition  int32
	First, End int64 // offsets; End is that after the last message
}

// Past returns the spans since a time, for the partitions that have messages in it.
func (c *Config) Past(ctx context.Context, since time.Time) ([]Span, error) {
	client, err := c.connect()
	if err != nil {
		return nil, err
	}
	defer client.Close()
	topic, err := c.describe(ctx, client)
	if err != nil {
		return nil, err
	}
	firsts, err := c.offsets(ctx, client, topic, max(since.UnixMilli(), 0))
	if err != nil {
		return nil, err
	}
	ends, err := c.offsets(ctx, client, topic, latestOffset)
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

// offsets returns each partition's first offset at or after a time in Unix milliseconds; negative if there is none.
func (c *Config) offsets(ctx context.Context, client *kgo.Client, topic *kmsg.MetadataResponseTopic, at int64) (map[int32]int64, error) {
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
		return nil, c.explain(err)
	}
	offsets := map[int32]int64{}
	for _, t := range response.Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return nil, c.explain(err)
			}
			offsets[p.Partition] = p.Offset
		}
	}
	return offsets, nil
}

// ReadSpan passes on the datagrams of a span, with the share of it that has been read, until each returns false.
// An error says what was left out.
func (c *Config) ReadSpan(ctx context.Context, s Span, each func(in decode.Input, done float64) bool) error {
	start := map[string]map[int32]kgo.Offset{c.Topic: {s.Partition: kgo.NewOffset().At(s.First)}}
	// The last offset may be that of a transaction's marker.
	client, err := c.connect(kgo.ConsumePartitions(start), kgo.KeepControlRecords())
	if err != nil {
		return err
	}
	defer client.Close()
	var firstForeign error
	foreigners := 0
	for next := s.First; next < s.End; {
		poll, cancel := context.WithTimeout(ctx, pastTimeout)
		fetches := client.PollFetches(poll)
		cancel()
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("its last %d messages are missing: %w", s.End-next, c.explain(err))
		}
		for record := range fetches.RecordsAll() {
			next = record.Offset + 1
			if record.Attrs.IsControl() || next > s.End {
				continue
			}
			in, err := parse(record)
			if err != nil {
				foreigners++
				firstForeign = cmp.Or(firstForeign, foreign(record, err))
			} else if !each(in, float64(next-s.First)/float64(s.End-s.First)) {
				next = s.End
				break
			}
		}
	}
	if foreigners > 0 {
		return fmt.Errorf("%d of its messages were left out: %w", foreigners, firstForeign)
	}
	return nil
}
