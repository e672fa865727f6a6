package demo

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/bgprouter"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// runLeaderCrash kills the leader, and checks that the remaining nodes accept new mitigations and
// that the router loses no rule.
func (d *demo) crash(ctx context.Context) error {
	if err := d.openDetector(ctx); err != nil {
		return err
	}
	keys := d.router.Table().Keys()
	victim := d.leader
	killed := time.Now()
	victim.kill()
	d.s.fact("SIGKILL to %s, the leader (process %d), while %s are in edge1's table.", victim.ID, victim.cmd.Process.Pid, format.Plural(len(keys), "rule"))
	down, err := d.waitDown(ctx, victim)
	if err != nil {
		return err
	}
	d.s.fact("edge1 lost %s's session %s after the kill: %s.", victim.ID, ms(down.Down.Sub(killed)), down.Why)

	a := &attack{signal: &pb.Signal{
		AttackId: "ntp-1", Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"192.0.2.20/32"},
		Vector: "ntp_amplification", BitsPerSecond: 3e9, Confidence: 0.92,
	}}
	_, fresh, err := d.attackOn(ctx, a, 2)
	if err != nil {
		return err
	}
	back := a.judged.Sub(killed)
	st, err := d.waitCluster(ctx, 2)
	if err != nil {
		return err
	}
	if err := d.s.check(d.leader != nil && d.leader != victim, "Writes succeed again %s after the kill, with %s as the leader. The detector's stream to %s stayed open.",
		ms(back), st.GetLeader(), d.detector.node); err != nil {
		return err
	}
	if err := d.startByHand(ctx); err != nil {
		return err
	}
	return d.noGap(keys, fresh, killed)
}

// startManualMitigation starts a mitigation as an operator would, with the killed node still in the
// client's list of servers.
func (d *demo) startByHand(ctx context.Context) error {
	sent := time.Now()
	r, err := d.operator.Mitigations.Start(ctx, &pb.StartRequest{
		RequestId: "demo-by-hand", Reason: "demo: SYN flood on the web server", Targets: []string{"192.0.2.80/32"}, Match: "proto tcp dport 443 tcp-flags syn",
		Action: &pb.Action{Rate: "20Mbps"}, Lifetime: durationpb.New(10 * time.Minute),
	})
	if err != nil {
		return fmt.Errorf("cannot start a manual mitigation: %w", err)
	}
	m := r.GetMitigation()
	took := time.Since(sent)
	keys, err := keysOf(m)
	if err != nil {
		return err
	}
	d.byHand = append(d.byHand, m.GetId())
	d.reported = append(d.reported, keys...)
	if err := d.waitHeard(ctx, keys, 2); err != nil {
		return err
	}
	first, _ := d.arrivals(keys, sent)
	if err := d.s.check(r.GetVerdict().GetKind() == pb.VerdictKind_VERDICT_KIND_MITIGATED && len(keys) > 0,
		"An operator starts the manual mitigation %s: committed after %s, at the router after %s.", m.GetId(), ms(took), ms(first)); err != nil {
		return err
	}
	d.show(keys)
	return nil
}

// checkNoGaps checks that no rule has been missing from the router's table since the leader was
// killed, and that at least two nodes advertised each rule in keys throughout. This is the benefit
// of running a BGP speaker on every node.
func (d *demo) noGap(keys, fresh []flowspec.Key, killed time.Time) error {
	low := len(d.lab.members)
	for _, k := range keys {
		low = min(low, d.fewest(k, killed))
	}
	n, sum := d.absences(append(keys, fresh...), killed)
	return d.s.check(n == 0 && low >= 2,
		"edge1 never lost a rule (%d gaps, %s): at least %d nodes advertised each of the %s throughout.",
		n, ms(sum), low, format.Plural(len(keys), "rule"))
}

// waitSessionDown waits until the router has lost its BGP session with node m, and returns that
// session.
func (d *demo) waitDown(ctx context.Context, m *member) (bgprouter.Session, error) {
	id := netip.MustParseAddr(m.RouterID)
	ctx, cancel := context.WithTimeoutCause(ctx, patience, fmt.Errorf("the router still has %s's session", m.ID))
	defer cancel()
	var last bgprouter.Session
	err := d.router.Wait(ctx, func(_ bgprouter.Table, all []bgprouter.Session) bool {
		for _, s := range all {
			if s.RouterID == id {
				last = s
			}
		}
		return !last.Down.IsZero()
	})
	return last, err
}

// restartKilledNode starts the killed node again, and checks that it advertises all rules and that
// no rule went missing meanwhile.
func (d *demo) comeBack(ctx context.Context) error {
	var m *member
	for _, each := range d.lab.members {
		if each.killed {
			m = each
		}
	}
	keys := d.router.Table().Keys()
	began := time.Now()
	if err := d.lab.start(&m.process); err != nil {
		return err
	}
	if err := d.waitReady(ctx, m); err != nil {
		return err
	}
	d.s.fact("%s has replayed its log and is ready after %s.", m.ID, ms(time.Since(began)))
	if err := d.waitHeard(ctx, keys, len(d.lab.members)); err != nil {
		return err
	}
	_, last := d.arrivals(keys, began)
	n, sum := d.absences(keys, began)
	return d.s.check(n == 0, "It advertises all %s again after %s (%d gaps, %s).", format.Plural(len(keys), "rule"), ms(last), n, ms(sum))
}

// waitReady waits until the /readyz endpoint of node m returns 200 OK.
func (d *demo) waitReady(ctx context.Context, m *member) error {
	return until(ctx, m.ID+" to be ready", func(ctx context.Context) (bool, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.HTTP+"/readyz", http.NoBody)
		if err != nil {
			return false, err
		}
		r, err := http.DefaultClient.Do(req)
		if err != nil {
			return false, nil
		}
		return r.StatusCode == http.StatusOK, r.Body.Close()
	})
}

// waitWithdrawn waits until the router's table contains none of the given rules.
func (d *demo) waitGone(ctx context.Context, keys []flowspec.Key) error {
	ctx, cancel := context.WithTimeoutCause(ctx, patience, fmt.Errorf("the router still has rules %s after the end", output.Short(patience)))
	defer cancel()
	return d.router.WaitRoutes(ctx, func(t bgprouter.Table) bool { return !slices.ContainsFunc(keys, t.Has) })
}

// lastWithdrawalTime returns the time of the last BGP update that withdrew a rule from the router.
func (d *demo) lastLoss() time.Time {
	var last time.Time
	for _, u := range d.router.Updates() {
		if len(u.Withdrawn) > 0 {
			last = u.At
		}
	}
	return last
}
