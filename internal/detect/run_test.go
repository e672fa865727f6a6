package detect

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type fakeCluster struct {
	down    atomic.Bool
	signals []*pb.Signal
}

func (c *fakeCluster) ReportOnce(ctx context.Context, signals ...*pb.Signal) (verdicts []*pb.Verdict, err error) {
	if c.down.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	for _, s := range signals {
		c.signals, verdicts = append(c.signals, s), append(verdicts, &pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_MITIGATED})
	}
	return verdicts, nil
}

func (*fakeCluster) Transits(context.Context) ([]*pb.TransitLoad, error) { return nil, nil }

func (c *fakeCluster) Targets(context.Context) (*pb.ListTargetsResponse, error) {
	if c.down.Load() {
		return nil, errors.New("down")
	}
	return &pb.ListTargetsResponse{
		Targets:         []*pb.DetectionTarget{{Customer: "office", CapacityBitsPerSecond: 8e8, Prefixes: []string{"10.1.2.0/24"}}},
		UnsupportedIpv4: []uint32{uint32(flowspec.PacketLength)},
	}, nil
}

// TestRunReportsAttackAfterClusterOutage checks that Run saves its state after learning, keeps
// detecting while the cluster is down, and afterwards reports the attack with both vectors and then
// its end.
func TestRunReportsAttackAfterClusterOutage(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w, c, file := newSimulation(t, "{}"), &fakeCluster{}, filepath.Join(t.TempDir(), "baselines")
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- w.Run(ctx, c, file) }()
		<-time.After(time.Second / 2)
		play := func(seconds int, event ...sim.Stream) {
			for range seconds {
				w.clock = <-time.After(time.Second)
				w.send(host, append(event, w.usual...)...)
			}
		}
		play(120)
		if _, err := os.Stat(file); err != nil {
			t.Errorf("after learning: %v, want a saved state file", err)
		}
		c.down.Store(true)
		play(20, sim.ReflectionFlood())
		play(20, resetFlood())
		c.down.Store(false)
		play(60, resetFlood())
		play(lifecycle.EndAfter + 30)
		stop()
		if err := <-done; err != nil || len(c.signals) < 2 {
			t.Fatalf("Run sent %d signals and returned %v, want at least 2 and nil", len(c.signals), err)
		}
		first, last := c.signals[0], c.signals[len(c.signals)-1]
		if first.GetKind() != pb.SignalKind_SIGNAL_KIND_START || len(first.GetSignatures()) != 2 || first.GetExplanation() == "" {
			t.Errorf("first signal = %v, want START with two signatures and an explanation", first)
		}
		for _, s := range first.GetSignatures() {
			m, err := flowspec.ParseMatch(s.GetMatch())
			if _, has := m.Component(flowspec.PacketLength); err != nil || has {
				t.Errorf("signature %q (parse error: %v), want a valid match without the packet length, which the routers lack", s.GetMatch(), err)
			}
		}
		if last.GetKind() != pb.SignalKind_SIGNAL_KIND_END || last.GetAttackId() != first.GetAttackId() || last.GetSeq() <= first.GetSeq() {
			t.Errorf("last signal = %v, want END of the same attack with a higher sequence number", last)
		}
	})
}
