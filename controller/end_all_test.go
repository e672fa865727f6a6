package controller

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

// tenThousandMitigations returns an FSM with 10,000 active mitigations of 16 rules each, together
// with their attacks. It also returns how long it took to apply them.
func tenThousandMitigations(t testing.TB) (f *fsm, started time.Duration) {
	t.Helper()
	f = manyMitigations(t, 0)
	s := f.state.Load()
	first := decide.Decide(s, start("10.0.0.1/32", "").Request, policy.Entry{Index: s.Index() + 1, At: s.At(), By: operator})
	if len(first.Mitigations) != 1 {
		t.Fatalf("start: verdict = %+v, want one mitigation", first.Verdict)
	}
	var changes []policy.Change
	for i := range 10_000 {
		m := *first.Mitigations[0]
		m.ID = record.MitigationID(i + 1)
		m.Targets, m.Cut.Pieces, m.Rules = nil, nil, nil
		for j := range 16 {
			p := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(i >> 8), byte(i), byte(16 * j)}), 32)
			match, err := m.Variants[0].WithDestination(p)
			if err != nil {
				t.Fatal(err)
			}
			m.Targets, m.Cut.Pieces = append(m.Targets, p), append(m.Cut.Pieces, p)
			m.Rules = append(m.Rules, flowspec.Rule{Match: match, Actions: first.Mitigations[0].Rules[0].Actions})
		}
		changes = append(changes, &policy.PutMitigation{Mitigation: &m},
			&policy.PutAttack{Attack: record.Attack{Source: "fnm", AttackID: itoa(i), Seq: 1, Mitigation: m.ID}})
	}
	begin := time.Now()
	s, err := s.Apply(policy.Entry{Index: s.Index() + 1, At: s.At(), By: operator}, changes)
	if err != nil {
		t.Fatal(err)
	}
	f.publish(s)
	return f, time.Since(begin)
}

// TestPropertyEndingAllMitigationsFitsOneEntry checks that one small log entry can withdraw or
// expire 10,000 mitigations, even with a long reason, and that applying it takes at most four times
// as long as starting them.
func TestPropertyEndingAllMitigationsFitsOneEntry(t *testing.T) {
	f, started := tenThousandMitigations(t)
	base := f.state.Load()
	for _, row := range []struct {
		name string
		cmd  Command
		at   time.Time
		end  record.EndCause
	}{
		{"withdraw all", Command{
			By: operator, RequestID: "r", Reason: strings.Repeat("it is 3 a.m. and everything must go ", 50), Request: &decide.WithdrawAllRequest{},
		}, base.At(), record.EndWithdrawn},
		{"expiry", Command{By: "member/n1", Request: &decide.ExpireRequest{}}, base.At().Add(time.Hour), record.EndExpired},
	} {
		t.Run(row.name, func(t *testing.T) {
			f.publish(base)
			b := newBatch(slog.New(slog.DiscardHandler), f.packer, base, row.at, schedule.NewCache())
			begin := time.Now()
			w := &queuedWrite{cmd: row.cmd, done: make(chan struct{})}
			if !b.addWrite(w) || w.out.Decision.Verdict.Kind != record.Ended || len(w.out.Decision.Mitigations) != 10_000 {
				t.Fatalf("verdict = %+v, want Ended for 10000 mitigations", w.out.Decision.Verdict)
			}
			data, err := f.packer.Pack(base.Index(), row.at, b.items)
			if err != nil {
				t.Fatal(err)
			}
			decided := time.Since(begin)
			var applied time.Duration
			for range 10 { // retry, since other processes may occupy the CPUs for seconds
				f.publish(base)
				begin = time.Now()
				if r, _ := f.Apply(&raft.Log{Index: uint64(base.Index()) + 1, Data: data}).(applyResult); r.err != nil || r.conflict {
					t.Fatalf("Apply = %+v, want no error and no conflict", r)
				}
				if applied = time.Since(begin); applied <= 4*started {
					break
				}
			}
			t.Logf("%d octets, %d before compression; decided in %s, applied in %s (starting them took %s)", len(data), b.size, decided, applied, started)
			if entry, body := codec.MaxEntry/16, 16<<20; len(data) > entry/8 || b.size > body/16 {
				t.Errorf("the entry has %d bytes, %d before compression; want at most %d and %d", len(data), b.size, entry/8, body/16)
			}
			if applied > 4*started { // both take less than a second on an idle machine
				t.Errorf("applying the entry took %s, want at most 4 times the %s that starting took", applied, started)
			}
			s := f.state.Load()
			m, ok := s.Mitigation(7)
			if s.ActiveCount() != 0 || s.RouteCount(wanted.FlowSpec, flowspec.IPv4, "edge") != 0 || !ok || m.End != row.end || m.EndedBy != row.cmd.By || len(m.Rules) != 16 {
				t.Errorf("%d active mitigations with %d routes, M7 ended as %s by %s with %d rules; want 0 with 0, and %s by %s with 16", s.ActiveCount(), s.RouteCount(wanted.FlowSpec, flowspec.IPv4, "edge"), m.End, m.EndedBy, len(m.Rules), row.end, row.cmd.By)
			}
			if row.cmd.Reason != "" && m.EndNote != row.cmd.Reason {
				t.Errorf("EndNote = %q, want %q", m.EndNote, row.cmd.Reason)
			}
			// The attack records are unchanged, so no attack restarts its mitigation.
			if a, ok := s.Attack("fnm", "6"); !ok || a.Mitigation != 7 || a.Ended {
				t.Errorf("attack record = %+v, want it linked to M7 and not ended", a)
			}
		})
	}
}
