package traffic

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"
)

// flushInterval is how often the recorder writes Samples.
const flushInterval = 50 * time.Millisecond

// counterKey identifies the counter behind one Sample.
type counterKey struct {
	at    time.Time // start of the bucket
	class string
	event Event
}

type packetCount struct{ packets, bytes uint64 }

// recorder counts packets per time bucket, class and event, and writes the counts as Samples.
type recorder struct {
	begin      time.Time
	totalsOnly bool // write only the final summary

	mu     sync.Mutex // guards the fields below
	recent map[counterKey]packetCount
	total  map[counterKey]packetCount
}

func newRecorder(totals bool) *recorder {
	return &recorder{begin: time.Now(), totalsOnly: totals, recent: map[counterKey]packetCount{}, total: map[counterKey]packetCount{}}
}

// add counts packets and bytes for a class and an event at the given time.
func (l *recorder) add(at time.Time, class string, event Event, packets, bytes uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.totalsOnly {
		l.recent[counterKey{at.Truncate(Bucket), class, event}] = l.recent[counterKey{at.Truncate(Bucket), class, event}].plus(packets, bytes)
	}
	l.total[counterKey{l.begin, class, event}] = l.total[counterKey{l.begin, class, event}].plus(packets, bytes)
}

func (c packetCount) plus(packets, bytes uint64) packetCount {
	return packetCount{c.packets + packets, c.bytes + bytes}
}

// popCompleted removes and returns the Samples of the buckets that ended at or before the given
// time.
func (l *recorder) popCompleted(before time.Time) []Sample {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := sortedSamples(l.recent, before.Add(-Bucket))
	maps.DeleteFunc(l.recent, func(e counterKey, _ packetCount) bool { return !e.at.After(before.Add(-Bucket)) })
	return out
}

// sortedSamples returns the Samples of the buckets that started at or before the given time, sorted
// by time, class and event.
func sortedSamples(counts map[counterKey]packetCount, latest time.Time) []Sample {
	var out []Sample
	for e, c := range counts {
		if !e.at.After(latest) {
			out = append(out, Sample{At: e.at, Class: e.class, Event: e.event, Packets: c.packets, Bytes: c.bytes})
		}
	}
	slices.SortFunc(out, func(a, b Sample) int {
		return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.Class, b.Class), cmp.Compare(a.Event, b.Event))
	})
	return out
}

// writeWhileRunning runs f, periodically writes Samples to w, and writes the totals when f returns.
// If a write fails, it cancels f. It returns the error of f or of the write.
func (l *recorder) writeWhileRunning(ctx context.Context, w io.Writer, f func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	done := make(chan error, 1)
	go func() { done <- f(ctx) }()
	tick := time.NewTicker(flushInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			// Keep the newest buckets open, because Capture delivers packets a few milliseconds
			// late.
			if err := writeSamples(w, l.popCompleted(time.Now().Add(-flushInterval/2))); err != nil {
				cancel(err)
				return errors.Join(err, <-done)
			}
		case err := <-done:
			end := time.Now().Add(2 * Bucket)
			rest := l.popCompleted(end)
			l.mu.Lock()
			defer l.mu.Unlock()
			for _, s := range sortedSamples(l.total, end) {
				s.Total = true
				rest = append(rest, s)
			}
			return cmp.Or(err, writeSamples(w, rest))
		}
	}
}

func writeSamples(w io.Writer, all []Sample) error {
	var text []byte
	for _, s := range all {
		line, err := json.Marshal(s)
		if err != nil {
			return fmt.Errorf("cannot write samples: %w", err)
		}
		text = append(append(text, line...), '\n')
	}
	if len(text) == 0 {
		return nil
	}
	if _, err := w.Write(text); err != nil {
		return fmt.Errorf("cannot write samples: %w", err)
	}
	return nil
}
