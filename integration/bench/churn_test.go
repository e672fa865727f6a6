package bench_test

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	envMinutes   = "TIDEGATE_MINUTES"
	envNodes     = "TIDEGATE_NODES" // set to 1 to run one node instead of three
	churnPerSec  = 50
	churnRouters = 50 // each router has a session with each node
	// routersGC is the GOGC value of this process, in which the routers run. With the default, its
	// garbage collections would starve the nodes for seconds.
	routersGC        = 500
	maxSpeakerMiB    = 1 << 10          // MiB
	attackDuration   = 10 * time.Second // from the start of an attack to its end
	maxChangeLatency = time.Second
	maxResyncTime    = 30 * time.Second // for flapping routers to get their rules back
	maxStartTime     = 5 * time.Second
)

// minuteStats holds the measurements of one minute.
type minuteStats struct {
	// From the scheduled time of each start or end signal until the router received the change.
	took   []time.Duration
	ticks  []cpuTicks // read every second, to distinguish a slow machine from a slow node
	memory            // the maximum over all nodes
}

// BenchmarkChurn runs a full-size cluster of three nodes for an hour, or for TIDEGATE_MINUTES. It
// uses ten times the inventory of a national network, 50 routers, and 50 attacks a second that
// start and end. Memory must not grow, and no rule may arrive late.
func BenchmarkChurn(b *testing.B) {
	minutes := 60
	if text := os.Getenv(envMinutes); text != "" {
		var err error
		if minutes, err = strconv.Atoi(text); err != nil || minutes < 3 {
			b.Fatalf("%s is %q, and must be a number of at least 3", envMinutes, text)
		}
	}
	defer debug.SetGCPercent(debug.SetGCPercent(routersGC))
	s := &suite{ctx: b.Context(), binary: binary(b)}
	nodes := 3
	switch text := os.Getenv(envNodes); text {
	case "1":
		nodes = 1
	case "", "3":
	default:
		b.Fatalf("%s is %q, and must be 1 or 3", envNodes, text)
	}
	c := newChurn(b, s, nodes, 0)
	var all []minuteStats
	before := c.counts()
	for m := range minutes {
		p := c.runMinute()
		all = append(all, p)
		stolen, mostStolen := steal(p.ticks)
		fmt.Printf("minute %d: %d changes, p50 %.1f ms, p99 %.1f ms, longest %.1f ms; steal time %.0f %%, in the worst second %.0f %%; "+
			"a node with its speaker %.0f MiB, the speaker %.0f MiB, live heap of the node %.0f MiB\n", m+1, len(p.took),
			milli(quantile(p.took, 0.5)), milli(quantile(p.took, 0.99)), milli(quantile(p.took, 1)), stolen, mostStolen, p.resident, p.speaker, p.live)
		if late := quantile(p.took, 1); late > maxChangeLatency {
			b.Errorf("minute %d: the slowest change took %v, want at most %v", m+1, late, maxChangeLatency)
		}
		// No other router may lag more than a second's worth of changes behind the first router,
		// whose count is the last in the slice. Each node sends churnPerSec starts and as many ends
		// a second.
		now := c.counts()
		for i := range now {
			if lacks := int(now[len(now)-1]-before[len(now)-1]) - int(now[i]-before[i]); lacks > 2*churnPerSec*len(c.l.nodes) {
				b.Errorf("minute %d: router %d is %d changes behind the first, want at most %d", m+1, i+2, lacks, 2*churnPerSec*len(c.l.nodes))
			}
		}
	}
	for _, r := range c.others {
		if sessions := r.Sessions(); len(sessions) != nodes {
			b.Errorf("want one session with each of %d nodes for the whole run, got %+v", nodes, sessions)
		}
	}
	c.flap(maxResyncTime, c.base)
	c.endAll()
	// The peak memory in the last third of the run is compared with that in the second third.
	third := len(all) / 3
	for _, m := range []struct {
		name string
		of   func(p minuteStats) float64
		most float64 // the permitted growth factor
	}{
		{"the live heap of the node", func(p minuteStats) float64 { return p.live }, 1.1},
		{"the memory of node and speaker", func(p minuteStats) float64 { return p.resident }, 1.2},
	} {
		most := func(part []minuteStats) float64 {
			return m.of(slices.MaxFunc(part, func(x, y minuteStats) int { return cmp.Compare(m.of(x), m.of(y)) }))
		}
		second, last := most(all[third:2*third]), most(all[2*third:])
		fmt.Printf("%s: at most %.0f MiB in the second third of the time, and %.0f MiB in the last\n", m.name, second, last)
		if last > m.most*second {
			b.Errorf("%s grew from %.0f to %.0f MiB, want a factor of at most %g", m.name, second, last, m.most)
		}
	}
	if up, resets := c.sessions(); int(up) != churnRouters*len(c.l.nodes) || resets != 0 {
		b.Errorf("%.0f of %d sessions are up and %.0f were reset, want all up and none reset", up, churnRouters*len(c.l.nodes), resets)
	}
	c.checkSpeakerMemory()
	c.restart()
}

// awaitOthers waits until every router except the first has the rules of the given keys from each
// node. The argument more is the number of additional rules that a session may have.
func (c *churn) awaitOthers(ctx context.Context, keys []flowspec.Key, more int) error {
	look := time.NewTicker(100 * time.Millisecond)
	defer look.Stop()
	for i, r := range c.others {
		for !r.hasRules(len(c.l.nodes), keys, more) {
			select {
			case <-look.C:
			case <-ctx.Done():
				return fmt.Errorf("router %d: %w", i+2, ctx.Err())
			}
		}
	}
	return nil
}

// checkSpeakerMemory checks the peak resident memory of the speaker processes.
func (c *churn) checkSpeakerMemory() {
	c.b.Helper()
	most := 0
	for _, n := range c.l.nodes {
		most = max(most, int(peakMiB(c.b, n.speaker.Pid)))
	}
	fmt.Printf("a speaker took %d MiB at most\n", most)
	if most == 0 || most > maxSpeakerMiB {
		c.b.Errorf("a speaker took %d MiB, want %d at most", most, maxSpeakerMiB)
	}
}

// restart kills the node and checks how long it takes to become ready again.
func (c *churn) restart() {
	c.b.Helper()
	c.node.kill()
	began, before := time.Now(), readTicks(c.b)
	c.l.start()
	took := time.Since(began)
	stolen, _ := steal([]cpuTicks{before, readTicks(c.b)})
	fmt.Printf("ready %.1f s after it was started again; steal time %.0f %%\n", took.Seconds(), stolen)
	if took > maxStartTime {
		c.b.Errorf("the restart took %v, want at most %v\n%s", took, maxStartTime, c.l.logs())
	}
}

// counts returns the number of changes that each router has received. The first router comes last.
func (c *churn) counts() (out []uint64) {
	add := func(started, ended uint64) { out = append(out, started+ended) }
	for _, r := range c.others {
		add(r.UpdateCounts())
	}
	add(c.router.UpdateCounts())
	return out
}

// churn is a full-size cluster with its routers and a stream of attacks.
type churn struct {
	b       *testing.B
	s       *suite
	node    *node
	l       *lab
	router  *router
	others  []*bitmapRouter
	base    []flowspec.Key // the rules that stay active throughout
	started int            // the number of short attacks started so far
	starts  *stream
	ends    *stream
	// The scheduled time of each pending change. The field "at" of the map's keys is zero.
	awaited map[arrival]time.Time
	took    []time.Duration
}

// newChurn starts the cluster and its routers. The argument pace limits the rules per second that
// are sent to each router except the first; 0 means no limit.
func newChurn(b *testing.B, s *suite, nodes int, pace int) *churn {
	b.Helper()
	const size = 10
	docs := makeInventory(customers*size, links*size, blocks*size)
	for _, d := range docs {
		if p, ok := d.(*inventory.Policy); ok {
			p.Lifetime = 6 * time.Hour // The permanent attacks are never reported again.
		}
	}
	c := &churn{b: b, s: s, l: newLab(b, s, nodes), router: newRouter(b, 1<<16), awaited: make(map[arrival]time.Time)}
	c.l.start()
	c.node = c.l.leader()
	text := yamlOf(docs) + unusedDocuments(size) + "---\n" + routerYAML(c.router.Addr())
	numbers := &keyNumbers{of: make(map[flowspec.Key]int)}
	for i := range churnRouters - 1 {
		r := newBitmapRouter(b, netip.AddrFrom4([4]byte{127, 0, 1, byte(i + 1)}), numbers)
		c.others = append(c.others, r)
		text += "---\n" + strings.Replace(routerYAML(r.Addr()), "name: edge1\n", fmt.Sprintf("name: edge%d\nrules_per_second: %d\n", i+2, pace), 1)
	}
	// The routers share the machine with the node, and must not end sessions when it is busy.
	c.l.apply(c.node, strings.ReplaceAll(text, "kind: Router\n", "kind: Router\nhold_time: 90s\n"))
	detector := c.l.client(auth.Detector, "flowmon", c.node)
	for _, st := range []**stream{&c.starts, &c.ends} {
		var err error
		if *st, err = openStream(s.ctx, detector); err != nil {
			b.Fatal(err)
		}
	}
	for i := range customers * size {
		c.base = append(c.base, floodRule(b, target(i, 0)).Match.Key())
	}
	startAll(b, c.starts, customers*size)
	c.waitForPermanentRules()
	c.router.dropArrivals()
	go c.checkVerdicts(c.starts, pb.VerdictKind_VERDICT_KIND_MITIGATED)
	go c.checkVerdicts(c.ends, pb.VerdictKind_VERDICT_KIND_ENDED)
	runtime.GC()
	return c
}

// sessions returns how many sessions are up, and how many were reset so far.
func (c *churn) sessions() (up, resets float64) {
	for _, n := range c.l.nodes {
		m, err := n.metrics()
		if err != nil {
			c.b.Fatal(err)
		}
		for name, v := range m {
			switch {
			case strings.HasPrefix(name, "tidegate_bgp_session_established"):
				up += v
			case strings.HasPrefix(name, "tidegate_bgp_session_resets_total"):
				resets += v
			}
		}
	}
	return up, resets
}

// runMinute starts an attack every 20 ms for one minute, and ends each after attackDuration. It
// does not wait for verdicts, so that a slow node cannot slow down the attacks.
func (c *churn) runMinute() minuteStats {
	c.b.Helper()
	const each = 60 * churnPerSec
	const lasts = int(attackDuration/time.Second) * churnPerSec
	began := time.Now()
	var p minuteStats
	for i := range each {
		due := began.Add(time.Duration(i) * time.Second / churnPerSec)
		c.collectArrivals(due)
		c.report(c.starts, c.started, due)
		if old := c.started - lasts; old >= 0 {
			c.report(c.ends, old, due)
		}
		c.started++
		if i%churnPerSec == 0 {
			p.ticks = append(p.ticks, readTicks(c.b))
		}
	}
	c.collectArrivals(began.Add(time.Minute))
	p.took, p.ticks = c.took, append(p.ticks, readTicks(c.b))
	for _, since := range c.awaited {
		p.took = append(p.took, time.Since(since)) // A pending change counts with its delay so far.
	}
	c.took = nil
	for _, n := range c.l.nodes {
		of := n.memory(c.b)
		p.memory = memory{resident: max(p.resident, of.resident), live: max(p.live, of.live), speaker: max(p.speaker, of.speaker)}
	}
	return p
}

// churnTarget returns the target of attack number i.
func churnTarget(i int) netip.Prefix { return target(i%(customers*10), 1+i/(customers*10)) }

// report sends the start or the end of attack number i, depending on the stream, and records the
// time due for which the signal was scheduled.
func (c *churn) report(on *stream, i int, due time.Time) {
	c.b.Helper()
	kind, seq := pb.SignalKind_SIGNAL_KIND_START, uint64(1)
	if on == c.ends {
		kind, seq = pb.SignalKind_SIGNAL_KIND_END, 2
	}
	to := churnTarget(i)
	c.awaited[arrival{key: floodRule(c.b, to).Match.Key(), gone: on == c.ends}] = due
	c.signal(on, floodSignal(fmt.Sprint("churn-", i), seq, kind, to))
}

// signal sends s without waiting for its verdict.
func (c *churn) signal(on *stream, s *pb.Signal) {
	c.b.Helper()
	on.batch++
	if err := on.Send(&pb.StreamSignalsRequest{BatchId: on.batch, Signals: []*pb.Signal{s}}); err != nil {
		c.b.Fatalf("cannot send a signal: %v\n%s", err, c.l.logs())
	}
}

// collectArrivals records the latency of the changes that the first router receives until the given
// time.
func (c *churn) collectArrivals(until time.Time) {
	c.b.Helper()
	t := time.NewTimer(time.Until(until))
	defer t.Stop()
	for {
		select {
		case a := <-c.router.arrivals:
			what := arrival{key: a.key, gone: a.gone}
			if since, ok := c.awaited[what]; ok {
				delete(c.awaited, what)
				c.took = append(c.took, a.at.Sub(since))
			}
		case <-t.C:
			return
		case <-c.s.ctx.Done():
			c.b.Fatal(c.s.ctx.Err())
		}
	}
}

// endAll waits until all routers have the rules of the running attacks, and then ends these
// attacks.
func (c *churn) endAll() {
	c.b.Helper()
	first, keys := c.started-int(attackDuration/time.Second)*churnPerSec, slices.Clone(c.base)
	for i := first; i < c.started; i++ {
		keys = append(keys, floodRule(c.b, churnTarget(i)).Match.Key())
	}
	ctx, cancel := context.WithTimeout(c.s.ctx, attackDuration)
	defer cancel()
	if err := c.awaitOthers(ctx, keys, 0); err != nil {
		c.b.Errorf("the routers do not have the rules of the last attacks: %v", err)
	}
	for i := first; i < c.started; i++ {
		c.report(c.ends, i, time.Now())
	}
	c.waitForPermanentRules()
}

// waitForPermanentRules waits until each router has exactly the rules that stay active throughout
// the benchmark.
func (c *churn) waitForPermanentRules() {
	c.b.Helper()
	// At the start, the routers get three million rules in total.
	ctx, cancel := context.WithTimeout(c.s.ctx, 5*time.Minute)
	defer cancel()
	err := c.router.WaitRoutes(ctx, func(t receiver.Table) bool { return t.Len() == len(c.base) })
	if err = cmp.Or(err, c.awaitOthers(ctx, c.base, 0)); err != nil {
		c.b.Fatalf("waiting until the routers have only the base rules: %v\n%s", err, c.l.logs())
	}
}

// checkVerdicts reads the verdicts of a stream until it ends, and checks that each is of the wanted
// kind.
func (c *churn) checkVerdicts(on *stream, want pb.VerdictKind) {
	for {
		r, err := on.Recv()
		if err != nil {
			return // The node has exited.
		}
		for _, v := range r.GetVerdicts() {
			if v.GetKind() != want {
				c.b.Errorf("got verdict %s, want %s: %s", v.GetKind(), want, v.GetText())
			}
		}
	}
}
