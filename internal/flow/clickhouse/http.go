package clickhouse

import (
	"cmp"
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/tidegate/tidegate/internal/flow"
)

// errUnexpectedColumns is returned if the rows of a response do not have the queried columns.
var errUnexpectedColumns = errors.New("the response has unexpected columns")

// maxResponseSize is the maximum number of octets read from a response. It exceeds the size of
// flow.MaxRows rows.
const maxResponseSize = 256 << 20

// serverException is the error text that ClickHouse sends if a query fails after the response has
// begun.
type serverException string

func (f serverException) Error() string { return string(f) }

// cell holds one value of a result row as text. ClickHouse encodes large numbers as JSON strings or
// as JSON numbers, depending on its version and settings.
type cell string

// UnmarshalJSON accepts both a JSON string and a JSON number.
func (c *cell) UnmarshalJSON(b []byte) error {
	if len(b) == 0 || b[0] != '"' {
		*c = cell(b)
		return nil
	}
	var s string
	err := json.Unmarshal(b, &s)
	*c = cell(s)
	return err
}

// post sends a query to ClickHouse. Its errors omit the URL, whose query may hold a password.
func (s *Store) post(ctx context.Context, query string) (resp *http.Response, err error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, s.cfg.URL, strings.NewReader(query))
	if err == nil {
		if s.cfg.User != "" || s.cfg.Password != "" {
			r.SetBasicAuth(cmp.Or(s.cfg.User, "default"), s.cfg.Password)
		}
		resp, err = s.client.Do(r)
	}
	if withURL, ok := errors.AsType[*url.Error](err); ok {
		err = withURL.Err
	}
	return resp, err
}

// runQuery sends a query to ClickHouse and calls the function row for each row of the result. If
// runQuery returns an error, the caller must discard the rows that it has received.
func (s *Store) runQuery(ctx context.Context, query string, row func([]cell) error) error {
	wrap := func(err error) error { return fmt.Errorf("cannot query ClickHouse at %s: %w", s.server, err) }
	resp, err := s.post(ctx, query+" FORMAT JSONCompact")
	if err != nil {
		return wrap(explainTimeout(ctx, err))
	}
	defer resp.Body.Close() //nolint:errcheck // only read
	limited := &io.LimitedReader{R: resp.Body, N: maxResponseSize}
	body := &tailReader{source: limited}
	if resp.StatusCode != http.StatusOK {
		return wrap(s.explainServerError(body.readRemainingTail(), resp.Status))
	}
	err = readJSONRows(body, row)
	if err == nil || errors.Is(err, flow.ErrTooLarge) {
		return err
	}
	if limited.N == 0 {
		return flow.ErrTooLarge
	}
	if f, ok := errors.AsType[serverException](err); ok {
		return wrap(s.explainServerError(string(f), resp.Status))
	}
	if text := body.readRemainingTail(); exceptionPattern.MatchString(text) {
		// The query failed after the response had begun.
		return wrap(s.explainServerError(text, resp.Status))
	}
	return wrap(explainTimeout(ctx, err))
}

// runSharedQuery is like runQuery, but concurrent callers with the same query share one request. It
// is meant for the small preparatory queries of Sum, because an impact estimate calls Sum several
// times at once for the same period. Callers share a request only if their contexts have the same
// Done channel.
func (s *Store) runSharedQuery(ctx context.Context, query string, row func([]cell) error) error {
	shared, err, _ := s.flight.Do(fmt.Sprintf("%p %s", ctx.Done(), query), func() (any, error) {
		var rows [][]cell
		err := s.runQuery(ctx, query, func(cells []cell) error {
			rows = append(rows, cells)
			if len(rows) > flow.MaxRows {
				return flow.ErrTooLarge
			}
			return nil
		})
		return rows, err
	})
	rows, _ := shared.([][]cell)
	for i := 0; i < len(rows) && err == nil; i++ {
		err = row(rows[i])
	}
	return err
}

// explainTimeout returns an error with advice for the operator if ctx's deadline has passed.
// Otherwise it returns err.
func explainTimeout(ctx context.Context, err error) error {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("the query timed out; query a shorter period, or check the server's load: %w", ctx.Err())
	}
	return err
}

// readJSONRows parses a response in the format JSONCompact and calls the function row for each
// result row. It checks the row count at the end of the response, so that a truncated response is
// not mistaken for a complete one.
func readJSONRows(from io.Reader, row func([]cell) error) error {
	// Unlike json.Decoder, this decoder reports every truncation as io.ErrUnexpectedEOF.
	d := jsontext.NewDecoder(from, jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
	rows, reportedRows := 0, -1
	readData := func() error {
		for d.PeekKind() != jsontext.KindEndArray {
			var cells []cell
			if err := decodeValue(d, &cells); err != nil {
				return err
			}
			if err := row(cells); err != nil {
				return err
			}
			rows++
		}
		return expectDelim(d, jsontext.KindEndArray)
	}
	err := expectDelim(d, jsontext.KindBeginObject)
	for err == nil && d.PeekKind() != jsontext.KindEndObject {
		var key string
		if err = decodeValue(d, &key); err != nil {
			break
		}
		switch key {
		case "data":
			if err = expectDelim(d, jsontext.KindBeginArray); err == nil {
				err = readData()
			}
		case "rows":
			err = decodeValue(d, &reportedRows)
		case "exception": // Newer versions report a failure in well-formed JSON.
			var text serverException
			if err = decodeValue(d, &text); err == nil {
				err = text
			}
		default:
			err = d.SkipValue()
		}
	}
	if err == nil {
		err = expectDelim(d, jsontext.KindEndObject)
	}
	_, malformed := errors.AsType[*jsontext.SyntacticError](err)
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("the response was truncated after %d rows", rows)
	case malformed:
		return fmt.Errorf("cannot parse the response after %d rows: %w", rows, err)
	case err != nil:
		return err
	case reportedRows != rows:
		return fmt.Errorf("the response has %d rows, but its row count is %d", rows, reportedRows)
	}
	return nil
}

// decodeValue reads the next JSON value into v.
func decodeValue(d *jsontext.Decoder, v any) error {
	value, err := d.ReadValue()
	if err != nil {
		return err
	}
	return json.Unmarshal(value, v)
}

// expectDelim reads the next JSON token, and returns an error unless it is the given delimiter.
func expectDelim(d *jsontext.Decoder, want jsontext.Kind) error {
	t, err := d.ReadToken()
	if err == nil && t.Kind() != want {
		return errors.New("the response is not in ClickHouse's format")
	}
	return err
}

// exceptionPattern matches the code and message of a ClickHouse error, which may follow any partial
// output.
var exceptionPattern = regexp.MustCompile(`Code: (\d+)\. DB::Exception: ((?s:.*))`)

// explainServerError converts the body and HTTP status of a failed response into an error that an
// operator can act on.
func (s *Store) explainServerError(text, status string) error {
	found := exceptionPattern.FindStringSubmatch(text)
	if found == nil {
		return fmt.Errorf("the server returned %s; check that the URL points to ClickHouse's HTTP port", status)
	}
	message, _, _ := strings.Cut(found[2], "\n")
	if len(message) > 300 {
		message = strings.ToValidUTF8(message[:300], "") + "…"
	}
	user := cmp.Or(s.cfg.User, "default")
	switch found[1] {
	case "516", "192", "193", "194": // AUTHENTICATION_FAILED and older codes
		return fmt.Errorf("authentication failed for user %q: no such user, or a wrong password", user)
	case "497": // ACCESS_DENIED
		return fmt.Errorf("user %q lacks a privilege: %s", user, message)
	case "159", "160": // TIMEOUT_EXCEEDED, TOO_SLOW
		return fmt.Errorf("the query exceeds the time limit of user %q; query a shorter period, or raise max_execution_time: %s", user, message)
	case "241": // MEMORY_LIMIT_EXCEEDED
		return fmt.Errorf("the query exceeds the server's memory limit; query a shorter period: %s", message)
	case "47": // UNKNOWN_IDENTIFIER
		return fmt.Errorf("a column was removed during the query; try again: %s", message)
	}
	return fmt.Errorf("the server returned an error: %s", message)
}

// tailReader is an io.Reader that retains the last bytes read, because ClickHouse appends its error
// message to the end of a response.
type tailReader struct {
	source io.Reader
	last   []byte
}

const tailLength = 16 << 10

// Read implements io.Reader.
func (t *tailReader) Read(p []byte) (int, error) {
	n, err := t.source.Read(p)
	t.last = append(t.last, p[:n]...)
	if len(t.last) > 2*tailLength {
		t.last = append(t.last[:0], t.last[len(t.last)-tailLength:]...)
	}
	return n, err
}

// readRemainingTail reads the input to its end and returns the retained last bytes.
func (t *tailReader) readRemainingTail() string {
	_, _ = io.Copy(io.Discard, t) // After a read error, the partial text suffices.
	return string(t.last)
}
