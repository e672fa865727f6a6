package bgp

import (
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/plan"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// setMutator generates random sequences of Sets. Like the controller's Sets, each one shares most
// of its routes with the previous one.
type setMutator struct {
	rnd *rand.Rand
	now wanted.Instant
}

// ipv6Host returns the host prefix 2001:db8::n/128.
func ipv6Host(n int) netip.Prefix {
	return netip.PrefixFrom(netip.AddrFrom16([16]byte{0x20, 1, 0xd, 0xb8, 15: byte(n)}), 128)
}

func (m *setMutator) route(n int) *wanted.Route {
	p := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(n)}), 32)
	if n%16 == 15 {
		// Protected, so the guard refuses it.
		p = netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 255, 0, byte(n)}), 32)
	}
	if n%4 == 2 {
		p = ipv6Host(n)
	}
	match := guard.MatchForDestination(p)
	r := &wanted.Route{
		Kind: wanted.FlowSpec, Key: match.Key(), MED: m.rnd.Uint32N(3), NotAfter: m.now + 10_000, Urgency: m.rnd.Uint32N(3),
		Rule: flowspec.Rule{Match: match, Actions: []flowspec.Action{flowspec.Discard()}}, Groups: []string{"edge", "core"},
	}
	switch m.rnd.IntN(8) {
	case 0:
		if m.rnd.IntN(4) == 0 {
			r.NotAfter = m.now + wanted.Instant(m.rnd.IntN(30))
		}
	case 1:
		r.Groups = []string{"core"}
	case 2:
		r.Groups = []string{"edge"}
	}
	return r
}

// next returns a random successor of w.
func (m *setMutator) next(w *wanted.Set) *wanted.Set {
	n := *w
	n.Revision++
	n.Routes = slices.Clone(w.Routes)
	if m.rnd.IntN(3) > 0 {
		n.Routes = slices.DeleteFunc(n.Routes, func(r *wanted.Route) bool { return r.NotAfter <= m.now })
	}
	slices.SortStableFunc(n.Routes, func(a, b *wanted.Route) int { return strings.Compare(string(a.Key), string(b.Key)) })
	for range m.rnd.IntN(4) {
		r := m.route(m.rnd.IntN(64))
		i, found := slices.BinarySearchFunc(n.Routes, r.Key, func(r *wanted.Route, k flowspec.Key) int { return strings.Compare(string(r.Key), string(k)) })
		for found && i < len(n.Routes) && n.Routes[i].Key == r.Key {
			n.Routes = slices.Delete(n.Routes, i, i+1)
		}
		switch m.rnd.IntN(8) {
		case 0, 1: // removed
		case 2: // a different route for each group
			other := *r
			r.Groups, other.Groups, other.MED = []string{"edge"}, []string{"core"}, 9
			n.Routes = slices.Insert(n.Routes, i, r, &other)
		default:
			n.Routes = slices.Insert(n.Routes, i, r)
		}
	}
	switch m.rnd.IntN(40) {
	case 0:
		n.Protected = append(slices.Clone(w.Protected), netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(m.rnd.IntN(64))}), 32))
	case 1:
		m.rnd.Shuffle(len(n.Routes), func(i, j int) { n.Routes[i], n.Routes[j] = n.Routes[j], n.Routes[i] })
	case 2:
		n.LeaseUntil = m.now + 20
	default:
		n.LeaseUntil = m.now + 1000
	}
	return &n
}

// describeRoutes formats the contents of each route, so that routes can be compared by value.
func describeRoutes(js []*guard.CheckedRoute) []string {
	var out []string
	for _, j := range js {
		out = append(out, describeRoute(j))
	}
	return out
}

func describeRoute(j *guard.CheckedRoute) string {
	s := j.Route.Key.String() + " " + j.Dst.String() + " " + j.Actions.Extended + j.Actions.IPv6Extended
	if j.Refusal != nil {
		s += string(j.Refusal.Code)
	}
	for _, g := range j.Route.Groups {
		s += " " + g
	}
	return s + " " + time.Duration(j.Route.MED).String() + " " + time.Duration(j.Route.NotAfter).String() + " " + time.Duration(j.Route.Urgency).String()
}

// workerFixture is a planner and one peerWorker, without GoBGP.
type workerFixture struct {
	b *planner
	n *peerWorker
}

func newWorkerFixture(t *testing.T) *workerFixture {
	b := newTestPlanner(t)
	return &workerFixture{b: b, n: newPeerWorker("r", b.speaker.cfg, b.speaker.deps, slog.New(slog.DiscardHandler))}
}

// markWritten records that the announcement's queued update has been written, as the outbox would.
func (n *peerWorker) markWritten(a *announcement) {
	n.rib.progress.markSent(queuedUpdate{a, a.state.Load()}, n.elapsed())
}

// TestPropertyIncrementalUpdateEqualsFullReload checks that a planner and worker that apply only
// the differences between Sets reach the same state as ones that process every Set from scratch.
// The router may be paced, full or behind, and may end its sessions for any reason.
func TestPropertyIncrementalUpdateEqualsFullReload(t *testing.T) {
	// The map counts, for each special state, the plans that were applied incrementally in it.
	met := map[string]int{}
	for seed := range uint64(40) {
		m := &setMutator{rnd: rand.New(rand.NewPCG(seed, 1)), now: 1}
		incremental, whole := newWorkerFixture(t), newWorkerFixture(t)
		for _, w := range []*workerFixture{incremental, whole} {
			w.n.elapsed, w.n.cfg.provenAfter = func() wanted.Instant { return m.now }, 20
		}
		set := &wanted.Set{LeaseUntil: 1000, Official: prefixes("10.0.0.0/8", "2001:db8::/32"), Protected: prefixes("10.255.0.0/16")}
		// The seed selects the router's rule limit, and whether it is paced to 3 rules per second.
		to := assignment{router: wanted.Router{
			Name: "r", Group: "edge", Carries: wanted.FlowSpec, IPv4: true, IPv6: true, MaxRoutes: []int{5, 15, 60}[seed%3], RulesPerSecond: int(seed % 2 * 3),
		}}
		var last *plan.SetDiff
		for step := range 400 {
			m.now += wanted.Instant(m.rnd.IntN(5))
			if m.rnd.IntN(10) > 0 { // otherwise only time passes
				set = m.next(set)
			}
			skip := step > 0 && m.rnd.IntN(12) == 0 // the worker is busy and misses the plan
			now := time.Unix(0, 0).Add(time.Duration(m.now) * 50 * time.Millisecond)
			d, err := plan.ValidateAndDiffSet(last, set)
			if err != nil {
				t.Fatal(err)
			}
			if incremental.b.set == nil || set != incremental.b.set && m.rnd.IntN(8) > 0 {
				// Otherwise the next Set arrives before this one is loaded.
				incremental.b.loadSet(set, d)
				whole.b.loadFullSet(set)
			}
			last = d
			m.changeRouter(&to, incremental.n.peer.established)
			// Both workers get the same plan, but whole gets it without the deltas.
			before, states := incremental.n.rib.sweep, specialStates(incremental.n)
			for _, w := range []*workerFixture{incremental, whole} {
				a := to
				if a.plan = w.b.buildPlan(m.now); w == whole {
					a.plan.Deltas = nil
				}
				if !skip {
					w.n.latestAssignment.Store(&a)
					w.n.applyAssignment(now)
				}
			}
			compareFixtures(t, incremental, whole)
			compareCounts(t, incremental)
			for state, is := range states {
				if is && !skip && incremental.n.rib.sweep == before {
					met[state]++
				}
			}
			sendRandomUpdates(m.rnd, incremental.n, whole.n, now)
			m.flap(incremental.n, whole.n, now)
			if t.Failed() {
				t.Fatalf("stopping after the failure at seed %d, step %d", seed, step)
			}
		}
	}
	// The random steps must have exercised every special state often enough.
	for state := range specialStates(newIdleWorker(&routerEnv{})) {
		if met[state] < 100 {
			t.Errorf("state %q: %d plans were applied incrementally, want at least 100", state, met[state])
		}
	}
}

// specialStates reports, by name, each condition under which the table of n differs from the plan.
func specialStates(n *peerWorker) map[string]bool {
	return map[string]bool{
		"paced and behind": n.rib.pace.rate > 0 && n.rib.toAnnounce.Size > 0, "paced without a session": n.rib.pace.rate > 0 && !n.peer.established,
		"full": n.rib.budget.ExcludedCount() > 0, "at a learned limit": len(n.limits.byFamily) > 0 && n.rib.budget.ExcludedCount() > 0,
		"withdrawals wait": len(n.rib.obsolete) > 0, "replacements wait": len(n.rib.outdated) > 0,
		"suspects wait": len(n.suspects.queue) > 0, "on trial": len(n.suspects.trial) > 0, "quarantined": len(n.suspects.quarantined) > 0,
	}
}

// changeRouter occasionally changes the router's configuration, or the rule that is withheld from
// it.
func (m *setMutator) changeRouter(a *assignment, established bool) {
	switch m.rnd.IntN(60) {
	case 0:
		if !established {
			a.router.IPv4 = m.rnd.IntN(4) > 0
		}
	case 1:
		a.withheld = []wanted.Withheld{{Key: m.route(m.rnd.IntN(64)).Key, Code: wanted.RefusedQuarantined}}
	}
}

// flap occasionally establishes or ends the session of both workers, and otherwise advances their
// trials and max-prefix probes. When a session starts or ends, the second worker is forced to
// select all routes again.
func (m *setMutator) flap(quick, whole *peerWorker, now time.Time) {
	event, families := m.rnd.IntN(40), []flowspec.Family{flowspec.IPv4, flowspec.IPv6}[:1+min(1, m.rnd.IntN(4))]
	ends := []session.Ended{connectionLost, updateRejected, updateRejected, maxPrefixExceeded, {Received: &session.Notification{Code: 6, Subcode: 4}}}
	for _, n := range []*peerWorker{quick, whole} {
		switch {
		case !n.peer.established && event < 16:
			n.rib.loadTable(now)
			n.rib.needsSelection = n.rib.needsSelection || n == whole
			n.peer.conn = &fakeSession{}
			shared := slices.DeleteFunc(n.assigned.router.Families(), func(f flowspec.Family) bool { return !slices.Contains(families, f) })
			n.markSessionUp(session.Established{Families: shared}, now)
			n.peer.outbox = &outbox{}
		case n.peer.established && event < len(ends):
			n.rib.needsSelection = n == whole
			n.handleSessionEnded(ends[event], now)
			n.learnFromSessionEnd(now)
		default:
			n.advanceSuspectTrial(now)
			n.advanceLimitProbes(now)
		}
	}
}

// compareCounts checks the incrementally maintained route counts against a full recount.
func compareCounts(t *testing.T, w *workerFixture) {
	t.Helper()
	var inTable [flowspec.IPv6 + 1]int
	for _, e := range w.n.rib.table {
		inTable[e.checked.Family()]++
	}
	if inTable != w.n.rib.tableSizes {
		t.Errorf("tableSizes = %v, want %v as counted in the table", w.n.rib.tableSizes, inTable)
	}
	v := plan.ReportView{CheckedRoutes: w.b.checkedRoutes, Plan: w.b.lastPlan, WallTime: func(at wanted.Instant) time.Time { return time.Time{}.Add(time.Duration(at)) }}
	out := wanted.SessionStatus{Router: w.n.assigned.router}
	withSessionReporter(&v, &out, map[string]*runningWorker{"r": {peerWorker: w.n}}, func(r *sessionReporter) {
		r.fillSessionState()
		start := out
		if _, known := r.unappliedDelta(); !known {
			return
		}
		if !r.countRoutesIncrementally() {
			t.Error("countRoutesIncrementally() = false, want true")
		}
		moving := out
		out, w.n.countCache = start, nil
		r.countAllRoutes()
		if d := cmp.Diff(out, moving, cmpopts.EquateComparable(netip.Addr{})); d != "" {
			t.Errorf("route counts (-countAllRoutes +countRoutesIncrementally):\n%s", d)
		}
	})
}

// sendRandomUpdates makes the same random progress in both workers: it may queue a batch, mark some
// updates as written, and remove the obsolete routes that can be withdrawn.
func sendRandomUpdates(rnd *rand.Rand, a, b *peerWorker, now time.Time) {
	all, pay, leave, part := rnd.IntN(3) > 0, rnd.IntN(3) > 0, rnd.IntN(3) > 0, byte(rnd.IntN(4))
	for _, n := range []*peerWorker{a, b} {
		if all {
			n.rib.nextBatch(now)
		}
		if pay {
			for _, e := range n.rib.unacked { // in the order of the outbox
				if k := e.checked.Route.Key; k[len(k)-1]%3 == part && e.announcement.state.Load() == announceQueued {
					break
				}
				n.markWritten(&e.announcement)
			}
			for _, a := range n.rib.withdrawing {
				n.markWritten(a)
			}
		}
		n.rib.pruneCompletedUpdates(time.Now())
		if leave {
			n.rib.obsolete = slices.DeleteFunc(n.rib.obsolete, func(e *ribEntry) bool {
				if !n.rib.canWithdraw(e, now) {
					return false
				}
				n.rib.removeEntry(e)
				return true
			})
		}
	}
}

func compareFixtures(t *testing.T, quick, whole *workerFixture) {
	t.Helper()
	same := func(what string, a, b any) {
		t.Helper()
		if !reflect.DeepEqual(a, b) { // much quicker than Diff
			t.Errorf("%s (-full +incremental):\n%s", what, cmp.Diff(b, a))
		}
	}
	q, w := quick.b, whole.b
	same("checkedRoutes", describeRoutes(q.checkedRoutes), describeRoutes(w.checkedRoutes))
	same("byUrgency", describeRoutes(q.byUrgency), describeRoutes(w.byUrgency))
	same("plan", describeRoutes(q.lastPlan.Routes), describeRoutes(w.lastPlan.Routes))
	same("deadline", q.deadline, w.deadline)
	gone := func(p *plan.Plan) map[flowspec.Key][]string {
		out := map[flowspec.Key][]string{}
		for k, js := range p.Unusable {
			out[k] = describeRoutes(js)
		}
		return out
	}
	same("unusable", gone(q.lastPlan), gone(w.lastPlan))
	x, y := quick.n, whole.n
	same("toAnnounce", describeRoutes(x.rib.toAnnounce.All()), describeRoutes(y.rib.toAnnounce.All()))
	for i, s := range x.rib.budget.Shares {
		same("over budget", describeRoutes(s.Excluded.All()), describeRoutes(y.rib.budget.Shares[i].Excluded.All()))
		same("admitted", s.Admitted, y.rib.budget.Shares[i].Admitted)
	}
	same("withheld", slices.Sorted(maps.Keys(x.rib.withheld.reasons)), slices.Sorted(maps.Keys(y.rib.withheld.reasons)))
	same("withheld and planned", x.rib.withheld.plannedCount, y.rib.withheld.plannedCount)
	same("suspects", fmt.Sprint(x.suspects.queue, x.suspects.trial, x.suspects.quarantined), fmt.Sprint(y.suspects.queue, y.suspects.trial, y.suspects.quarantined))
	entries := func(n *peerWorker, es []*ribEntry) (out []string) {
		for _, e := range es {
			out = append(out, describeEntry(n, e))
		}
		return out
	}
	table := func(n *peerWorker) map[flowspec.Key]string {
		out := map[flowspec.Key]string{}
		for k, e := range n.rib.table {
			out[k] = describeEntry(n, e)
		}
		return out
	}
	if !x.peer.established { // without a session, obsolete is unordered
		slices.SortFunc(x.rib.obsolete, compareLeastUrgentFirst)
		slices.SortFunc(y.rib.obsolete, compareLeastUrgentFirst)
	}
	same("obsolete", entries(x, x.rib.obsolete), entries(y, y.rib.obsolete))
	same("table", table(x), table(y))
	outdated := func(n *peerWorker) []string {
		live := slices.DeleteFunc(slices.Clone(n.rib.outdated), func(e *ribEntry) bool { return n.rib.table[e.checked.Route.Key] != e })
		return slices.Sorted(slices.Values(entries(n, live)))
	}
	same("outdated", outdated(x), outdated(y))
	x.rib.pendingDsts.buildIndex()
	y.rib.pendingDsts.buildIndex()
	for i := range 64 {
		for _, p := range []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}), 32), ipv6Host(i)} {
			by, _ := x.rib.pendingDsts.table.Get(p)
			if want, _ := y.rib.pendingDsts.table.Get(p); by != want {
				t.Errorf("pendingDsts count of %s = %d after incremental updates, want %d", p, by, want)
			}
		}
	}
}

func describeEntry(n *peerWorker, e *ribEntry) string {
	s := describeRoute(e.checked) + " " + n.rib.withdrawDeadlines[e].String()
	if e.withdrawNow && n.peer.established {
		s += " hurry"
	}
	if e.inPendingDsts {
		s += " covers"
	}
	return s
}
