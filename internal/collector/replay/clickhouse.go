package replay

import (
	"context"
	"time"

	"github.com/tidegate/tidegate/internal/flow/clickhouse"
	"github.com/tidegate/tidegate/internal/flow/decode"
)

const (
	// queryPeriod is the time range of one query. It is short because ClickHouse sorts the flows in
	// memory.
	queryPeriod = time.Minute
	// queryTimeout cancels a query that hangs. It includes the time spent replaying the query's
	// flows.
	queryTimeout = 5 * time.Minute
	// maxFailures is the number of consecutive failed queries after which the source stops reading.
	maxFailures = 5
)

// ClickHouseSource returns a Source for the flows of the given period in akvorado's ClickHouse database.
// If a minute cannot be read, the source records a note and skips it.
func ClickHouseSource(ctx context.Context, cfg clickhouse.Config, since, until time.Time) (Source, error) {
	first, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	reader, err := clickhouse.New(cfg).NewReader(first, since, until)
	if err != nil {
		return Source{}, err
	}
	read := func(ctx context.Context, note Note, each func(*Event) bool) {
		var event Event
		wanted := true
		pass := func(at time.Time, f *decode.Flow) bool {
			event = Event{At: at, Flow: decode.Stored{Flow: *f}, Done: float64(at.Sub(reader.From)) / float64(reader.To.Sub(reader.From))}
			wanted = each(&event)
			return wanted
		}
		failures := 0
		for from := reader.From; wanted && from.Before(reader.To); from = from.Add(queryPeriod) {
			query, cancel := context.WithTimeout(ctx, queryTimeout)
			err := reader.Stream(query, from, from.Add(min(queryPeriod, reader.To.Sub(from))), pass)
			cancel()
			switch {
			case ctx.Err() != nil:
				return
			case err == nil:
				failures = 0
				continue
			}
			note("flows for the minute starting at %s are missing: %v", from.Format(time.RFC3339), err)
			failures++
			if failures == maxFailures {
				note("%d queries in a row have failed, so all later flows are missing", failures)
				return
			}
		}
	}
	return Source{Name: "ClickHouse", Start: reader.From, Size: 1, Read: read}, nil
}
