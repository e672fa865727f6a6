package history

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// The files are those that df2c70f9 wrote, and the figures those that it answered.
func TestMigration(t *testing.T) {
	dir := t.TempDir()
	written := time.Date(2026, 12, 31, 8, 7, 0, 0, time.UTC)
	for _, name := range []string{summariesFile, trafficFile} {
		data, err := os.ReadFile(filepath.Join("../../../integration/compat/testdata/df2c70f9", name))
		must(t, err)
		path := filepath.Join(dir, name)
		must(t, errors.Join(os.WriteFile(path, append([]byte("a damaged line\n"), data...), 0o600), os.Chtimes(path, written, written)))
	}
	for _, after := range []time.Duration{time.Hour, 2 * time.Hour, 8 * day, 20 * day} {
		now := written.Add(after)
		h := open(t, dir, now)
		must(t, h.Expire())
		var got []string
		for s := range h.Attacks(h.List(Filter{}, 10), Filter{}) {
			a := s.GetAttack()
			got = append(got, fmt.Sprintf("%s %s: %d points, %d breakdowns", a.GetVector(), a.GetMitigations(), len(s.GetTraffic().GetPoints()), len(s.GetComposition())))
		}
		if diff := cmp.Diff([]string{
			"udp_flood [M2]: 38 points, 9 breakdowns",
			"ntp_amplification [M1]: 45 points, 9 breakdowns",
		}, got); diff != "" {
			t.Errorf("after %s (-want +got):\n%s", after, diff)
		}
		life := h.Mitigation(&policy.Mitigation{ID: 2, Created: time.Date(2026, 12, 31, 8, 5, 28, 114055746, time.UTC)})
		const peak = 3044800000
		if s := life.GetSummary(); s.GetPeakBitsPerSecond() != peak || s.GetMatchedShare() != 1 || len(life.GetPoints()) != 7 ||
			math.Abs(life.GetPoints()[0].GetArrives()/peak-1) > 0.001 {
			t.Errorf("after %s, M2 has %v", after, life)
		}
		hasDay := slices.ContainsFunc(h.deps.Incidents.Day(now).GetPoints(), func(p *pb.TrafficPoint) bool { return p.GetArrives() > 2e9 })
		_, err := os.Stat(filepath.Join(dir, summariesFile))
		if recent := after < day; hasDay != recent || (err == nil) != recent || len(h.Missing(written)) != 1 {
			t.Errorf("after %s, the last day is known: %v; the old file: %v; missing: %q", after, hasDay, err, h.Missing(written))
		}
		must(t, h.Close())
	}
}
