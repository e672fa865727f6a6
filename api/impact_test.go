package api_test

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// steadyTraffic returns samples of constant traffic to one address during the period of q. The rate
// is 4 Mbit/s times the argument multiple.
func steadyTraffic(q flow.SampleQuery, to netip.Addr, protocol uint8, multiple float64) *flow.Samples {
	const records = 200
	out := &flow.Samples{From: q.From, To: q.To}
	period := q.To.Sub(q.From)
	for i := range time.Duration(records) {
		out.Records = append(out.Records, flow.Record{
			Time: q.From.Add(i * period / records), Source: netip.MustParseAddr("192.0.2.1"), Destination: to, Protocol: protocol, TCPFlags: 16,
			SourcePort: 53, DestinationPort: 40000, Packets: 1, Bytes: 500, Rate: 1000, Weight: multiple * period.Seconds() / records,
		})
	}
	return out
}

// TestPreviewAndApprovalEstimateImpact checks that previews and approvals estimate how much real
// traffic the rules would match. If the flow store hangs, a preview still succeeds and reports the
// impact as unknown.
func TestPreviewAndApprovalEstimateImpact(t *testing.T) {
	t.Parallel()
	l, m, a := newApprovalLab(t)
	var hangs atomic.Bool
	answer := func(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
		if hangs.Load() {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return steadyTraffic(q, netip.MustParseAddr("203.0.113.8"), 17, 1), nil
	}
	l.flows.answer.Store(&answer)
	// The function preview previews a discard rule for UDP to the targets. Its second argument
	// requests the impact estimate.
	preview := func(targets string, with bool) (p *pb.PreviewResponse) {
		t.Helper()
		req := wideStartRequest("", false)
		req.Targets = strings.Fields(targets)
		for range 3 {
			// On a busy machine the store may time out. It is queried again a minute later.
			var err error
			if p, err = m.Preview(t.Context(), &pb.PreviewRequest{Start: req, WithImpact: with}); err != nil {
				t.Fatal(err)
			}
			if hangs.Load() || p.GetImpact().GetUnknown() != "the flow store did not answer" {
				break
			}
			l.wallOffset.Add(int64(time.Minute))
		}
		return p
	}
	if p := preview("203.0.113.8/31", false); p.GetImpact() != nil {
		t.Errorf("Preview() without with_impact: impact = %v, want nil", p.GetImpact())
	}
	// All traffic in the store is UDP to 203.0.113.8, so the rule affects up to 100 % of it.
	p := preview("203.0.113.8/31", true)
	if got := strings.Join(impact.SummaryLines(p.GetImpact(), p.GetMitigation()), "\n"); !strings.HasPrefix(got, "affects ") || !strings.Contains(got, " to 100 % of University A's") {
		t.Errorf("impact text = %q, want the prefix %q and %q; impact: %v", got, "affects ", " to 100 % of University A's", p.GetImpact())
	}
	// The start needs approval, and the approver gets an estimate too.
	if _, err := m.Start(t.Context(), wideStartRequest("s", false)); err != nil {
		t.Fatal(err)
	}
	shown, err := a.GetApproval(t.Context(), &pb.GetApprovalRequest{Id: "M1", WithImpact: true})
	if err != nil || shown.GetImpact().GetTaken().GetHigh() == 0 {
		t.Errorf("GetApproval() impact = %v, %v; want taken.high > 0", shown.GetImpact(), err)
	}

	hangs.Store(true)
	for range 3 { // The first preview times out, and the others reuse that result.
		p := preview("203.0.113.16/31", true)
		if len(p.GetMitigation().GetRules()) == 0 || p.GetImpact().GetUnknown() != "the flow store did not answer" {
			t.Errorf("Preview() with a hung store = %v, want rules and an impact that is unknown because the store did not answer", p)
		}
	}
	hangs.Store(false)
	l.wallOffset.Add(int64(time.Minute))
	if p := preview("203.0.113.16/31", true); p.GetImpact().GetUnknown() != "" {
		t.Errorf("impact a minute after the store recovered = %v, want a known impact", p.GetImpact())
	}
}

// TestImpactIsCached checks that repeated requests, such as page refreshes, reuse the result of a
// flow store query even if that query failed, and that the cached result has expired a minute
// later.
func TestImpactIsCached(t *testing.T) {
	l, m, a := newApprovalLab(t)
	if _, err := m.Start(t.Context(), wideStartRequest("s", false)); err != nil {
		t.Fatal(err)
	}
	var queries atomic.Int64
	answer := func(context.Context, flow.SampleQuery) (*flow.Samples, error) {
		queries.Add(1)
		return nil, flow.ErrTooLarge
	}
	l.flows.answer.Store(&answer)
	// The function refresh requests the impact of M1 and returns the reason why it is unknown.
	refresh := func() string {
		t.Helper()
		shown, err := a.GetApproval(t.Context(), &pb.GetApprovalRequest{Id: "M1", WithImpact: true})
		if err != nil {
			t.Fatal(err)
		}
		return shown.GetImpact().GetUnknown()
	}
	const want = "the flow store has too many flows to analyse this traffic"
	for try := 0; try < 3 && refresh() != want; try++ { // On a busy machine the store may time out.
		l.wallOffset.Add(int64(time.Minute))
	}
	before := queries.Load()
	if got := refresh(); got != want || queries.Load() != before {
		t.Errorf("refresh: got %q after %d further queries, want %q after 0", got, queries.Load()-before, want)
	}
	l.wallOffset.Add(int64(time.Minute))
	if refresh() == want && queries.Load() == before {
		t.Error("cached result is still used after a minute, want a new query")
	}
}

// TestMaxCollateralRequiresApproval checks that the leader queries the flow store only for signals
// whose policy sets max_collateral. Such a signal needs approval if its rules would match too much
// legitimate traffic, or if the store does not respond. Other signals in the batch are still
// mitigated.
func TestMaxCollateralRequiresApproval(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	// The policy for ACK floods allows 1 % collateral. The sample policy for DNS has no such limit.
	if _, err := pb.NewInventoryServiceClient(l.dial("n1", auth.Admin, "root")).Apply(t.Context(), &pb.ApplyRequest{
		RequestId: "careful", Reason: "test", Documents: []*pb.Document{{Document: &pb.Document_Policy{Policy: &pb.Policy{
			Name: "careful", Priority: 100, Vectors: []string{"ack_flood"}, MaxCollateral: 1, Action: &pb.Action{Discard: true},
		}}}},
	}); err != nil {
		t.Fatal(err)
	}
	asked := make(chan struct{}, 100)
	answer := func(a func(context.Context, flow.SampleQuery) (*flow.Samples, error)) {
		f := func(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
			asked <- struct{}{}
			return a(ctx, q)
		}
		l.flows.answer.Store(&f)
	}
	detector := pb.NewSignalServiceClient(l.dial("n2", auth.Detector, "fnm-1"))
	report := func(signals ...*pb.Signal) string {
		t.Helper()
		r, err := detector.Report(t.Context(), &pb.ReportRequest{Signals: signals})
		if err != nil {
			t.Fatal(err)
		}
		var out []string
		for _, v := range r.GetVerdicts() {
			out = append(out, strings.TrimPrefix(v.GetKind().String(), "VERDICT_KIND_"))
			if v.GetKind() == pb.VerdictKind_VERDICT_KIND_PENDING {
				out = append(out, v.GetText())
			}
		}
		return strings.Join(out, " ")
	}
	signal := func(id, vector, target string) *pb.Signal {
		return &pb.Signal{AttackId: id, Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{target}, Vector: vector}
	}
	// The function flood reports new attacks until the store responds in time, because a signal
	// waits only 300 ms for the store.
	flood := func(id string, host int) string {
		t.Helper()
		for i := range 20 {
			got := report(signal(fmt.Sprint(id, i), "ack_flood", fmt.Sprintf("203.0.113.%d", host+i)))
			if !strings.Contains(got, "the flow store did not answer") {
				return got
			}
			l.wallOffset.Add(int64(time.Minute)) // so that the store is queried again
		}
		return "the flow store never answered in time"
	}

	// The store hangs, which affects only the ACK flood.
	answer(func(ctx context.Context, _ flow.SampleQuery) (*flow.Samples, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	})
	if got := report(signal("a", "dns_amplification", "203.0.113.77")); got != "MITIGATED" || len(asked) > 0 {
		t.Errorf("policy without max_collateral: got %q after %d store queries, want MITIGATED after 0", got, len(asked))
	}
	if got := report(signal("b", "ack_flood", "203.0.113.78"), signal("c", "dns_amplification", "203.0.113.79")); !strings.Contains(got, "the flow store did not answer") || !strings.HasSuffix(got, " MITIGATED") {
		t.Errorf("hung store: verdicts = %q, want \"the flow store did not answer\" and then MITIGATED", got)
	}
	l.wallOffset.Add(int64(time.Minute))
	// The target receives 1/part of the customer's legitimate traffic.
	var part atomic.Uint64
	part.Store(1000)
	answer(func(_ context.Context, q flow.SampleQuery) (*flow.Samples, error) {
		if q.Targets[0].IsSingleIP() {
			return steadyTraffic(q, q.Targets[0].Addr(), 6, 1), nil
		}
		return steadyTraffic(q, netip.MustParseAddr("203.0.113.1"), 6, float64(part.Load()-1)), nil
	})
	if got := flood("d", 80); got != "MITIGATED" {
		t.Errorf("collateral of a thousandth: verdict = %q, want MITIGATED", got)
	}
	part.Store(10)
	if got := flood("e", 100); !strings.HasPrefix(got, "PENDING") || !strings.Contains(got, "% of the legitimate traffic of customer uni-a (max_collateral of policy careful is 1 %)") {
		t.Errorf("collateral of a tenth: verdict = %q, want PENDING because of max_collateral", got)
	}
}
