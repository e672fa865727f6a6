// Package clickhouse queries the flows in akvorado's ClickHouse database over HTTP. Store
// implements flow.Store and flow.Sampler for internal/node, and Reader streams all flows of a
// period for internal/collector/replay.
//
// The package only reads and changes no settings, so a user with read access to the flow table is
// sufficient. akvorado's columns are described at https://github.com/akvorado/akvorado.
package clickhouse

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/tidegate/tidegate/internal/flow"
)

// Config specifies the ClickHouse server and the table that holds the flows.
type Config struct {
	URL            string // http or https URL of the HTTP port
	User, Password string // both empty for the default user
	// Database and Table name the table that holds every flow with its addresses, which akvorado's
	// consolidated tables lack. They default to "default" and "flows".
	Database, Table string
	Transport       http.RoundTripper // nil for a transport without a proxy
}

// Store queries a ClickHouse table of flows. It implements flow.Store and flow.Sampler.
type Store struct {
	cfg     Config
	server  string // the URL without its query, which may hold a password; for messages
	client  *http.Client
	maxRows int // flow.MaxRows, except in tests
	flight  singleflight.Group
}

// New returns a Store for cfg. It does not contact the server.
func New(cfg Config) *Store {
	cfg.Database, cfg.Table = cmp.Or(cfg.Database, "default"), cmp.Or(cfg.Table, "flows")
	if cfg.Transport == nil {
		// The transport uses no proxy, because a proxy would see the password.
		cfg.Transport = &http.Transport{TLSHandshakeTimeout: 10 * time.Second, IdleConnTimeout: time.Minute}
	}
	server, _, _ := strings.Cut(cfg.URL, "?")
	return &Store{cfg: cfg, server: server, maxRows: flow.MaxRows, client: &http.Client{
		Transport: cfg.Transport,
		// Redirects are not followed, because the password is meant for one server only.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// Sum implements flow.Store. It reads the tables' columns for each query, because akvorado adds and
// removes columns when its configuration changes.
func (s *Store) Sum(ctx context.Context, q flow.SumQuery) (*flow.SumResult, error) {
	if err := q.Check(); err != nil {
		return nil, err
	}
	all, hours, err := s.loadTables(ctx)
	if err != nil {
		return nil, err
	}
	source := all
	if canUseHourlyTable(q) && hours.isEquivalentFor(q, all) {
		if reaches, err := s.hasFlows(ctx, hours, time.Unix(0, 0), q.From.Add(time.Hour)); err != nil {
			return nil, err
		} else if reaches {
			source = hours
		}
	}
	out := &flow.SumResult{}
	if len(source.buildQuery(q).text) <= maxQuerySize {
		if err := s.setCoverage(ctx, all, q.From, q.To, out); err != nil {
			return nil, err
		}
		if !out.Until.IsZero() {
			q.To = out.Until // Exclude flows that arrive during the query.
		}
		if out.Duplicates, err = s.excludeDuplicates(ctx, &source, q); err != nil {
			return nil, err
		}
	}
	query := source.buildQuery(q)
	if len(query.text) > maxQuerySize {
		return nil, fmt.Errorf("cannot query ClickHouse at %s: the query has %d bytes, but the limit is %d; query fewer prefixes",
			s.server, len(query.text), maxQuerySize)
	}
	out.Unknown = query.unknown
	err = s.runQuery(ctx, query.text, func(cells []cell) error {
		if q.Most == 0 && len(out.Rows) == s.maxRows {
			return flow.ErrTooLarge
		}
		row, err := query.parseRow(cells)
		out.Rows = append(out.Rows, row)
		return err
	})
	if err != nil {
		return nil, err
	}
	if len(out.Rows) == 0 || out.Rows[0].Packets == 0 {
		if found, err := s.hasFlows(ctx, all, q.From, q.To); err != nil {
			return nil, err
		} else if !found {
			return nil, fmt.Errorf("%w: table %s.%s of ClickHouse at %s is empty from %s to %s; "+
				"check that akvorado is running, and how long it keeps flows",
				flow.ErrNoFlows, s.cfg.Database, s.cfg.Table, s.server, q.From.UTC().Format(time.RFC3339), q.To.UTC().Format(time.RFC3339))
		}
	}
	return out, nil
}

// isEquivalentFor reports whether table t can answer the query as well as the table other can. That
// requires that t exists, lacks no more of the queried properties, and records the flow direction
// if and only if the other table does.
func (t table) isEquivalentFor(q flow.SumQuery, other table) bool {
	if len(t.hasColumn) == 0 || t.hasColumn[directionColumn] != other.hasColumn[directionColumn] {
		return false
	}
	return len(t.buildQuery(q).unknown) == len(other.buildQuery(q).unknown)
}

// canUseHourlyTable reports whether the period and the matches of q allow the use of akvorado's
// hourly totals. These lack addresses, ports and per-packet properties such as the length, so q
// must cover whole hours and select no more than an address family.
func canUseHourlyTable(q flow.SumQuery) bool {
	whole := func(t time.Time) bool { return t.Equal(t.Truncate(time.Hour)) }
	// narrow is true if the query selects by more than the address family.
	narrow := slices.ContainsFunc(flow.GroupMatches(q.Where), func(g flow.Group) bool {
		return len(g.Common.Components) > 0 || g.Of != 0 && g.Prefixes[0].Bits() > 0
	})
	wholePeriod := whole(q.From) && whole(q.To)
	wholeSteps := q.Step%time.Hour == 0 || !slices.Contains(q.By, flow.Time)
	return !narrow && wholePeriod && wholeSteps
}

// loadTables reads the column names of the table of all flows and of the table of hourly totals.
// The hourly table has no columns if it does not exist.
func (s *Store) loadTables(ctx context.Context) (all, hours table, err error) {
	byName := map[string]table{}
	for _, name := range []string{s.cfg.Table, s.cfg.Table + "_1h0m0s"} {
		byName[name] = table{name: quoteSQL(s.cfg.Database, '`') + "." + quoteSQL(name, '`'), hasColumn: map[string]bool{}}
	}
	all, hours = byName[s.cfg.Table], byName[s.cfg.Table+"_1h0m0s"]
	text := fmt.Sprintf("SELECT table, name FROM system.columns WHERE database = %s AND table IN (%s, %s)",
		quoteSQL(s.cfg.Database, '\''), quoteSQL(s.cfg.Table, '\''), quoteSQL(s.cfg.Table+"_1h0m0s", '\''))
	err = s.runSharedQuery(ctx, text, func(cells []cell) error {
		if len(cells) != 2 || byName[string(cells[0])].hasColumn == nil {
			return errUnexpectedColumns
		}
		byName[string(cells[0])].hasColumn[string(cells[1])] = true
		return nil
	})
	if err != nil {
		return all, hours, err
	}
	if len(all.hasColumn) == 0 {
		return all, hours, fmt.Errorf("ClickHouse at %s shows no table %s.%s to user %q: "+
			"check the database and table names, or grant SELECT on the table",
			s.server, s.cfg.Database, s.cfg.Table, cmp.Or(s.cfg.User, "default"))
	}
	for _, name := range []string{"TimeReceived", "SamplingRate", "Packets", "Bytes", "EType"} {
		if !all.hasColumn[name] {
			return all, hours, fmt.Errorf("cannot use table %s.%s of ClickHouse at %s: it has no column %s; "+
				"specify the database and table that hold akvorado's flows",
				s.cfg.Database, s.cfg.Table, s.server, name)
		}
	}
	return all, hours, nil
}

// hasFlows reports whether t contains a flow received in [from, to).
func (s *Store) hasFlows(ctx context.Context, t table, from, to time.Time) (found bool, err error) {
	err = s.runSharedQuery(ctx, "SELECT 1 FROM "+t.name+" WHERE "+timeCondition(from, to)+" LIMIT 1", func([]cell) error { found = true; return nil })
	return found, err
}

// setCoverage records in the result which part of the period the table has no flows for. It sets
// out.Missing if there are no flows in the first sixth of the period (at least 10 seconds). It sets
// out.Until if there are none in the last sixth, or if akvorado lags behind.
func (s *Store) setCoverage(ctx context.Context, t table, from, to time.Time, out *flow.SumResult) error {
	edge := min(max(10*time.Second, to.Sub(from)/6), to.Sub(from))
	var found [3]bool
	for i, p := range [...][2]time.Time{{from, from.Add(edge)}, {to.Add(-edge), to}, {to.Add(-time.Second), to.Add(time.Hour)}} {
		var err error
		if found[i], err = s.hasFlows(ctx, t, p[0], p[1]); err != nil {
			return err
		}
	}
	head, tail := found[0], found[1] && found[2]
	if head && tail {
		return nil
	}
	begin, end, err := s.flowTimeRange(ctx, t, from, to)
	if !head && !begin.IsZero() {
		out.Missing = begin.Sub(from)
	}
	if !tail && end.Before(to) {
		out.Until = end
	}
	return err
}

// flowTimeRange returns the period that the flows received in [from, to) cover. Both times are zero
// if there are no such flows.
func (s *Store) flowTimeRange(ctx context.Context, t table, from, to time.Time) (begin, end time.Time, err error) {
	text := "SELECT toUnixTimestamp(min(TimeReceived)), toUnixTimestamp(max(TimeReceived)) FROM " + t.name + " WHERE " + timeCondition(from, to) + " HAVING count() > 0"
	err = s.queryValues(ctx, text, 0, 2, func(_ []cell, n []uint64) {
		begin, end = time.Unix(int64(n[0]), 0).UTC(), time.Unix(int64(n[1])+1, 0).UTC()
	})
	return begin, end, err
}

// queryValues runs a query whose rows consist of text columns followed by numeric columns. The
// arguments texts and numbers give the count of each kind. For each result row, it calls the
// function row with all cells and with the parsed numbers.
func (s *Store) queryValues(ctx context.Context, query string, texts, numbers int, row func([]cell, []uint64)) error {
	n := make([]uint64, numbers)
	return s.runSharedQuery(ctx, query, func(cells []cell) (err error) {
		if len(cells) != texts+numbers {
			return errUnexpectedColumns
		}
		for i, c := range cells[texts:] {
			if n[i], err = strconv.ParseUint(string(c), 10, 64); err != nil {
				return errUnexpectedColumns
			}
		}
		row(cells, n)
		return nil
	})
}

// quoteSQL escapes s and encloses it in the quote character, for use as an SQL identifier or string
// literal.
func quoteSQL(s string, quote byte) string {
	q := string(quote)
	return q + strings.NewReplacer(`\`, `\\`, q, `\`+q).Replace(s) + q
}

// parseRow converts the cells of one result row to a flow.Row.
func (q *sqlQuery) parseRow(cells []cell) (flow.Row, error) {
	var r flow.Row
	if len(cells) != len(q.by)+4 {
		return r, errUnexpectedColumns
	}
	var bad bool
	number := func(c cell, bits int) uint64 {
		n, err := strconv.ParseUint(string(c), 10, bits)
		bad = bad || err != nil
		return n
	}
	address := func(c cell) netip.Addr {
		a, err := netip.ParseAddr(string(c))
		bad = bad || err != nil
		return a
	}
	for i, by := range q.by {
		switch c := cells[i]; by {
		case flow.Time:
			r.Time = time.Unix(int64(number(c, 32)), 0).UTC()
		case flow.Source:
			r.Source = address(c)
		case flow.Destination, flow.DestinationNet:
			r.Destination = address(c)
		case flow.Protocol:
			r.Protocol = uint8(number(c, 8))
		case flow.SourcePort, flow.SourceService:
			r.SourcePort = uint16(number(c, 16))
		case flow.DestinationPort, flow.DestinationService:
			r.DestinationPort = uint16(number(c, 16))
		case flow.TCPFlags:
			r.TCPFlags = uint8(number(c, 8))
		case flow.Exporter:
			r.Exporter = q.intern(strings.TrimPrefix(string(c), "::ffff:"))
		case flow.Input:
			r.Input = q.intern(string(c))
		case flow.Output:
			r.Output = q.intern(string(c))
		}
	}
	r.Source, r.Destination = flow.Unmap(r.Source, r.Destination)
	sums := cells[len(q.by):]
	r.Packets = number(sums[0], 64)
	r.Bytes = number(sums[1], 64)
	r.Samples = number(sums[2], 64)
	r.Rate = number(sums[3], 64)
	if bad {
		return r, errUnexpectedColumns
	}
	return r, nil
}

// intern returns a shared copy of s, so that a name that occurs in many rows is stored once.
func (q *sqlQuery) intern(s string) string {
	if kept, ok := q.interned[s]; ok {
		return kept
	}
	q.interned[s] = s
	return s
}
