package demo

import (
	"context"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// learnTime is the detector's learning period, shortened from 90 s. The nodes need this much
	// traffic history to estimate the effect of rules.
	learnTime = 13 * time.Second
	// measureTime is the period of traffic over which the effect of the rules is measured.
	measureTime = 2 * time.Second
	// requiredShare is the minimum fraction of the attack that the rules must stop, and of each
	// legitimate service that they must let through.
	requiredShare = 0.95
	// listInterval is the interval at which the demo polls the API for attacks.
	listInterval = 100 * time.Millisecond
)

// startTraffic exports flows to the collector until the returned function is called.
func (d *demo) startTraffic(ctx context.Context, fail func(error)) (stop func(), err error) {
	conn, err := net.Dial("udp", d.lab.collector.sflow)
	if err != nil {
		return nil, fmt.Errorf("cannot export flows: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	if d.exporter, err = newExporter(conn, rand.Uint64()); err != nil {
		cancel()
		_ = conn.Close() // nothing was sent
		return nil, err
	}
	go func() {
		defer close(done)
		if err := d.exporter.run(ctx, d.router); err != nil {
			fail(fmt.Errorf("cannot apply the router's rules: %w", err))
		}
	}()
	return func() {
		cancel()
		<-done
		_ = conn.Close() // UDP has nothing to flush
	}, nil
}

// hasLearnedBaselines reports whether the collector's metrics show at least one baseline that is
// ready and none that is still being learned.
func (c *collector) hasLearnedBaselines(ctx context.Context) (bool, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.url+"/metrics", http.NoBody)
	if err != nil {
		return false, err
	}
	r, err := http.DefaultClient.Do(req)
	if err != nil {
		return false, nil // the collector is not listening yet
	}
	defer r.Body.Close() //nolint:errcheck // only read
	metrics, err := io.ReadAll(r.Body)
	if err != nil {
		return false, fmt.Errorf("cannot read the collector's metrics: %w", err)
	}
	return regexp.Match(`tidegate_detect_zones\{state="learning"\} 0\ntidegate_detect_zones\{state="ready"\} [1-9]`, metrics)
}

// runDetection starts an attack in the simulated traffic without sending a signal. It waits until
// the collector detects the attack, and measures the effect of the resulting rules.
func (d *demo) runDetection(ctx context.Context) error {
	d.screen.printFact("edge1 exports sFlow of simulated traffic, sampled 1:%d. The detector learns the baseline for %s.", samplingRate, learnTime)
	if err := poll(ctx, 250*time.Millisecond, "the detector's baseline", d.lab.collector.hasLearnedBaselines); err != nil {
		return err
	}
	began := time.Now()
	d.exporter.addServices(dnsAmplification(), ntpSurvey())
	d.screen.printFact("The attack on the resolver %s starts. No signal is sent manually.", strings.TrimSuffix(resolver, "/32"))
	found, err := d.waitMitigated(ctx, "uni-a")
	if err != nil {
		return err
	}
	if err := d.screen.check(joinWithCommas(found.GetTargets()) == resolver, "Detected on %s: %s", joinWithCommas(found.GetTargets()), found.GetExplanation()); err != nil {
		return err
	}
	m, keys, err := d.getMitigationWithRuleKeys(ctx, found.GetMitigation())
	if err != nil {
		return err
	}
	if err := d.waitAdvertised(ctx, keys, len(d.lab.members)); err != nil {
		return err
	}
	d.detectedAfter, _ = d.announcementDelays(keys, began)
	d.screen.printFact("The derived signature reached edge1 %.1f s after the attack started, as %s:", d.detectedAfter.Seconds(), m.GetId())
	d.printRules(keys)

	d.exporter.resetMeasurement()
	if err := waitUntil(ctx, "traffic to measure", func(context.Context) (bool, error) {
		return d.exporter.currentMeasurement().seconds >= measureTime.Seconds(), nil
	}); err != nil {
		return err
	}
	measured := d.exporter.currentMeasurement()
	if err := d.showComposition(ctx); err != nil {
		return err
	}
	d.screen.printFact("The rules, applied to %.0f s of traffic, and for comparison a port filter (UDP source port 53 and fragments to %s):", measured.seconds, university)
	d.showEffect(measured)
	return d.checkEffect(measured, "The rules")
}

// detectedAttack returns the attack that the collector reports for a customer, or nil if there is
// none.
func (d *demo) detectedAttack(ctx context.Context, customer string) (*pb.Attack, error) {
	r, err := d.operator.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Customer: customer})
	for _, a := range r.GetAttacks() {
		if a.GetSource() == collectorName {
			return a, nil
		}
	}
	return nil, err
}

// waitMitigated waits until the collector reports an attack on the customer and the attack has a
// mitigation.
func (d *demo) waitMitigated(ctx context.Context, customer string) (found *pb.Attack, err error) {
	err = poll(ctx, listInterval, "a mitigated attack on "+customer, func(ctx context.Context) (bool, error) {
		found, err = d.detectedAttack(ctx, customer)
		return found.GetMitigation() != "", err
	})
	return found, err
}

// showEffect prints a table that compares the effect of the rules with that of a plain port filter,
// for the attack and for each of the university's services.
func (d *demo) showEffect(m measurement) {
	const columns = "%-31s %9s %13s %13s"
	d.screen.printRow(columns, "TRAFFIC", "RATE", "SIGNATURE", "PORT FILTER")
	attack := dnsAmplification()
	t := m.byService[attack.name]
	d.screen.printRow(columns, attack.name, format.Rate(m.bitRate(attack)), formatPercent(t.rules.stopped/t.bytes)+" stopped", formatPercent(t.portRule.stopped/t.bytes)+" stopped")
	for _, s := range universityTraffic() {
		t := m.byService[s.name]
		d.screen.printRow(columns, s.name, format.Rate(m.bitRate(s)), formatPercent(t.rules.kept/t.bytes)+" kept", formatPercent(t.portRule.kept/t.bytes)+" kept")
	}
}

// checkEffect checks that the rules stopped at least requiredShare of the attack, and let through
// at least that share of each legitimate service.
func (d *demo) checkEffect(m measurement, subject string) error {
	stopped, kept := m.stoppedAndKeptShares()
	return d.screen.check(stopped >= requiredShare && kept >= requiredShare, "%s stopped %s of the attack and kept %s of the worst-hit legitimate service (required: %s).",
		subject, formatPercent(stopped), formatPercent(kept), formatPercent(requiredShare))
}

// formatPercent formats a fraction as a percentage. It rounds down, so that "at least" in the
// output stays true.
func formatPercent(share float64) string { return format.Percent(math.Floor(100*share) / 100) }

// printSummary prints the outcome of the whole demo.
func (d *demo) printSummary() {
	m := d.exporter.currentMeasurement()
	stopped, kept := m.stoppedAndKeptShares()
	fmt.Fprintln(d.screen.w)
	d.screen.printWrapped("", 0, fmt.Sprintf("A %s DNS amplification attack was detected and mitigated in %.1f s. From then on, also while the leader was down, %s of it was stopped, and each legitimate service kept %s.",
		format.Rate(m.bitRate(dnsAmplification())), d.detectedAfter.Seconds(), formatPercent(stopped), formatLowerBound(kept)))
	fmt.Fprintln(d.screen.w, d.screen.colourize("1;32", fmt.Sprintf("All %d checks passed in %.1f s.", d.screen.passedChecks, time.Since(d.screen.start).Seconds())))
}

func formatLowerBound(share float64) string {
	if share < 1 {
		return "at least " + formatPercent(share)
	}
	return formatPercent(share)
}
