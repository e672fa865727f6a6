package counters

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/internal/router/telemetry"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const interval = 10 * time.Second

var (
	discard = attack.Action{Kind: attack.Discard}
	limit   = attack.Action{Kind: attack.RateLimit, Rate: 10e6}
)

// fixture is a fake one-node cluster with a customer and three routers, together with a Poller
// whose clock the test advances.
type fixture struct {
	*apitest.Cluster
	t       testing.TB
	now     time.Duration
	store   Store
	poller  *Poller
	history tracker
}

func router(name string, host byte, families ...flowspec.Family) *inventory.Router {
	return &inventory.Router{
		Name: name, Address: netip.AddrFrom4([4]byte{192, 0, 2, host}), ASN: 65010, Group: "edge", Families: families,
		Validation: inventory.ValidationDisabled, Profile: "gobgp", MaxPrefix: 10_000,
	}
}

func newFixture(t testing.TB) *fixture {
	w := &fixture{Cluster: apitest.NewCluster(time.Date(2026, 12, 1, 3, 0, 0, 0, time.UTC), controller.Member{ID: "n1"}), t: t}
	w.write(&decide.ApplyRequest{Documents: []inventory.Document{
		router("edge1", 1, flowspec.IPv4, flowspec.IPv6), router("edge2", 2, flowspec.IPv4), router("ipv6", 3, flowspec.IPv6),
		&inventory.Customer{ID: "uni-a", Official: []netip.Prefix{netip.MustParsePrefix("198.18.0.0/16"), netip.MustParsePrefix("2001:db8::/48")}},
	}})
	w.poller = NewPoller(nil, interval, w.deps(func() time.Duration { return w.now }))
	return w
}

func (w *fixture) deps(elapsed func() time.Duration) Deps {
	return Deps{Store: &w.store, State: w.State, Leads: func() bool { return true }, Elapsed: elapsed, Logger: slog.New(slog.DiscardHandler)}
}

func (w *fixture) write(r decide.Request) {
	w.t.Helper()
	out, err := w.Node("n1").Write(w.t.Context(), controller.Command{By: "operator/ann", Reason: "test", Request: r})
	if err != nil || out.Decision.Verdict.Kind == record.Refused {
		w.t.Fatalf("Write(%T) = %+v, %v; want an accepted request", r, out.Decision.Verdict, err)
	}
}

func (w *fixture) match(text string) flowspec.Match {
	w.t.Helper()
	m, err := flowspec.ParseMatch(text)
	if err != nil {
		w.t.Fatal(err)
	}
	return m
}

// start starts a mitigation with one rule, whose match is given as text.
func (w *fixture) start(text string, a attack.Action) {
	w.t.Helper()
	m := w.match(text)
	dst, _ := m.Destination()
	m.Components = m.Components[1:]
	w.write(&decide.StartRequest{Targets: []netip.Prefix{dst}, Match: m, Action: a, AtOnce: "test"})
}

// rule returns an entry of a router's rule table that has matched the given number of 100-byte
// packets.
func (w *fixture) rule(text string, packets uint64) telemetry.Rule {
	m := w.match(text)
	r := telemetry.NewRule(text, m.Family, m.Components, nil)
	r.Matched = telemetry.Count{Packets: packets, Bytes: 100 * packets}
	return r
}

type readerFunc func(context.Context) (*telemetry.Table, error)

func (f readerFunc) Read(ctx context.Context, _ io.Writer) (*telemetry.Table, error) { return f(ctx) }
func (readerFunc) Close()                                                            {}

// poll advances the clock by one interval and polls edge1, which returns table t. It returns the
// evidence for the first announced rule.
func (w *fixture) poll(t telemetry.Table) *pb.RuleEvidence {
	w.now += interval
	r := w.poller.poll(w.t.Context(), &Target{Router: "edge1", Reader: readerFunc(func(context.Context) (*telemetry.Table, error) { return &t, nil })}, &w.history)
	w.store.setRouterCounters(r)
	for key := range w.State().Routes() {
		return r.rules[key]
	}
	return nil
}

// rate returns the rates of mitigation M1, with the number of routers set to zero.
func (w *fixture) rate() incident.Count {
	c := w.store.Rates(w.State(), w.now)[1]
	c.Routers = 0
	return c
}

func tableOf(rules ...telemetry.Rule) telemetry.Table { return telemetry.Table{Rules: rules} }

func stateName(e *pb.RuleEvidence) string {
	return strings.ToLower(strings.TrimPrefix(e.GetState().String(), "EVIDENCE_STATE_"))
}

// TestPollDerivesRuleStateFromTable checks the state and detail of a rule's evidence after the
// router has returned the same table in eight polls. A rule must not be reported as absent in the
// first three.
func TestPollDerivesRuleStateFromTable(t *testing.T) {
	const ours = "dst 2001:db8::7/128 proto udp sport 53|54 len >=1000"
	w := newFixture(t)
	with := func(r telemetry.Rule, change func(*telemetry.Rule)) telemetry.Rule { change(&r); return r }
	// Only the destination of this entry could be parsed.
	cut := telemetry.NewRule("cut", flowspec.IPv6, w.match(ours).Components[:1], errors.New("cut"))
	for _, row := range []struct {
		name         string
		action       attack.Action
		table        telemetry.Table
		want, detail string
	}{
		{"listed", discard, tableOf(w.rule(ours, 0)), "accepted", "no packet"},
		{"counted earlier", discard, tableOf(w.rule(ours, 5)), "installed", ""},
		{"rewritten", discard, tableOf(w.rule("dst 2001:db8::7/128 src ::/0 proto udp sport 53-54 len 1000-65535", 5)), "installed", ""},
		{"listed in an incomplete table", discard, telemetry.Table{Rules: []telemetry.Rule{w.rule(ours, 5)}, Incomplete: "half"}, "installed", ""},
		{"disabled", discard, tableOf(with(w.rule(ours, 0), func(r *telemetry.Rule) { r.Disabled = "off" })), "refused", "off"},
		{"missing", discard, tableOf(w.rule("dst 2001:db8::8/128", 5)), "absent", ""},
		{"missing from an incomplete table", discard, telemetry.Table{Incomplete: "half"}, "unknown", "half"},
		{"omitted", discard, telemetry.Table{Omits: func(flowspec.Match) string { return "too long" }}, "unknown", "too long"},
		{"a truncated name", discard, tableOf(cut), "unknown", "truncated"},
		{"a truncated name that still parses", discard, tableOf(w.rule("dst 2001:db8::7/128 proto udp sport 5", 5)), "unknown", "truncated"},
		{"an unreadable name", discard, tableOf(telemetry.NewRule("?", flowspec.IPv6, nil, errors.New("no"))), "unknown", "cannot be parsed"},
		{"listed twice", discard, tableOf(w.rule(ours, 5), w.rule(ours, 6)), "unknown", "cannot be distinguished"},
		{"no policer", limit, tableOf(w.rule(ours, 5)), "unknown", "no policer"},
		{"an old policer", discard, tableOf(with(w.rule(ours, 5), func(r *telemetry.Rule) { r.Policers, r.HasDropped = 1, true })), "unknown", "lists a policer"},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newFixture(t)
			w.start(ours, row.action)
			var e *pb.RuleEvidence
			for i := range 8 {
				if e = w.poll(row.table); i < 3 && stateName(e) == "absent" {
					t.Errorf("state after %d polls = absent, want another state while the router may still be installing the rule", i+1)
				}
			}
			if stateName(e) != row.want || !strings.Contains(e.GetDetail(), row.detail) || e.GetRates() != nil || row.want == "unknown" && e.GetPackets() > 0 {
				t.Errorf("evidence = %v, want state %s, detail containing %q, no rates, and no packets if the state is unknown", e, row.want, row.detail)
			}
		})
	}
}

// TestPolledRateNeedsSixConsecutiveReadings checks that a counter that is new, was missed in one
// poll or was reset yields a rate only from its sixth reading on. It also checks that an expired
// reading yields no rate.
func TestPolledRateNeedsSixConsecutiveReadings(t *testing.T) {
	const ours = "dst 198.18.0.7/32 proto udp"
	w := newFixture(t)
	w.start(ours, discard)
	packets := uint64(1e9)
	for _, event := range []string{"first seen", "missed once", "reset"} {
		switch event {
		case "missed once":
			w.poll(telemetry.Table{Incomplete: "half"})
		case "reset":
			packets = 0
		}
		for i := range 8 {
			// 10,000 packets of 100 bytes in each interval of 10 s are 800,000 bit/s.
			packets += 10_000
			e := w.poll(tableOf(w.rule(ours, packets)))
			got := w.rate()
			if known := got.Known(); known != (i >= 5) || known && (got.Met != 800_000 || got.Passed != 0) || (stateName(e) == "hitting") != (i > 0) || e.GetDiscardedPackets() != packets {
				t.Errorf("%s, poll %d: got rate %+v and evidence %v; want known = %t (800000 bit/s, none passed), hitting = %t and %d discarded packets",
					event, i, got, e, i >= 5, i > 0, packets)
			}
		}
	}
	if got := w.store.Rates(w.State(), w.now+10*interval)[1]; got.Met > 0 {
		t.Errorf("10 intervals after the last poll: rate = %v, want Met 0", got)
	}
}

// TestRateIsUnknownWhileOneRuleIsUnlisted checks that a mitigation's rate is not known while one of
// its rules is unknown or absent, because the attack may pass there.
func TestRateIsUnknownWhileOneRuleIsUnlisted(t *testing.T) {
	w := newFixture(t)
	w.write(&decide.StartRequest{Targets: []netip.Prefix{netip.MustParsePrefix("198.18.0.1/32"), netip.MustParsePrefix("198.18.0.9/32")}, Match: w.match("ipv4 proto udp"), Action: discard})
	for i := range uint64(8) {
		w.poll(tableOf(w.rule("dst 198.18.0.1/32 proto udp", i), w.rule("dst 198.18.0.9/32 proto udp", i)))
	}
	// Each of the two rules matches one packet of 100 bytes in 10 s, which is 80 bit/s.
	before := w.rate()
	for i, incomplete := range []string{"half", "", "", "", "", ""} {
		// The rule is first unknown, then absent.
		w.poll(telemetry.Table{Rules: []telemetry.Rule{w.rule("dst 198.18.0.1/32 proto udp", uint64(8+i))}, Incomplete: incomplete})
		if after := w.rate(); before != (incident.Count{Met: 160}) || after.Known() {
			t.Errorf("poll %d: rate = %v with both rules and %v with one, want Met 160 and then an unknown rate", i, before, after)
		}
	}
}

// TestRateDependsOnSecondRoutersCounters checks a mitigation's rate while edge1 discards 80 bit/s
// and a second router behaves in various ways. The passed rate is unknown if the second router
// should have the rule but provides no rate for it.
func TestRateDependsOnSecondRoutersCounters(t *testing.T) {
	const match = "dst 198.18.0.7/32 proto udp"
	type event func(w *fixture, poll uint64)
	// push makes the named router report the rule with the given byte counter. With a nil function,
	// its reports omit the rule.
	push := func(name string, state pb.EvidenceState, bytes func(poll uint64) uint64) event {
		return func(w *fixture, poll uint64) {
			req := &pb.ReportEvidenceRequest{}
			if bytes != nil {
				req.Rules = append(req.Rules, &pb.RuleEvidence{Key: w.match(match).Key().String(), State: state, Bytes: bytes(poll)})
			}
			if err := w.store.Put(name, req, w.now); err != nil {
				w.t.Fatal(err)
			}
		}
	}
	// poll makes the node poll the named router in the rounds first to last. The router returns
	// err, or the rule with a constant packet count.
	poll := func(name string, first, last uint64, packets uint64, err error) event {
		var history tracker
		return func(w *fixture, poll uint64) {
			if first <= poll && poll <= last {
				reader := readerFunc(func(context.Context) (*telemetry.Table, error) { return new(tableOf(w.rule(match, packets))), err })
				w.store.setRouterCounters(w.poller.poll(w.t.Context(), &Target{Router: name, Reader: reader}, &history))
			}
		}
	}
	const installed, last = pb.EvidenceState_EVIDENCE_STATE_INSTALLED, 9
	moving, unknown := func(poll uint64) uint64 { return 100 * poll }, incident.Count{Met: 80, Passed: incident.Unknown}
	// The router edge2 takes IPv4 rules, and the router "ipv6" does not.
	for name, row := range map[string]struct {
		second event
		want   incident.Count
	}{
		"reports a rate":             {push("edge2", installed, moving), incident.Count{Met: 160, Passed: 80}},
		"reports an idle rule":       {push("edge2", installed, func(uint64) uint64 { return 100 }), incident.Count{Met: 80}},
		"reports a reset counter":    {push("edge2", installed, func(poll uint64) uint64 { return 1 + poll%last }), unknown},
		"refuses the rule":           {push("edge2", pb.EvidenceState_EVIDENCE_STATE_REFUSED, func(uint64) uint64 { return 0 }), unknown},
		"omits the rule":             {push("edge2", 0, nil), unknown},
		"omits another family":       {push("ipv6", 0, nil), incident.Count{Met: 80}},
		"lists an idle rule":         {poll("edge2", 0, last, 5, nil), incident.Count{Met: 80}},
		"was polled only once":       {poll("edge2", last, last, 5, nil), unknown},
		"fails":                      {poll("edge2", 0, last, 0, errors.New("no answer")), unknown},
		"fails, with another family": {poll("ipv6", 0, last, 0, errors.New("no answer")), incident.Count{Met: 80}},
		"is stale":                   {poll("edge2", 0, 1, 0, nil), unknown},
		"is polled by another node":  {func(w *fixture, _ uint64) { NewPoller([]Target{{Router: "edge2"}}, interval, w.poller.deps) }, incident.Count{Met: 80}},
	} {
		w := newFixture(t)
		w.start(match, discard)
		for i := range uint64(last + 1) {
			w.poll(tableOf(w.rule(match, i)))
			row.second(w, i)
		}
		if got := w.rate(); got != row.want {
			t.Errorf("second router %s: rate = %+v, want %+v", name, got, row.want)
		}
	}
}

// TestIdleRuleCountsAsZeroRate checks that a rule that matches no packets counts as a measured rate
// of zero, because that may contradict an estimate from flows.
func TestIdleRuleCountsAsZeroRate(t *testing.T) {
	const match = "dst 198.18.0.7/32 proto udp"
	w := newFixture(t)
	w.start(match, discard)
	for range 5 {
		w.poll(tableOf(w.rule(match, 0)))
	}
	if got := w.store.Rates(w.State(), w.now)[1]; got != (incident.Count{Routers: 1}) {
		t.Errorf("rate = %+v, want zero rates from 1 router", got)
	}
}

// TestPutComputesRatesFromPushedCounters checks that Put ignores the rates that a router reports,
// and computes them from two consecutive reports that list the rule.
func TestPutComputesRatesFromPushedCounters(t *testing.T) {
	w := newFixture(t)
	w.start("dst 198.18.0.7/32 proto udp", discard)
	// The counter grows by 1,000 bytes in each interval of 10 s, which is 800 bit/s.
	for i, row := range []struct {
		listed bool
		want   float64
	}{{true, 0}, {true, 800}, {false, 0}, {true, 0}, {true, 800}} {
		req := &pb.ReportEvidenceRequest{}
		if key := w.match("dst 198.18.0.7/32 proto udp").Key().String(); row.listed {
			req.Rules = append(req.Rules, &pb.RuleEvidence{Key: key, State: pb.EvidenceState_EVIDENCE_STATE_HITTING, Bytes: 1e9 + 1000*uint64(i), Rates: &pb.CounterRates{BitsPerSecond: 1}})
		}
		if w.now += interval; w.store.Put("edge1", req, w.now) != nil || w.store.Rates(w.State(), w.now)[1].Met != row.want {
			t.Errorf("after report %d: Rates() = %v, want Met %v for M1 and no error from Put", i, w.store.Rates(w.State(), w.now), row.want)
		}
	}
}

// TestHangingRoutersDoNotStarvePoller checks that polls of 200 unresponsive routers are limited in
// number and duration, hold no lock, and do not delay the polls of a working router. It also checks
// the reported status, and that polling stops when the node is no longer the leader.
func TestHangingRoutersDoNotStarvePoller(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const routers, ours = 200, "dst 198.18.0.7/32 proto udp"
		w, start := newFixture(t), time.Now()
		w.start(ours, discard)
		// The targets are a working router, a misspelt one, and 200 that never answer.
		var hanging, most, answers atomic.Int64
		var mu sync.Mutex
		targets := []Target{{Router: "edge1", Kind: "test", Reader: readerFunc(func(context.Context) (*telemetry.Table, error) {
			return new(tableOf(w.rule(ours, uint64(answers.Add(1))))), nil
		})}, {Router: "typo", Kind: "test", Reader: readerFunc(nil)}}
		for i := range routers {
			targets = append(targets, Target{Router: fmt.Sprint("hangs", i), Via: "edge1", Kind: "test", Reader: readerFunc(func(ctx context.Context) (*telemetry.Table, error) {
				mu.Lock()
				most.Store(max(most.Load(), hanging.Add(1)))
				mu.Unlock()
				defer hanging.Add(-1)
				if end, ok := ctx.Deadline(); !ok || time.Until(end) > TimeoutIntervals*interval {
					t.Errorf("poll deadline = %v (set: %t), want one within %v", end, ok, TimeoutIntervals*interval)
				}
				<-ctx.Done()
				return nil, errors.New("no answer")
			})})
		}
		var follows atomic.Bool
		deps := w.deps(func() time.Duration { return time.Since(start) })
		deps.Leads = func() bool { return !follows.Load() }
		p := NewPoller(targets, interval, deps)
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { _ = p.Run(ctx) })
		defer running.Wait()
		defer stop()
		pass := func(d time.Duration) { _ = sleep.For(ctx, d); synctest.Wait() }

		pass(3 * time.Minute) // By now each hanging router has failed once.
		before := answers.Load()
		pass(10 * interval)
		if n := answers.Load() - before; n != 10 || most.Load() > maxPolls+maxRetries || hanging.Load() != maxRetries {
			t.Errorf("got %d polls of the live router in 10 intervals, a peak of %d hanging polls and %d now; want 10, at most %d, and %d",
				n, most.Load(), hanging.Load(), maxPolls+maxRetries, maxRetries)
		}
		if !p.matchMu.TryLock() || !w.store.mu.TryLock() {
			t.Fatal("Poller.matchMu or Store.mu is locked while polls hang, want both unlocked")
		}
		p.matchMu.Unlock()
		w.store.mu.Unlock()
		complete, incomplete := w.store.Reports(deps.Elapsed(), wanted.AllRoutes())
		if rate := w.store.Rates(w.State(), deps.Elapsed())[1]; len(complete) > 0 || len(incomplete) == 0 || rate.Met == 0 || rate.Known() {
			t.Errorf("got %d complete and %d incomplete reports and rate %v; want 0, at least 1, and Met > 0 with an unknown passed rate", len(complete), len(incomplete), rate)
		}
		sources := w.store.Sources("n1", deps.Elapsed(), time.Now())
		if live, dead, typo := sources[0], sources[1], sources[routers+1]; live.GetState() != OK || live.GetLastAnswer() == nil ||
			dead.GetState() != Failing || dead.GetProblem() != "no answer" || dead.GetLastAnswer() != nil || !strings.Contains(typo.GetProblem(), "no Router document") {
			t.Errorf("live source = %v, want OK with a last answer\n"+
				"hanging source = %v, want Failing with \"no answer\" and no last answer\n"+
				"misspelt source = %v, want a problem containing \"no Router document\"", live, dead, typo)
		}
		if n := testutil.CollectAndCount(p, "tidegate_counters_up"); n != len(targets) {
			t.Errorf("got %d tidegate_counters_up series, want %d", n, len(targets))
		}
		if err := w.store.Put("edge1", &pb.ReportEvidenceRequest{}, deps.Elapsed()); !errors.Is(err, ErrPolled) {
			t.Errorf("Put() for a polled router = %v, want ErrPolled", err)
		}

		follows.Store(true) // The next leader polls, and no rate may be counted twice.
		pass(time.Second)
		if rates := w.store.Rates(w.State(), deps.Elapsed()); hanging.Load() > 0 || len(rates) > 0 || testutil.CollectAndCount(p) > 0 {
			t.Errorf("as follower: got %d running polls, rates %v and %d metrics, want none of each", hanging.Load(), rates, testutil.CollectAndCount(p))
		}
	})
}

// BenchmarkRound measures the leader's work in one polling interval, without network I/O. It polls
// 50 routers and sums their rates. Each router has 2,000 rules with increasing counters, whose
// matches are rewritten as Junos does.
func BenchmarkRound(b *testing.B) {
	w := newFixture(b)
	var table telemetry.Table
	for i := range 2000 {
		dst := fmt.Sprintf("dst 198.18.%d.%d/32", i/250, i%250)
		w.start(dst+" proto udp dport >=1024 sport 53", discard)
		table.Rules = append(table.Rules, w.rule(dst+" proto udp dport 1024-65535 sport 53", 0))
	}
	var histories [50]tracker
	reader := readerFunc(func(context.Context) (*telemetry.Table, error) { return &table, nil })
	round := func() int {
		w.now += interval
		for i := range table.Rules {
			table.Rules[i].Matched = telemetry.Count{Packets: uint64(w.now), Bytes: 100 * uint64(w.now)}
		}
		for i := range histories {
			w.store.setRouterCounters(w.poller.poll(b.Context(), &Target{Router: fmt.Sprint("r", i), Via: "edge1", Reader: reader}, &histories[i]))
		}
		rates := w.store.Rates(w.State(), w.now)
		maps.DeleteFunc(rates, func(_ record.MitigationID, c incident.Count) bool { return !c.Known() })
		return len(rates)
	}
	for range 6 {
		round()
	}
	b.ReportAllocs()
	for b.Loop() {
		if n := round(); n != 2000 {
			b.Fatalf("got %d mitigations with a known rate, want 2000", n)
		}
	}
}
