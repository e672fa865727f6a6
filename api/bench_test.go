package api_test

import (
	"fmt"
	"testing"

	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// BenchmarkStreamSignals measures the throughput of one stream with batches of 100 signals. It uses
// mutual TLS and the real policy evaluation, but no raft. After the first batch, all attacks are
// already known.
func BenchmarkStreamSignals(b *testing.B) {
	for _, at := range []string{"n1", "n2"} {
		name := map[string]string{"n1": "leader", "n2": "follower"}[at]
		b.Run(name, func(b *testing.B) {
			l := newLab(b, "n1", "n2")
			l.loadSample()
			stream, err := pb.NewSignalServiceClient(l.dial(at, auth.Detector, "fnm")).StreamSignals(b.Context())
			if err != nil {
				b.Fatal(err)
			}
			const size = 100
			batch := &pb.StreamSignalsRequest{}
			for i := range size {
				batch.Signals = append(batch.Signals, signal(fmt.Sprintf("a%d", i), 1, pb.SignalKind_SIGNAL_KIND_START))
			}
			b.ResetTimer()
			sent := make(chan error, 1)
			n := b.N
			go func() {
				for range n {
					if err := stream.Send(batch); err != nil {
						sent <- err
						return
					}
				}
				sent <- stream.CloseSend()
			}()
			for range n {
				if _, err := stream.Recv(); err != nil {
					b.Fatal(err)
				}
			}
			if err := <-sent; err != nil {
				b.Fatal(err)
			}
			b.ReportMetric(float64(n*size)/b.Elapsed().Seconds(), "signals/s")
		})
	}
}
