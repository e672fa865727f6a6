package probes

import (
	"context"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
)

// countingNetwork adds up the octets of requests and replies on the wire.
type countingNetwork struct {
	Network
	octets int
}

func (n *countingNetwork) Send(r Request) error {
	const framing = 38
	n.octets += 2 * (r.Size + framing)
	return n.Network.Send(r)
}

// BenchmarkAtRest measures a leader that probes 2,000 calibrated customers on loopback with real
// sockets, and encodes the summaries for two followers. The processor time includes the kernel's
// replies.
func BenchmarkAtRest(b *testing.B) {
	customers, _ := manyCustomers(2000, 20)
	w := newSimulation(b, customers...)
	w.run(25 * time.Minute)
	network := &countingNetwork{Network: NewNetwork()}
	if err := network.Open(false); err != nil {
		b.Fatal(err)
	}
	shift := time.Until(w.now)
	w.deps.Network = shiftedNetwork{network, shift}
	w.deps.Now = func() time.Time { return time.Now().Add(shift) }
	w.scheduler.Deps = w.deps
	ctx, cancel := context.WithCancel(b.Context())
	ended := make(chan error)
	go func() { ended <- w.Run(ctx) }()
	before := processorTime(b)
	for b.Loop() {
		for range 12 {
			time.Sleep(2500 * time.Millisecond)
			if _, err := proto.Marshal(w.Snapshot()); err != nil {
				b.Fatal(err)
			}
		}
	}
	cancel()
	if err := <-ended; err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(100*(processorTime(b)-before).Seconds()/b.Elapsed().Seconds(), "%core")
	b.ReportMetric(8*float64(network.octets)/1e6/b.Elapsed().Seconds(), "Mbit/s")
	for _, s := range w.Snapshot().GetCustomers() {
		if !s.GetClean() {
			b.Fatalf("summary = %v, want Clean", s)
		}
	}
}

// shiftedNetwork shifts the times of real replies, so that they continue the simulated clock.
type shiftedNetwork struct {
	Network
	shift time.Duration
}

func (n shiftedNetwork) Receive() []Reply {
	replies := n.Network.Receive()
	for i := range replies {
		replies[i].At = replies[i].At.Add(n.shift)
	}
	return replies
}

func processorTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
