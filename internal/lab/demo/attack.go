package demo

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// reportAttack sends the attack's signal, checks that it is mitigated, and waits until the router
// has received each rule from the given number of sessions. It returns the mitigation and the keys
// of its rules.
func (d *demo) reportAttack(ctx context.Context, a *attack, sessions int) (*pb.Mitigation, []flowspec.Key, error) {
	v, err := d.detector.report(ctx, a)
	if err != nil {
		return nil, nil, err
	}
	d.screen.printFact("Signal %s: %s toward %s, %s.", a.signal.GetAttackId(), a.signal.GetVector(), joinWithCommas(a.signal.GetTargets()), format.Rate(a.signal.GetBitsPerSecond()))
	// During an election, an attempt may be committed although its verdict requests a retry. The
	// retry is then merged into that mitigation.
	mitigated := v.GetKind() == pb.VerdictKind_VERDICT_KIND_MITIGATED || a.retried && v.GetKind() == pb.VerdictKind_VERDICT_KIND_MERGED
	if err := d.screen.check(mitigated && a.mitigation != "", "%s %s, %s after the signal: %s",
		output.VerdictName(v.GetKind()), a.mitigation, formatMillis(a.verdictAt.Sub(a.sentAt)), v.GetText()); err != nil {
		return nil, nil, err
	}
	d.attacks = append(d.attacks, *a)
	m, keys, err := d.getMitigationWithRuleKeys(ctx, a.mitigation)
	if err != nil {
		return nil, nil, err
	}
	d.rulesToWithdraw = append(d.rulesToWithdraw, keys...)
	if err := d.waitAdvertised(ctx, keys, sessions); err != nil {
		return nil, nil, err
	}
	first, last := d.announcementDelays(keys, a.sentAt)
	if err := d.screen.check(len(keys) > 0, "edge1 received the first rule %s after the signal, and all %s from %d nodes after %s.",
		formatMillis(first), format.Plural(len(keys), "rule"), sessions, formatMillis(last)); err != nil {
		return nil, nil, err
	}
	return m, keys, nil
}

// getMitigation fetches a mitigation and retries while it is not found. A node responds from its
// own copy of the state, which may lag behind the leader's by a few milliseconds.
func (d *demo) getMitigation(ctx context.Context, id string) (*pb.Mitigation, error) {
	var m *pb.Mitigation
	err := waitUntil(ctx, "mitigation "+id, func(ctx context.Context) (bool, error) {
		r, err := d.operator.Mitigations.Get(ctx, &pb.GetRequest{Id: id})
		if status.Code(err) == codes.NotFound {
			return false, nil
		}
		if err != nil {
			return false, fmt.Errorf("cannot get %s: %w", id, err)
		}
		m = r.GetMitigation()
		return true, nil
	})
	return m, err
}

// verifyRules prints the mitigation's rules, and checks that the router decoded them exactly as
// they were decided and that they carry NO_EXPORT.
func (d *demo) verifyRules(m *pb.Mitigation, keys []flowspec.Key) error {
	d.printRules(keys)
	err := d.compareRules(m, keys)
	text := fmt.Sprintf("edge1 decoded exactly the rules of %s on every session, each with NO_EXPORT.", m.GetId())
	if err != nil {
		text = err.Error()
	}
	return d.screen.check(err == nil && d.allHaveNoExport(keys), "%s", text)
}

// runLinkAttack reports an attack on a link address, and checks that the signal is refused and that
// no rule matches attack packets to the link.
func (d *demo) runLinkAttack(ctx context.Context) error {
	a := &attack{signal: &pb.Signal{
		AttackId: "link-1", Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"203.0.113.5/32"},
		Vector: "dns_amplification", BitsPerSecond: 1e9, Confidence: 0.9,
	}}
	v, err := d.detector.report(ctx, a)
	if err != nil {
		return err
	}
	d.screen.printFact("Signal link-1: dns_amplification toward 203.0.113.5, an address of the link.")
	link := flowspec.Packet{Src: netip.MustParseAddr("192.0.2.250"), Protocol: udp, HasPorts: true, SrcPort: 53, DstPort: 40000, Length: 1400}
	acted, _ := d.countMatchedAddresses(netip.MustParsePrefix("203.0.113.4/30"), link)
	if err := d.screen.check(v.GetKind() == pb.VerdictKind_VERDICT_KIND_REFUSED && acted == 0, "%s (%s): %s", output.VerdictName(v.GetKind()), v.GetCode(), v.GetText()); err != nil {
		return err
	}
	_, err = d.detector.reportEnd(ctx, a)
	return err
}

// runCarpetBombing reports an attack on a whole /24, and checks that the rules exclude the link and
// the nested customer within it.
func (d *demo) runCarpetBombing(ctx context.Context) error {
	if err := d.connectDetectorToFollower(ctx); err != nil {
		return err
	}
	a := &attack{signal: &pb.Signal{
		AttackId: "carpet-1", Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"203.0.113.0/24"},
		Vector: "carpet_bombing", Protocols: []uint32{17}, SourcePorts: []*pb.Range{{Low: 123}}, BitsPerSecond: 11e9, Confidence: 0.9,
	}}
	m, keys, err := d.reportAttack(ctx, a, len(d.lab.members))
	if err != nil {
		return err
	}
	if err := d.verifyRules(m, keys); err != nil {
		return err
	}
	var exempt []string
	for _, e := range m.GetExempt() {
		exempt = append(exempt, output.DescribeExemption(e))
	}
	d.screen.printFact("Exempt: %s.", joinWithCommas(exempt))
	if m.GetRatePerRule() != "" {
		d.screen.printFact("The rules share the rate limit of %s.", m.GetAction().GetRate())
	}
	// Match an attack packet to each of the 256 addresses against the router's rules. The link
	// 203.0.113.4/30 and the nested customer's 203.0.113.64/27 must stay unmatched, which makes 4 +
	// 32 addresses.
	packet := flowspec.Packet{Src: netip.MustParseAddr("192.0.2.250"), Protocol: 17, HasPorts: true, SrcPort: 123, DstPort: 40000, Length: 468}
	acted, spared := d.countMatchedAddresses(netip.MustParsePrefix("203.0.113.0/24"), packet)
	wrong := 0
	for _, s := range spared {
		if !netip.MustParsePrefix("203.0.113.4/30").Contains(s) && !netip.MustParsePrefix("203.0.113.64/27").Contains(s) {
			wrong++
		}
	}
	if err := d.screen.check(acted == 220 && len(spared) == 36 && wrong == 0,
		"The rules match attack packets to %d of the 256 addresses. The other %d are the link and the nested customer.", acted, len(spared)); err != nil {
		return err
	}
	return d.runLinkAttack(ctx)
}

func (d *demo) runIPv6Attack(ctx context.Context) error {
	a := &attack{signal: &pb.Signal{
		AttackId: "dns-6", Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"2001:db8:a:1::53/128"},
		Vector: "dns_amplification", BitsPerSecond: 2.1e9, Confidence: 0.95,
	}}
	m, keys, err := d.reportAttack(ctx, a, len(d.lab.members))
	if err != nil {
		return err
	}
	return d.verifyRules(m, keys)
}

// endReportedAttacks ends the attacks that the demo reported, withdraws the manual mitigations, and
// waits until their rules have left the router.
func (d *demo) endReportedAttacks(ctx context.Context) error {
	began := time.Now()
	for _, a := range d.attacks {
		v, err := d.detector.reportEnd(ctx, &a)
		if err != nil {
			return err
		}
		// The verdict is only printed. waitWithdrawn below checks that the rules leave the router.
		d.screen.printFact("%s: %s", output.VerdictName(v.GetKind()), v.GetText())
	}
	for _, id := range d.manualIDs {
		r, err := d.operator.Mitigations.Withdraw(ctx, &pb.WithdrawRequest{RequestId: "demo-withdraw-" + id, Reason: "demo is over", Id: id})
		if err != nil {
			return fmt.Errorf("cannot withdraw %s: %w", id, err)
		}
		if err := d.screen.check(r.GetMitigation().GetPhase() == "over", "The operator withdraws %s.", id); err != nil {
			return err
		}
	}
	if err := d.waitWithdrawn(ctx, d.rulesToWithdraw); err != nil {
		return err
	}
	d.screen.printFact("Their %s were withdrawn from edge1 after %s. The attack on the resolver continues, and its rules remain.", format.Plural(len(d.rulesToWithdraw), "rule"), formatMillis(d.lastWithdrawalTime().Sub(began)))
	return d.checkEffect(d.exporter.currentMeasurement(), "Since their installation, these rules have")
}
