package bench_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/cli/client"
)

const (
	// overloadFor is the duration of the overload. The node's memory takes about 25 s to settle,
	// which must fit into the first third.
	overloadFor     = 90 * time.Second
	overloadStreams = 64
	overloadBatch   = 1000 // the largest batch that the API accepts
	// overloadGrowth is the permitted growth of the node's resident memory in MiB. It allows 16 MiB
	// for each stream, which gRPC's flow control alone may buffer unless it is limited.
	overloadGrowth = overloadStreams * 16
)

// idlePeriod is how long an idle node is observed to find its minimum memory use.
const idlePeriod = 2 * time.Second

// idleMemory returns the node's minimum memory use while it gets no requests.
func (a *signalBench) idleMemory(b *testing.B, s *suite) memory {
	b.Helper()
	least := a.n.memory(b)
	look := time.NewTicker(100 * time.Millisecond)
	defer look.Stop()
	for began := time.Now(); time.Since(began) < idlePeriod; {
		select {
		case <-s.ctx.Done():
			b.Fatal(s.ctx.Err())
		case <-look.C:
			m := a.n.memory(b)
			least.resident, least.live = min(least.resident, m.resident), min(least.live, m.live)
		}
	}
	return least
}

// readings holds the memory readings of one period.
type readings []memory

func (r readings) peakResident() float64 {
	peak := 0.0
	for _, m := range r {
		peak = max(peak, m.resident)
	}
	return peak
}

// meanLive returns the mean of the live heap. Single readings under overload differ by a factor of
// two, because whatever is allocated during a garbage collection counts as live.
func (r readings) meanLive() float64 {
	sum := 0.0
	for _, m := range r {
		sum += m.live
	}
	return sum / float64(len(r))
}

// measureOverload offers ten times the rate of signals that the node can evaluate. The argument
// most is the node's best rate, in signals per second. Batches of the maximum size become due at
// the offered rate on 64 streams of one detector, which never waits for a verdict and ignores
// retry_after. Batches that gRPC's flow control does not accept are held back at the detector.
func (a *signalBench) measureOverload(b *testing.B, s *suite, most float64) {
	b.Helper()
	before := a.idleMemory(b, s)
	l, ctx := newLoad(b, s)
	defer l.stop()
	due := make(chan struct{}, overloadStreams*4) // A detector's own memory is bounded too.
	flooder := a.l.client(auth.Detector, "d0", a.n)
	for range overloadStreams {
		l.offer(ctx, flooder, due)
	}
	offered, held := 0, 0
	var thirds [3]readings
	every := time.Duration(overloadBatch / (10 * most) * float64(time.Second))
	tick, look := time.NewTicker(10*time.Millisecond), time.NewTicker(100*time.Millisecond)
	defer tick.Stop()
	defer look.Stop()
	began := time.Now()
	thirdBegan := began
	for third := 0; third < len(thirds); {
		// An overloaded node may take seconds to report its memory, so each third of the run ends
		// only after a reading.
		select {
		case <-s.ctx.Done():
			b.Fatal(s.ctx.Err())
		case <-tick.C:
			for ; time.Duration(offered)*every < time.Since(began); offered++ {
				select {
				case due <- struct{}{}:
				default:
					held++
				}
			}
		case <-look.C:
			thirds[third] = append(thirds[third], a.n.memory(b))
			if time.Since(thirdBegan) >= overloadFor/3 {
				third++
				thirdBegan = time.Now()
			}
		}
	}
	took := time.Since(began).Seconds()
	judged, shed, sent := l.tally.evaluated.Load(), l.tally.shed.Load(), l.sent.Load()
	l.cancel()
	l.wg.Wait()
	after := a.idleMemory(b, s)
	const chapter = "Overload: ten times as many signals as can be judged"
	var resident, live [len(thirds)]float64
	for i, third := range thirds {
		resident[i] = third.peakResident()
		live[i] = third.meanLive()
	}
	peak := slices.Max(resident[:])
	s.report.add(figure{
		Chapter: chapter, Name: "growth of the node's resident memory", Value: peak - before.resident, Unit: "MiB", AtMost: overloadGrowth,
		Definition: fmt.Sprintf("resident before %.0f, at most %.0f, %.0f, %.0f in each third, after %.0f MiB; live heap %.0f, %.0f, %.0f, %.0f, %.0f "+
			"MiB; %.0f s of messages of %d signals on %d streams of one detector that waits for no verdict and heeds no retry_after", before.resident,
			resident[0], resident[1], resident[2], after.resident, before.live, live[0], live[1], live[2],
			after.live, took, overloadBatch, overloadStreams),
	})
	s.report.add(figure{
		Chapter: chapter, Name: "live heap in the last third, ratio to the second", Value: live[2] / live[1], Unit: "x", AtMost: 1.25,
		Definition: "mean live heap in each third: what grew with time would show here",
	})
	s.report.add(figure{
		Chapter: chapter, Name: "judged", Value: float64(judged) / took, Unit: "/s",
		Definition: fmt.Sprintf("%d signals of %d offered and %d sent; %d were answered with VERDICT_KIND_RETRY", judged, offered*overloadBatch, sent, shed),
	})
	if shed == 0 || judged == 0 {
		b.Errorf("under overload: %d signals were evaluated and %d shed, want some of each", judged, shed)
	}
	if l.err != nil {
		b.Error(l.err)
	}
}

// offer opens a new stream, and sends a batch on it whenever one is due.
func (l *load) offer(ctx context.Context, c *client.Client, due <-chan struct{}) {
	l.wg.Go(func() {
		st, err := openStream(ctx, c)
		if err != nil {
			l.fail(err)
			return
		}
		l.wg.Go(func() {
			// Every batch is the same, because a flood of signals consists of repetitions, whether
			// they are shed or evaluated.
			req := newSource(0).batch(overloadBatch)
			for {
				select {
				case <-due:
				case <-ctx.Done():
					return
				}
				if err := st.Send(req); err != nil {
					return // Recv returns the cause.
				}
				l.sent.Add(overloadBatch)
			}
		})
		for {
			r, err := st.Recv()
			if err != nil {
				if ctx.Err() == nil {
					l.fail(err)
				}
				return
			}
			l.tally.count(r.GetVerdicts())
		}
	})
}
