//go:build slow

package integration_test

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/cli/client"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// largeNetwork returns the documents of 20,000 customers with 50,000 links, 200 protected blocks,
// 500 policies and 30 detectors.
func largeNetwork() string {
	var b strings.Builder
	at := func(base uint32, i int) netip.Addr {
		n := base + uint32(i)
		return netip.AddrFrom4([4]byte{byte(n >> 24), byte(n >> 16), byte(n >> 8), byte(n)})
	}
	link := 0
	for i := range 20_000 {
		fmt.Fprintf(&b, "---\nkind: Customer\nid: customer-%05d\nname: Institute %d of the network\nofficial: [%s/24, %q]\ncontacts: [noc@customer-%05d.example]\nlinks:\n",
			i, i*7919%20_000, at(24<<24, i<<8), fmt.Sprintf("2001:4%03x:%x::/48", i>>16, i&0xffff), i)
		for range 2 + i%2 {
			fmt.Fprintf(&b, "- {prefix: %s/30, pe: pe%d, interface: xe-%d/%d/%d.%d, state: in-use}\n", at(11<<24, 4*link), link*31%50, link%10, link%4, link*17%48, link*7919%4094)
			link++
		}
	}
	for i := range 200 {
		fmt.Fprintf(&b, "---\nkind: ProtectedBlock\nname: block-%d\npurpose: infrastructure\nprefixes: [%s/24]\n", i, at(172<<24|16<<16, i<<8))
	}
	for i := range 500 {
		fmt.Fprintf(&b, "---\nkind: Policy\nname: policy-%d\npriority: %d\nvectors: [ntp_amplification]\nsources: [detector-%d]\naction: {discard: true}\n", i, i, i%30)
	}
	for i := range 30 {
		fmt.Fprintf(&b, "---\nkind: Detector\nname: detector-%d\ntrust: 0.9\n", i)
	}
	return b.String()
}

// underAttackDocuments returns attackedCustomer and 50 routers that do not respond. Only two of
// them are in the group that gets the rules.
func underAttackDocuments() string {
	var b strings.Builder
	b.WriteString(attackedCustomer)
	for i := range 50 {
		group := "transit"
		if i > 1 { // the cost of sending rules to many routers is not measured here
			group = "others"
		}
		fmt.Fprintf(&b, "---\nkind: Router\nname: edge-%d\naddress: 127.0.1.%d\nasn: 65010\ngroup: %s\nfamilies: [ipv4]\nvalidation: disabled-by-import-policy\nprofile: bird\nmax_prefix: 100000\n", i, i+1, group)
	}
	return b.String()
}

const attackedCustomer = `kind: Customer
id: attacked
name: Attacked
official: [20.0.0.0/14]
---
kind: Policy
name: all
groups: [transit]
action: {discard: true}
lifetime: 6h
---
kind: Safeguards
name: default
max_mitigations: 30000
max_starts_per_minute: 0
max_starts_per_minute_per_source: 0
max_rules_per_minute: 0
operator_share: 0
source_share: 0
`

// bulkDetector is a detector client that reports numbered attacks, each on a different address.
type bulkDetector struct{ *client.Client }

func (c *cluster) newBulkDetector() bulkDetector {
	c.t.Helper()
	var servers []string
	for _, m := range c.members {
		servers = append(servers, m.api)
	}
	detector, err := client.New(client.Config{Servers: servers, TLSDir: filepath.Join(c.lab.Dir(), "detector"), RetryFor: waitTimeout, Dial: c.lab.Namespace().Dial})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = detector.Close() })
	return bulkDetector{detector}
}

// fullSize is the number of active mitigations in the full-size tests.
const fullSize = 20_000

// begin reports the start of n attacks, the first of which has the number in the argument from. It
// retries until each is mitigated.
func (a bulkDetector) begin(ctx context.Context, from, n int) error {
	return a.report(ctx, pb.SignalKind_SIGNAL_KIND_START, from, n)
}

// end reports the end of n attacks, the first of which has the number in the argument from.
func (a bulkDetector) end(ctx context.Context, from, n int) error {
	return a.report(ctx, pb.SignalKind_SIGNAL_KIND_END, from, n)
}

func (a bulkDetector) report(ctx context.Context, kind pb.SignalKind, from, n int) error {
	req := &pb.ReportRequest{}
	for i := from; i < from+n; i++ {
		at := 12*(i%fullSize) + 3*(i/fullSize) // no two targets are adjacent
		req.Signals = append(req.Signals, &pb.Signal{
			AttackId: strconv.Itoa(i), Seq: uint64(kind), Kind: kind, Vector: "dns_amplification", Targets: []string{netip.AddrFrom4([4]byte{20, byte(at >> 16), byte(at >> 8), byte(at)}).String()},
		})
	}
	for {
		r, err := a.Signals.Report(ctx, req)
		if err != nil {
			return err
		}
		var again []*pb.Signal
		for i, v := range r.GetVerdicts() {
			switch v.GetKind() {
			case pb.VerdictKind_VERDICT_KIND_MITIGATED, pb.VerdictKind_VERDICT_KIND_MERGED, pb.VerdictKind_VERDICT_KIND_ENDED:
			case pb.VerdictKind_VERDICT_KIND_RETRY:
				again = append(again, req.GetSignals()[i])
			default:
				return fmt.Errorf("a signal got the verdict %s (%s), want mitigated, merged, ended or retry", v.GetKind(), v.GetText())
			}
		}
		if req.Signals = again; len(again) == 0 {
			return nil
		}
		time.Sleep(pollInterval) // pause before the retry, as a detector would
	}
}

// startAll starts n attacks in batches of 500.
func (a bulkDetector) startAll(t *testing.T, n int) {
	t.Helper()
	began := time.Now()
	for i := 0; i < n; i += 500 {
		if err := a.begin(t.Context(), i, 500); err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("%d mitigations run after %s", n, time.Since(began).Round(time.Millisecond))
}

// startManyAttacks applies manyLinksDocuments, starts n attacks, and returns their detector.
func (s *single) startManyAttacks(t *testing.T, n int) bulkDetector {
	t.Helper()
	router := fmt.Sprintf(routerDocument, "edge1", "127.0.0.1", s.witness.Addr().Port(), 65010)
	s.as("admin").mustRun("apply", "-f", writeFile(t, s.lab, "many.yaml", manyLinksDocuments(router)))
	c, err := client.New(client.Config{Servers: []string{s.api}, TLSDir: filepath.Join(s.lab.Dir(), "n1", "pki", "detector"), RetryFor: waitTimeout})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	detector := bulkDetector{c}
	detector.startAll(t, n)
	return detector
}

// TestLargeApplyDoesNotBlockSignals applies the inventory of a large network in one request, while
// 20,000 mitigations are active and new signals arrive. No signal may wait more than 5 s. The limit
// is generous, so that a busy machine does not fail the test.
func TestLargeApplyDoesNotBlockSignals(t *testing.T) {
	c := newCluster(t)
	c.startNodes("in-process")
	c.waitReady()
	admin := c.as("admin")
	admin.mustRun("apply", "-f", c.write("attacked.yaml", underAttackDocuments()))
	detector := c.newBulkDetector()
	detector.startAll(t, fullSize)

	ctx, stop := context.WithCancel(t.Context())
	type waits struct {
		n       int
		longest time.Duration
		err     error
	}
	signals := make(chan waits)
	go func() { // report a new attack 20 times per second
		var w waits
		for ; ctx.Err() == nil && w.err == nil; w.n++ {
			sent := time.Now()
			w.err = detector.begin(t.Context(), fullSize+w.n, 1)
			w.longest = max(w.longest, time.Since(sent))
			time.Sleep(50 * time.Millisecond)
		}
		signals <- w
	}()
	// Only the documents of largeNetwork are new: 20,000 + 200 + 500 + 30 = 20,730.
	file := c.write("network.yaml", largeNetwork()+"---\n"+underAttackDocuments())
	for _, args := range [][]string{{"plan", "-f", file, "--prune"}, {"apply", "-f", file, "--prune"}} {
		began := time.Now()
		if text := admin.mustRun(args...); !strings.Contains(text, "20730 documents added") {
			t.Errorf("%s printed %.300q, want it to contain \"20730 documents added\"", args[0], text)
		}
		t.Logf("%s: %s", args[0], time.Since(began).Round(time.Millisecond))
	}
	stop()
	w := <-signals
	t.Logf("%d signals meanwhile, the longest wait was %s", w.n, w.longest.Round(time.Millisecond))
	if w.err != nil || w.longest > 5*time.Second {
		t.Errorf("during the apply: the longest signal took %s, error %v; want at most 5s and no error", w.longest, w.err)
	}
	for _, m := range c.members {
		if text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", m.process.PID())); err == nil {
			_, peak, _ := strings.Cut(string(text), "VmHWM:")
			peak, _, _ = strings.Cut(peak, "\n")
			t.Logf("%s took at most %s", m.id, strings.TrimSpace(peak))
		}
	}
}
