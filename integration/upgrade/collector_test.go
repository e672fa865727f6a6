package upgrade

import (
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/collector"
	"github.com/tidegate/tidegate/internal/flow"
)

// TestCollectorReadsFilesOfEarlierCommits checks that the collector answers queries from the hourly
// counters that earlier builds stored. From level 7 on, the files include a checkpoint and the list
// of registered queries.
func TestCollectorReadsFilesOfEarlierCommits(t *testing.T) {
	for _, commit := range []string{"ba5567d7", "265e2f47", "c57adb1d"} {
		t.Run(commit, func(t *testing.T) { testCollectorData(t, commit) })
	}
}

func testCollectorData(t *testing.T, commit string) {
	stored, dir := filepath.Join("testdata", commit, "flows"), t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(stored)); err != nil {
		t.Fatal(err)
	}
	const century = 100 * 365 * 24 * time.Hour
	c, err := collector.New(collector.Config{Dir: dir, Minutes: 30, Memory: 16 << 20, Keep: century}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	if damaged, err := filepath.Glob(filepath.Join(dir, "*.damaged")); err != nil || len(damaged) > 0 {
		t.Errorf("files of %s that were rejected as damaged: got %q, %v, want none", commit, damaged, err)
	}
	noon := time.Date(2026, 12, 21, 12, 0, 0, 0, time.UTC)
	got, err := c.Sum(t.Context(), flow.SumQuery{
		From: noon.Add(time.Hour), To: noon.Add(3 * time.Hour), By: []flow.Column{flow.Source, flow.Protocol, flow.SourceService},
		Where: []flowspec.Match{{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Source(netip.MustParsePrefix("198.18.0.0/31"))}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	// The files hold one flow a minute from noon on, and the query covers two hours.
	const flows = 120 // each of 2 packets and 3,000 bytes, sampled 1:100
	want := []flow.Row{{
		Source: netip.MustParseAddr("198.18.0.1"), Protocol: 6, SourcePort: 443, Packets: flows * 200, Bytes: flows * 300_000, Samples: flows * 2, Rate: 100,
	}}
	if !slices.Equal(got.Rows, want) {
		t.Errorf("Sum() rows = %+v, want %+v", got.Rows, want)
	}
}
