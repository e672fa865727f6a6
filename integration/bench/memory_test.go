package bench_test

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/lib/sleep"
)

// residentMiB returns the current resident memory of a process.
func residentMiB(b *testing.B, pid int) float64 {
	b.Helper()
	var size, pages float64
	if _, err := fmt.Sscan(string(must(os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid)))), &size, &pages); err != nil {
		b.Fatalf("cannot read the memory of process %d: %v", pid, err)
	}
	return pages * float64(os.Getpagesize()) / (1 << 20)
}

// memory is a node's memory use in MiB. The field resident includes the speaker's process. The
// field live is the heap in use after the last garbage collection, calculated from the threshold
// for the next one.
type memory struct{ resident, live, speaker float64 }

func (n *node) memory(b *testing.B) memory {
	b.Helper()
	m, err := n.metrics()
	if err != nil {
		b.Fatal(err)
	}
	speaker := residentMiB(b, n.speaker.Pid)
	return memory{
		resident: residentMiB(b, n.cmd.Process.Pid) + speaker,
		live:     m["go_memstats_next_gc_bytes"] / (1 + m["go_gc_gogc_percent"]/100) / (1 << 20),
		speaker:  speaker,
	}
}

// measureMemory measures the peak memory of a node at full size. The peak comes after the rules have
// started, while the node opens their incidents, draws their charts and saves them.
func measureMemory(b *testing.B, s *suite) {
	const (
		size       = 10
		observeFor = 70 * time.Second // The history saves all incidents twice in this time.
		chapter    = "Memory at full size, one node"
	)
	l := newLab(b, s, 1)
	r := newRouter(b, 0)
	l.start()
	n := l.nodes[0]
	l.apply(n, yamlOf(makeInventory(customers*size, links*size, blocks*size))+unusedDocuments(size)+"---\n"+routerYAML(r.Addr()))
	st, err := openStream(s.ctx, l.client(auth.Detector, "flowmon", n))
	if err != nil {
		b.Fatal(err)
	}
	startAll(b, st, customers*size)
	r.waitForRules(s.ctx, b, customers*size, 1)
	before := must(n.metrics())["process_cpu_seconds_total"]
	if err := sleep.For(s.ctx, observeFor); err != nil {
		b.Fatal(err)
	}
	definition := fmt.Sprintf("greatest resident memory until %v after all mitigations have started", observeFor)
	s.report.add(figure{Chapter: chapter, Name: "peak of the node", Value: peakMiB(b, n.cmd.Process.Pid), Unit: "MiB", AtMost: 800, Definition: definition})
	s.report.add(figure{Chapter: chapter, Name: "peak of its speaker", Value: peakMiB(b, n.speaker.Pid), Unit: "MiB", Definition: definition})
	s.report.add(figure{
		Chapter: chapter, Name: "processors that the node uses meanwhile", Unit: "CPUs",
		Value:      (must(n.metrics())["process_cpu_seconds_total"] - before) / observeFor.Seconds(),
		Definition: "without signals or requests, while all attacks continue",
	})
}
