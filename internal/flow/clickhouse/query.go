package clickhouse

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
)

// table describes a ClickHouse table of flows, and builds the SQL queries for it.
type table struct {
	name      string // quoted, with the database name
	hasColumn map[string]bool
	// dedupConditions holds the SQL conditions that exclude traffic that was sampled twice. Each
	// begins with AND.
	dedupConditions string
}

// sqlQuery is a flow.SumQuery translated to SQL.
type sqlQuery struct {
	text     string
	by       []flow.Column // grouping columns that the table has
	unknown  []flow.Unknown
	interned map[string]string // see intern
}

// maxQuerySize is the length in octets above which ClickHouse rejects a query (max_query_size).
const maxQuerySize = 256 << 10

// samplingRateExpr is the SQL expression by which sampled counts are multiplied. It treats a rate
// of 0, which means that the exporter reported none, as 1.
const samplingRateExpr = "greatest(SamplingRate, 1)"

// buildQuery translates the query to SQL. To make the SQL faster, it splits short prefixes into
// longer ones (see reducePrefixLengths), unless the text would then exceed maxQuerySize.
func (t table) buildQuery(q flow.SumQuery) *sqlQuery {
	if fast := t.buildQueryWithSplits(q, maxSplitPrefixes); len(fast.text) <= maxQuerySize {
		return fast
	}
	return t.buildQueryWithSplits(q, 0)
}

// buildQueryWithSplits translates the query to SQL. The argument splitBudget limits the number of
// prefixes that reducePrefixLengths may add by splitting short prefixes.
func (t table) buildQueryWithSplits(q flow.SumQuery, splitBudget int) *sqlQuery {
	w := whereBuilder{table: t, splitBudget: splitBudget}
	var by []flow.Column
	var columns, keys, hashes []string
	for _, c := range q.By {
		expression := t.columnExpr(c, q.Step)
		if expression == "" {
			w.addUnknown(flow.Unknown{Column: c})
			continue
		}
		key := fmt.Sprintf("k%d", len(by))
		switch c {
		case flow.Exporter, flow.Input, flow.Output:
			// Grouping by one hash of the names is faster than grouping by the names. Each name is
			// hashed separately, so that ClickHouse hashes its dictionary instead of each flow.
			// Including the column's position in the hash distinguishes traffic from A to B from
			// traffic from B to A.
			hashes, expression = append(hashes, fmt.Sprintf("cityHash64(%s, %d)", expression, len(by))), "any("+expression+")"
		default:
			keys = append(keys, key)
		}
		by, columns = append(by, c), append(columns, expression+" AS "+key)
	}
	if len(hashes) > 0 {
		keys = append(keys, strings.Join(hashes, " + "))
	}
	columns = append(columns, "sum(Packets * "+samplingRateExpr+") AS all_packets", "sum(Bytes * "+samplingRateExpr+") AS all_bytes", "sum(Packets) AS samples",
		"if(min(SamplingRate) = 0, 0, max(SamplingRate)) AS rate")
	text := fmt.Sprintf("SELECT %s FROM %s WHERE %s", strings.Join(columns, ", "), t.name, timeCondition(q.From, q.To))
	if len(q.Where) > 0 {
		text += " AND " + w.matchesCondition(q.Where)
	}
	text += t.dedupConditions
	if len(keys) > 0 {
		text += " GROUP BY " + strings.Join(keys, ", ")
	}
	limit := q.Most
	if limit == 0 {
		limit = flow.MaxRows + 1 // The extra row reveals an oversized result.
	}
	return &sqlQuery{text: fmt.Sprintf("%s ORDER BY all_bytes DESC LIMIT %d", text, limit), by: by, unknown: w.unknown, interned: map[string]string{}}
}

// timeCondition returns the SQL condition that a flow was received in [from, to).
func timeCondition(from, to time.Time) string {
	// Round up, because flow timestamps are whole seconds.
	second := func(t time.Time) int64 { return t.Add(time.Second - 1).Unix() }
	return fmt.Sprintf("TimeReceived >= toDateTime(%d) AND TimeReceived < toDateTime(%d)", second(from), second(to))
}

// columnExpr returns the SQL expression for column c, or "" if the table lacks the column.
func (t table) columnExpr(c flow.Column, step time.Duration) string {
	var name, expression string
	switch c {
	case flow.Time:
		seconds := int64(step / time.Second)
		name, expression = "TimeReceived", fmt.Sprintf("intDiv(toUnixTimestamp(TimeReceived), %d) * %d", seconds, seconds)
	case flow.Source:
		name = "SrcAddr"
	case flow.Destination:
		name = "DstAddr"
	case flow.DestinationNet:
		name, expression = "DstAddr", fmt.Sprintf("IPv6CIDRToRange(DstAddr, toUInt8(if(EType = %d, 120, 48))).1", ethernetIPv4)
	case flow.Protocol:
		name = "Proto"
	case flow.SourcePort:
		name = "SrcPort"
	case flow.DestinationPort:
		name = "DstPort"
	case flow.SourceService:
		name, expression = "SrcPort", servicePortExpr("SrcPort")
	case flow.DestinationService:
		name, expression = "DstPort", servicePortExpr("DstPort")
	case flow.TCPFlags:
		name, expression = "TCPFlags", "bitAnd(TCPFlags, 255)"
	case flow.Exporter:
		name = "ExporterName"
		if !t.hasColumn[name] {
			name = "ExporterAddress"
		}
	case flow.Input:
		name = "InIfName"
	case flow.Output:
		name = "OutIfName"
	}
	if !t.hasColumn[name] {
		return ""
	}
	return cmp.Or(expression, name)
}

// servicePortExpr returns an SQL expression that yields the port in column if it is one of
// flow.ServicePorts, and 0 otherwise.
func servicePortExpr(column string) string {
	known := strings.Trim(strings.Join(strings.Fields(fmt.Sprint(flow.ServicePorts())), ", "), "[]")
	return fmt.Sprintf("if(%s IN (%s), %s, 0)", column, known, column)
}
