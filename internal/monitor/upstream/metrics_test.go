package upstream_test

import (
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/tidegate/tidegate/internal/monitor/upstream"
	"github.com/tidegate/tidegate/policy/record"
)

// TestUpstreamMetricsOmitUnknownValues checks that an upstream without a stated capacity has no
// capacity metric, so that no alert treats its links as full, and that only the leader exports
// loads.
func TestUpstreamMetricsOmitUnknownValues(t *testing.T) {
	t.Parallel()
	now := time.Now()
	unstated := transit("transit-b", "")
	unstated.Capacity = 0
	c := newCluster(t, now, transit("transit-a", ""), unstated)
	if err := c.Put(upstreamMitigation(1, "203.0.113.9/32", now.Add(time.Hour), "transit-a")); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"transit-a", "transit-b"} {
		c.Node("n1").ReportLoad(record.LinkLoad{Upstream: name, Rate: 40e9 / 8, At: now, Source: "detector/flowmon"})
	}
	const capacity = `
# HELP tidegate_upstream_capacity_bits_per_second Total capacity of the transit circuits to an upstream; absent if not configured.
# TYPE tidegate_upstream_capacity_bits_per_second gauge
tidegate_upstream_capacity_bits_per_second{upstream="transit-a"} 1e+11
`
	const load = `# HELP tidegate_upstream_load_bits_per_second Inbound rate on all transit circuits from an upstream; from the leader only, and only while it is measured.
# TYPE tidegate_upstream_load_bits_per_second gauge
tidegate_upstream_load_bits_per_second{upstream="transit-a"} 4e+10
tidegate_upstream_load_bits_per_second{upstream="transit-b"} 4e+10
`
	const routes = `# HELP tidegate_upstream_routes Addresses whose traffic an upstream is asked to discard, or prefixes that it is asked to scrub.
# TYPE tidegate_upstream_routes gauge
tidegate_upstream_routes{upstream="transit-a"} 1
tidegate_upstream_routes{upstream="transit-b"} 0
`
	for _, row := range []struct{ node, want string }{{"n1", capacity + load + routes}, {"n2", capacity + routes}} {
		// n1 is the leader.
		t.Run(row.node, func(t *testing.T) {
			t.Parallel()
			if err := testutil.CollectAndCompare(upstream.NewCollector(c.Node(row.node)), strings.NewReader(row.want)); err != nil {
				t.Error(err)
			}
		})
	}
}
