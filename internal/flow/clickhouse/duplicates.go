package clickhouse

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/flow"
)

// directionColumn and boundaryColumn name columns that older or trimmed akvorado schemas lack.
const directionColumn, boundaryColumn = "FlowDirection", "InIfBoundary"

// maxComparedRecords is the approximate number of records that are compared between routers to
// detect duplicate sampling.
const maxComparedRecords = 200_000

// fromWhereClause returns the FROM and WHERE clauses that select the flows of q.
func (t table) fromWhereClause(q flow.SumQuery) string {
	text := " FROM " + t.name + " WHERE " + timeCondition(q.From, q.To)
	if len(q.Where) > 0 {
		text += " AND " + (&whereBuilder{table: t}).matchesCondition(q.Where)
	}
	return text + t.dedupConditions
}

// observationPointExpr returns the two SQL expressions for the fields of a flow.ObservationPoint.
func (t table) observationPointExpr() string {
	return "toString(" + t.columnExpr(flow.Exporter, 0) + "), toString(InIfName)"
}

// excludeDuplicates sets t.dedupConditions to exclude traffic that was sampled twice. It returns
// the names of the affected exporters.
func (s *Store) excludeDuplicates(ctx context.Context, t *table, q flow.SumQuery) ([]string, error) {
	if t.columnExpr(flow.Exporter, 0) == "" || !t.hasColumn["InIfName"] {
		return nil, nil
	}
	exporters := make(map[string]bool)
	if t.hasColumn[directionColumn] {
		// An egress record is a duplicate if its input interface is also sampled on ingress.
		key := t.observationPointExpr() + ", EType"
		isCopy := fmt.Sprintf("(%s = 'egress' AND (%s) IN (SELECT %[2]s%s AND %[1]s != 'egress'))", directionColumn, key, t.fromWhereClause(flow.SumQuery{From: q.From, To: q.To}))
		// Query the cheap condition first. It usually matches nothing, and then the expensive query
		// for isCopy is skipped.
		for _, condition := range []string{directionColumn + " = 'egress'", isCopy} {
			clear(exporters)
			text := "SELECT DISTINCT " + t.columnExpr(flow.Exporter, 0) + t.fromWhereClause(flow.SumQuery{From: q.From, To: q.To}) + " AND " + condition
			if err := s.queryValues(ctx, text, 1, 0, func(c []cell, _ []uint64) { exporters[string(c[0])] = true }); err != nil {
				return nil, err
			}
			if len(exporters) == 0 {
				break
			}
		}
		if len(exporters) > 0 {
			t.dedupConditions = " AND NOT " + isCopy
		}
	}
	q.Where = q.Destinations()
	if len(q.Where) > 0 {
		copies, err := s.findDuplicatePoints(ctx, *t, q)
		if err != nil {
			return nil, err
		}
		var list []string
		for at := range copies {
			exporters[at.Exporter] = true
			list = append(list, "("+quoteSQL(at.Exporter, '\'')+", "+quoteSQL(at.Input, '\'')+")")
		}
		if len(list) > 0 {
			t.dedupConditions += " AND (" + t.observationPointExpr() + ") NOT IN (" + strings.Join(list, ", ") + ")"
		}
	}
	return slices.Sorted(maps.Keys(exporters)), nil
}

// findDuplicatePoints returns the observation points whose traffic another router has also counted.
func (s *Store) findDuplicatePoints(ctx context.Context, t table, q flow.SumQuery) (map[flow.ObservationPoint]bool, error) {
	series := flow.NewSeriesDetector()
	sides := make(map[flow.ObservationPoint]cell)
	records := uint64(0)
	text := fmt.Sprintf("SELECT %s, any(%s), sum(Bytes * %s), count()%s GROUP BY %[1]s", t.observationPointExpr(), t.columnOr(boundaryColumn, "''"), samplingRateExpr, t.fromWhereClause(q))
	err := s.queryValues(ctx, text, 3, 2, func(c []cell, n []uint64) {
		at := observationPointOf(c)
		sides[at] = c[2]
		series.Bytes[at] = n[0]
		records += n[1]
	})
	if err != nil || len(sides) < 2 {
		return nil, err
	}
	// Traffic that enters through an external interface is sampled there for the first time, so the
	// records from internal interfaces are duplicates. This rule works even if forged sources leave
	// no recurring 5-tuples to compare. It does not apply if a router sees over a quarter more on
	// its internal interfaces than all external interfaces see, because that traffic comes from
	// inside the network or from an edge that is not sampled.
	var external, maxInternal uint64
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
			maxInternal = max(maxInternal, byRouter[at.Exporter])
		default:
			unclassified = true
		}
	}
	if !unclassified && len(routers) > 1 && 4*maxInternal <= 5*external {
		return internal, nil
	}
	if !t.hasColumn["SrcAddr"] || !t.hasColumn["DstAddr"] {
		return nil, nil
	}
	tuple := fmt.Sprintf("cityHash64(SrcAddr, DstAddr, %s, %s, %s)", t.columnOr("Proto", "0"), t.columnOr("SrcPort", "0"), t.columnOr("DstPort", "0"))
	text = fmt.Sprintf(`SELECT a.1, a.2, b.1, b.2, count() FROM (SELECT groupArray(64)(v) AS seen, groupArrayIf(64)(v, n > 1) AS recurring FROM (
		SELECT %s AS h, (%s) AS v, sum(Packets) AS n%s AND h %% %d = 0 GROUP BY h, v) GROUP BY h)
		ARRAY JOIN recurring AS a ARRAY JOIN seen AS b GROUP BY a, b`, tuple, t.observationPointExpr(), t.fromWhereClause(q), 1+records/maxComparedRecords)
	err = s.queryValues(ctx, text, 4, 1, func(c []cell, n []uint64) {
		if a, b := observationPointOf(c), observationPointOf(c[2:]); a == b || sides[a] != "external" || sides[b] != "external" {
			series.Add(a, b, n[0])
		}
	})
	return series.Duplicates(), err
}

func observationPointOf(c []cell) flow.ObservationPoint {
	return flow.ObservationPoint{Exporter: string(c[0]), Input: string(c[1])}
}

// columnOr returns the column's name if the table has that column. Otherwise it returns the
// argument fallback, which is an SQL expression.
func (t table) columnOr(column, fallback string) string {
	if t.hasColumn[column] {
		return column
	}
	return fallback
}
