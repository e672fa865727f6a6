package clickhouse

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
)

// table is what is asked.
type table struct {
	name string // as SQL wants it
	has  map[string]bool
	once string // conditions that leave out traffic sampled twice, each beginning with AND
}

// query is a question in SQL.
type query struct {
	text    string
	by      []flow.Column // that the table has
	unknown []flow.Unknown
	names   map[string]string // each name once, however many rows have it
}

// maxQuery is how long a query may be before ClickHouse refuses it (max_query_size), in octets.
const maxQuery = 256 << 10

// rate is what samples are multiplied with. A rate of 0 means that the exporter did not say.
const rate = "greatest(SamplingRate, 1)"

// query translates a question. Its prefixes are not split if the query would be too long then.
func (t table) query(q flow.SumQuery) *query {
	if fast := t.translate(q, maxSplit); len(fast.text) <= maxQuery {
		return fast
	}
	return t.translate(q, 0)
}

// translate translates a question. Spare is how many prefixes splitting may add to it.
func (t table) translate(q flow.SumQuery, spare int) *query {
	w := where{table: t, spare: spare}
	var by []flow.Column
	var columns, keys, hashes []string
	for _, c := range q.By {
		expression := t.column(c, q.Step)
		if expression == "" {
			w.miss(flow.Unknown{Column: c})
			continue
		}
		key := fmt.Sprintf("k%d", len(by))
		switch c {
		case flow.Exporter, flow.Input, flow.Output:
			// Grouping by one hash of the names is faster than grouping by the names. Each name is hashed on its own, so that ClickHouse
			// hashes its dictionary and not each flow. The position in the hash keeps traffic from A to B apart from traffic from B to A.
			hashes, expression = append(hashes, fmt.Sprintf("cityHash64(%s, %d)", expression, len(by))), "any("+expression+")"
		default:
			keys = append(keys, key)
		}
		by, columns = append(by, c), append(columns, expression+" AS "+key)
	}
	if len(hashes) > 0 {
		keys = append(keys, strings.Join(hashes, " + "))
	}
	columns = append(columns, "sum(Packets * "+rate+") AS all_packets", "sum(Bytes * "+rate+") AS all_bytes", "sum(Packets) AS samples",
		"if(min(SamplingRate) = 0, 0, max(SamplingRate)) AS rate")
	text := fmt.Sprintf("SELECT %s FROM %s WHERE %s", strings.Join(columns, ", "), t.name, during(q.From, q.To))
	if len(q.Where) > 0 {
		text += " AND " + w.matches(q.Where)
	}
	text += t.once
	if len(keys) > 0 {
		text += " GROUP BY " + strings.Join(keys, ", ")
	}
	limit := q.Most
	if limit == 0 {
		limit = flow.MaxRows + 1 // one more shows that there are too many
	}
	return &query{text: fmt.Sprintf("%s ORDER BY all_bytes DESC LIMIT %d", text, limit), by: by, unknown: w.unknown, names: map[string]string{}}
}

// during is the condition that a flow was received from one moment until before another one.
func during(from, to time.Time) string {
	second := func(t time.Time) int64 { return t.Add(time.Second - 1).Unix() } // flows have whole seconds
	return fmt.Sprintf("TimeReceived >= toDateTime(%d) AND TimeReceived < toDateTime(%d)", second(from), second(to))
}

// column is the expression for a column; empty: the table does not have it.
func (t table) column(c flow.Column, step time.Duration) string {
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
		name, expression = "SrcPort", service("SrcPort")
	case flow.DestinationService:
		name, expression = "DstPort", service("DstPort")
	case flow.TCPFlags:
		name, expression = "TCPFlags", "bitAnd(TCPFlags, 255)"
	case flow.Exporter:
		if name = "ExporterName"; !t.has[name] {
			name = "ExporterAddress"
		}
	case flow.Input:
		name = "InIfName"
	case flow.Output:
		name = "OutIfName"
	}
	if !t.has[name] {
		return ""
	}
	return cmp.Or(expression, name)
}

// service is the expression for a port, or 0 for one that clients choose.
func service(column string) string {
	known := strings.Trim(strings.Join(strings.Fields(fmt.Sprint(flow.ServicePorts())), ", "), "[]")
	return fmt.Sprintf("if(%s IN (%s), %s, 0)", column, known, column)
}
