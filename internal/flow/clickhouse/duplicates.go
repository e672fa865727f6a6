package clickhouse

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/flow"
)

// Columns that older or trimmed schemas lack.
const direction, boundary = "FlowDirection", "InIfBoundary"

// maxCompared is about how many records are compared between routers.
const maxCompared = 200_000

// selection is the FROM and WHERE clauses for the flows of a question.
func (t table) selection(q flow.SumQuery) string {
	text := " FROM " + t.name + " WHERE " + during(q.From, q.To)
	if len(q.Where) > 0 {
		text += " AND " + (&where{table: t}).matches(q.Where)
	}
	return text + t.once
}

// vantage is the expressions for a flow.ObservationPoint.
func (t table) vantage() string {
	return "toString(" + t.column(flow.Exporter, 0) + "), toString(InIfName)"
}

// deduplicate sets t.once, and returns the exporters that it affects.
func (s *Store) deduplicate(ctx context.Context, t *table, q flow.SumQuery) ([]string, error) {
	if t.column(flow.Exporter, 0) == "" || !t.has["InIfName"] {
		return nil, nil
	}
	exporters := make(map[string]bool)
	if t.has[direction] {
		// An egress record is a copy if its input interface is sampled on ingress too.
		key := t.vantage() + ", EType"
		isCopy := fmt.Sprintf("(%s = 'egress' AND (%s) IN (SELECT %[2]s%s AND %[1]s != 'egress'))", direction, key, t.selection(flow.SumQuery{From: q.From, To: q.To}))
		for _, condition := range []string{direction + " = 'egress'", isCopy} { // the first is cheap, and usually finds none
			clear(exporters)
			text := "SELECT DISTINCT " + t.column(flow.Exporter, 0) + t.selection(flow.SumQuery{From: q.From, To: q.To}) + " AND " + condition
			if err := s.values(ctx, text, 1, 0, func(c []cell, _ []uint64) { exporters[string(c[0])] = true }); err != nil {
				return nil, err
			}
			if len(exporters) == 0 {
				break
			}
		}
		if len(exporters) > 0 {
			t.once = " AND NOT " + isCopy
		}
	}
	if q.Where = q.Destinations(); len(q.Where) > 0 {
		copies, err := s.copies(ctx, *t, q)
		if err != nil {
			return nil, err
		}
		var list []string
		for at := range copies {
			exporters[at.Exporter] = true
			list = append(list, "("+quoted(at.Exporter, '\'')+", "+quoted(at.Input, '\'')+")")
		}
		if len(list) > 0 {
			t.once += " AND (" + t.vantage() + ") NOT IN (" + strings.Join(list, ", ") + ")"
		}
	}
	return slices.Sorted(maps.Keys(exporters)), nil
}

// copies finds the vantages whose traffic another router has counted.
func (s *Store) copies(ctx context.Context, t table, q flow.SumQuery) (map[flow.ObservationPoint]bool, error) {
	series := flow.NewSeries()
	sides := make(map[flow.ObservationPoint]cell)
	records := uint64(0)
	text := fmt.Sprintf("SELECT %s, any(%s), sum(Bytes * %s), count()%s GROUP BY %[1]s", t.vantage(), t.or(boundary, "''"), rate, t.selection(q))
	err := s.values(ctx, text, 3, 2, func(c []cell, n []uint64) {
		at := vantageOf(c)
		sides[at] = c[2]
		series.Bytes[at] = n[0]
		records = records + n[1]
	})
	if err != nil || len(sides) < 2 {
		return nil, err
	}
	// What enters by an external interface is new. Internal ones repeat it, even where forged sources leave no 5-tuple to compare;
	// but a router that sees far more there has traffic from inside, or from an unsampled edge.
	var external, most uint64
	routers := make(map[string]bool)
	internal := make(map[flow.ObservationPoint]bool)
	byRouter := make(map[string]uint64)
	unclassified := false
	for at, side := range sides {
		routers[at.Exporter] = true
		switch side {
		case "external":
			external += series.Bytes[at]
		case "internal":
			internal[at] = true
			byRouter[at.Exporter] += series.Bytes[at]
			most = max(most, byRouter[at.Exporter])
		default:
			unclassified = true
		}
	}
	if !unclassified && len(routers) > 1 && 4*most <= 5*external {
		return internal, nil
	}
	if !t.has["SrcAddr"] || !t.has["DstAddr"] {
		return nil, nil
	}
	tuple := fmt.Sprintf("cityHash64(SrcAddr, DstAddr, %s, %s, %s)", t.or("Proto", "0"), t.or("SrcPort", "0"), t.or("DstPort", "0"))
	text = fmt.Sprintf(`SELECT a.1, a.2, b.1, b.2, count() FROM (SELECT groupArray(64)(v) AS seen, groupArrayIf(64)(v, n > 1) AS recurring FROM (
		SELECT %s AS h, (%s) AS v, sum(Packets) AS n%s AND h %% %d = 0 GROUP BY h, v) GROUP BY h)
		ARRAY JOIN recurring AS a ARRAY JOIN seen AS b GROUP BY a, b`, tuple, t.vantage(), t.selection(q), 1+records/maxCompared)
	err = s.values(ctx, text, 4, 1, func(c []cell, n []uint64) {
		if a, b := vantageOf(c), vantageOf(c[2:]); a == b || sides[a] != "external" || sides[b] != "external" {
			series.Add(a, b, n[0])
		}
	})
	return series.Copies(), err
}

func vantageOf(c []cell) flow.ObservationPoint {
	return flow.ObservationPoint{Exporter: string(c[0]), Input: string(c[1])}
}

// or returns a column, or a fallback if the table lacks it.
func (t table) or(column, fallback string) string {
	if t.has[column] {
		return column
	}
	return fallback
}
