package clickhouse

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/testing/faketime"
)

// defaultColumns lists the columns of akvorado's default schema that this package queries.
const defaultColumns = "TimeReceived SamplingRate Packets Bytes EType Proto SrcAddr DstAddr SrcPort DstPort ExporterAddress ExporterName InIfName OutIfName"

// jsonRows returns a complete response in the JSONCompact format with the given rows.
func jsonRows(list ...string) string {
	return fmt.Sprintf(`{"meta": [], "data": [%s], "rows": %d, "statistics": {"elapsed": 0.01}}`, strings.Join(list, ","), len(list))
}

// columnsResponse returns the response to a schema query for a table "flows" with the given
// space-separated columns.
func columnsResponse(names string) string {
	var list []string
	for name := range strings.FieldsSeq(names) {
		list = append(list, fmt.Sprintf(`["flows", %q]`, name))
	}
	return jsonRows(list...)
}

// fakeServer imitates ClickHouse. It checks the credentials, responds to schema queries with
// columns, and passes data queries to answer.
type fakeServer struct {
	columns string
	answer  http.HandlerFunc
}

func (s *fakeServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	if user, password, _ := r.BasicAuth(); user != "tidegate" || password != "hunter2" || strings.Contains(r.URL.String()+string(body), "hunter2") {
		w.WriteHeader(http.StatusForbidden)
		_, _ = io.WriteString(w, "Code: 516. DB::Exception: tidegate: Authentication failed: password is incorrect. (AUTHENTICATION_FAILED)\n")
		return
	}
	if strings.Contains(string(body), "system.columns") {
		_, _ = io.WriteString(w, s.columns)
		return
	}
	if strings.HasPrefix(string(body), "SELECT 1 ") && !strings.Contains(string(body), timeCondition(hourQuery.From, hourQuery.To)) {
		// Report that the table is up to date.
		_, _ = io.WriteString(w, jsonRows("[1]"))
		return
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	s.answer(w, r)
}

func respondWith(answer string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, answer) }
}

func newTestStore(t *testing.T, s *fakeServer) *Store {
	t.Helper()
	at := httptest.NewServer(s)
	t.Cleanup(at.Close)
	return New(Config{URL: at.URL, User: "tidegate", Password: "hunter2"})
}

var (
	noon      = time.Date(2026, 12, 21, 12, 0, 0, 0, time.UTC)
	hourQuery = flow.SumQuery{From: noon, To: noon.Add(time.Hour)}
)

// TestSumConvertsClickHouseRows checks that Sum parses result rows whose numbers are JSON strings
// or JSON numbers, and reports a grouping column that the table lacks as unknown.
func TestSumConvertsClickHouseRows(t *testing.T) {
	t.Parallel()
	// Each row holds the grouping columns of the query, without the missing TCP flags, and then the
	// packets, bytes, samples and sampling rate.
	s := &fakeServer{columns: columnsResponse(defaultColumns), answer: respondWith(jsonRows(`["1797854400", "::ffff:198.51.100.1", 443, "pe1", "4000", "240000", "4", "1000"]`, `[1797854400, "2001:db8::1", 53, "pe1", 1000, 60000, 1, 0]`))}
	q := hourQuery
	q.By = []flow.Column{flow.Time, flow.Source, flow.TCPFlags, flow.DestinationPort, flow.Exporter}
	q.Step = time.Hour
	got, err := newTestStore(t, s).Sum(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}
	want := &flow.SumResult{
		Rows: []flow.Row{
			{Time: noon, Source: netip.MustParseAddr("198.51.100.1"), DestinationPort: 443, Exporter: "pe1", Packets: 4000, Bytes: 240000, Samples: 4, Rate: 1000},
			{Time: noon, Source: netip.MustParseAddr("2001:db8::1"), DestinationPort: 53, Exporter: "pe1", Packets: 1000, Bytes: 60000, Samples: 1},
		},
		Unknown: []flow.Unknown{{Column: flow.TCPFlags}},
	}
	if diff := cmp.Diff(want, got, cmp.Comparer(func(a, b netip.Addr) bool { return a == b })); diff != "" {
		t.Errorf("Sum (-want +got)\n%s", diff)
	}
}

// slowTransport counts requests and responds to each after a millisecond.
type slowTransport struct {
	http.Handler
	requests atomic.Int32
}

func (s *slowTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	s.requests.Add(1)
	time.Sleep(time.Millisecond)
	w := httptest.NewRecorder()
	s.ServeHTTP(w, r)
	return w.Result(), nil
}

// TestConcurrentSumsShareAuxiliaryQueries checks that each additional concurrent Sum over the same
// period costs only one more request.
func TestConcurrentSumsShareAuxiliaryQueries(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		requests := func(sums int) int32 {
			transport := &slowTransport{Handler: &fakeServer{columns: columnsResponse(defaultColumns), answer: respondWith(jsonRows(`[1000, 60000, 1, 1000]`))}}
			s := New(Config{URL: "http://127.0.0.1", User: "tidegate", Password: "hunter2", Transport: transport})
			var calls sync.WaitGroup
			for range sums {
				calls.Go(func() {
					if a, err := s.Sum(t.Context(), hourQuery); err != nil || a.Rows[0].Bytes != 60000 {
						t.Errorf("Sum = %+v, %v; want a row with 60000 bytes", a, err)
					}
				})
			}
			calls.Wait()
			return transport.requests.Load()
		}
		if one, six := requests(1), requests(6); six != one+5 {
			t.Errorf("six concurrent sums made %d requests, want %d (five more than one sum)", six, one+5)
		}
	})
}

// TestSumRejectsBadResponses checks that Sum returns a descriptive error, rather than a result, for
// a truncated, inconsistent or failed response.
func TestSumRejectsBadResponses(t *testing.T) {
	t.Parallel()
	const row = `["1000", "60000", "1", "1000"]`
	whole := jsonRows(row)
	status := func(code int, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(code)
			_, _ = io.WriteString(w, body)
		}
	}
	// An empty second field stands for the default columns.
	for _, bad := range []struct {
		name, columns string
		answer        http.HandlerFunc
		want          string
	}{
		{"cut off between rows", "", respondWith(whole[:strings.Index(whole, row)+len(row)]), "the response was truncated after 1 rows"},
		{"cut off in a row", "", respondWith(whole[:strings.Index(whole, row)+9]), "the response was truncated after 0 rows"},
		{"cut off before its end", "", respondWith(whole[:len(whole)-1]), "the response was truncated after 1 rows"},
		{"nothing", "", respondWith(""), "the response was truncated after 0 rows"},
		{"fewer rows than its row count", "", respondWith(strings.Replace(whole, `"rows": 1`, `"rows": 2`, 1)), "the response has 1 rows, but its row count is 2"},
		{"an error after it began", "", respondWith(whole[:strings.Index(whole, row)+9] + "\r\nCode: 241. DB::Exception: Memory limit exceeded. (MEMORY_LIMIT_EXCEEDED)\n"), "the query exceeds the server's memory limit"},
		{"an error in an answer that ends properly", "", respondWith(strings.TrimSuffix(whole, "}") + `, "exception": "Code: 241. DB::Exception: Memory limit exceeded. (MEMORY_LIMIT_EXCEEDED)"}`), "the query exceeds the server's memory limit"},
		{"a server timeout", "", status(500, "Code: 159. DB::Exception: Timeout exceeded: elapsed 5 seconds. (TIMEOUT_EXCEEDED)"), `exceeds the time limit of user "tidegate"`},
		{"an unknown error code", "", status(500, "Code: 999. DB::Exception: The moon is full.\nstack"), "the server returned an error: The moon is full."},
		{"another server", "", status(404, "<html>"), "the server returned 404 Not Found; check that the URL points to ClickHouse's HTTP port"},
		{"another server that returns 200", "", respondWith("<html>"), "cannot parse the response"},
		{"a redirect", "", http.RedirectHandler("http://192.0.2.1/", http.StatusTemporaryRedirect).ServeHTTP, "the server returned 307 Temporary Redirect"},
		{"other columns", "", respondWith(jsonRows(`["1000"]`)), "the response has unexpected columns"},
		{"no number", "", respondWith(jsonRows(`["1000", "a", "1", "1000"]`)), "the response has unexpected columns"},
		{"no table", jsonRows(), respondWith(whole), `shows no table default.flows to user "tidegate"`},
		{"no Packets column", columnsResponse("TimeReceived SamplingRate Bytes EType"), respondWith(whole), "it has no column Packets"},
		{"no flows at all", "", respondWith(jsonRows()), "the flow store has no flows for that period"},
	} {
		t.Run(bad.name, func(t *testing.T) {
			t.Parallel()
			s := &fakeServer{columns: bad.columns, answer: bad.answer}
			if s.columns == "" {
				s.columns = columnsResponse(defaultColumns)
			}
			got, err := newTestStore(t, s).Sum(t.Context(), hourQuery)
			if err == nil || !strings.Contains(err.Error(), bad.want) {
				t.Errorf("Sum = %v, %v; want an error containing %q", got, err, bad.want)
			}
		})
	}
}

// TestSumReportsAuthTimeoutAndSizeErrors checks the errors that Sum returns for a wrong password,
// an expired deadline, too many result rows and an oversized query.
func TestSumReportsAuthTimeoutAndSizeErrors(t *testing.T) {
	t.Parallel()
	t.Run("wrong password", func(t *testing.T) {
		t.Parallel()
		s := newTestStore(t, &fakeServer{})
		s.cfg.Password = "hunter3"
		_, err := s.Sum(t.Context(), hourQuery)
		if err == nil || !strings.Contains(err.Error(), `authentication failed for user "tidegate": no such user, or a wrong password`) || strings.Contains(err.Error(), "hunter") {
			t.Errorf("Sum error = %v, want one that reports the refused user and omits the password", err)
		}
	})
	t.Run("no answer in time", func(t *testing.T) {
		t.Parallel()
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		_, err := newTestStore(t, &fakeServer{columns: columnsResponse(defaultColumns), answer: func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }}).Sum(ctx, hourQuery)
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "the query timed out") {
			t.Errorf("Sum error = %v, want context.DeadlineExceeded containing \"the query timed out\"", err)
		}
	})
	t.Run("more rows than maxRows", func(t *testing.T) {
		t.Parallel()
		s := newTestStore(t, &fakeServer{columns: columnsResponse(defaultColumns), answer: respondWith(`{"data": [` + strings.Repeat("[1,1,1,1],", 11))})
		s.maxRows = 10
		if _, err := s.Sum(t.Context(), hourQuery); !errors.Is(err, flow.ErrTooLarge) {
			t.Errorf("Sum error = %v, want %v", err, flow.ErrTooLarge)
		}
	})
	t.Run("more prefixes than fit into a query", func(t *testing.T) {
		t.Parallel()
		q := hourQuery
		for i := range 14_000 {
			q.Where = append(q.Where, flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{
				flowspec.Source(netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 18 + byte(i>>15), byte(i >> 7), byte(i << 1)}), 32)),
			}})
		}
		if _, err := newTestStore(t, &fakeServer{columns: columnsResponse(defaultColumns)}).Sum(t.Context(), q); err == nil || !strings.Contains(err.Error(), "query fewer prefixes") {
			t.Errorf("Sum error = %v, want one containing \"query fewer prefixes\"", err)
		}
	})
}

// TestMatchesConditionSQL checks the SQL condition that is generated for each kind of FlowSpec
// match, and that components whose columns the table lacks are reported as unknown.
func TestMatchesConditionSQL(t *testing.T) {
	t.Parallel()
	// The field more names a column that the table has in addition to defaultColumns. The EType is
	// 2048 for IPv4 and 34525 for IPv6, and IPv4 addresses are stored in their IPv4-mapped form.
	for _, row := range []struct {
		name, match, more, want string
		unknown                 []flowspec.ComponentType
	}{
		{"a network", "dst 192.0.2.0/24", "", "(EType = 2048 AND (IPv6CIDRToRange(DstAddr, 120).1 IN ('::ffff:192.0.2.0')))", nil},
		{"a host and ports", "src 2001:db8::1/128 proto udp dport 53|1000-2000", "", "(EType = 34525 AND (SrcAddr IN ('2001:db8::1')) AND (Proto IN (17)) AND Proto IN (6, 17) AND (DstPort BETWEEN 1000 AND 2000 OR DstPort IN (53)))", nil},
		{"a mean length", "ipv4 len 468", "", "(EType = 2048 AND (Bytes >= 468 * Packets AND Bytes < 469 * Packets))", nil},
		{"flags that are not recorded", "ipv4 tcp-flags syn", "", "(EType = 2048 AND Proto = 6)", []flowspec.ComponentType{flowspec.TCPFlags}},
		{"flags", "ipv4 tcp-flags syn", "TCPFlags", "(EType = 2048 AND Proto = 6 AND (Packets = 1 AND (bitAnd(TCPFlags, 2) IN (2)) OR Packets > 1 AND (bitAnd(TCPFlags, 2) = 2)))", nil},
		{"ICMP that is not recorded", "ipv6 icmp-type 128", "ICMPv4Type", "(EType = 34525 AND Proto = 58)", []flowspec.ComponentType{flowspec.ICMPType}},
		{"ICMP", "ipv6 icmp-type 128", "ICMPv6Type", "(EType = 34525 AND Proto = 58 AND (ICMPv6Type IN (128)))", nil},
		{"fragments have no ports", "ipv4 frag is-fragment", "", "(EType = 2048 AND SrcPort = 0 AND DstPort = 0)", []flowspec.ComponentType{flowspec.Fragment}},
		{"fragments", "ipv4 frag is-fragment", "IPFragmentOffset", "(EType = 2048 AND IPFragmentOffset > 0)", nil},
		{"DSCP", "ipv4 dscp 46", "IPTos", "(EType = 2048 AND (bitShiftRight(IPTos, 2) IN (46)))", nil},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			m, err := flowspec.ParseMatch(row.match)
			if err != nil {
				t.Fatal(err)
			}
			w := whereBuilder{table: table{hasColumn: map[string]bool{}}, splitBudget: maxSplitPrefixes}
			for name := range strings.FieldsSeq(defaultColumns + " " + row.more) {
				w.table.hasColumn[name] = true
			}
			if diff := cmp.Diff(row.want, w.matchesCondition([]flowspec.Match{m})); diff != "" {
				t.Errorf("SQL condition (-want +got)\n%s", diff)
			}
			var unknown []flowspec.ComponentType
			for _, u := range w.unknown {
				unknown = append(unknown, u.Component)
			}
			if diff := cmp.Diff(row.unknown, unknown); diff != "" {
				t.Errorf("unknown components (-want +got)\n%s", diff)
			}
		})
	}
}

// TestReducePrefixLengths checks that prefixes are split into longer ones to reduce the number of
// distinct lengths, and thus of lookups, and that splitting adds no more prefixes than splitBudget
// allows.
func TestReducePrefixLengths(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name, given, want string
		spare             int
	}{
		{"none", "", "", maxSplitPrefixes},
		{"three lengths", "192.0.2.128/27 192.0.2.0/25 192.0.2.192/26", "192.0.2.0/27 192.0.2.32/27 192.0.2.64/27 192.0.2.96/27 192.0.2.192/27 192.0.2.224/27 192.0.2.128/27", maxSplitPrefixes},
		{"too far apart", "2001:db8::/48 2001:db8:1::/126 2001:db8:2::/127", "2001:db8::/48 2001:db8:1::/127 2001:db8:1::2/127 2001:db8:2::/127", maxSplitPrefixes},
		{"budget for one more prefix", "192.0.2.0/25 192.0.2.128/26 192.0.2.192/27", "192.0.2.0/26 192.0.2.64/26 192.0.2.128/26 192.0.2.192/27", 1},
		{"no budget", "192.0.2.0/25 192.0.2.128/26", "192.0.2.0/25 192.0.2.128/26", 0},
	} {
		var ps []netip.Prefix
		for text := range strings.FieldsSeq(row.given) {
			ps = append(ps, netip.MustParsePrefix(text))
		}
		w := whereBuilder{splitBudget: row.spare}
		if got := fmt.Sprint(w.reducePrefixLengths(ps)); got != "["+row.want+"]" || w.splitBudget < 0 {
			t.Errorf("%s: reducePrefixLengths = %s with remaining budget %d, want [%s] and a budget of at least 0", row.name, got, w.splitBudget, row.want)
		}
	}
}

// TestPrefixSplitRespectsMaxQuerySize checks that buildQuery splits prefixes only if the query then
// stays within maxQuerySize.
func TestPrefixSplitRespectsMaxQuerySize(t *testing.T) {
	t.Parallel()
	from := func(p netip.Prefix) flowspec.Match {
		return flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Source(p)}}
	}
	for hosts, wantSplit := range map[int]bool{10_000: true, 10_400: false} {
		// Each host adds 25 octets; no two are adjacent.
		q := hourQuery
		q.Where = []flowspec.Match{from(netip.MustParsePrefix("192.0.2.0/24"))}
		for i := range hosts {
			q.Where = append(q.Where, from(netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 18, byte(100 + i/70), byte(100 + i%70*2)}), 32)))
		}
		query := table{hasColumn: map[string]bool{"SrcAddr": true}}.buildQuery(q).text
		// The last address of the /24 appears only if that prefix has been split into hosts.
		if isSplit := strings.Contains(query, "192.0.2.255"); isSplit != wantSplit || len(query) > maxQuerySize {
			t.Errorf("%d hosts: split = %t with a query of %d octets, want %t and at most %d octets", hosts, isSplit, len(query), wantSplit, maxQuerySize)
		}
	}
}

// TestSumUsesHourlyTableWhenPossible checks that Sum reads akvorado's hourly table for queries
// about whole hours and columns that this table has, and the raw table otherwise.
func TestSumUsesHourlyTableWhenPossible(t *testing.T) {
	t.Parallel()
	// The schema gets an hourly table that has only the columns TimeReceived and ExporterName.
	both := strings.Replace(columnsResponse(defaultColumns), `"data": [`, `"data": [["flows_1h0m0s", "TimeReceived"], ["flows_1h0m0s", "ExporterName"],`, 1)
	both = strings.Replace(both, `"rows": 14`, `"rows": 16`, 1)
	for _, row := range []struct {
		name   string
		change func(*flow.SumQuery)
		want   string
	}{
		{"exporters by hour", func(q *flow.SumQuery) { q.By, q.Step = []flow.Column{flow.Exporter, flow.Time}, time.Hour }, "FROM `default`.`flows_1h0m0s`"},
		{"a column that only the raw table has", func(q *flow.SumQuery) { q.By = []flow.Column{flow.Source} }, "FROM `default`.`flows` "},
		{"a part of an hour", func(q *flow.SumQuery) { q.To = q.To.Add(time.Minute) }, "FROM `default`.`flows` "},
		{"steps of minutes", func(q *flow.SumQuery) { q.By, q.Step = []flow.Column{flow.Time}, time.Minute }, "FROM `default`.`flows` "},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			asked := ""
			s := &fakeServer{columns: both, answer: func(w http.ResponseWriter, r *http.Request) {
				if query, _ := io.ReadAll(r.Body); strings.Contains(string(query), "sum(") {
					asked = string(query)
					_, _ = io.WriteString(w, jsonRows())
					return
				}
				_, _ = io.WriteString(w, jsonRows("[1]"))
			}}
			q := hourQuery
			row.change(&q)
			if _, err := newTestStore(t, s).Sum(t.Context(), q); err != nil {
				t.Fatal(err)
			}
			if !strings.Contains(asked, row.want) {
				t.Errorf("query = %s, want it to contain %s", asked, row.want)
			}
		})
	}
}

// FuzzRead checks that readJSONRows succeeds only if the response contains a closing brace and the
// row count.
func FuzzRead(f *testing.F) {
	whole := jsonRows(`["1000", "60000", "1", "1000"]`, `[1, 2, null, "a\"b"]`)
	for _, seed := range []string{whole, whole[:len(whole)-1], jsonRows(), "", "{}", `{"rows": 0}`, `{"data": [[1]], "rows": 1, "exception": "Code: 241. DB::Exception: x"}`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		count := 0
		err := readJSONRows(strings.NewReader(text), func([]cell) error { count++; return nil })
		if err == nil && (!strings.Contains(text, "}") || !strings.Contains(text, fmt.Sprint(count))) {
			t.Errorf("readJSONRows accepted %d rows without a closing brace or row count, want an error", count)
		}
	})
}
