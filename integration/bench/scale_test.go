package bench_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const largestChapter = "Ten times the size, one node"

// cost is the cost of one operation at one inventory size.
type cost struct {
	name  string
	unit  string
	flat  bool // whether the cost must be independent of the size
	value float64
}

// startOfAll names the cost of starting one mitigation for each customer.
const startOfAll = "start of all mitigations"

// maxStartGrowth is the budget for the growth of startOfAll, divided by the growth of the size. It
// is wider than that of the other costs, because each mitigation takes up to a third longer at the
// largest size. A quadratic cost would give a ratio of 10.
const maxStartGrowth = 2

// measureScale measures each cost at 0.1, 1, 3 and 10 times the national inventory. Between any two
// sizes, a cost that depends on the size may grow in proportion to it, and the other costs must not
// grow.
func measureScale(b *testing.B, s *suite) {
	sizes := []float64{0.1, 1, 3, 10}
	nodes := newNodesWithMedianCosts(b, s, sizes)
	measureQueries(nodes)
	measurePlans(b, nodes)
	var all [][]cost
	for _, n := range nodes {
		n.measureHeavyOperations()
		all = append(all, n.costs)
	}
	chapter := fmt.Sprintf("Scale: %d customers, %d links and %d mitigations are size 1", customers, links, customers)
	for i, c := range all[1] {
		f := figure{Chapter: chapter, Name: c.name + ": growth by that of the size", Unit: "x", AtMost: 1.3}
		if c.flat {
			f.Name, f.AtMost = c.name+": growth", 2
		}
		if c.name == startOfAll {
			f.AtMost = maxStartGrowth
		}
		var each []string
		for j, size := range sizes {
			each = append(each, fmt.Sprintf("%.3g %s at size %g", all[j][i].value, c.unit, size))
			for k, smaller := range sizes[:j] {
				if c.name == startOfAll && smaller < 1 {
					// This takes only 30 ms, too short for the node's background work to count, which
					// doubles the cost of each mitigation at the larger sizes.
					continue
				}
				grown := all[j][i].value / all[k][i].value
				if !c.flat {
					grown /= size / smaller
				}
				f.Value = max(f.Value, grown)
			}
		}
		f.Definition = strings.Join(each, ", ")
		s.report.add(f)
	}
}

// freshNodes is the number of new nodes that are measured at each size, because a node can load its
// inventory and start its mitigations only once. At the smallest size that start takes 30 ms, and
// varies by a fifth.
const freshNodes = 5

// newNodesWithMedianCosts returns one node of each size, with all its mitigations started. The
// costs recorded for each node so far are the medians over freshNodes nodes of that size.
func newNodesWithMedianCosts(b *testing.B, s *suite, sizes []float64) []*sizedNode {
	b.Helper()
	var nodes []*sizedNode
	taken := make([][][]cost, len(sizes)) // indexed by size, then by node
	for range freshNodes {
		for _, z := range nodes {
			z.l.stop()
		}
		nodes = nil
		for _, size := range sizes {
			nodes = append(nodes, newSizedNode(b, s, size))
		}
		measureInTurns(nodes, cost{name: "apply of one customer", flat: true}, 11, (*sizedNode).renameOne)
		for k, z := range nodes {
			waitIdle(nodes)
			z.startMitigations()
			taken[k] = append(taken[k], z.costs)
		}
	}
	for k, z := range nodes {
		for i := range z.costs {
			var values []float64
			for _, costs := range taken[k] {
				values = append(values, costs[i].value)
			}
			slices.Sort(values)
			z.costs[i].value = values[len(values)/2]
		}
	}
	return nodes
}

// waitIdle waits until the nodes together use less than a fifth of a processor. Otherwise the
// snapshot that one node takes after its turn would count toward the next node's cost.
func waitIdle(nodes []*sizedNode) {
	const window = 600 * time.Millisecond
	used := func() (seconds float64) {
		for _, z := range nodes {
			m, err := z.node.metrics()
			if err != nil {
				z.b.Fatal(err)
			}
			seconds += m["process_cpu_seconds_total"]
		}
		return seconds
	}
	nodes[0].l.until("the nodes are idle", func() bool {
		before := used()
		// This is the sampling interval. A node checks every 500 ms whether a snapshot is due.
		time.Sleep(window)
		return used()-before < window.Seconds()/5
	})
}

// sizedNode is a node with an inventory of a given size, and later with one mitigation for each
// customer.
type sizedNode struct {
	b      *testing.B
	s      *suite
	size   float64
	n      int // the number of customers
	l      *lab
	node   *node
	router *router
	admin  *client.Client
	stream *stream
	text   string // the inventory as YAML
	docs   []*pb.Document
	last   string // the last customer as YAML
	costs  []cost
}

func (z *sizedNode) add(name, unit string, flat bool, value float64) {
	z.costs = append(z.costs, cost{name, unit, flat, value})
}

func newSizedNode(b *testing.B, s *suite, size float64) *sizedNode {
	b.Helper()
	z := &sizedNode{b: b, s: s, size: size, n: int(customers * size), l: newLab(b, s, 1), router: newRouter(b, 4096)}
	docs := makeInventory(z.n, int(links*size), max(1, int(blocks*size)))
	z.l.start()
	z.node = z.l.nodes[0]
	z.admin = z.l.client(auth.Admin, "root", z.node)
	z.text, z.last = yamlOf(docs)+unusedDocuments(size)+"---\n"+routerYAML(z.router.Addr()), yamlOf(docs[len(docs)-1:])
	z.add("apply of the inventory", "s", false, z.l.apply(z.node, z.text).Seconds())
	return z
}

// measureInTurns measures a repeatable operation on each node, and adds the median to the node's
// costs.
func measureInTurns(nodes []*sizedNode, what cost, times int, do func(z *sizedNode, i int)) {
	for k, took := range timeInTurns(nodes, times, do) {
		nodes[k].add(what.name, "ms", what.flat, milli(quantile(took, 0.5)))
	}
}

// measurePlans adds the mean time of a plan to each node's costs. The median would not be
// comparable between sizes, because a garbage collection slows only some of the small plans, but
// most of the large ones.
func measurePlans(b *testing.B, nodes []*sizedNode) {
	b.Helper()
	const plans = 20 // enough for several garbage collections at each size
	for _, z := range nodes {
		z.docs = inventoryOf(b, z.text)
	}
	for k, took := range timeInTurns(nodes, plans, (*sizedNode).plan) {
		var total time.Duration
		for _, d := range took {
			total += d
		}
		nodes[k].add("plan of the inventory", "ms", false, milli(total/plans))
	}
}

// timeInTurns returns the duration of each repetition on each node. The nodes take turns, so that
// other load on the machine affects all of them equally.
func timeInTurns(nodes []*sizedNode, times int, do func(z *sizedNode, i int)) [][]time.Duration {
	took := make([][]time.Duration, len(nodes))
	for i := range times {
		for k, z := range nodes {
			began := time.Now()
			do(z, i)
			took[k] = append(took[k], time.Since(began))
		}
	}
	return took
}

func (z *sizedNode) renameOne(i int) {
	z.l.apply(z.node, strings.Replace(z.last, "name: Customer", fmt.Sprint("name: Renamed ", i), 1))
}

func (z *sizedNode) plan(int) {
	if _, err := z.admin.Inventory.Plan(z.s.ctx, &pb.PlanRequest{Documents: z.docs, Prune: true}); err != nil {
		z.b.Fatal(err)
	}
}

// startMitigations starts one mitigation for each customer. It measures how long that takes, and
// the latency of further signals.
func (z *sizedNode) startMitigations() {
	b, s, r := z.b, z.s, z.router
	st, err := openStream(s.ctx, z.l.client(auth.Detector, "flowmon", z.node))
	if err != nil {
		b.Fatal(err)
	}
	z.stream = st
	began := time.Now()
	startAll(b, st, z.n)
	z.add(startOfAll, "s", false, time.Since(began).Seconds())
	r.waitForRules(s.ctx, b, z.n, 1)
	r.dropArrivals()

	var took []time.Duration
	for i := range 50 {
		t0 := time.Now()
		st.mustReport(b, pb.VerdictKind_VERDICT_KIND_MITIGATED, floodSignal(fmt.Sprint("sample-", i), 1, pb.SignalKind_SIGNAL_KIND_START, target(i, 1)))
		at, err := r.await(s.ctx, floodRule(b, target(i, 1)).Match.Key(), false)
		if err != nil {
			b.Fatal(err)
		}
		took = append(took, at.Sub(t0))
	}
	z.add("signal to the router, p50", "ms", false, milli(quantile(took, 0.5)))
}

// measureHeavyOperations measures the node's memory and its slow operations, and then stops it.
func (z *sizedNode) measureHeavyOperations() {
	b, s, l, node, admin, text := z.b, z.s, z.l, z.node, z.admin, z.text
	defer l.stop()
	z.add("memory of the node and its speaker", "MiB", false, node.memory(b).resident)

	waited := longestVerdictDuring(b, z.stream, z.n, func() { l.apply(node, strings.ReplaceAll(text, "name: Customer", "name: Anew")) })
	if z.size == 10 {
		grown := memoryGrowthUnderQueries(s.ctx, b, node, admin, z.docs)
		s.report.add(figure{
			Chapter: largestChapter, Name: "a signal while all customers are applied anew, longest", Value: waited.Seconds(), Unit: "s", AtMost: 1,
			Definition: "from the detector's Send until its verdict; one signal after the other",
		})
		s.report.add(figure{
			Chapter: largestChapter, Name: "memory of the node while one client asks for everything", Value: grown, Unit: "x", AtMost: 3,
			Definition: "greatest resident memory during 40 lists and plans at once, by that before",
		})
		s.report.add(figure{
			Chapter: largestChapter, Name: "refusal of an apply past the limit", Value: z.timeOversizedApply().Seconds(), Unit: "s",
			Definition: "the whole command, for six times the customers with random names: over 8 MiB compressed",
		})
	}

	node.kill()
	began := time.Now()
	l.start()
	z.add("start after a kill until ready", "s", false, time.Since(began).Seconds())
	if _, err := z.router.WaitSession(s.ctx, node.address); err != nil {
		b.Fatal(err)
	}
}

// timeOversizedApply returns how long the command takes to reject an inventory that is too large
// even when compressed.
func (z *sizedNode) timeOversizedApply() time.Duration {
	docs := makeInventory(6*z.n, z.n, blocks)
	for _, d := range docs {
		if c, ok := d.(*inventory.Customer); ok {
			c.Name = rand.Text() + rand.Text() + rand.Text() + rand.Text()
		}
	}
	out, took, err := z.l.tryApply(z.node, yamlOf(docs))
	if err == nil || !strings.Contains(out, "8 MiB compressed") {
		z.b.Fatalf("oversized apply: error %v, want a failure with \"8 MiB compressed\"\n%.1000s", err, out)
	}
	return took
}

// longestVerdictDuring sends signals while f runs, and returns the longest wait for a verdict.
func longestVerdictDuring(b *testing.B, st *stream, n int, f func()) time.Duration {
	b.Helper()
	stop, longest := make(chan struct{}), make(chan time.Duration, 1)
	go func() {
		most := time.Duration(0)
		for i := 0; ; i++ {
			t0 := time.Now()
			v, err := st.report(floodSignal(fmt.Sprint("beside-", i), 1, pb.SignalKind_SIGNAL_KIND_START, target(i%n, 2+i/n)))
			if most = max(most, time.Since(t0)); err != nil || v[0].GetKind() != pb.VerdictKind_VERDICT_KIND_MITIGATED {
				b.Errorf("signal during an apply: got %v, %v; want MITIGATED", v, err)
				longest <- most
				return
			}
			select {
			case <-stop:
				longest <- most
				return
			case <-time.After(20 * time.Millisecond):
			}
		}
	}()
	f()
	close(stop)
	return <-longest
}

// memoryGrowthUnderQueries returns the factor by which the node's resident memory grows at its peak
// while one client sends many large list and plan requests at once.
func memoryGrowthUnderQueries(ctx context.Context, b *testing.B, n *node, c *client.Client, docs []*pb.Document) float64 {
	b.Helper()
	before := n.memory(b).resident
	most := before
	var all sync.WaitGroup
	var answered atomic.Int64
	count := func(_ proto.Message, err error) {
		switch status.Code(err) {
		case codes.OK:
			answered.Add(1)
		case codes.ResourceExhausted: // This is an acceptable response too.
		default:
			b.Errorf("concurrent request: error %v, want none or ResourceExhausted", err)
		}
	}
	for range 10 {
		all.Go(func() { count(c.Mitigations.List(ctx, &pb.ListRequest{Limit: 10_000})) })
		all.Go(func() { count(c.Rules.ListRules(ctx, &pb.ListRulesRequest{PageSize: 10_000})) })
		all.Go(func() { count(c.Inventory.ListDocuments(ctx, &pb.ListDocumentsRequest{})) })
		all.Go(func() { count(c.Inventory.Plan(ctx, &pb.PlanRequest{Documents: docs})) })
	}
	done := make(chan struct{})
	go func() { all.Wait(); close(done) }()
	look := time.NewTicker(20 * time.Millisecond)
	defer look.Stop()
	for {
		select {
		case <-look.C:
			most = max(most, n.memory(b).resident)
		case <-done:
			if answered.Load() == 0 {
				b.Error("all concurrent requests were rejected, want at least one to succeed")
			}
			return max(most, n.memory(b).resident) / before
		}
	}
}

// startAll starts a mitigation for each of the first n customers.
func startAll(b *testing.B, st *stream, n int) {
	b.Helper()
	for from := 0; from < n; from += batchSignals {
		var batch []*pb.Signal
		for i := from; i < min(n, from+batchSignals); i++ {
			batch = append(batch, floodSignal(fmt.Sprint("base-", i), 1, pb.SignalKind_SIGNAL_KIND_START, target(i, 0)))
		}
		verdicts, err := st.report(batch...)
		if err != nil {
			b.Fatal(err)
		}
		for _, v := range verdicts {
			if v.GetKind() != pb.VerdictKind_VERDICT_KIND_MITIGATED {
				b.Fatalf("got verdict %s, want MITIGATED: %s", v.GetKind(), v.GetText())
			}
		}
	}
}

// inventoryOf parses YAML documents.
func inventoryOf(b *testing.B, text string) []*pb.Document {
	b.Helper()
	docs, err := manifest.Parse("nation.yaml", []byte(text))
	if err != nil {
		b.Fatal(err)
	}
	return manifest.Protos(docs)
}

// measureQueries measures the latency of the most common queries.
func measureQueries(nodes []*sizedNode) {
	ctx := nodes[0].s.ctx
	for _, ask := range []struct {
		name string
		call func(c *client.Client) (proto.Message, error)
	}{
		{"status", func(c *client.Client) (proto.Message, error) { return c.Cluster.Status(ctx, &pb.StatusRequest{}) }},
		{"first page of mitigations", func(c *client.Client) (proto.Message, error) {
			return c.Mitigations.List(ctx, &pb.ListRequest{Limit: 100})
		}},
		{"first page of rules", func(c *client.Client) (proto.Message, error) {
			return c.Rules.ListRules(ctx, &pb.ListRulesRequest{PageSize: 50})
		}},
		{"peers", func(c *client.Client) (proto.Message, error) { return c.Rules.ListPeers(ctx, &pb.ListPeersRequest{}) }},
	} {
		measureInTurns(nodes, cost{name: ask.name, flat: true}, 101, func(z *sizedNode, _ int) {
			if _, err := ask.call(z.admin); err != nil {
				z.b.Fatalf("%s: %v", ask.name, err)
			}
		})
	}
}
