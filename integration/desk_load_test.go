//go:build slow

package integration_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/lab/sim"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// The performance targets of the web UI with 5,000 links and 2,000 mitigations. On two slow cores,
// the slowest page takes up to 320 ms, and the open pages cost 7 to 10 % of a CPU. The targets add
// a margin for noise.
const (
	maxPageLatency  = 400 * time.Millisecond // 95th percentile, measured without a browser
	maxUpdateDelay  = time.Second            // until an open page shows a change
	openPages       = 200
	maxOpenPagesCPU = 0.15 // share of one CPU, while nothing changes
)

// manyLinksDocuments returns the documents of 1,000 customers with 5,000 links in total. It appends
// attackedCustomer and the given Router document, whose prefix limit it raises.
func manyLinksDocuments(router string) string {
	var b strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&b, "kind: Customer\nid: institute-%d\nname: Institute %d\nofficial: [21.%d.%d.0/24]\ncontacts: [noc@institute-%d.example]\nlinks:\n", i, i, i>>8, i&255, i)
		for j := range 5 {
			fmt.Fprintf(&b, "- {prefix: 10.%d.%d.%d/30, pe: pe%d, interface: xe-0/0/%d, state: in-use}\n", i>>8, i&255, 4*j, i%50, j)
		}
		b.WriteString("---\n")
	}
	b.WriteString(strings.ReplaceAll(attackedCustomer, "transit", "edge"))
	return b.String() + strings.ReplaceAll(router, "max_prefix: 3000", "max_prefix: 100000")
}

// httpsClient returns an HTTPS client with the node's certificate for role.
func (s *single) httpsClient(t *testing.T, role string) *http.Client {
	t.Helper()
	return clientWith(t, filepath.Join(s.lab.Dir(), "n1", "pki", role))
}

// clientWith returns an HTTPS client with the certificate in dir.
func clientWith(t *testing.T, dir string) *http.Client {
	t.Helper()
	own, err := tls.LoadX509KeyPair(filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"))
	if err != nil {
		t.Fatal(err)
	}
	ca, err := os.ReadFile(filepath.Join(dir, "ca.pem"))
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	transport := &http.Transport{TLSClientConfig: &tls.Config{Certificates: []tls.Certificate{own}, RootCAs: roots}}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// timeGet reads the whole response to a GET request and returns how long that took.
func timeGet(ctx context.Context, c *http.Client, address string) (time.Duration, error) {
	began := time.Now()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return 0, err
	}
	r, err := c.Do(req)
	if err != nil {
		return 0, err
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	if r.StatusCode != http.StatusOK {
		err = errors.Join(err, fmt.Errorf("%s: %s", r.Status, text))
	}
	return time.Since(began), err
}

// streamEvents opens the event stream of a page of the web UI whose base URL is the argument at. It
// calls the function event for each received line, until ctx ends.
func streamEvents(ctx context.Context, c *http.Client, at, page string, event func(string)) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, at+"/live?page="+url.QueryEscape(page), nil)
	if err != nil {
		return err
	}
	r, err := c.Do(req)
	if err != nil {
		return err
	}
	defer r.Body.Close()
	if r.StatusCode != http.StatusOK {
		return errors.New(r.Status)
	}
	lines := bufio.NewScanner(r.Body)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		event(lines.Text())
	}
	return errors.Join(lines.Err(), io.ErrUnexpectedEOF)
}

// TestDeskUnderLoad checks the web UI's performance targets with 5,000 links and 2,000 mitigations:
// the latency of pages, the delay of live updates, and the CPU cost of open pages. It repeats each
// measurement, because other load on the machine may distort a single one.
func TestDeskUnderLoad(t *testing.T) {
	at := freePort(t)
	s := startSingleWith(t, func(*single) string { return fmt.Sprintf("desk: {listen: %q}\n", at) })
	at = "https://" + at
	s.startManyAttacks(t, 2000)
	admin := s.httpsClient(t, "admin")
	pages := []string{
		"/", "/attacks/M1", "/attacks/M1/story", "/approvals", "/customers", "/customers?q=21.0.7.1", "/customers/institute-7", "/customers/attacked", "/routers", "/audit",
		"/start?target=20.0.0.128/25&do=discard",
	}
	// Page latency: the best 95th percentile of up to three rounds. took[18] is the 19th of 20.
	for _, page := range pages {
		best := time.Hour
		for range 3 {
			var took []time.Duration
			for range 20 {
				d, err := timeGet(t.Context(), admin, at+page)
				if err != nil {
					t.Fatalf("GET %s: %v", page, err)
				}
				took = append(took, d)
			}
			slices.Sort(took)
			if best = min(best, took[18]); best < maxPageLatency/2 {
				break
			}
		}
		t.Logf("%s: p95 %s", page, best.Round(time.Millisecond))
		if best > maxPageLatency {
			overBudget(t, "GET %s: p95 latency is %s, want at most %s", page, best, maxPageLatency)
		}
	}

	// Live updates: the median delay over five withdrawals.
	var seen []time.Duration
	for i := range 5 {
		seen = append(seen, updateDelay(t, admin, at, func() {
			s.as("operator").mustRun("mitigation", "withdraw", fmt.Sprintf("M%d", i+1), "--reason", "over")
		}, fmt.Sprintf("/attacks/M%d", i+1)))
	}
	slices.Sort(seen)
	t.Logf("changes are seen after %s", seen)
	if seen[2] > maxUpdateDelay {
		overBudget(t, "an open page shows a change after %s (median), want at most %s", seen[2], maxUpdateDelay)
	}

	// CPU cost of open pages: the median of three measurements.
	shares := []float64{s.openPagesCPU(t, admin, at, pages), s.openPagesCPU(t, admin, at, pages), s.openPagesCPU(t, admin, at, pages)}
	slices.Sort(shares)
	share := shares[1]
	t.Logf("%d open pages cost %.1f %% of a processor (%.1f to %.1f)", openPages, 100*share, 100*shares[0], 100*shares[2])
	if share > maxOpenPagesCPU {
		overBudget(t, "%d open pages cost %.1f %% of a CPU, want at most %.0f", openPages, 100*share, 100*maxOpenPagesCPU)
	}
}

// TestDeskLatencyWithHundredAttacks checks that each page responds within a second while three
// collectors detect attacks on 100 customers, half of which are in observe mode.
func TestDeskLatencyWithHundredAttacks(t *testing.T) {
	const (
		attacked = 100
		rounds   = 10
	)
	host := func(i int) string { return fmt.Sprintf("198.18.%d.10", i) }
	documents := "{kind: Safeguards, name: default, max_starts_per_minute: 0, max_starts_per_minute_per_source: 0}\n"
	for i := range attacked {
		documents += fmt.Sprintf("---\n{kind: Customer, id: c%[1]d, name: Institute %[1]d, official: [198.18.%[1]d.0/24], capacity: 200Mbps, detection: {mode: %s}}\n",
			i, []string{"mitigate", "observe"}[i%2])
	}
	w := &operatorSession{watchedNetwork: startWatchedNetwork(t, documents)}
	w.node = w.leader()
	for i := range attacked {
		w.send(host(i), host(i), sim.OfficeTraffic()[0])
	}
	w.startCollectors()
	w.waitDetection("all customers are watched", func(d *pb.GetDetectionResponse) bool { return d.GetWatched() == attacked })
	flood := amplificationFlood(123)
	flood.PPS = 25e3
	for i := range attacked {
		w.send("flood to "+host(i), host(i), flood)
	}
	w.await("all attacks are listed, and half of them mitigated", func() error {
		var list pb.ListAttacksResponse
		w.getProto(&list, "/v1/attacks")
		mitigated := len(slices.DeleteFunc(list.GetAttacks(), func(a *pb.Attack) bool { return a.GetMitigation() == "" }))
		if list.GetTotal() < attacked || mitigated < attacked/2 {
			return fmt.Errorf("got %d attacks and %d mitigated, want at least %d and %d", list.GetTotal(), mitigated, attacked, attacked/2)
		}
		return nil
	})
	w.waitOutput(w.on(w.node, "viewer"), "attack show -o wide "+host(0), "Source port")

	admin := clientWith(t, filepath.Join(w.lab.Dir(), "admin"))
	for _, page := range []string{
		"/", "/attacks", "/attack?target=" + host(0), "/attack?target=" + host(1), "/attacks/M1", "/attacks/M1/story", "/mitigations", "/approvals",
		"/customers", "/customers/c1", "/detection", "/exceptions", "/routers", "/policies", "/audit", "/start?prepared=any&target=" + host(1) + "/32",
	} {
		var took []time.Duration
		for range rounds {
			d, err := timeGet(t.Context(), admin, w.hosts[w.node].desk+page)
			if err != nil {
				t.Fatalf("GET %s: %v", page, err)
			}
			took = append(took, d.Round(time.Millisecond))
		}
		slices.Sort(took)
		t.Logf("%s: median %s, slowest %s", page, took[rounds/2], took[rounds-1])
		if took[rounds-2] > time.Second {
			// Ignore the slowest request, which other load may have delayed.
			t.Errorf("GET %s took %s, want at most 1s for all but the slowest request", page, took)
		}
	}
}

// updateDelay opens the event stream of a mitigation's page, calls change, and returns how long the
// page then takes to show that the mitigation has ended.
func updateDelay(t *testing.T, c *http.Client, at string, change func(), page string) time.Duration {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	first, over := make(chan struct{}), make(chan time.Time, 1)
	go func() {
		heard := false
		_ = streamEvents(ctx, c, at, page, func(line string) {
			if !heard {
				heard = true
				close(first)
			}
			if strings.Contains(line, "This mitigation has ended") && len(over) == 0 {
				over <- time.Now()
			}
		}) // returns when ctx ends
	}()
	select {
	case <-first:
	case <-ctx.Done():
		t.Fatalf("%s: timed out waiting for the first event", page)
	}
	change()
	began := time.Now() // the run time of the command does not count
	select {
	case seen := <-over:
		return seen.Sub(began)
	case <-ctx.Done():
		t.Fatalf("%s: timed out waiting for an event with \"This mitigation has ended\"", page)
		return 0
	}
}

// openPagesCPU returns the additional share of one CPU that the node uses while many pages (as many
// as the constant openPages) are open.
func (s *single) openPagesCPU(t *testing.T, c *http.Client, at string, pages []string) float64 {
	t.Helper()
	const span = 10 * time.Second
	before := s.cpuUsage(t, span)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	heard := make(chan struct{}, openPages)
	for i := range openPages {
		page := pages[i%len(pages)]
		if i%4 == 0 {
			page = fmt.Sprintf("/attacks/M%d", 100+i%20)
		}
		if strings.HasPrefix(page, "/start") || strings.HasPrefix(page, "/audit") || strings.HasPrefix(page, "/customers") && strings.Count(page, "/") == 1 {
			page = "/" // those pages have no live updates
		}
		go func() {
			first := true
			_ = streamEvents(ctx, c, at, page, func(string) {
				if first {
					first = false
					heard <- struct{}{}
				}
			}) // returns when ctx ends
		}()
	}
	for i := range openPages {
		select {
		case <-heard:
		case <-time.After(waitTimeout):
			t.Fatalf("%d open pages received an event, want %d", i, openPages)
		}
	}
	return max(0, s.cpuUsage(t, span)-before)
}

// cpuUsage waits for the duration span and returns the share of one CPU that the node used in that
// time.
func (s *single) cpuUsage(t *testing.T, span time.Duration) float64 {
	t.Helper()
	used := func() float64 {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", s.process.PID()))
		_, rest, ok := strings.Cut(string(text), ") ")
		fields := strings.Fields(rest)
		if err != nil || !ok || len(fields) < 13 {
			t.Fatalf("cannot read the node's CPU time: %v, %q", err, text)
		}
		user, uerr := strconv.ParseFloat(fields[11], 64)
		system, serr := strconv.ParseFloat(fields[12], 64)
		if uerr != nil || serr != nil {
			t.Fatalf("cannot parse the node's CPU time: user: %v, system: %v", uerr, serr)
		}
		return (user + system) / 100 // in seconds
	}
	before := used()
	time.Sleep(span) // the measured interval, in which nothing changes
	return (used() - before) / span.Seconds()
}
