package collector

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy/space"
)

// sumPastHours answers a query about whole past hours from the stored blocks. It returns an error
// if the blocks do not cover every hour sufficiently.
func sumPastHours(q *flow.SumQuery, s queryShape, prefixes []netip.Prefix, blocks []block) (*flow.SumResult, error) {
	for hour := q.From; hour.Before(q.To); hour = hour.Add(time.Hour) {
		if reason := incompleteHourReason(hour, prefixes, blocks); reason != "" {
			return nil, fmt.Errorf("%w: in the hour starting at %s, %s; the collector keeps totals for this query from now on",
				flow.ErrNoFlows, hour.UTC().Format(time.RFC3339), reason)
		}
	}
	queried, column := &bart.Lite{}, s.prefixColumn()
	for _, p := range prefixes {
		queried.Insert(p)
	}
	truncated := false
	sums := rowTotals{}
	timed := slices.Contains(q.By, flow.Time)
	for i := range blocks {
		b := &blocks[i]
		truncated = truncated || b.Cut
		samePrefixes := slices.Equal(b.Prefixes, space.Fewest(slices.Clone(prefixes)))
		if !samePrefixes && column == 0 {
			return nil, fmt.Errorf("%w: the stored totals include prefixes other than the queried ones, and cannot be split", flow.ErrNoFlows)
		}
		for _, c := range b.Rows {
			if !samePrefixes && !rowMatchesPrefixes(queried, column, &c) {
				continue
			}
			r := flow.Row(c)
			r.Packets = 0
			r.Bytes = 0
			r.Samples = 0
			r.Rate = 0
			if timed {
				r.Time = b.From.UTC().Truncate(q.Step)
			}
			sums.add(r, trafficSum{c.Packets, c.Bytes, c.Samples, c.Rate})
		}
	}
	a, err := topRows(q, sums)
	if err != nil {
		return a, err
	}
	belowLimit := q.Most == 0 || len(a.Rows) < q.Most
	if truncated && belowLimit {
		// The smallest rows were dropped. A caller that receives q.Most rows knows that there may
		// be more, but any other caller would not notice.
		return nil, fmt.Errorf("%w: an hour had more than %d rows, and the smallest were dropped", flow.ErrTooLarge, maxHourlyRows)
	}
	a.Uncounted = uncountedPrefixes(prefixes, blocks)
	return a, nil
}

// uncountedPrefixes returns the prefixes that at least one of the blocks did not count.
func uncountedPrefixes(prefixes []netip.Prefix, blocks []block) (out []netip.Prefix) {
	for _, p := range prefixes {
		if slices.ContainsFunc(blocks, func(b block) bool { _, in := space.Holding(b.Prefixes, p); return !in }) {
			out = append(out, p)
		}
	}
	return out
}

// incompleteHourReason returns the reason why the blocks do not cover an hour, or "" if they do. It
// tolerates up to a tenth of the prefixes being uncounted. Nodes query all links or customers each
// hour, so an uncounted prefix must have been added later. The node, too, counts such a prefix only
// from the time it was added.
func incompleteHourReason(hour time.Time, prefixes []netip.Prefix, blocks []block) string {
	var counted time.Duration
	receivedFlows := false
	for i := range blocks {
		b := &blocks[i]
		if b.From.Before(hour) || !b.From.Before(hour.Add(time.Hour)) {
			continue
		}
		counted += b.To.Sub(b.From)
		receivedFlows = receivedFlows || b.Heard
		if added := len(uncountedPrefixes(prefixes, blocks[i:i+1])); added > len(prefixes)/10 {
			return fmt.Sprintf("%d of %d prefixes were not counted", added, len(prefixes))
		}
	}
	switch {
	case counted == 0:
		return "nothing was counted"
	case counted < time.Hour-maxHourGap:
		return fmt.Sprintf("flows were counted for only %s", counted.Round(time.Minute))
	case !receivedFlows:
		return "no exporter sent a flow"
	default:
		return ""
	}
}

// rowMatchesPrefixes reports whether the address in the given column of a row is in one of the
// queried prefixes. A destination network matches if any of its addresses does.
func rowMatchesPrefixes(queried *bart.Lite, column flow.Column, c *counter) bool {
	switch column {
	case flow.Source:
		return queried.Lookup(c.Source)
	case flow.Destination:
		return queried.Lookup(c.Destination)
	default:
		bits := 24
		if c.Destination.Is6() {
			bits = 48
		}
		for range queried.Subnets(netip.PrefixFrom(c.Destination, bits)) {
			return true
		}
		return queried.Lookup(c.Destination)
	}
}
