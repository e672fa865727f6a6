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

// flushEvery is how often Samples are written.
const flushEvery = 50 * time.Millisecond

// entry is what one line counts.
type entry struct {
	at    time.Time // begin of the bucket
	class string
	event Event
}

type count struct{ packets, bytes uint64 }

// ledger adds up what happens and writes it as Samples.
type ledger struct {
	begin  time.Time
	totals bool // nothing is written but the summary

	mu     sync.Mutex // guards what follows
	recent map[entry]count
	total  map[entry]count
}

func newLedger(totals bool) *ledger {
	return &ledger{begin: time.Now(), totals: totals, recent: map[entry]count{}, total: map[entry]count{}}
}

// add counts packets of a class that were sent, received or lost at a time.
func (l *ledger) add(at time.Time, class string, event Event, packets, bytes uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.totals {
		l.recent[entry{at.Truncate(Bucket), class, event}] = l.recent[entry{at.Truncate(Bucket), class, event}].plus(packets, bytes)
	}
	l.total[entry{l.begin, class, event}] = l.total[entry{l.begin, class, event}].plus(packets, bytes)
}

func (c count) plus(packets, bytes uint64) count { return count{c.packets + packets, c.bytes + bytes} }

// take returns the Samples of buckets that ended before a time, and forgets them.
func (l *ledger) take(before time.Time) []Sample {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := samples(l.recent, before.Add(-Bucket))
	maps.DeleteFunc(l.recent, func(e entry, _ count) bool { return !e.at.After(before.Add(-Bucket)) })
	return out
}

// samples are those of buckets that began at a time at the latest, in order.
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

// write writes Samples while f works, and the summary when it has returned. It returns f's error, or that of w, which
// ends f.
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
			// A capture hands over what is a few milliseconds old.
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
