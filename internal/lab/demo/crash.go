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
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// runLeaderCrash kills the leader, and checks that the remaining nodes accept new mitigations and
// that the router loses no rule.
func (d *demo) runLeaderCrash(ctx context.Context) error {
	if err := d.connectDetectorToFollower(ctx); err != nil {
		return err
	}
	keys := d.router.Table().Keys()
	victim := d.leader
	killed := time.Now()
	victim.kill()
	d.screen.printFact("SIGKILL to %s, the leader (process %d), while %s are in edge1's table.", victim.ID, victim.cmd.Process.Pid, format.Plural(len(keys), "rule"))
	down, err := d.waitSessionDown(ctx, victim)
	if err != nil {
		return err
	}
	d.screen.printFact("edge1 lost %s's session %s after the kill: %s.", victim.ID, formatMillis(down.Down.Sub(killed)), down.Why)

	a := &attack{signal: &pb.Signal{
		AttackId: "ntp-1", Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"192.0.2.20/32"},
		Vector: "ntp_amplification", BitsPerSecond: 3e9, Confidence: 0.92,
	}}
	_, fresh, err := d.reportAttack(ctx, a, 2)
	if err != nil {
		return err
	}
	back := a.verdictAt.Sub(killed)
	st, err := d.waitClusterServing(ctx, 2)
	if err != nil {
		return err
	}
	if err := d.screen.check(d.leader != nil && d.leader != victim, "Writes succeed again %s after the kill, with %s as the leader. The detector's stream to %s stayed open.",
		formatMillis(back), st.GetLeader(), d.detector.node); err != nil {
		return err
	}
	if err := d.startManualMitigation(ctx); err != nil {
		return err
	}
	return d.checkNoGaps(keys, fresh, killed)
}

// startManualMitigation starts a mitigation as an operator would, with the killed node still in the
// client's list of servers.
func (d *demo) startManualMitigation(ctx context.Context) error {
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
	keys, err := ruleKeys(m)
	if err != nil {
		return err
	}
	d.manualIDs = append(d.manualIDs, m.GetId())
	d.rulesToWithdraw = append(d.rulesToWithdraw, keys...)
	if err := d.waitAdvertised(ctx, keys, 2); err != nil {
		return err
	}
	first, _ := d.announcementDelays(keys, sent)
	if err := d.screen.check(r.GetVerdict().GetKind() == pb.VerdictKind_VERDICT_KIND_MITIGATED && len(keys) > 0,
		"An operator starts the manual mitigation %s: committed after %s, at the router after %s.", m.GetId(), formatMillis(took), formatMillis(first)); err != nil {
		return err
	}
	d.printRules(keys)
	return nil
}

// checkNoGaps checks that no rule in keys or fresh has been missing from the router's table since
// the leader was killed. It also checks that at least two nodes advertised each rule in keys
// throughout, which is the benefit of running a BGP speaker on every node.
func (d *demo) checkNoGaps(keys, fresh []flowspec.Key, killed time.Time) error {
	low := len(d.lab.members)
	for _, k := range keys {
		low = min(low, d.minAdvertisingSessions(k, killed))
	}
	n, sum := d.ruleGaps(append(keys, fresh...), killed)
	return d.screen.check(n == 0 && low >= 2,
		"edge1 never lost a rule (%d gaps, %s): at least %d nodes advertised each of the %s throughout.",
		n, formatMillis(sum), low, format.Plural(len(keys), "rule"))
}

// waitSessionDown waits until the router has lost its BGP session with node m, and returns that
// session.
func (d *demo) waitSessionDown(ctx context.Context, m *member) (receiver.Session, error) {
	id := netip.MustParseAddr(m.RouterID)
	ctx, cancel := context.WithTimeoutCause(ctx, waitTimeout, fmt.Errorf("the router still has %s's session", m.ID))
	defer cancel()
	var last receiver.Session
	err := d.router.Wait(ctx, func(_ receiver.Table, all []receiver.Session) bool {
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
func (d *demo) restartKilledNode(ctx context.Context) error {
	var m *member
	for _, each := range d.lab.members {
		if each.killed {
			m = each
		}
	}
	keys := d.router.Table().Keys()
	began := time.Now()
	if err := d.lab.startProcess(&m.process); err != nil {
		return err
	}
	if err := d.waitNodeReady(ctx, m); err != nil {
		return err
	}
	d.screen.printFact("%s has replayed its log and is ready after %s.", m.ID, formatMillis(time.Since(began)))
	if err := d.waitAdvertised(ctx, keys, len(d.lab.members)); err != nil {
		return err
	}
	_, last := d.announcementDelays(keys, began)
	n, sum := d.ruleGaps(keys, began)
	return d.screen.check(n == 0, "It advertises all %s again after %s (%d gaps, %s).", format.Plural(len(keys), "rule"), formatMillis(last), n, formatMillis(sum))
}

// waitNodeReady waits until the /readyz endpoint of node m returns 200 OK.
func (d *demo) waitNodeReady(ctx context.Context, m *member) error {
	return waitUntil(ctx, m.ID+" to be ready", func(ctx context.Context) (bool, error) {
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
func (d *demo) waitWithdrawn(ctx context.Context, keys []flowspec.Key) error {
	ctx, cancel := context.WithTimeoutCause(ctx, waitTimeout, fmt.Errorf("the router still has rules %s after their mitigations ended", output.FormatDuration(waitTimeout)))
	defer cancel()
	return d.router.WaitRoutes(ctx, func(t receiver.Table) bool { return !slices.ContainsFunc(keys, t.Has) })
}

// lastWithdrawalTime returns the time of the last BGP update that withdrew a rule from the router.
func (d *demo) lastWithdrawalTime() time.Time {
	var last time.Time
	for _, u := range d.router.Updates() {
		if len(u.Withdrawn) > 0 {
			last = u.At
		}
	}
	return last
}
