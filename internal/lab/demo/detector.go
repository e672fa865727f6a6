package demo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// detector simulates an external detection system that keeps one signal stream open to one node.
type detector struct {
	node    string
	client  *client.Client
	stream  grpc.BidiStreamingClient[pb.StreamSignalsRequest, pb.StreamSignalsResponse]
	cancel  context.CancelFunc
	batchID uint64
}

// attack holds the signal that the simulated detector sends for an attack, and the outcome of
// sending it.
type attack struct {
	signal     *pb.Signal
	mitigation string
	sentAt     time.Time
	verdictAt  time.Time
	retried    bool // an earlier verdict requested a retry
}

func newDetector(ctx context.Context, node *member, tlsDir string) (*detector, error) {
	c, err := client.New(client.Config{Servers: []string{node.API}, TLSDir: tlsDir, RetryFor: waitTimeout})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	s, err := c.Signals.StreamSignals(ctx)
	if err != nil {
		cancel()
		return nil, errors.Join(fmt.Errorf("cannot open the detector's stream to %s: %w", node.ID, err), c.Close())
	}
	return &detector{node: node.ID, client: c, stream: s, cancel: cancel}, nil
}

func (d *detector) close() {
	d.cancel()
	_ = d.client.Close() // no request is in flight
}

// report sends the attack's signal and returns the verdict. While the verdict requests a retry, it
// resends the signal on the same stream until ctx is done. It records the timing and the mitigation
// ID in a.
func (d *detector) report(ctx context.Context, a *attack) (*pb.Verdict, error) {
	a.signal.DetectedAt = timestamppb.Now()
	a.sentAt = time.Now()
	for attempt := 1; ; attempt++ {
		v, err := d.sendSignal(a.signal)
		if err != nil {
			return nil, err
		}
		if v.GetKind() != pb.VerdictKind_VERDICT_KIND_RETRY {
			a.verdictAt = time.Now()
			a.retried = attempt > 1
			if v.GetMitigation() != "" {
				a.mitigation = v.GetMitigation()
			}
			return v, nil
		}
		if sleep.For(ctx, min(v.GetRetryAfter().AsDuration(), 100*time.Millisecond)) != nil {
			return nil, fmt.Errorf("the signal still had no final verdict after %d attempts: %s", attempt, v.GetText())
		}
	}
}

// reportEnd sends the signal that ends an attack, and returns the verdict.
func (d *detector) reportEnd(ctx context.Context, a *attack) (*pb.Verdict, error) {
	a.signal.Kind, a.signal.Seq = pb.SignalKind_SIGNAL_KIND_END, a.signal.GetSeq()+1
	return d.report(ctx, a)
}

func (d *detector) sendSignal(s *pb.Signal) (*pb.Verdict, error) {
	d.batchID++
	if err := d.stream.Send(&pb.StreamSignalsRequest{BatchId: d.batchID, Signals: []*pb.Signal{s}}); err != nil {
		return nil, fmt.Errorf("the detector's stream to %s broke: %w", d.node, err)
	}
	r, err := d.stream.Recv()
	if err != nil {
		return nil, fmt.Errorf("the detector's stream to %s broke: %w", d.node, err)
	}
	if r.GetBatchId() != d.batchID || len(r.GetVerdicts()) != 1 {
		return nil, fmt.Errorf("unexpected response to batch %d: batch %d with %d verdicts", d.batchID, r.GetBatchId(), len(r.GetVerdicts()))
	}
	return r.GetVerdicts()[0], nil
}
