package clickhouse

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// Reader streams all flows of a table, one period at a time.
type Reader struct {
	// From and To delimit the part of the requested period that contains flows.
	From, To time.Time

	store *Store
	table table
}

// NewReader checks that the table has the required columns, and returns a Reader for its flows in
// [from, to). The error wraps flow.ErrNoFlows if there are none.
func (s *Store) NewReader(ctx context.Context, from, to time.Time) (*Reader, error) {
	t, _, err := s.loadTables(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range []string{"SrcAddr", "DstAddr", "Proto", "SrcPort", "DstPort", "ExporterAddress"} {
		if !t.hasColumn[name] {
			return nil, fmt.Errorf("cannot read flows: table %s has no column %s; enable it in akvorado's schema", t.name, name)
		}
	}
	r := &Reader{store: s, table: t}
	r.From, r.To, err = s.flowTimeRange(ctx, t, from, to)
	if err == nil && r.To.IsZero() {
		err = fmt.Errorf("%w: table %s is empty from %s to %s", flow.ErrNoFlows, t.name, from.Format(time.RFC3339), to.Format(time.RFC3339))
	}
	return r, err
}

func (r *Reader) streamQuery(from, to time.Time) string {
	t := r.table
	columns := []string{
		"ExporterAddress", "SrcAddr", "DstAddr", "toUnixTimestamp(TimeReceived)", "Proto", t.columnOr("TCPFlags", "0"), "SrcPort", t.destinationPortExpr(),
		"Packets", "Bytes", "SamplingRate", t.columnOr("IPFragmentOffset", "0"), t.columnOr("ForwardingStatus", "0"),
		"CRC32(" + t.columnOr("InIfName", "''") + ")", t.columnOr(directionColumn, "''") + " = 'egress'", t.columnOr("SrcAS", "0"),
	}
	return fmt.Sprintf("SELECT %s FROM %s WHERE %s ORDER BY TimeReceived FORMAT TabSeparated", strings.Join(columns, ", "), t.name, timeCondition(from, to))
}

// Stream passes the flows received in [from, to) to the callback each, in the order of receipt, and
// stops if the callback returns false. It reuses the Flow between calls. Interface numbers are
// hashes of the interface names.
//
// ClickHouse sorts the flows in memory, so the period should be short.
func (r *Reader) Stream(ctx context.Context, from, to time.Time, each func(time.Time, *decode.Flow) bool) error {
	s := r.store
	response, err := s.post(ctx, r.streamQuery(from, to))
	if err != nil {
		return err
	}
	defer response.Body.Close() //nolint:errcheck // only read
	body := &tailReader{source: response.Body}
	if response.StatusCode != http.StatusOK {
		return s.explainServerError(body.readRemainingTail(), response.Status)
	}
	err = r.readLines(body, each)
	if err == nil {
		return nil
	}
	if text := body.readRemainingTail(); exceptionPattern.MatchString(text) {
		// The query failed after the response had begun.
		return s.explainServerError(text, response.Status)
	}
	return err
}

func (r *Reader) readLines(body io.Reader, each func(time.Time, *decode.Flow) bool) error {
	lines := bufio.NewReader(body)
	var f decode.Flow
	for {
		line, err := lines.ReadSlice('\n')
		if errors.Is(err, io.EOF) && len(line) == 0 {
			return nil
		}
		if err != nil {
			return fmt.Errorf("the response was truncated: %w", err)
		}
		at, err := r.parseLine(string(line[:len(line)-1]), &f)
		if err != nil {
			return err
		}
		if !each(at, &f) {
			return nil
		}
	}
}

// parseLine fills f from one tab-separated row of the result of streamQuery, and returns the flow's
// time of receipt.
func (r *Reader) parseLine(line string, f *decode.Flow) (time.Time, error) {
	const tcp = 6
	var failed error
	next := func() (cell string) {
		cell, line, _ = strings.Cut(line, "\t")
		return cell
	}
	address := func() netip.Addr {
		a, err := netip.ParseAddr(next())
		failed = cmp.Or(failed, err)
		return a
	}
	number := func() uint64 {
		n, err := strconv.ParseUint(next(), 10, 64)
		failed = cmp.Or(failed, err)
		return n
	}
	*f = decode.Flow{Exporter: address().Unmap()}
	f.Source, f.Destination = flow.Unmap(address(), address())
	at := time.Unix(int64(number()), 0)
	f.Protocol = uint8(number())
	f.TCPFlags = uint8(number())
	f.SourcePort = uint16(number())
	f.DestinationPort = uint16(number())
	f.Packets = number()
	f.Bytes = number()
	f.Rate = number()
	// An offset of 0 does not distinguish a first fragment from an unfragmented packet.
	if number() > 0 {
		f.Fragment = flowspec.IsFragment
		f.FragmentKnown = true
	}
	status := flow.StatusOf(uint8(number()))
	f.Dropped = status == flow.Dropped
	f.Forwarded = status == flow.Forwarded
	f.Input = uint32(number())
	f.Egress = number() == 1
	f.SourceAS = uint32(number())
	if f.Protocol == tcp && !r.table.hasColumn["TCPFlags"] {
		f.Unknown |= missingfields.TCPFlags
	}
	if failed != nil || line != "" {
		return at, errUnexpectedColumns
	}
	return at, nil
}
