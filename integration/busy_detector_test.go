//go:build slow

package integration_test

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/cli/client"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestSignalFloodDoesNotDelayOtherDetector has one detector report 100,000 attacks within a minute,
// with the default policies and safeguards. Every signal must get a verdict, the node must use at
// most 2 GiB of memory, and another detector's attacks must each be mitigated within a second.
func TestSignalFloodDoesNotDelayOtherDetector(t *testing.T) {
	s := startSingle(t)
	s.issue("detector/busy", "busy")
	admin := s.as("admin")
	admin.mustRun("apply", "-f", writeFile(t, s.lab, "defaults.yaml", admin.mustRun("policy", "defaults")))
	admin.mustRun("apply", "-f", writeFile(t, s.lab, "two.yaml", "kind: Customer\nid: other\nofficial: [20.0.0.0/14]\n---\nkind: Customer\nid: busy\nofficial: [24.0.0.0/14]\n"))
	as := func(name string) bulkDetector {
		c, err := client.New(client.Config{Servers: []string{s.api}, TLSDir: filepath.Join(s.lab.Dir(), "n1", "pki", name), RetryFor: waitTimeout})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		return bulkDetector{c}
	}
	busy, other := as("busy"), as("detector")

	const batches, each = 100, 1000
	var answered atomic.Int64
	var all sync.WaitGroup
	for n := range batches {
		req := &pb.ReportRequest{}
		for i := n * each; i < (n+1)*each; i++ {
			at := i * 7919 % (1 << 18) // spreads the targets over the customer's /14
			req.Signals = append(req.Signals, &pb.Signal{
				AttackId: fmt.Sprint(i), Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Vector: "cldap_amplification",
				Targets: []string{netip.AddrFrom4([4]byte{24, byte(at >> 16), byte(at >> 8), byte(at)}).String()},
			})
		}
		all.Go(func() {
			// Send on schedule, even if earlier batches are still pending.
			time.Sleep(time.Duration(n) * time.Minute / batches)
			r, _ := busy.Signals.Report(t.Context(), req)
			for _, v := range r.GetVerdicts() {
				if v.GetKind() != pb.VerdictKind_VERDICT_KIND_UNSPECIFIED && v.GetText() != "" {
					answered.Add(1)
				}
			}
		})
	}
	var waits []time.Duration
	began := time.Now()
	for n := 0; time.Since(began) < time.Minute; n++ {
		sent := time.Now()
		if err := other.begin(t.Context(), n, 1); err != nil {
			t.Fatal(err)
		}
		waits = append(waits, time.Since(sent))
		time.Sleep(500 * time.Millisecond) // pause between the other detector's attacks
	}
	all.Wait()
	slices.Sort(waits)
	median, longest := waits[len(waits)/2], waits[len(waits)-1]
	// VmHWM is the peak resident memory of the process.
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.process.PID()))
	_, peak, _ := strings.Cut(string(text), "VmHWM:")
	var kB int
	if _, serr := fmt.Sscan(peak, &kB); err != nil || serr != nil {
		t.Fatalf("cannot read the node's peak memory: read error %v, parse error %v", err, serr)
	}
	t.Logf("%d answers; the other detector waited %s (p50), %s at most; the node took %d MiB", answered.Load(), median, longest, kB>>10)
	if answered.Load() != batches*each {
		t.Errorf("%d signals got a verdict with a text, want %d", answered.Load(), batches*each)
	}
	if longest > time.Second {
		t.Errorf("the other detector waited %s, want 1s at most", longest)
	}
	if kB > 2<<20 {
		t.Errorf("the node's peak memory is %d MiB, want at most 2048", kB>>10)
	}
}
