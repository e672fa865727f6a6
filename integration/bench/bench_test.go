// Package bench_test measures the latency, throughput and memory that users notice. `make bench` runs it and prints each figure with its
// definition. Nodes are processes of the real binary with raft on disk and mutual TLS; routers are bgprouter's, over loopback TCP.
package bench_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

// budget bounds the whole run.
const budget = 10 * time.Minute

// The environment that `make bench` sets.
const (
	envBinary = "TIDEGATE_BIN"   // the binary to measure; built when unset
	envJSON   = "TIDEGATE_BENCH" // where the JSON lines go; nowhere when unset
)

// chapter is one group of figures.
type chapter struct {
	name string
	run  func(*testing.B, *suite)
}

// suite is what the chapters share.
type suite struct {
	ctx    context.Context
	binary string // of tidegate
	report *report
}

// BenchmarkTargets takes every figure once, prints them, and fails if a target is missed. It is a benchmark so that
// nobody runs it by accident; with -bench Targets/NAME it takes one chapter only.
func BenchmarkTargets(b *testing.B) {
	ctx, cancel := context.WithTimeout(context.Background(), budget)
	defer cancel()
	s := &suite{ctx: ctx, binary: binary(b), report: newReport()}
	began := time.Now()
	for _, c := range []chapter{
		// First, while the disk has nothing else to write and the heap of this process is small.
		{"latency-1", func(b *testing.B, s *suite) { measureLatency(b, s, 1) }},
		{"latency-3", func(b *testing.B, s *suite) { measureLatency(b, s, 3) }},
		{"starts", measureStarts},
		{"failover", measureFailover},
		{"resync", measureResync},
		{"signals", measureSignals},
		{"scale", measureScale},
	} {
		b.Run(c.name, func(b *testing.B) {
			c.run(b, s)
			b.ReportMetric(b.Elapsed().Seconds(), "s")
			b.ReportMetric(0, "ns/op")
		})
	}
	s.report.took = time.Since(began)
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

// binary returns the tidegate to measure.
func binary(b *testing.B) string {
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
