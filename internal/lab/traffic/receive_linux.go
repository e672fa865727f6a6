package traffic

import (
	"context"
	"io"
	"time"

	"golang.org/x/sync/errgroup"
)

// Receive counts inbound packets by class, runs the servers in s.Answers, and writes Samples to w.
// It runs until s.Duration has passed or ctx is done, which is not an error. It requires root.
//
// A packet belongs to the class of its mark, if s.Flows or s.Classes names that class. Otherwise it
// belongs to the class of the first matching Watch, or to Other.
func Receive(ctx context.Context, s Spec, w io.Writer) error {
	if err := s.Check(); err != nil {
		return err
	}
	if s.Duration > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, s.Duration)
		defer cancel()
	}
	classify, err := newClassifier(&s)
	if err != nil {
		return err
	}
	l := newRecorder(s.Totals)
	return l.writeWhileRunning(ctx, w, func(ctx context.Context) error {
		g, ctx := errgroup.WithContext(ctx)
		for _, a := range s.Answers {
			g.Go(func() error { return a.serve(ctx) })
		}
		g.Go(func() error {
			return Capture(ctx, s.Interfaces, func(at time.Time, b []byte) {
				if p, ok := Parse(b); ok {
					l.add(at, classify.classify(&p), Received, 1, uint64(p.Length))
				}
			})
		})
		return g.Wait()
	})
}
