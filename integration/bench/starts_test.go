package bench_test

import (
	"fmt"
	"os/exec"
	"testing"
	"time"
)

// measureStarts measures the run time of a trivial command, and how soon a restarted node has its
// BGP session.
func measureStarts(b *testing.B, s *suite) {
	const chapter = "Starts"
	var took []time.Duration
	for range 100 {
		t0 := time.Now()
		if out, err := exec.CommandContext(s.ctx, s.binary, "version").CombinedOutput(); err != nil {
			b.Fatalf("tidegate version: %v: %s", err, out)
		}
		took = append(took, time.Since(t0))
	}
	s.report.add(figure{
		Chapter: chapter, Name: "a command, p50", Value: milli(quantile(took, 0.5)), Unit: "ms", AtMost: 50,
		Definition: fmt.Sprintf("`tidegate version`, from its start to its end, %d times", len(took)),
	})

	l, r := newLab(b, s, 1), newRouter(b, 0)
	l.start()
	l.apply(l.nodes[0], yamlOf(nationalInventory())+"---\n"+routerYAML(r.Addr()))
	took = nil
	for range 10 {
		l.stop()
		l.start()
		ready := time.Now()
		up, err := r.WaitSession(s.ctx, l.nodes[0].address)
		if err != nil {
			b.Fatal(err)
		}
		took = append(took, up.Up.Sub(ready))
	}
	s.report.add(figure{
		Chapter: chapter, Name: "a BGP session after its node is ready, longest", Value: quantile(took, 1).Seconds(), Unit: "s", AtMost: 0.5,
		Definition: fmt.Sprintf("%d starts after a kill, p50 %.2f s", len(took), quantile(took, 0.5).Seconds()),
	})
}
