package bench_test

import (
	"context"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// activeRules is the number of active rules while latency is measured, and latencySamples is the
// number of measurements.
const (
	activeRules    = 1000
	latencySamples = 300
)

// stream is one detector's stream of batches.
type stream struct {
	grpc.BidiStreamingClient[pb.StreamSignalsRequest, pb.StreamSignalsResponse]
	batch uint64
}

func openStream(ctx context.Context, c *client.Client) (*stream, error) {
	s, err := c.Signals.StreamSignals(ctx)
	return &stream{BidiStreamingClient: s}, err
}

// report sends a batch and waits for its verdicts.
func (s *stream) report(signals ...*pb.Signal) ([]*pb.Verdict, error) {
	s.batch++
	if err := s.Send(&pb.StreamSignalsRequest{BatchId: s.batch, Signals: signals}); err != nil {
		return nil, err
	}
	r, err := s.Recv()
	if err != nil {
		return nil, err
	}
	if r.GetBatchId() != s.batch || len(r.GetVerdicts()) != len(signals) {
		return nil, fmt.Errorf("batch %d with %d signals: got a response for batch %d with %d verdicts", s.batch, len(signals), r.GetBatchId(), len(r.GetVerdicts()))
	}
	return r.GetVerdicts(), nil
}

// mustReport sends one signal, and checks that its verdict is of the wanted kind.
func (s *stream) mustReport(b *testing.B, want pb.VerdictKind, sig *pb.Signal) {
	b.Helper()
	v, err := s.report(sig)
	if err != nil {
		b.Fatal(err)
	}
	if v[0].GetKind() != want {
		b.Fatalf("attack %s: got verdict %s, want %s: %s", sig.GetAttackId(), v[0].GetKind(), want, v[0].GetText())
	}
}

func floodSignal(id string, seq uint64, kind pb.SignalKind, to netip.Prefix) *pb.Signal {
	return &pb.Signal{
		AttackId: id, Seq: seq, Kind: kind, Vector: string(benchVector), Targets: []string{to.String()},
		BitsPerSecond: 1e9, PacketsPerSecond: 1e5, Confidence: 0.9,
	}
}

// startBaseMitigations starts n mitigations with one rule each through the stream s, and waits
// until the router has them from the given number of sessions.
func startBaseMitigations(b *testing.B, st *suite, s *stream, r *router, n, sessions int) {
	b.Helper()
	var batch []*pb.Signal
	for i := range n {
		batch = append(batch, floodSignal(fmt.Sprint("base-", i), 1, pb.SignalKind_SIGNAL_KIND_START, target(i, 0)))
	}
	verdicts, err := s.report(batch...)
	if err != nil {
		b.Fatal(err)
	}
	for _, v := range verdicts {
		if v.GetKind() != pb.VerdictKind_VERDICT_KIND_MITIGATED {
			b.Fatalf("got verdict %s, want MITIGATED: %s", v.GetKind(), v.GetText())
		}
	}
	r.waitForRules(st.ctx, b, n, sessions)
}

// sampleTarget returns the target of the n-th measurement. startBaseMitigations uses none of these
// targets.
func sampleTarget(n int) netip.Prefix { return target(1000+n%1000, 1+n/1000) }

// measureLatency measures the time from a signal to its UPDATE in a cluster with the given number
// of nodes.
func measureLatency(b *testing.B, s *suite, nodes int) {
	r, l := newRouter(b, 4096), newLab(b, s, nodes)
	l.start()
	leader := l.leader()
	l.apply(leader, yamlOf(nationalInventory())+"---\n"+routerYAML(r.Addr()))
	detector, err := openStream(s.ctx, l.client(auth.Detector, "flowmon", leader))
	if err != nil {
		b.Fatal(err)
	}
	startBaseMitigations(b, s, detector, r, activeRules, nodes)
	r.dropArrivals()
	var took []time.Duration
	for n := range latencySamples {
		id, to := fmt.Sprint("sample-", n), sampleTarget(n)
		key, began := floodRule(b, to).Match.Key(), time.Now()
		detector.mustReport(b, pb.VerdictKind_VERDICT_KIND_MITIGATED, floodSignal(id, 1, pb.SignalKind_SIGNAL_KIND_START, to))
		took = append(took, must(r.await(s.ctx, key, false)).Sub(began))
		detector.mustReport(b, pb.VerdictKind_VERDICT_KIND_ENDED, floodSignal(id, 2, pb.SignalKind_SIGNAL_KIND_END, to))
		must(r.await(s.ctx, key, true))
	}
	chapter := "Signal to router, " + format.Plural(nodes, "node") + ", 1,000 rules active"
	s.report.add(figure{
		Chapter: chapter, Name: "p50", Value: milli(quantile(took, 0.5)), Unit: "ms", AtMost: 10,
		Definition: fmt.Sprintf("from the detector's Send until the router has read the first UPDATE with the rule; %d samples", latencySamples),
	})
	s.report.add(figure{Chapter: chapter, Name: "p99", Value: milli(quantile(took, 0.99)), Unit: "ms", Definition: "of the same samples"})
}
