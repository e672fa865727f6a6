package collectorhealth

import (
	"slices"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// handoverMarginSeconds helps to detect that a customer has moved between shards. A collector
// counts as the customer's former one if it has watched the customer for more than this many
// seconds longer than another collector. The margin exceeds the report interval, so that two
// collectors never wait for each other.
const handoverMarginSeconds = 15

// customersDefendedElsewhere returns those customers of the given collector (the argument own) that
// a collector of another shard still defends and has watched for longer.
func (r *Registry) customersDefendedElsewhere(state *policy.State, own *pb.Collector, all []*pb.Collector) (customers []string) {
	former := slices.DeleteFunc(slices.Clone(all), func(other *pb.Collector) bool {
		otherShard := other.GetDetector() == own.GetDetector() && ShardText(other) != ShardText(own)
		stale := conditionHasLasted(other, other.GetInventoryConfirmed(), staleAfter)
		if !otherShard || stale {
			return true
		}
		return r.collectorState(other, r.now()) != working || len(exportersMissingAt(other, own)) > 0
	})
	if len(former) == 0 || state == nil {
		return nil
	}
	ownSeconds := map[string]uint32{}
	for _, c := range own.GetCustomers() {
		ownSeconds[c.GetCustomer()] = c.GetWatchedSeconds()
	}
	for _, other := range former {
		partial := partlyWatchedCircuits(state, other)
		restarting := ageAtLastReport(other, nil) < startGrace
		for _, c := range other.GetCustomers() {
			defends := !c.GetObserve() && (c.GetState() != unseen || restarting)
			// A collector's report also lists the customers that are moving away from it to another
			// shard.
			seconds, listed := ownSeconds[c.GetCustomer()]
			longer := c.GetWatchedSeconds() > seconds+handoverMarginSeconds
			document, exists := state.Customer(inventory.CustomerID(c.GetCustomer()))
			defendedLonger := defends && longer
			if !defendedLonger || !exists || partial[document.Circuit.Name] {
				continue
			}
			if listed || ShardOf(own).Has(c.GetCustomer(), document.Circuit.Name) {
				customers = append(customers, c.GetCustomer())
			}
		}
	}
	slices.Sort(customers)
	return slices.Compact(customers)
}

// partlyWatchedCircuits returns the shared circuits with at least one customer that the collector c
// does not watch. The collector would miss an overload of these circuits.
func partlyWatchedCircuits(state *policy.State, c *pb.Collector) map[string]bool {
	watched := map[string]bool{}
	for _, one := range c.GetCustomers() {
		watched[one.GetCustomer()] = true
	}
	partial := map[string]bool{}
	for customer := range state.Customers() {
		if customer.Circuit.Name != "" && !watched[string(customer.ID)] {
			partial[customer.Circuit.Name] = true
		}
	}
	return partial
}

// countLostBaselines returns the number of customers that have moved from a stopped collector to
// other shards, where their baselines cover a shorter time.
func (j *evaluation) countLostBaselines(stopped *evaluatedCollector) (n int) {
	longest := map[string]uint32{}
	moved := map[string]bool{}
	for _, other := range j.collectors {
		if other.GetState() != working || other.GetDetector() != stopped.GetDetector() {
			continue
		}
		otherShard := ShardText(other.Collector) != ShardText(stopped.Collector)
		for _, c := range other.customers {
			id := c.GetCustomer()
			if c.GetState() != learning {
				// A collector that is still learning does not count, because it learns nothing
				// during an attack.
				longest[id] = max(longest[id], c.GetWatchedSeconds())
			}
			moved[id] = moved[id] || otherShard
		}
	}
	for _, c := range stopped.customers {
		longer := c.GetWatchedSeconds() > longest[c.GetCustomer()]+handoverMarginSeconds
		if moved[c.GetCustomer()] && c.GetState() == watched && longer {
			n++
		}
	}
	return n
}
