package controller

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

// TestRenewalRequestSortsIDs checks that the leader's renewal request does not depend on map
// iteration order.
func TestRenewalRequestSortsIDs(t *testing.T) {
	f := manyMitigations(t, 40)
	s := f.state.Load()
	m := schedule.NewCache()
	for id := record.MitigationID(1); id <= 40; id++ {
		old, _ := s.Mitigation(id)
		cp := *old
		// Only mitigations that a policy started are renewed by reports.
		cp.Origin = record.FromPolicy
		next, err := s.Apply(policy.Entry{Index: s.Index(), At: s.At()}, []policy.Change{&policy.PutMitigation{Mitigation: &cp}})
		if err != nil {
			t.Fatal(err)
		}
		s = next
		m.Reported[id] = schedule.LastReport{RenewalAt: s.At().Add(8 * time.Minute)}
	}
	// The lifetime is 10 minutes, so all 40 are due for renewal after 9.
	if ids := m.RenewalRequest(s, s.At().Add(9*time.Minute)).IDs; len(ids) != 40 || !slices.IsSorted(ids) {
		t.Errorf("renewalRequest IDs = %v, want 40 IDs in ascending order", ids)
	}
}

// TestLogTimeIgnoresWallClockSteps checks that entry times follow the monotonic clock when the
// leader's wall clock steps back, and that the log time does not go back under the next leader.
func TestLogTimeIgnoresWallClockSteps(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		before := l.c.State().At()
		at := time.Now()
		l.skew.Store(int64(-24 * time.Hour))
		time.Sleep(time.Minute)
		l.write(start("203.0.113.9/32", "b"))
		if d := l.c.State().At().Sub(before) - time.Since(at); d.Abs() > 100*time.Millisecond {
			t.Errorf("after the wall clock stepped: entry time is %s off, want within 100ms", d)
		}
		// The next leader's wall clock is also a day behind.
		for _, n := range cl.nodes {
			n.skew.Store(int64(-24 * time.Hour))
		}
		last := l.c.State().At()
		cl.kill(l)
		l2 := cl.leader(l)
		l2.write(start("203.0.113.10/32", "c"))
		if l2.c.State().At().Before(last) {
			t.Errorf("log time under the new leader = %s, want not before %s", l2.c.State().At(), last)
		}
	})
}

// TestFailedBatchItemLeavesOtherItemsIntact checks that a batch item that fails halfway leaves the
// other items intact. The leader must then apply the entry from the log instead of reusing the
// batch's State.
func TestFailedBatchItemLeavesOtherItemsIntact(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply(""))
		s := &leaderSession{decider: l.c.runtime.Load().decider}
		b := newBatch(s.log, s.packer, l.c.State(), l.c.State().At(), schedule.NewCache())
		b.index = record.Index(s.raft.LastIndex() + 1)
		cmd := start("203.0.113.9/32", "")
		if _, err := b.decideAndAdd(cmd, [32]byte{}); err != nil {
			t.Fatal(err)
		}
		end := &policy.EndMitigation{ID: 1, Cause: record.EndExpired}
		if err := b.addItem(cmd.entry(b.index, b.at), []policy.Change{end, end}, nil); !errors.Is(err, policy.ErrBadChange) {
			t.Fatalf("addItem that ends a mitigation twice = %v, want ErrBadChange", err)
		}
		res, err := s.commit(b)
		if err != nil {
			t.Fatal(err)
		}
		if res.state == b.state {
			t.Error("the leader published the batch's State, want a State applied from the log entry")
		}
		if res.state.ActiveCount() != 1 || res.state.Digest() != b.state.Digest() {
			t.Errorf("%d active mitigations, want 1; digest = %x, want the batch's digest %x", res.state.ActiveCount(), res.state.Digest(), b.state.Digest())
		}
	})
}

// TestLeaderReusesPrecomputedBatchState checks that a follower that applies an entry reaches the
// State that the leader computed for the batch, and that the leader's FSM reuses that State instead
// of applying the entry again.
func TestLeaderReusesPrecomputedBatchState(t *testing.T) {
	f := manyMitigations(t, 5)
	base := f.state.Load()
	b := newBatch(slog.New(slog.DiscardHandler), f.packer, base, time.Now().Add(time.Hour), schedule.NewCache())
	b.index = base.Index() + 3 // raft has put two entries of its own in between
	for i, addr := range []string{"10.201.0.1/32", "10.202.0.1/32"} {
		sig := signal("fnm", addr, 1, addr)
		if v, ok := b.decideSignal("detector/fnm", &sig); !ok || v.Kind != record.Mitigated {
			t.Fatalf("decideSignal(attack on %s) = %+v, %t; want Mitigated, true", addr, v, ok)
		}
		data, err := f.packer.Pack(base.Index(), b.at, b.items)
		if err != nil {
			t.Fatal(err)
		}
		other := testFSM(t)
		other.state.Store(base)
		entry := &raft.Log{Index: uint64(b.index), Data: data}
		r, _ := other.Apply(entry).(applyResult)
		if r.err != nil || r.conflict || r.state.Digest() != b.state.Digest() || r.state.Index() != b.index {
			t.Errorf("%d items: follower Apply = %+v, want the batch's digest and index, no error and no conflict", i+1, r)
		}
		if got, want := r.state.At().String(), b.state.At().String(); got != want {
			// The strings are compared so that the location and the monotonic reading must match
			// too.
			t.Errorf("%d items: the follower's State.At() = %s, want the leader's %s", i+1, got, want)
		}
		f.state.Store(base)
		f.precomputed.Store(&precomputedEntry{from: base, index: uint64(b.index), data: data, next: b.state})
		if r, _ := f.Apply(entry).(applyResult); r.state != b.state {
			t.Errorf("%d items: the leader's FSM computed a new State, want the precomputed one", i+1)
		}
	}
}

// TestSeqConflictDetectedWithEmptyCache checks that a new leader, whose signal cache is empty,
// detects a sequence number conflict. The original signal must still count as a repetition that
// renews the mitigation.
func TestSeqConflictDetectedWithEmptyCache(t *testing.T) {
	f := manyMitigations(t, 0)
	base := f.state.Load()
	b := newBatch(slog.New(slog.DiscardHandler), f.packer, base, base.At(), schedule.NewCache())
	sig := signal("fnm", "10.201.0.1/32", 5, "10.201.0.1/32")
	if v, _ := b.decideSignal("detector/fnm", &sig); v.Kind != record.Mitigated {
		t.Fatalf("first signal: verdict = %+v, want Mitigated", v)
	}
	end := sig
	end.Kind = attack.SignalEnd
	// Continue with the resulting State and an empty cache, as a new leader does.
	b = newBatch(slog.New(slog.DiscardHandler), f.packer, b.state, base.At(), schedule.NewCache())
	if v, _ := b.decideSignal("detector/fnm", &end); v.Reason.Code != reason.SeqConflict {
		t.Fatalf("end signal with the same sequence number: verdict = %+v, want reason SeqConflict", v)
	}
	if v, _ := b.decideSignal("detector/fnm", &sig); v.Reason.Code != reason.Repetition || !decide.Renews(&v, &sig) {
		t.Errorf("first signal again: verdict = %+v, want a Repetition that renews the mitigation", v)
	}
}

// TestUncommittedBatchCacheIsDiscarded checks that a signal causes sequence number conflicts within
// its own batch, but not in the next batch if its own was never committed.
func TestUncommittedBatchCacheIsDiscarded(t *testing.T) {
	f := manyMitigations(t, 0)
	term := schedule.NewCache()
	sig := signal("fnm", "x", 1, "198.51.100.1/32")
	other := sig
	other.Targets = []netip.Prefix{pfx("198.51.100.2/32")}
	b := newBatch(slog.New(slog.DiscardHandler), f.packer, f.state.Load(), f.state.Load().At(), term)
	if v, ok := b.decideSignal("detector/fnm", &sig); !ok || v.Kind != record.Refused {
		t.Fatalf("signal for an unowned target: verdict = %+v, want Refused", v)
	}
	if v, _ := b.decideSignal("detector/fnm", &other); v.Reason.Code != reason.SeqConflict {
		t.Errorf("conflicting signal in the same batch: verdict = %+v, want reason SeqConflict", v)
	}
	// Discard the batch, as after a log conflict. Its signals must not affect the next batch.
	b = newBatch(slog.New(slog.DiscardHandler), f.packer, f.state.Load(), f.state.Load().At(), term)
	if v, _ := b.decideSignal("detector/fnm", &other); v.Reason.Code == reason.SeqConflict {
		t.Errorf("signal that conflicts only with a discarded batch: verdict = %+v, want no SeqConflict", v)
	}
}

// TestEndedAttackIsEvictedFromSignalCache checks that the leader's signal cache drops an attack
// when it ends, and that a late signal for that attack is still rejected as stale.
func TestEndedAttackIsEvictedFromSignalCache(t *testing.T) {
	f, term := manyMitigations(t, 0), schedule.NewCache()
	state := f.state.Load()
	// judge decides sig in a batch of its own, and updates the State and the cache as a commit
	// does.
	judge := func(sig attack.Signal) record.Verdict {
		b := newBatch(slog.New(slog.DiscardHandler), f.packer, state, state.At(), term)
		v, _ := b.decideSignal("detector/fnm", &sig)
		state = b.state
		term.Merge(b.batchCache, b.at)
		return v
	}
	start := signal("fnm", "x", 1, "10.201.0.1/32")
	end := start
	end.Kind, end.Seq = attack.SignalEnd, 2
	if v := judge(start); v.Kind != record.Mitigated || len(term.Young) != 1 {
		t.Fatalf("start signal: verdict %+v with %d attacks cached, want Mitigated and 1", v, len(term.Young))
	}
	if v := judge(end); v.Kind != record.Ended || len(term.Young) != 0 {
		t.Errorf("end signal: verdict %+v with %d attacks cached, want Ended and 0", v, len(term.Young))
	}
	if v := judge(start); v.Reason.Code != reason.Stale {
		t.Errorf("start signal again: verdict = %+v, want reason Stale", v)
	}
}

// TestRequestDigestDistinguishesRequests checks that RequestDigest is deterministic, differs for
// different requests, and rejects a nil document.
func TestRequestDigestDistinguishesRequests(t *testing.T) {
	digests := make(map[[32]byte]int)
	for i, r := range []decide.Request{
		start("203.0.113.9/32", "").Request, start("203.0.113.10/32", "").Request,
		&decide.WithdrawRequest{ID: 1}, &decide.ExtendRequest{ID: 1}, &decide.ExtendRequest{ID: 1, Lifetime: 1},
		&decide.WithdrawAllRequest{}, &decide.WithdrawAllRequest{Customer: "a"},
		&decide.ApplyRequest{}, &decide.ApplyRequest{Prune: true},
		&decide.ApplyRequest{Documents: []inventory.Document{&inventory.Router{Name: "a"}}},
		&decide.ApplyRequest{Documents: []inventory.Document{&inventory.Policy{Name: "a"}}},
	} {
		d, err := decide.RequestDigest(r)
		if err != nil {
			t.Fatal(err)
		}
		if j, ok := digests[d]; ok {
			t.Errorf("requests %d and %d have the same digest, want different ones", i, j)
		}
		digests[d] = i
		if again, _ := decide.RequestDigest(r); again != d {
			t.Errorf("request %d has a different digest on the second call, want the same", i)
		}
	}
	if _, err := decide.RequestDigest(&decide.ApplyRequest{Documents: []inventory.Document{nil}}); err == nil {
		t.Error("RequestDigest with a nil document succeeded, want an error")
	}
}

// TestMetricsCountVerdictsAndBoundSourceLabels checks the metrics of a leader after an apply and
// two signals, and that shed signals from many sources create at most maxSourceLabels+1 time
// series.
func TestMetricsCountVerdictsAndBoundSourceLabels(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil).start()
		defer cl.stop()
		l := cl.leader()
		reg := prometheus.NewPedanticRegistry()
		if err := l.c.metrics.register(reg, l.c); err != nil {
			t.Fatal(err)
		}
		l.write(apply("a"))
		l.report(signal("fnm", "x", 1, "203.0.113.9/32"))
		l.report(signal("fnm", "x", 1, "203.0.113.9/32"))
		for i := range 2 * maxSourceLabels {
			l.c.metrics.countShedSignals(record.Principal("detector/"+itoa(i)), 1)
		}
		want := `
# HELP tidegate_active_mitigations Mitigations that are active.
# TYPE tidegate_active_mitigations gauge
tidegate_active_mitigations 1
# HELP tidegate_decisions_total Signals and writes answered by this node as leader.
# TYPE tidegate_decisions_total counter
tidegate_decisions_total{code="applied",verdict="mitigated"} 1
tidegate_decisions_total{code="mitigated",verdict="mitigated"} 1
tidegate_decisions_total{code="repetition",verdict="merged"} 1
# HELP tidegate_serving 1 while this node applies the raft log; 0 once it has stopped permanently.
# TYPE tidegate_serving gauge
tidegate_serving 1
`
		if err := testutil.GatherAndCompare(reg, strings.NewReader(want), "tidegate_active_mitigations", "tidegate_decisions_total", "tidegate_serving"); err != nil {
			t.Error(err)
		}
		if n, err := testutil.GatherAndCount(reg, "tidegate_shed_signals_total"); err != nil || n != maxSourceLabels+1 {
			t.Errorf("%d time series for shed signals, want %d: %v", n, maxSourceLabels+1, err)
		}
	})
}

// TestNewRejectsInvalidConfig checks that New accepts a minimal configuration, and fails for an
// invalid member list, an invalid lease or a missing dependency.
func TestNewRejectsInvalidConfig(t *testing.T) {
	good := Config{NodeID: "n1", Members: []Member{{ID: "n1", RaftAddress: "a"}}}
	deps := Deps{
		Elapsed: func() wanted.Instant { return 0 }, Now: time.Now, Speaker: &fakeSpeaker{},
		Transport: func() Transport { _, tr := raft.NewInmemTransport("a"); return tr }(),
		Stores:    &Stores{Stable: raft.NewInmemStore()},
	}
	c, err := New(good, deps)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
	for name, change := range map[string]func(*Config, *Deps){
		"not a member":    func(c *Config, _ *Deps) { c.NodeID = "n2" },
		"a member twice":  func(c *Config, _ *Deps) { c.Members = append(c.Members, c.Members[0]) },
		"no raft address": func(c *Config, _ *Deps) { c.Members = []Member{{ID: "n1"}} },
		"short lease":     func(c *Config, _ *Deps) { c.Lease = time.Second },
		"peers without a transport": func(c *Config, d *Deps) {
			c.Members, d.Transport = append(c.Members, Member{ID: "n2", RaftAddress: "b"}), nil
		},
		"negative lease":   func(c *Config, _ *Deps) { c.Lease = -1 },
		"no speaker":       func(_ *Config, d *Deps) { d.Speaker = nil },
		"no elapsed clock": func(_ *Config, d *Deps) { d.Elapsed = nil },
	} {
		cfg, d := good, deps
		change(&cfg, &d)
		if _, err := New(cfg, d); err == nil {
			t.Errorf("%s: New succeeded, want an error", name)
		}
	}
}

// TestRequestDigestIsStableAcrossVersions checks request digests against fixed values. During an
// upgrade, a retried write may reach a node of another version. If that node computed a different
// digest, it would refuse the retry as a reuse of the request ID.
func TestRequestDigestIsStableAcrossVersions(t *testing.T) {
	match, err := flowspec.ParseMatch("ipv4 proto udp dport 53 len 100-200")
	if err != nil {
		t.Fatal(err)
	}
	sg := inventory.DefaultSafeguards()
	sg.OperatorShare = 20 // the default at the time when the digest was recorded
	for _, tt := range []struct {
		request decide.Request
		want    string
	}{
		{&decide.ApplyRequest{Documents: []inventory.Document{
			&inventory.Customer{
				ID: "uni", Name: "University", Official: []netip.Prefix{pfx("198.51.100.0/24")}, Tags: []string{"gold"}, MaxRules: 7, Mitigation: inventory.ConsentManual,
				Links:    []inventory.Link{{Prefix: pfx("100.64.0.0/31"), PE: "pe1", Interface: "ae1", State: inventory.LinkInUse}},
				Services: []attack.Service{{Prefixes: []netip.Prefix{pfx("198.51.100.53/32")}, Protocol: 17, Ports: []flowspec.Range{flowspec.One(53)}}},
			},
			&inventory.Router{Name: "edge1", Group: "edge", Families: []flowspec.Family{flowspec.IPv4}, MaxPrefix: 1000},
			&inventory.Policy{Name: "floods", Vectors: []attack.Vector{attack.VectorUDPFlood}, Ladder: []inventory.Step{{Action: attack.Action{Kind: attack.Discard}, After: time.Minute}}},
			sg, &inventory.Detector{Name: "flowmon", Trust: 0.5}, &inventory.ProtectedBlock{Name: "links", Prefixes: []netip.Prefix{pfx("100.64.0.0/20")}},
		}}, "0f65fdcbfc010a2ce21b04e3233aa20d6e393dd059ed1cf0e6313c1a40c7e852"},
		{&decide.StartRequest{Targets: []netip.Prefix{pfx("198.51.100.7/32")}, Match: match, Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6}, Lifetime: time.Hour}, "7c056de658b1653ca145394f7f10fc24e4416397a1a56951d94260346f616892"},
	} {
		d, err := decide.RequestDigest(tt.request)
		if got := fmt.Sprintf("%x", d); err != nil || got != tt.want {
			t.Errorf("RequestDigest(%T) = %s, %v; want %s, as in earlier versions", tt.request, got, err, tt.want)
		}
	}
}
