package snmp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/gosnmp/gosnmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/telemetry"
)

// These constants describe jnxFirewallCounterTable of JUNIPER-FIREWALL-MIB. A row's index consists
// of the filter name and the counter name, each preceded by its length, and then the counter type.
const (
	jnxEntry   = ".1.3.6.1.4.1.2636.3.5.2.1."
	jnxPackets = jnxEntry + "4"
	jnxBytes   = jnxEntry + "5"
	jnxCounter = 2
	jnxPolicer = 3
	// jnxLongestName is the maximum length of a counter name in the MIB.
	jnxLongestName = 127
	// jnxLongestIndex is the maximum number of sub-identifiers in a row index. An OID has at most
	// 128 (RFC 2578 section 3.5), of which the column uses 12.
	jnxLongestIndex = 128 - 12
	// jnxRowsPerPacket is the number of rows per request. It keeps a response with two columns of
	// long OIDs from being fragmented.
	jnxRowsPerPacket = 5
)

// Junos is a telemetry.Reader that reads, over SNMP, the counters of the firewall filters that
// Junos builds from FlowSpec rules. It has not been tested on hardware.
type Junos struct {
	cfg      Config
	addr     netip.AddrPort
	instance string
}

// NewJunos returns a reader for a routing instance, or for the default instance if instance is
// empty.
func NewJunos(c Config, at netip.AddrPort, instance string) *Junos {
	return &Junos{cfg: c, addr: at, instance: cmp.Or(instance, "default")}
}

// Close implements telemetry.Reader. It does nothing, because each poll uses its own socket.
func (*Junos) Close() {}

// getBulk sends an SNMP GetBulk request and returns the successors of the OIDs, interleaved.
type getBulk func(oids ...string) ([]gosnmp.SnmpPDU, error)

// Read implements telemetry.Reader. It walks the counters of the IPv4 and IPv6 FlowSpec filters.
func (j *Junos) Read(ctx context.Context, raw io.Writer) (*telemetry.Table, error) {
	x, err := j.cfg.connect(ctx, j.addr)
	if err != nil {
		return nil, j.explainError(ctx, err)
	}
	conn := x.Conn
	hangUp := func() { _ = conn.Close() } // No data is waiting to be sent.
	defer hangUp()
	defer context.AfterFunc(ctx, hangUp)()
	x.Retries = 2
	return j.walkFilters(func(oids ...string) ([]gosnmp.SnmpPDU, error) {
		answer, err := x.GetBulk(oids, 0, jnxRowsPerPacket)
		if err != nil {
			return nil, j.explainError(ctx, err)
		}
		if answer.Error != gosnmp.NoError {
			return nil, fmt.Errorf("%s returned the SNMP error %s: check the view of the community or user", j.addr, answer.Error)
		}
		if raw != nil {
			for _, v := range answer.Variables {
				j.writeObject(raw, v)
			}
		}
		return answer.Variables, nil
	})
}

// writeObject writes an SNMP object to the raw recording. For an object outside the counter table
// it writes just the type, because a walk overruns the table and may reach the router's community
// strings.
func (j *Junos) writeObject(w io.Writer, v gosnmp.SnmpPDU) {
	if n, ok := v.Value.(uint64); ok && strings.HasPrefix(v.Name, jnxEntry) {
		fmt.Fprintf(w, "%s = %s: %d\n", v.Name, v.Type, n)
	} else if strings.HasPrefix(v.Name, jnxEntry) {
		fmt.Fprintf(w, "%s = %s\n", v.Name, v.Type)
	} else {
		fmt.Fprintf(w, "(outside the table) = %s\n", v.Type)
	}
}

// explainError converts a gosnmp error into an error for the operator. It omits gosnmp's own text,
// which may quote a packet with the community string.
func (j *Junos) explainError(ctx context.Context, err error) error {
	network, isNetwork := errors.AsType[*net.OpError](err)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("no SNMP agent at %s: enable it, or correct the address", j.addr)
	case ctx.Err() != nil, errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("the SNMP walk of %s timed out: raise counters.interval if the router is slow", j.addr)
	case errors.Is(err, gosnmp.ErrMaxRetriesExceeded):
		return fmt.Errorf("no SNMP response from %s: check the address, the credentials, the cipher and the router's client list", j.addr)
	case errors.Is(err, gosnmp.ErrUnknownUsername), errors.Is(err, gosnmp.ErrWrongDigest), errors.Is(err, gosnmp.ErrDecryption), strings.Contains(err.Error(), "not authentic"):
		return fmt.Errorf("%s refuses the SNMP user: check its name, passwords, hash and cipher", j.addr)
	case isNetwork:
		return fmt.Errorf("cannot poll %s by SNMP: %w", j.addr, network.Err)
	}
	return fmt.Errorf("cannot decode the SNMP response from %s: check the SNMP version and the credentials", j.addr)
}

func (j *Junos) filterName(f flowspec.Family) string {
	if f == flowspec.IPv6 {
		return "__flowspec_" + j.instance + "_inet6__"
	}
	return "__flowspec_" + j.instance + "_inet__"
}

// maxNameLen returns the maximum length of a counter name in a row index. The index also has to
// hold the filter name, the lengths of both names, and the counter type.
func (j *Junos) maxNameLen(f flowspec.Family) int { return jnxLongestIndex - 3 - len(j.filterName(f)) }

// walkFilters reads the IPv4 and IPv6 FlowSpec filters. If a walk fails after some rules were read,
// it returns an incomplete table instead of an error.
func (j *Junos) walkFilters(get getBulk) (*telemetry.Table, error) {
	table, start := &telemetry.Table{}, time.Now()
	for _, f := range []flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		w := &filterWalk{get: get, start: start, filter: []uint32{uint32(len(j.filterName(f)))}}
		for _, c := range []byte(j.filterName(f)) {
			w.filter = append(w.filter, uint32(c))
		}
		err := w.run()
		table.Rules = append(table.Rules, junosRules(f, w.rows, j.maxNameLen(f))...)
		if err != nil && len(table.Rules) == 0 {
			return nil, err
		}
		if err != nil {
			table.Incomplete = "the SNMP walk ended early: " + err.Error()
			break
		}
		table.Incomplete = cmp.Or(table.Incomplete, w.incomplete)
	}
	table.Omits = explainJunosOmissions(table.Rules, j.maxNameLen)
	return table, nil
}

// counterRow is a row of jnxFirewallCounterTable.
type counterRow struct {
	index       []uint32 // the index after the filter name
	count       telemetry.Count
	hasCounters bool // both columns are present as Counter64
	after       time.Duration
}

// filterWalk reads the rows of one firewall filter. It requests the packet and byte columns
// together, so that both values are from the same moment.
type filterWalk struct {
	get        getBulk
	start      time.Time
	filter     []uint32
	rows       []counterRow
	last       []uint32 // the index of the last row
	incomplete string
}

// run walks the filter to its end and collects the rows in w.rows.
func (w *filterWalk) run() error {
	for cursor := w.filter; len(w.rows) < telemetry.MaxRules; {
		answer, err := w.get(jnxPackets+formatOID(cursor), jnxBytes+formatOID(cursor))
		if err != nil {
			return err
		}
		before := len(w.rows)
		switch ended := w.addRows(answer); {
		case ended:
			return nil
		case len(w.rows) > before:
			// Junos returns OIDs that are too long to use in a request. A truncated OID sorts
			// before its row, so the next response repeats that row.
			cursor = w.last
			if len(cursor) > jnxLongestIndex {
				cursor = cursor[:jnxLongestIndex]
				w.incomplete = "some counter names are too long for an SNMP OID, so the walk may skip others"
			}
		case len(w.last) > jnxLongestIndex && slices.Equal(cursor, w.last[:jnxLongestIndex]):
			// More rows share this truncated index than fit into one response, so skip them.
			cursor = slices.Clone(cursor)
			cursor[len(cursor)-1]++
		default:
			return errors.New("the router's OIDs do not increase")
		}
	}
	return fmt.Errorf("the router lists more than %d counters", telemetry.MaxRules)
}

// addRows appends the new rows of a GetBulk response, and reports whether the walk of the filter
// has ended.
func (w *filterWalk) addRows(answer []gosnmp.SnmpPDU) (ended bool) {
	bytes := map[string]any{}
	for i := 1; i < len(answer); i += 2 {
		bytes[strings.TrimPrefix(answer[i].Name, jnxBytes)] = answer[i].Value
	}
	before := len(w.rows)
	for i := 0; i < len(answer); i += 2 {
		v := answer[i]
		if v.Type == gosnmp.EndOfMibView || !strings.HasPrefix(v.Name, jnxEntry) {
			// The byte column follows the packet column, so a complete walk ends inside the table.
			w.incomplete = "the walk left jnxFirewallCounterTable early: the router has no filters, its view lacks the table, or its agent failed"
			return true
		}
		text, inColumn := strings.CutPrefix(v.Name, jnxPackets+".")
		index := parseOID(text)
		if !inColumn || len(index) <= len(w.filter) || !slices.Equal(index[:len(w.filter)], w.filter) {
			return true
		}
		if slices.Compare(index, w.last) <= 0 {
			continue
		}
		packets, hasPackets := v.Value.(uint64)
		octets, hasBytes := bytes["."+text].(uint64)
		if !hasBytes && len(w.rows) > before {
			// The response was truncated or the table changed. Request this row again.
			return false
		}
		w.last = index
		w.rows = append(w.rows, counterRow{index[len(w.filter):], telemetry.Count{Packets: packets, Bytes: octets}, hasPackets && hasBytes, time.Since(w.start)})
	}
	return false
}

func formatOID(numbers []uint32) string {
	var b []byte
	for _, n := range numbers {
		b = strconv.AppendUint(append(b, '.'), uint64(n), 10)
	}
	return string(b)
}

// parseOID parses a dotted part of an OID. It ignores errors, because gosnmp has produced the text.
func parseOID(text string) []uint32 {
	out := make([]uint32, 0, len(text)/3)
	for part := range strings.SplitSeq(text, ".") {
		n, _ := strconv.ParseUint(part, 10, 32)
		out = append(out, uint32(n))
	}
	return out
}

// nameAndType returns the counter name and type in the row's index. The type is 0 if the index is
// malformed or the name may be truncated.
func (r *counterRow) nameAndType(maxNameLen int) (name string, kind uint32) {
	if len(r.index) < 2 {
		return "", 0
	}
	chars := make([]byte, len(r.index)-2)
	for i := range chars {
		chars[i] = byte(r.index[1+i])
	}
	if int(r.index[0]) != len(chars) || len(chars) == maxNameLen || len(chars) >= jnxLongestName {
		return string(chars), 0
	}
	return string(chars), r.index[len(r.index)-1]
}

// junosRules combines the counter row and the policer rows of each rule. For a rate-limited rule,
// the counter counts the traffic that passed and the policers count the traffic that was dropped.
func junosRules(f flowspec.Family, rows []counterRow, maxNameLen int) []telemetry.Rule {
	var rules []telemetry.Rule
	var hasCounter []bool
	byName := make(map[string]int, len(rows))
	for _, row := range rows {
		name, kind := row.nameAndType(maxNameLen)
		// A policer's name starts with its rate, which may have overflowed. Strip it.
		if _, rest, ok := strings.Cut(name, "_"); ok && kind != jnxCounter {
			name = rest
		}
		i, seen := byName[name]
		if !seen || kind != jnxCounter && kind != jnxPolicer {
			components, err := parseJunosName(f, name)
			i = len(rules)
			if kind == jnxCounter || kind == jnxPolicer {
				byName[name] = i
			} else {
				err = errors.New("the counter name may be truncated")
			}
			rules = append(rules, telemetry.NewRule(name, f, components, err))
			hasCounter = append(hasCounter, false)
		}
		r := &rules[i]
		if !row.hasCounters {
			r.Problem = cmp.Or(r.Problem, "the router has no 64-bit packet and byte counters for the rule")
		}
		r.Matched.Packets += row.count.Packets
		r.Matched.Bytes += row.count.Bytes
		r.After = row.after
		if kind == jnxPolicer {
			r.Dropped.Packets += row.count.Packets
			r.Dropped.Bytes += row.count.Bytes
			r.HasDropped = true
			r.Policers++
		} else {
			hasCounter[i] = true
		}
	}
	for i := range rules {
		if !hasCounter[i] {
			rules[i].Problem = cmp.Or(rules[i].Problem, "the router lists the rule's policer without its counter")
		}
	}
	return rules
}
