package collector

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestHourlyCountsSurviveCrash checks that no packet is lost or counted twice if the collector
// restarts without a shutdown and with a corrupt questions.json. It restarts once within an hour,
// and once between writing an hour and the next checkpoint.
func TestHourlyCountsSurviveCrash(t *testing.T) {
	dir := t.TempDir()
	b := newTestCollector(t, dir, noon)
	for minute := 1; minute <= 60; minute++ {
		b.sendV5(1, sim.Flow{Source: link, Destination: web, Protocol: 6, Input: 3, Packets: 1, Bytes: 100})
		b.runUntil(b.clock.Add(time.Minute))
		// No checkpoint follows the last minute, whose end writes the hour.
		if minute < 60 {
			b.saveCheckpointIfDue()
		}
		if minute%30 == 0 {
			if err := os.WriteFile(filepath.Join(dir, "questions.json"), []byte(`[{"Sha`), 0o600); err != nil {
				t.Fatal(err)
			}
			b = newTestCollector(t, dir, b.clock)
		}
	}
	a, err := b.Sum(t.Context(), flow.SumQuery{From: noon, To: noon.Add(time.Hour), By: []flow.Column{flow.Exporter, flow.Input}})
	if err != nil || len(a.Rows) != 1 || a.Rows[0].Packets != 60 {
		t.Errorf("Sum = %+v, %v; want one row with 60 packets", a, err)
	}
}

// FuzzBlocks checks that decodeBlocks finds an intact block that follows arbitrary corrupt data.
func FuzzBlocks(f *testing.F) {
	good, err := encodeBlocks([]block{{Shape: 7, From: noon, To: noon.Add(time.Hour)}})
	if err != nil {
		f.Fatal(err)
	}
	for _, seed := range [][]byte{good[:3], good[:len(good)/2], good[2:], append([]byte{0xff}, good[1:]...)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, damaged []byte) {
		found := false
		err := decodeBlocks([]byte(string(damaged)+string(good)), func(uint32) bool { return true }, func(b block) { found = b.From.Equal(noon) })
		if err != nil || !found {
			t.Errorf("decodeBlocks: found the intact block = %t, error %v; want true, nil", found, err)
		}
	})
}
