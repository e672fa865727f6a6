package collectorhealth

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/detect/shard"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxCustomersInAlert is the number of customers that an alert lists by name. The status lists all
// of them.
const maxCustomersInAlert = 10

// ShardOf returns the shard of c, which determines the customers that the collector watches.
func ShardOf(c *pb.Collector) shard.Shard {
	return shard.Shard{Index: c.GetShard(), Count: c.GetShards()}
}

// ShardText formats the shard of c for a table. It returns "all" for an unsharded collector.
func ShardText(c *pb.Collector) string {
	if ShardOf(c).HasAllCustomers() {
		return "all"
	}
	return ShardOf(c).String()
}

// watchesAllOf reports whether the shard of c includes all customers in the shard of the given
// collector.
func (c *evaluatedCollector) watchesAllOf(other *evaluatedCollector) bool {
	own := ShardOf(c.Collector)
	return own.HasAllCustomers() || own == ShardOf(other.Collector)
}

// newestShardedCollector returns the most recently started sharded collector, whose shard count is
// assumed to be the intended one. It returns nil if no collector is sharded, or if all sharded
// collectors have just started.
func (j *evaluation) newestShardedCollector() *evaluatedCollector {
	var newest *evaluatedCollector
	settled := false
	for _, c := range j.collectors {
		if ShardOf(c.Collector).HasAllCustomers() {
			continue
		}
		settled = settled || j.now.Sub(c.GetStarted().AsTime()) >= downAfter
		if newest == nil || c.GetStarted().AsTime().After(newest.GetStarted().AsTime()) {
			newest = c
		}
	}
	if !settled {
		return nil
	}
	return newest
}

// checkShards records a problem if a shard has no collector, including a shard whose collector has
// never reported.
func (j *evaluation) checkShards() {
	newest := j.newestShardedCollector()
	if newest == nil {
		return
	}
	var served []shard.Shard
	for _, c := range j.collectors {
		alive := c.GetState() == working || c.GetState() == Unknown
		acts := !alwaysObserves(c.Collector) || alwaysObserves(newest.Collector)
		if alive && acts {
			served = append(served, ShardOf(c.Collector))
		}
	}
	if slices.ContainsFunc(served, shard.Shard.HasAllCustomers) {
		return
	}
	var missing []string
	for index := range newest.GetShards() {
		if s := (shard.Shard{Index: index + 1, Count: newest.GetShards()}); !slices.Contains(served, s) {
			missing = append(missing, s.String())
		}
	}
	if len(missing) == 0 {
		return
	}
	text := "no collector serves shard " + strings.Join(missing, ", ")
	customers := j.unservedCustomers(served)
	if len(customers) > 0 {
		named := customers[:min(len(customers), maxCustomersInAlert)]
		text += fmt.Sprintf(", with %s: %s", format.Plural(len(customers), "customer"), strings.Join(named, ", "))
	}
	if more := len(customers) - maxCustomersInAlert; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	harmless := j.state != nil && len(customers) == 0 && slices.ContainsFunc(served, shard.Shard.HasInfrastructure)
	j.addProblem(ShardUnserved, harmless, &evaluatedCollector{}, nil, text,
		"Start a collector with --shard "+missing[0]+". tidegate detector status lists its customers as unseen.")
}

// unservedCustomers returns the sorted IDs of the customers that are in none of the served shards.
func (j *evaluation) unservedCustomers(served []shard.Shard) []string {
	if j.state == nil {
		return nil
	}
	var out []string
	for c := range j.state.Customers() {
		own := map[uint32]shard.Shard{} // This caches the customer's shard for each shard count.
		has := func(s shard.Shard) bool {
			if _, known := own[s.Count]; !known {
				own[s.Count] = shard.Of(string(c.ID), c.Circuit.Name, s.Count)
			}
			return own[s.Count] == s
		}
		if !slices.ContainsFunc(served, has) {
			out = append(out, string(c.ID))
		}
	}
	slices.Sort(out)
	return out
}

// hasCustomers reports whether the inventory has at least one customer in shard s.
func (j *evaluation) hasCustomers(s shard.Shard) bool {
	for c := range j.state.Customers() {
		if s.Has(string(c.ID), c.Circuit.Name) {
			return true
		}
	}
	return false
}
