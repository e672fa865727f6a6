package detect

import (
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestLoadReadsBaselinesFromCommitDf2c70f9 checks that Load reads the files that commit df2c70f9
// wrote while it ran and when it stopped. Both files have two customers with a web server each, and
// a flood.
func TestLoadReadsBaselinesFromCommitDf2c70f9(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata")); err != nil {
		t.Fatal(err)
	}
	for name, wantRules := range map[string][]string{
		"running": {"ipv4 proto udp sport 123 len 468"},
		"stopped": {"ipv4 proto udp len 1100"},
	} {
		t.Run(name, func(t *testing.T) {
			d := New(Config{Memory: 32 << 20}, slog.New(slog.DiscardHandler))
			if err := d.Load(filepath.Join(dir, "baselines-df2c70f9-"+name)); err != nil {
				t.Fatal(err)
			}
			loaded := d.snapshot()
			if len(loaded.zones) != 2 || len(loaded.Customers) != 2 || loaded.Customers[0].Capacity != 1e9 {
				t.Fatalf("loaded %d zones and customers %+v, want 2 zones and 2 customers, the first with 1 Gbps", len(loaded.zones), loaded.Customers)
			}
			for _, z := range loaded.zones {
				packets := 0.0
				for _, usual := range z.Usual {
					packets += usual.Packets
				}
				samples := z.Baseline.sentTo([]netip.Prefix{z.Prefix}).Samples
				if packets < 20e3 || packets > 80e3 || len(samples) < 100 || samples[0].DstPort != 443 {
					t.Errorf("%s has %d samples and %.0f packets a second, want at least 100 samples and about 40,000 packets to port 443", z.Prefix, len(samples), packets)
				}
			}
			var rules []string
			for _, a := range loaded.Attacks {
				for _, m := range discardMatches(a.Parts) {
					rules = append(rules, m.String())
				}
			}
			if diff := cmp.Diff(wantRules, rules); diff != "" {
				t.Errorf("running discards (-want +got):\n%s", diff)
			}
		})
	}
}

// TestLoadReadsBaselinesWithPackedSamples checks that a detector resumes from the files that 265e2f47
// and c57adb1d wrote while they ran (with packed samples) and when they stopped. All files have the
// baseline of sim.Office and a running reflection attack.
func TestLoadReadsBaselinesWithPackedSamples(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata")); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{
		"baselines-265e2f47-running", "baselines-265e2f47-stopped", "baselines-c57adb1d-running", "baselines-c57adb1d-stopped",
	} {
		t.Run(name, func(t *testing.T) {
			w := newSimulation(t, "{}")
			restartFromFile(t, w, filepath.Join(dir, name))
			if r := wantDefended(t, w.play(1, host), host, sim.ReflectionFlood()); !r.RenewOnly {
				t.Errorf("first report after loading %s: got %+v, want a renewal", name, r)
			}
			// The detector needs the stored baseline to find a signature for this flood.
			wantDefended(t, w.play(5, host, spoofedESP(400e3)), host, sim.ReflectionFlood(), spoofedESP(400e3))
		})
	}
}
