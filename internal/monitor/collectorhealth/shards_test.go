package collectorhealth

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/internal/detect/shard"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// shardCollector returns a healthy collector that serves one of two shards.
func shardCollector(name string, index uint32) *pb.Collector {
	c := healthyCollector(name)
	c.Shard = index
	c.Shards = 2
	return c
}

// TestShardsDoNotSubstituteForEachOther checks that detection counts as lost while one of two
// shards has no working collector. Neither the other shard's collector nor one in observe mode
// makes up for it, but a spare for the same shard does.
func TestShardsDoNotSubstituteForEachOther(t *testing.T) {
	clock := newClock()
	r := New(clock.now)
	// A collector that has only just started does not yet show that shard 2 is unserved.
	starting := shardCollector("one", 1)
	starting.Started = ago(5)
	mustReport(t, r, starting)
	wantSummary(t, r, OK)
	mustReport(t, r, shardCollector("one", 1))
	wantSummary(t, r, Lost, "shard_unserved page")
	mustReport(t, r, shardCollector("two", 2))
	wantSummary(t, r, OK)

	// The collector of shard 2 stops reporting, and is down after 30 seconds.
	clock.advance(31)
	mustReport(t, r, shardCollector("one", 1))
	wantSummary(t, r, Lost, "collector_down page", "shard_unserved page")
	observer := healthyCollector("observer")
	observer.Observe, observer.LocalMode = true, AlwaysObserves
	mustReport(t, r, observer)
	wantSummary(t, r, Lost, "collector_down page", "shard_unserved page")
	mustReport(t, r, shardCollector("spare", 2))
	wantSummary(t, r, Degraded, "collector_down warning")
}

// TestAlertForShardWithoutCollectorNamesItsCustomers checks that the problem about a shard without
// a collector has the severity Page and names exactly the customers of that shard.
func TestAlertForShardWithoutCollectorNamesItsCustomers(t *testing.T) {
	clock := newClock()
	var ids []string
	var changes []policy.Change
	for i := range 8 {
		ids = append(ids, fmt.Sprint("school-", i))
		own := netip.PrefixFrom(netip.AddrFrom4([4]byte{20, 0, byte(i)}), 24)
		customer := &inventory.Customer{ID: inventory.CustomerID(ids[i]), Official: []netip.Prefix{own}}
		changes = append(changes, &policy.PutDocument{Document: customer})
	}
	s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: clock.at}, changes)
	if err != nil {
		t.Fatal(err)
	}
	r := New(clock.now)
	mustReport(t, r, shardCollector("one", 1))
	problems := r.Summary(s).GetProblems()
	if len(problems) != 1 || problems[0].GetSeverity() != Page {
		t.Fatalf("problems = %v, want one page", problems)
	}
	for _, id := range ids {
		own := shard.Of(id, "", 2)
		if named := strings.Contains(problems[0].GetText(), id); named != (own.Index == 2) {
			t.Errorf("%s is in shard %s, and the problem text is %q; want it to name exactly the customers of shard 2", id, own, problems[0].GetText())
		}
	}
}

// TestKafkaFaultPagesOnce checks that a collector's Kafka problem is reported as one problem,
// without a second one for the exporter that it silences. A second, healthy collector reduces it to
// a warning.
func TestKafkaFaultPagesOnce(t *testing.T) {
	r := New(newClock().now)
	c := healthyCollector("one")
	c.KafkaProblem = "the topic does not exist"
	c.Exporters[0].LastDatagram = ago(70)
	mustReport(t, r, c)
	wantSummary(t, r, Lost, "kafka page")
	mustReport(t, r, healthyCollector("two"))
	wantSummary(t, r, Degraded, "kafka warning")
}

// TestNewShardDefersToFormerShard checks that a customer that has moved between shards is reported
// to the new collector as defended elsewhere. This applies only while the former collector is
// healthy, mitigates, sees all of the traffic and has watched the customer for clearly longer.
func TestNewShardDefersToFormerShard(t *testing.T) {
	clock := newClock()
	var changes []policy.Change
	for _, id := range []inventory.CustomerID{"a", "b"} {
		changes = append(changes, &policy.PutDocument{Document: &inventory.Customer{ID: id, Circuit: inventory.Circuit{Name: "ring", Capacity: 1e9}}})
	}
	s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: clock.at}, changes)
	if err != nil {
		t.Fatal(err)
	}
	// Customer a belongs to the shard index, and 3-index is the other of the two shards.
	index := shard.Of("a", "ring", 2).Index
	for name, row := range map[string]struct {
		change   func(former *pb.Collector)
		deferred int
	}{
		"the customer has moved":                  {func(*pb.Collector) {}, 1},
		"the former is a spare of the same shard": {func(c *pb.Collector) { c.Shard = index }, 0},
		"the former has barely learned longer":    {func(c *pb.Collector) { c.Customers[0].WatchedSeconds = 5 }, 0},
		"the former has half of the circuit":      {func(c *pb.Collector) { c.Customers = c.GetCustomers()[:1] }, 0},
		"the former has a stale inventory":        {func(c *pb.Collector) { c.InventoryConfirmed = ago(61) }, 0},
		"the former hangs":                        {func(c *pb.Collector) { c.LastTick = ago(31) }, 0},
		"the former only observes":                {func(c *pb.Collector) { c.Customers[0].Observe = true }, 0},
		"the former lacks an exporter":            {func(c *pb.Collector) { c.Exporters = c.GetExporters()[:1] }, 0},
	} {
		r := New(clock.now)
		former := shardCollector("former", 3-index)
		former.Customers[0].WatchedSeconds = 3600
		former.Customers = append(former.Customers, &pb.CustomerDetection{Customer: "b"})
		row.change(former)
		mustReport(t, r, former)
		mustReport(t, r, shardCollector("new", index))
		got := r.BuildResponse(s, "flows", "new").GetDefendedElsewhere()
		if len(got) != row.deferred || len(r.BuildResponse(s, "flows", "former").GetDefendedElsewhere()) > 0 {
			t.Errorf("%s: DefendedElsewhere for the new collector = %q, want %d customers, and none for the former collector", name, got, row.deferred)
		}
	}
	// Conversely, a collector of the other shard defers to one that has watched the customer for
	// longer.
	r := New(clock.now)
	heir := shardCollector("heir", index)
	heir.Customers = []*pb.CustomerDetection{{Customer: "a", WatchedSeconds: 3600}, {Customer: "b"}}
	mustReport(t, r, heir)
	mustReport(t, r, shardCollector("interim", 3-index))
	if got := r.BuildResponse(s, "flows", "interim").GetDefendedElsewhere(); len(got) != 1 {
		t.Errorf("DefendedElsewhere for the collector that had the customer only briefly = %q, want one customer", got)
	}
}

// TestRetiredShardAdvisesMergingBaselines checks that the advice for a collector that is down
// mentions --merge-baselines only if the collector that took over its customer has a shorter
// baseline.
func TestRetiredShardAdvisesMergingBaselines(t *testing.T) {
	clock := newClock()
	r := New(clock.now)
	retired := shardCollector("two", 2)
	retired.Customers[0].WatchedSeconds = 3600
	mustReport(t, r, retired)
	clock.advance(31)
	for seconds, lost := range map[uint32]bool{30: true, 3630: false} {
		heir := healthyCollector("one")
		heir.Customers[0].WatchedSeconds = seconds
		mustReport(t, r, heir)
		if p := r.Summary(nil).GetProblems()[0]; strings.Contains(p.GetAdvice(), "--merge-baselines") != lost {
			t.Errorf("with a baseline of %d s: problem = %v, want advice to use --merge-baselines: %t", seconds, p, lost)
		}
	}
}

// TestStaleInventoryWarns checks that a collector whose inventory was last confirmed more than a
// minute ago causes a warning, and that the metrics include this kind of problem.
func TestStaleInventoryWarns(t *testing.T) {
	r := New(newClock().now)
	for age, state := range map[int][]string{59: {OK}, 61: {Degraded, "stale_inventory warning"}} {
		c := healthyCollector("one")
		c.InventoryConfirmed = ago(age)
		mustReport(t, r, c)
		wantSummary(t, r, state...)
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(NewMetrics(r, policy.NewState))
	if families, err := registry.Gather(); err != nil || !strings.Contains(fmt.Sprint(families), StaleInventory) {
		t.Errorf("Gather() = %v, %v; want a metric for %q", families, err, StaleInventory)
	}
}
