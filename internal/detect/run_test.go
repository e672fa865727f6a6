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
	"github.com/tidegate/tidegate/integration/faketime"
	"github.com/tidegate/tidegate/internal/lab/sim"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type cluster struct {
	down    atomic.Bool
	signals []*pb.Signal
}

func (c *cluster) ReportOnce(ctx context.Context, signals ...*pb.Signal) (verdicts []*pb.Verdict, err error) {
	if c.down.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	for _, s := range signals {
		c.signals, verdicts = append(c.signals, s), append(verdicts, &pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_MITIGATED})
	}
	return verdicts, nil
}

func (*cluster) Transits(context.Context) ([]*pb.TransitLoad, error) { return nil, nil }

func (c *cluster) Targets(context.Context) (*pb.ListTargetsResponse, error) {
	if c.down.Load() {
		return nil, errors.New("down")
	}
	return &pb.ListTargetsResponse{
		Targets:         []*pb.DetectionTarget{{Customer: "office", CapacityBitsPerSecond: 8e8, Prefixes: []string{"10.1.2.0/24"}}},
		Level:           proposalsLevel,
		UnsupportedIpv4: []uint32{uint32(flowspec.PacketLength)},
	}, nil
}

func TestRunAcrossAnOutage(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w, c, file := newWorld(t, "{}"), &cluster{}, filepath.Join(t.TempDir(), "baselines")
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
			t.Errorf("nothing was saved after learning: %v", err)
		}
		c.down.Store(true)
		play(20, sim.Reflection())
		play(20, resets())
		c.down.Store(false)
		play(60, resets())
		play(endAfter + 30)
		stop()
		if err := <-done; err != nil || len(c.signals) < 2 {
			t.Fatalf("%d signals, error %v", len(c.signals), err)
		}
		first, last := c.signals[0], c.signals[len(c.signals)-1]
		if first.GetKind() != pb.SignalKind_SIGNAL_KIND_START || len(first.GetSignatures()) != 2 || first.GetExplanation() == "" {
			t.Errorf("the first signal must start the attack with both vectors: %v", first)
		}
		for _, s := range first.GetSignatures() {
			m, err := flowspec.ParseMatch(s.GetMatch())
			if _, has := m.Component(flowspec.PacketLength); err != nil || has {
				t.Errorf("the routers cannot use %q: %v", s.GetMatch(), err)
			}
		}
		if last.GetKind() != pb.SignalKind_SIGNAL_KIND_END || last.GetAttackId() != first.GetAttackId() || last.GetSeq() <= first.GetSeq() {
			t.Errorf("the last signal must end it: %v", last)
		}
	})
}
