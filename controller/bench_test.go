package controller

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// manyMitigations returns an FSM with the base documents and n active mitigations.
func manyMitigations(t testing.TB, n int) *fsm {
	t.Helper()
	f := testFSM(t)
	at := time.Unix(1e9, 0).UTC()
	docs := baseDocuments()
	docs[0].(*inventory.Customer).Official[0] = pfx("10.0.0.0/8")
	docs[0].(*inventory.Customer).Links = nil
	docs = append(docs, &inventory.Safeguards{
		Name: "default", WidestIPv4: 20, WidestIPv6: 40, MaxPieces: 32, MaxMitigations: 20_000, DefaultLifetime: time.Hour,
		MaxLifetime: 24 * time.Hour, MaxRemovedLinksPercent: 2,
	})
	changes := []policy.Change{&policy.PutLevel{Level: policy.LevelMax}}
	for _, d := range docs {
		changes = append(changes, &policy.PutDocument{Document: d})
	}
	index := uint64(1)
	apply := func(changes []policy.Change) {
		if r, _ := f.Apply(&raft.Log{Index: index, Data: f.mustPack(t, f.state.Load().Index(), at, changes...)}).(applyResult); r.err != nil || r.conflict {
			t.Fatalf("Apply = %+v, want no error and no conflict", r)
		}
		index++
	}
	apply(changes)
	first := decide.Decide(f.state.Load(), start("10.0.0.1/32", "").Request, policy.Entry{Index: 2, At: at, By: operator})
	if len(first.Mitigations) != 1 {
		t.Fatalf("start: verdict = %+v, want one mitigation", first.Verdict)
	}
	for id := 0; id < n; { // copy the first with other targets, as deciding each is too slow
		changes = nil
		for range min(500, n-id) {
			m := *first.Mitigations[0]
			m.ID = record.MitigationID(id + 1)
			p := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(id >> 16), byte(id >> 8), byte(id)}), 32)
			match, err := m.Variants[0].WithDestination(p)
			if err != nil {
				t.Fatal(err)
			}
			m.Targets, m.Cut.Pieces = []netip.Prefix{p}, []netip.Prefix{p}
			m.Rules = []flowspec.Rule{{Match: match, Actions: m.Rules[0].Actions}}
			changes = append(changes, &policy.PutMitigation{Mitigation: &m})
			id++
		}
		apply(changes)
	}
	return f
}

// BenchmarkApply measures decoding and applying an entry with one mitigation while 10,000 others
// are active.
func BenchmarkApply(b *testing.B) {
	f := manyMitigations(b, 10_000)
	s := f.state.Load()
	d := decide.Decide(s, start("10.200.0.1/32", "").Request, policy.Entry{Index: s.Index() + 1, At: s.At(), By: operator})
	data := f.mustPack(b, s.Index(), s.At(), d.Changes...)
	l := &raft.Log{Index: uint64(s.Index()) + 1, Data: data}
	b.ReportMetric(float64(len(data)), "entry-octets")
	for b.Loop() {
		f.state.Store(s)
		if r, _ := f.Apply(l).(applyResult); r.err != nil || r.conflict {
			b.Fatalf("Apply = %+v, want no error and no conflict", r)
		}
	}
}

// BenchmarkSnapshot writes and restores 10,000 active mitigations.
func BenchmarkSnapshot(b *testing.B) {
	f := manyMitigations(b, 10_000)
	var buf bytes.Buffer
	var write, read time.Duration
	n := 0
	for b.Loop() {
		buf.Reset()
		t0 := time.Now()
		if err := codec.WriteSnapshot(&buf, f.state.Load(), nil); err != nil {
			b.Fatal(err)
		}
		t1 := time.Now()
		if err := testFSM(b).Restore(io.NopCloser(bytes.NewReader(buf.Bytes()))); err != nil {
			b.Fatal(err)
		}
		write, read = write+t1.Sub(t0), read+time.Since(t1)
		n++
	}
	b.ReportMetric(float64(write.Milliseconds())/float64(n), "ms-write")
	b.ReportMetric(float64(read.Milliseconds())/float64(n), "ms-restore")
	b.ReportMetric(float64(buf.Len()), "octets")
}

// BenchmarkMemory reports how many MB the heap grows when a State applies 10,000 rules from the
// log.
func BenchmarkMemory(b *testing.B) {
	for _, row := range []struct {
		name   string
		vector attack.Vector
		each   int // rules per attack
		ports  int // number of distinct destination ports in the signals, or 0 for none
	}{
		{"two-per-attack", attack.VectorDNSAmplification, 2, 0},
		{"one-per-attack", attack.VectorUDPFlood, 1, 0},
		{"one-per-attack-to-a-port", attack.VectorUDPFlood, 1, 1000},
	} {
		b.Run(row.name, func(b *testing.B) {
			const rules = 10_000
			var grown uint64
			for b.Loop() {
				grown = heapOfAttacks(b, rules/row.each, row.vector, row.ports, rules)
			}
			b.ReportMetric(float64(grown)/1e6, "MB")
		})
	}
}

// heapOfAttacks starts one mitigation for each of the given number of attacks and returns the heap
// growth in bytes. It fails unless the mitigations have the given number of rules in total.
func heapOfAttacks(b *testing.B, attacks int, vector attack.Vector, ports, rules int) uint64 {
	b.Helper()
	const customers = 2000
	f, index, at := testFSM(b), uint64(0), time.Unix(1e9, 0).UTC()
	apply := func(changes ...policy.Change) {
		index++
		if r, _ := f.Apply(&raft.Log{Index: index, Data: f.mustPack(b, f.state.Load().Index(), at, changes...)}).(applyResult); r.err != nil || r.conflict {
			b.Fatalf("Apply = %+v, want no error and no conflict", r)
		}
	}
	docs := []policy.Change{
		&policy.PutLevel{Level: policy.LevelMax},
		&policy.PutDocument{Document: &inventory.Safeguards{
			Name: "default", WidestIPv4: 20, WidestIPv6: 40, MaxPieces: 32, MaxMitigations: attacks, DefaultLifetime: time.Hour, MaxLifetime: time.Hour,
		}},
		&policy.PutDocument{Document: &inventory.Policy{Name: "attacks", Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Hour}},
		&policy.PutDocument{Document: &inventory.Router{Name: "edge1", Group: "edge", Families: []flowspec.Family{flowspec.IPv4}, MaxPrefix: 2 * rules}},
	}
	for i := range customers {
		docs = append(docs, &policy.PutDocument{Document: &inventory.Customer{
			ID: inventory.CustomerID("c" + itoa(i)), Official: []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(i / 64), byte(i % 64 * 4)}), 22)},
		}})
	}
	apply(docs...)
	before := liveHeap()
	for i := range attacks {
		to := netip.AddrFrom4([4]byte{10, byte(i % customers / 64), byte(i % customers % 64 * 4), byte(1 + i/customers)})
		sig := attack.Signal{
			Source: "flowmon", AttackID: "a" + itoa(i), Seq: 1, Kind: attack.SignalStart, Vector: vector,
			Targets: []netip.Prefix{netip.PrefixFrom(to, 32)}, BitsPerSecond: 1e9, PacketsPerSecond: 1e5, Confidence: 0.9,
		}
		if ports > 0 {
			sig.DestinationPorts = []flowspec.Range{flowspec.One(uint64(2000 + i%ports))}
		}
		d := decide.Decide(f.state.Load(), &decide.SignalRequest{Signal: sig}, policy.Entry{Index: record.Index(index + 1), At: at, By: "leader/n1"})
		if len(d.Mitigations) != 1 {
			b.Fatalf("signal: verdict = %+v, want one mitigation", d.Verdict)
		}
		apply(d.Changes...)
	}
	grown := liveHeap() - before
	if n := f.state.Load().RouteCount(wanted.FlowSpec, flowspec.IPv4, "edge"); n != rules {
		b.Fatalf("%d rules are active, want %d", n, rules)
	}
	return grown
}

func liveHeap() uint64 {
	runtime.GC()
	runtime.GC() // frees the objects whose finalizers the first cycle queued
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// benchCluster runs n nodes on disk and loopback TCP and returns the leader.
func benchCluster(b *testing.B, n int) *Controller {
	b.Helper()
	var members []Member
	var listeners []net.Listener
	for i := range n {
		l := listen(b, "127.0.0.1:0")
		listeners = append(listeners, l)
		members = append(members, Member{ID: "n" + itoa(i+1), RaftAddress: l.Addr().String()})
	}
	var nodes []*Controller
	for i, l := range listeners {
		c, _, stop := diskNode(b, b.TempDir(), l, members, members[i].ID)
		b.Cleanup(stop)
		nodes = append(nodes, c)
	}
	var leader *Controller
	waitUntil(b, "a leader", func() bool {
		for _, c := range nodes {
			if c.Status().Leader {
				leader = c
				return true
			}
		}
		return false
	})
	docs := baseDocuments()
	docs[0].(*inventory.Customer).Official[0] = pfx("10.0.0.0/8")
	docs[0].(*inventory.Customer).Links = nil
	if out, err := leader.Write(context.Background(), Command{By: operator, Request: &decide.ApplyRequest{Documents: docs}}); err != nil || out.Decision.Verdict.Kind == record.Refused {
		b.Fatal(err, out.Decision.Verdict)
	}
	return leader
}

// BenchmarkCommit measures the time from Report to the verdict for a signal that starts a
// mitigation, including the commit to disk. It sends one signal at a time.
func BenchmarkCommit(b *testing.B) {
	for _, n := range []int{1, 3} {
		b.Run(itoa(n)+"-nodes", func(b *testing.B) {
			l := benchCluster(b, n)
			var took []time.Duration
			i := 0
			for b.Loop() {
				i++
				t0 := time.Now()
				vs, err := l.Report(b.Context(), "detector/bench", []attack.Signal{
					signal("bench", itoa(i), 1, "10."+itoa(i>>14&255)+"."+itoa(i>>6&255)+"."+itoa(i&63*4)+"/32"),
				})
				if err != nil || (vs[0].Kind != record.Mitigated && i < 9000) {
					b.Fatalf("Report: error %v, verdicts %+v; want no error and Mitigated", err, vs)
				}
				took = append(took, time.Since(t0))
			}
			slices.Sort(took)
			b.ReportMetric(float64(took[len(took)/2].Microseconds()), "µs-p50")
			b.ReportMetric(float64(took[len(took)*99/100].Microseconds()), "µs-p99")
		})
	}
}

// BenchmarkSignals measures the throughput of repeated signals for 1,000 known attacks. 16
// concurrent callers of one source each report 62 signals at a time.
func BenchmarkSignals(b *testing.B) {
	l := benchCluster(b, 1)
	var sigs []attack.Signal
	for i := range 1000 {
		sigs = append(sigs, signal("bench", itoa(i), 1, "10.0."+itoa(i>>6)+"."+itoa(i&63*4)+"/32"))
	}
	if _, err := l.Report(b.Context(), "detector/bench", sigs); err != nil {
		b.Fatal(err)
	}
	t0, n := time.Now(), 0
	for b.Loop() {
		done := make(chan error, 16)
		for c := range 16 {
			go func() {
				_, err := l.Report(context.Background(), "detector/bench", sigs[c*62:c*62+62])
				done <- err
			}()
		}
		for range 16 {
			if err := <-done; err != nil {
				b.Fatal(err)
			}
		}
		n += 16 * 62
	}
	b.ReportMetric(float64(n)/time.Since(t0).Seconds(), "signals/s")
}
