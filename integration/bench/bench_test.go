// Package bench_test measures the latency, throughput and memory that users notice. `make bench`
// runs it and prints each figure with its definition. The nodes are processes of the real binary,
// with raft on disk, mutual TLS and the default speaker, which is a process of its own. The routers
// come from package receiver and connect over loopback TCP.
package bench_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

// budget is the time limit for the whole run, about twice what it takes on two slow cores.
const budget = 20 * time.Minute

// These environment variables are set by `make bench`.
const (
	envBinary = "TIDEGATE_BIN"   // the binary to measure; it is built if unset
	envJSON   = "TIDEGATE_BENCH" // the file for the JSON results; none is written if unset
)

// chapter is one sub-benchmark, which measures a group of related values (figures).
type chapter struct {
	name string
	run  func(*testing.B, *suite)
}

// suite is the state that the chapters share.
type suite struct {
	ctx    context.Context
	binary string // the path of the tidegate binary
	report *report
}

// BenchmarkTargets measures every figure once, prints the results, and fails if a target is missed.
// It is a benchmark so that it does not run by accident. With -bench Targets/NAME it runs only one
// chapter.
func BenchmarkTargets(b *testing.B) {
	ctx, cancel := context.WithTimeout(context.Background(), budget)
	defer cancel()
	s := &suite{ctx: ctx, binary: binary(b), report: newReport()}
	began := time.Now()
	for _, c := range []chapter{
		// Latency comes first, while the disk is idle and this process's heap is small.
		{"latency-1", func(b *testing.B, s *suite) { measureLatency(b, s, 1) }},
		{"latency-3", func(b *testing.B, s *suite) { measureLatency(b, s, 3) }},
		{"starts", measureStarts},
		{"failover", measureFailover},
		{"resync", measureResync},
		{"signals", measureSignals},
		{"scale", measureScale},
		{"memory", measureMemory},
	} {
		b.Run(c.name, func(b *testing.B) {
			c.run(b, s)
			b.ReportMetric(b.Elapsed().Seconds(), "s")
			b.ReportMetric(0, "ns/op")
		})
	}
	s.finish(b, time.Since(began))
}

// finish prints and saves the figures, and fails the benchmark for each missed target.
func (s *suite) finish(b *testing.B, took time.Duration) {
	b.Helper()
	s.report.took = took
	s.report.print(os.Stdout)
	if path := os.Getenv(envJSON); path != "" {
		if err := s.report.save(path); err != nil {
			b.Error(err)
		}
	}
	for _, f := range s.report.figures {
		if f.missed() {
			b.Errorf("%s = %s %s, want %s", f.Name, f.text(), f.Unit, f.target())
		}
	}
}

// binary returns the path of the tidegate binary to measure, and builds it if necessary.
func binary(b testing.TB) string {
	b.Helper()
	if path := os.Getenv(envBinary); path != "" {
		return path
	}
	path := filepath.Join(b.TempDir(), "tidegate")
	out, err := exec.CommandContext(b.Context(), "go", "build", "-o", path, "github.com/tidegate/tidegate/cmd/tidegate").CombinedOutput()
	if err != nil {
		b.Fatalf("cannot build tidegate: %v\n%s", err, out)
	}
	return path
}
