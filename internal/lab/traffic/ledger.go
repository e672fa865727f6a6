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
const flushEvery = 50 * time.Millisecond

// counterKey identifies the counter behind one Sample.
type entry struct {
	at    time.Time // start of the bucket
	class string
	event Event
}

type count struct{ packets, bytes uint64 }

// recorder counts packets per time bucket, class and event, and writes the counts as Samples.
type ledger struct {
	begin  time.Time
	totals bool // write only the final summary

	mu     sync.Mutex // guards the fields below
	recent map[entry]count
	total  map[entry]count
}

func newLedger(totals bool) *ledger {
	return &ledger{begin: time.Now(), totals: totals, recent: map[entry]count{}, total: map[entry]count{}}
}

// add counts packets and bytes for a class and an event at the given time.
func (l *ledger) add(at time.Time, class string, event Event, packets, bytes uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.totals {
		l.recent[entry{at.Truncate(Bucket), class, event}] = l.recent[entry{at.Truncate(Bucket), class, event}].plus(packets, bytes)
	}
	l.total[entry{l.begin, class, event}] = l.total[entry{l.begin, class, event}].plus(packets, bytes)
}

func (c count) plus(packets, bytes uint64) count { return count{c.packets + packets, c.bytes + bytes} }

// popCompleted removes and returns the Samples of the buckets that ended at or before the given
// time.
func (l *ledger) take(before time.Time) []Sample {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := samples(l.recent, before.Add(-Bucket))
	maps.DeleteFunc(l.recent, func(e entry, _ count) bool { return !e.at.After(before.Add(-Bucket)) })
	return out
}

// sortedSamples returns the Samples of the buckets that started at or before latest, sorted by
// time, class and event.
func samples(of map[entry]count, latest time.Time) []Sample {
	var out []Sample
	for e, c := range of {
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
func (l *ledger) write(ctx context.Context, w io.Writer, f func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	done := make(chan error, 1)
	go func() { done <- f(ctx) }()
	tick := time.NewTicker(flushEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			// Keep the newest buckets open, because Capture delivers packets a few milliseconds
			// late.
			if err := writeAll(w, l.take(time.Now().Add(-flushEvery/2))); err != nil {
				cancel(err)
				return errors.Join(err, <-done)
			}
		case err := <-done:
			end := time.Now().Add(2 * Bucket)
			rest := l.take(end)
			l.mu.Lock()
			defer l.mu.Unlock()
			for _, s := range samples(l.total, end) {
				s.Total = true
				rest = append(rest, s)
			}
			return cmp.Or(err, writeAll(w, rest))
		}
	}
}

func writeAll(w io.Writer, all []Sample) error {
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
