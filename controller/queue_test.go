package controller

import (
	"context"
	"testing"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestFairQueueAlternatesBetweenSources checks that fairQueue alternates between sources, so that a
// quiet source does not wait behind the backlog of a flooding one.
func TestFairQueueAlternatesBetweenSources(t *testing.T) {
	var l fairQueue[string]
	for i := range 100 {
		// Each item has size 1, and each source may queue 1000.
		l.push("detector/flood", "flood"+itoa(i), 1, 1000)
	}
	l.push("detector/quiet", "quiet", 1, 1000)
	for i := range 101 {
		w, ok := l.pop()
		if !ok {
			t.Fatalf("the queue is empty after %d items were popped, want 101 items", i)
		}
		if w == "quiet" {
			if i > 1 {
				t.Errorf("the quiet source's item was popped after %d others, want at most 1", i)
			}
			return
		}
	}
	t.Error("the quiet source's item was never popped")
}

// TestOverloadDefersOnlyBusySourceSignals checks that signals beyond a source's queue limit get a
// Retry verdict, and that another source is still served during the overload.
func TestOverloadDefersOnlyBusySourceSignals(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, func(c *Config) { c.QueueLength = 512 }).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		var sigs []attack.Signal
		for i := range 5000 {
			sigs = append(sigs, signal("flood", itoa(i), 1, "198.51.100.1/32"))
		}
		type answer struct {
			vs  []record.Verdict
			err error
		}
		ask := func(ctx context.Context, s []attack.Signal) <-chan answer {
			ch := make(chan answer, 1)
			go func() {
				vs, err := l.c.Report(ctx, record.Principal("detector/"+s[0].Source), s)
				ch <- answer{vs, err}
			}()
			return ch
		}
		a := <-ask(t.Context(), sigs)
		if a.err != nil {
			t.Fatal(a.err)
		}
		shed := 0
		for i, v := range a.vs {
			if v.Kind == record.Retry {
				shed++
				if v.RetryAfter <= 0 || v.Reason.Code != reason.Overload {
					t.Fatalf("signal %d: verdict = %+v, want reason Overload and a positive RetryAfter", i, v)
				}
			} else if shed > 0 {
				t.Fatalf("signal %d was decided after an earlier one was shed, want all later signals shed", i)
			}
		}
		if shed == 0 || shed == len(sigs) {
			t.Errorf("%d of %d signals were shed, want some but not all", shed, len(sigs))
		}
		// Flood again, and report from another source at the same time.
		flood := ask(t.Context(), sigs)
		other := <-ask(t.Context(), []attack.Signal{signal("quiet", "x", 1, "203.0.113.9/32")})
		if other.err != nil || other.vs[0].Kind != record.Mitigated {
			t.Errorf("the other source got %+v, want Mitigated and no error", other)
		}
		<-flood
		if w, s := l.c.queue.length(); w+s != 0 {
			t.Errorf("%d writes and %d signals are left in the queue, want none", w, s)
		}
	})
}
