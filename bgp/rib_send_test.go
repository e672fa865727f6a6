package bgp_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// excludeAddr returns the minimal list of prefixes that covers whole except for the address hole.
func excludeAddr(whole netip.Prefix, hole netip.Addr) []netip.Prefix {
	if !whole.Contains(hole) {
		return []netip.Prefix{whole}
	}
	if whole.IsSingleIP() {
		return nil
	}
	lower := netip.PrefixFrom(whole.Addr(), whole.Bits()+1)
	a := whole.Addr().As4()
	a[whole.Bits()/8] |= 0x80 >> (whole.Bits() % 8)
	upper := netip.PrefixFrom(netip.AddrFrom4(a), whole.Bits()+1)
	return append(excludeAddr(lower, hole), excludeAddr(upper, hole)...)
}

// gapChecker inspects each UPDATE at a router. It records a problem if an address in 203.0.113.0/24
// that is not exempt is uncovered, or if a rule is withdrawn before an overlapping desired rule has
// arrived.
type gapChecker struct {
	mu     sync.Mutex
	on     bool
	exempt map[netip.Addr]bool // addresses that may be uncovered now
	// Destinations in the newest Set; nil disables the check of withdrawals.
	wanted   []netip.Prefix
	problems []string
}

func (w *gapChecker) onUpdate(u receiver.Update, t receiver.Table) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.on {
		return
	}
	var rules []netip.Prefix
	for _, k := range t.Keys() {
		m, err := k.Match()
		if err != nil {
			w.problems = append(w.problems, err.Error())
			return
		}
		p, _ := m.Destination()
		rules = append(rules, p)
	}
	covered := func(a netip.Addr) bool {
		for _, p := range rules {
			if p.Contains(a) {
				return true
			}
		}
		return false
	}
	for i := range 256 {
		a := netip.AddrFrom4([4]byte{203, 0, 113, byte(i)})
		if !w.exempt[a] && !covered(a) {
			w.problems = append(w.problems, fmt.Sprintf("update %d leaves %s uncovered, want a rule that covers it", u.Seq, a))
		}
	}
	for _, k := range u.Withdrawn {
		m, _ := k.Match()
		gone, _ := m.Destination()
		for _, p := range w.wanted {
			if p.Overlaps(gone) && !t.Has(route(p, flowspec.Discard()).Key) {
				w.problems = append(w.problems, fmt.Sprintf("update %d withdraws %s before %s has arrived, want the replacement first", u.Seq, gone, p))
			}
		}
	}
}

func (w *gapChecker) check(t *testing.T) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, p := range w.problems {
		if t.Error(p); i == 10 {
			break
		}
	}
}

// setWithHole returns a Set with revision i that discards 203.0.113.0/24 except for hole, and the
// prefixes of its rules. If i is a multiple of ten, it discards the whole /24.
func setWithHole(i uint64, hole netip.Addr, to ...wanted.Router) (wanted.Set, []netip.Prefix) {
	whole := netip.MustParsePrefix("203.0.113.0/24")
	pieces := []netip.Prefix{whole}
	if i%10 != 0 {
		pieces = excludeAddr(whole, hole)
	}
	w := baseSet(i, to...)
	for _, p := range pieces {
		w.Routes = append(w.Routes, route(p, flowspec.Discard()))
	}
	return w, pieces
}

// TestReplacingPrefixesLeavesNoGap repeatedly replaces the rules that cover a /24 except for one
// address. No other address may be left uncovered at the router while the rules are exchanged.
func TestReplacingPrefixesLeavesNoGap(t *testing.T) { testMovingHole(t, 100) }

// TestPropertyReplacingPrefixesLeavesNoGap is TestReplacingPrefixesLeavesNoGap with 1,000
// replacements instead of 100.
func TestPropertyReplacingPrefixesLeavesNoGap(t *testing.T) { testMovingHole(t, 1000) }

// testMovingHole moves the excluded address of a discarded /24 n times. Each new prefix must arrive
// before the prefixes that it replaces are withdrawn, and no address but the old and the new hole
// may ever be uncovered. It then sends n/2 more Sets without waiting, which must not uncover an
// address other than their holes.
func testMovingHole(t *testing.T, n uint64) {
	witness := &gapChecker{}
	r := startRouter(t, func(c *receiver.Config) { c.OnUpdate = witness.onUpdate })
	b := startParallelSpeaker(t)
	to := routerConfig("r1", r)
	rng := rand.New(rand.NewPCG(1, 2))
	randomHole := func() netip.Addr { return netip.AddrFrom4([4]byte{203, 0, 113, byte(rng.IntN(256))}) }

	w, _ := setWithHole(10, randomHole(), to)
	b.set(w)
	waitRoutes(t, r, "the first Set", has(keysOf(w.Routes...)...))
	last := randomHole()
	for i := uint64(11); i < 11+n; i++ {
		hole := randomHole()
		w, pieces := setWithHole(i, hole, to)
		witness.mu.Lock()
		witness.on, witness.wanted = true, pieces
		witness.exempt = map[netip.Addr]bool{hole: true, last: true}
		witness.mu.Unlock()
		b.set(w)
		waitRoutes(t, r, "the Set with the moved hole", has(keysOf(w.Routes...)...))
		last = hole
	}
	witness.check(t)

	// Now do not wait, so that a Set arrives while the previous one is only partly applied.
	spared := map[netip.Addr]bool{last: true}
	holes := make([]netip.Addr, 8)
	for i := range holes {
		holes[i] = randomHole()
		spared[holes[i]] = true
	}
	witness.mu.Lock()
	witness.wanted, witness.exempt = nil, spared
	witness.mu.Unlock()
	for i := 11 + n; i < 11+n+n/2; i++ {
		w, _ = setWithHole(i, holes[rng.IntN(len(holes))], to)
		b.set(w)
	}
	waitRoutes(t, r, "the last Set", has(keysOf(w.Routes...)...))
	witness.check(t)
}

// TestRouterNeverExceedsMaxRoutes checks that a router never has more than MaxRoutes rules, even
// while all of them are replaced, and that it gets the most urgent ones.
func TestRouterNeverExceedsMaxRoutes(t *testing.T) {
	const budget = 20
	var mu sync.Mutex
	most := 0
	r := startRouter(t, func(c *receiver.Config) {
		c.OnUpdate = func(_ receiver.Update, t receiver.Table) {
			mu.Lock()
			most = max(most, t.Len())
			mu.Unlock()
		}
	})
	b := startParallelSpeaker(t)
	to := routerConfig("r1", r, func(w *wanted.Router) { w.MaxRoutes = budget })

	w := baseSet(1, to)
	w.Routes = hosts(30)
	for i := range w.Routes {
		w.Routes[i].Urgency = uint32(i)
	}
	b.set(w)
	waitRoutes(t, r, "the most urgent 20", has(keysOf(w.Routes[10:]...)...))
	over, session := 0, b.session("r1")
	for _, s := range session.Routes {
		if s.State == wanted.RouteOverBudget {
			over++
		}
	}
	if got := session.OverBudget; over != 10 || got != 10 {
		t.Errorf("status lists %d routes as over budget and OverBudget = %d, want 10 and 10", over, got)
	}

	// Replace all rules with unrelated ones. None of them fits until old ones are withdrawn.
	w2 := baseSet(2, to)
	for i := range 20 {
		w2.Routes = append(w2.Routes, discard(t, fmt.Sprintf("203.0.113.%d/32", i)))
	}
	b.set(w2)
	waitRoutes(t, r, "20 other rules", has(keysOf(w2.Routes...)...))

	// Replace them with wider rules that overlap all old ones. Some old rules must be withdrawn
	// before their replacements are sent.
	w3 := baseSet(3, to)
	w3.Routes = append(w3.Routes, discard(t, "203.0.113.0/24"))
	for i := range 19 {
		w3.Routes = append(w3.Routes, discard(t, fmt.Sprintf("203.0.113.%d/31", 2*i)))
	}
	b.set(w3)
	waitRoutes(t, r, "20 wider rules", has(keysOf(w3.Routes...)...))
	mu.Lock()
	defer mu.Unlock()
	if most > budget {
		t.Errorf("router had up to %d rules, want at most %d", most, budget)
	}
}

// TestChangedActionIsSentWithoutWithdrawal checks that a new action and MED for an announced key is
// sent as one UPDATE, an implicit replacement, and that an unchanged Set sends nothing.
func TestChangedActionIsSentWithoutWithdrawal(t *testing.T) {
	r := startRouter(t, func(c *receiver.Config) { c.KeepUpdates = true })
	b := startParallelSpeaker(t)
	to := routerConfig("r1", r)
	w := baseSet(1, to)
	w.Routes = []*wanted.Route{discard(t, "203.0.113.0/25")}
	b.set(w)
	waitRoutes(t, r, "the rule", has(w.Routes[0].Key))
	before := len(r.Updates())

	w.Revision++
	w.Routes = []*wanted.Route{route(netip.MustParsePrefix("203.0.113.0/25"), flowspec.RateLimit(125_000))}
	w.Routes[0].MED--
	b.set(w)
	waitRoutes(t, r, "the new action", func(t receiver.Table) bool {
		best, ok := t.Best(w.Routes[0].Key)
		return ok && best.MED == w.Routes[0].MED && !best.Rule.Actions[0].Discards()
	})
	for _, u := range r.Updates()[before:] {
		if len(u.Withdrawn) > 0 || len(u.Announced) != 1 {
			t.Errorf("update %d announces %d routes and withdraws %d, want 1 and 0", u.Seq, len(u.Announced), len(u.Withdrawn))
		}
	}
	if n := len(r.Updates()) - before; n != 1 {
		t.Errorf("changing the action sent %d updates, want 1", n)
	}
	if gaps := r.AbsentIntervals(w.Routes[0].Key); len(gaps) > 0 {
		t.Errorf("rule was absent from the router during %v, want no gap", gaps)
	}

	// An unchanged Set sends no update.
	w.Revision++
	b.set(w)
	waitSettled(t, b, w.Revision)
	if n := len(r.Updates()) - before; n != 1 {
		t.Errorf("an unchanged Set sent %d more updates, want 0", n-1)
	}
}

// waitSettled waits until the status reports the revision as settled. It polls, because there is no
// event for that.
func waitSettled(t testing.TB, b *testSpeaker, revision uint64) {
	t.Helper()
	waitStatus(t, b, fmt.Sprintf("revision %d", revision), func() bool { return b.Status().Settled >= revision })
}

// waitStatus polls cond until it is true, and fails the test after waitTimeout.
func waitStatus(t testing.TB, b *testSpeaker, what string, cond func() bool) {
	t.Helper()
	// A status with thousands of routes takes several milliseconds.
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	ctx := timeoutContext(t, waitTimeout)
	for !cond() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatalf("timed out waiting for %s; status: %+v", what, b.Status())
		}
	}
}

// TestPacingLimitsRateAndSendsUrgentFirst checks that a paced router gets no more than
// RulesPerSecond, that a new urgent rule overtakes the queue, and that a withdrawal without a
// replacement is not paced. Sending all rules would take 400 s, so the test is still conclusive if
// a busy machine stalls it for a minute.
func TestPacingLimitsRateAndSendsUrgentFirst(t *testing.T) {
	// The constant busy is the number of rules that a stall of one minute lets through.
	const perSecond, all, busy = 5, 2000, 60 * 5
	r := startRouter(t, func(c *receiver.Config) { c.KeepUpdates = true })
	b := startParallelSpeaker(t)
	to := routerConfig("r1", r, func(w *wanted.Router) { w.RulesPerSecond = perSecond })
	w := baseSet(1, to)
	w.Routes = hosts(all)
	for i := range w.Routes {
		w.Routes[i].Urgency = uint32(i)
	}
	began := time.Now()
	b.set(w)
	waitRoutes(t, r, "the first second's worth", func(t receiver.Table) bool { return t.Len() >= perSecond })

	// A new urgent rule overtakes the queue.
	urgent := discard(t, "203.0.113.9/32")
	urgent.Urgency = 1 << 20
	w.Revision, w.Routes = 2, append(w.Routes[:all:all], urgent)
	before := r.Table().Len()
	b.set(w)
	waitRoutes(t, r, "the urgent rule", func(t receiver.Table) bool { return t.Has(urgent.Key) })
	if got := r.Table().Len(); got > before+busy {
		t.Errorf("the urgent rule arrived after %d other rules, want at most %d", got-before, busy)
	}

	// A withdrawal does not wait for the queue either.
	first := w.Routes[all-1] // the most urgent of the original rules
	w.Revision, w.Routes = 3, append(w.Routes[:all-1:all-1], urgent)
	before = r.Table().Len()
	b.set(w)
	waitRoutes(t, r, "a withdrawal", func(t receiver.Table) bool { return !t.Has(first.Key) })
	if got := r.Table().Len(); got > before+busy {
		t.Errorf("the withdrawal arrived after %d announcements, want at most %d", got-before, busy)
	}

	// Allow for two extra seconds' worth of rules: the table that was loaded before the session,
	// and the tokens that had accrued by then. If the router reads late, the measured time only
	// gets longer.
	heard := 0
	for _, u := range r.Updates() {
		heard += len(u.Announced)
		since := u.At.Sub(began)
		if most := (2 + since.Seconds()) * perSecond; float64(heard) > most {
			t.Errorf("router received %d rules within %s, want at most %.0f at %d/s", heard, since, most, perSecond)
		}
	}
	if heard < perSecond {
		t.Errorf("%d rules in the record of UPDATEs, want %d or more", heard, perSecond)
	}
}
