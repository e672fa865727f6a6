package replay

import (
	"context"
	"fmt"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/kafka"
)

// KafkaSources returns a Source for each partition of akvorado's Kafka topic. The sources start
// decode.RefreshTime before the given time, and end at the current end of the partition.
func KafkaSources(ctx context.Context, cfg *kafka.Config, since time.Time) ([]Source, error) {
	since = since.Add(-decode.RefreshTime) // start early to receive the templates
	spans, err := cfg.SpansSince(ctx, since)
	if err != nil {
		return nil, err
	}
	var sources []Source
	for _, span := range spans {
		read := func(ctx context.Context, note Note, each func(*Event) bool) {
			var event Event
			err := cfg.ReadSpan(ctx, span, func(in decode.Input, done float64) bool {
				event = Event{
					At: in.At, From: in.From, Datagram: in.Data, Done: done,
					Unordered: in.Unordered, SenderIsExporter: in.SenderIsExporter,
				}
				return each(&event)
			})
			if err != nil && ctx.Err() == nil {
				note("%v", err)
			}
		}
		name := fmt.Sprintf("partition %d", span.Partition)
		sources = append(sources, Source{Name: name, Start: since, Size: float64(span.End - span.First), Read: read})
	}
	return sources, nil
}
