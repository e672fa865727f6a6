package qualify

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/internal/router/qualify/probe"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	// probeCopies is how many times each probe is sent. A probe counts as dropped only if none of
	// its copies arrives and all of the accompanying control packets do.
	probeCopies = 3
	// maxAttempts is the maximum number of measurements of a check. A deviation counts only if two
	// consecutive measurements agree.
	maxAttempts = 4

	// streamPackets is the number of packets in the four-second stream of a rate limit check. The
	// first second (streamWarmUp) uses up the policer's burst allowance and is not counted.
	streamPackets = 4 * probe.PacketsPerSecond
	streamWarmUp  = probe.PacketsPerSecond
	// controlEvery makes every fifth packet of the stream a control packet.
	controlEvery = 5
	// limitTolerance is the factor by which a measured rate may differ from the limit. A policer
	// that refills once a second can be off by a third over three seconds.
	limitTolerance = 1.5
	// maxStreamLoss is the fraction of the stream's control packets that may be lost. It is small
	// compared with limitTolerance.
	maxStreamLoss = 0.05
)

// measureTrial runs the measurements for t, whose rules must be installed. It repeats them up to
// maxAttempts times, until the result is exact or two consecutive results agree.
func (r *run) measureTrial(ctx context.Context, t *trial) (checkResult, error) {
	var last checkResult
	for range maxAttempts {
		began := time.Now()
		v, err := r.measureMatch(ctx, t)
		if err == nil && v.outcome == record.CheckExact && t.check.kind == limitKind {
			v, err = r.measureRateLimit(ctx, t)
		}
		if err == nil && v.outcome == record.CheckExact && t.check.kind == floodKind {
			// The flood is sent only once, because its effect persists.
			return r.measureFlood(ctx, t)
		}
		if v.outcome == record.CheckExact && t.check.kind == countKind {
			v.detail = fmt.Sprintf("%d rules took effect within %s", len(t.Rules), began.Sub(r.requestedAt).Round(10*time.Millisecond))
		}
		confirmed := v == last
		if t.check.kind == limitKind {
			// Compare only the outcomes, because the rates in the detail vary. Do not stop at "not
			// measured", because a busy host needs all attempts.
			confirmed = v.outcome.Differs() && v.outcome == last.outcome
		}
		if err != nil || v.outcome == record.CheckExact || confirmed {
			return v, err
		}
		last = v
		if err := sleep.For(ctx, time.Until(r.settledAt)); err != nil {
			return checkResult{}, err
		}
	}
	if last.outcome == record.CheckNotMeasured {
		return last, nil
	}
	return notMeasured("repeated measurements disagree; last result: " + last.detail), nil
}

// measureMatch sends the probes of t, and compares their treatment with the behaviour that RFC 8955
// specifies. Each probe is paired with a control: the same packet to an address without a rule.
func (r *run) measureMatch(ctx context.Context, t *trial) (checkResult, error) {
	probes := t.probes()
	var round []flowspec.Packet
	for _, p := range probes {
		round = append(round, p, t.addrs.controlPacketFor(p))
	}
	burstOf := r.burstFor
	if t.check.segments {
		burstOf = consecutiveSegments
	}
	fates, err := r.exchangeInBursts(ctx, t.addrs, slices.Repeat(round, probeCopies), burstOf)
	if err != nil {
		return checkResult{}, err
	}
	var tooMuch, tooLittle, unknown []string
	t.enforced = 0
	for i, p := range probes {
		mustDrop, dscp := t.expectedTreatment(p)
		var arrived, marked, controls int
		for at := 2 * i; at < len(fates); at += len(round) {
			control := fates[at+1]
			arrived += boolToInt(fates[at].Arrived)
			marked += boolToInt(fates[at].Arrived && fates[at].DSCP == dscp)
			controls += boolToInt(control.Arrived && (!t.usesDSCP() || control.DSCP == p.DSCP))
		}
		switch text := t.addrs.describeProbe(p); {
		case controls < probeCopies:
			unknown = append(unknown, "the control packet was lost or changed: "+text)
		case mustDrop && arrived > 0:
			tooLittle = append(tooLittle, "passed "+text)
		case mustDrop:
			t.enforced++
		case slices.ContainsFunc(burstOf(t.addrs, p), t.shouldDrop):
			// The rules drop another fragment of the probe's datagram, so it cannot be reassembled.
		case arrived == 0:
			tooMuch = append(tooMuch, "dropped "+text+r.fragmentAdvice(t.addrs, p))
		case t.usesDSCP() && marked == 0 && dscp == p.DSCP:
			tooMuch = append(tooMuch, "marked "+text)
		case t.usesDSCP() && marked == 0:
			tooLittle = append(tooLittle, "did not mark "+text)
		}
	}
	switch {
	case len(tooMuch) > 0:
		return checkResult{record.CheckTooMuch, summarizeList(tooMuch)}, nil
	case len(unknown) > 0 && (len(tooLittle) == 0 || t.check.caveat != ""):
		// An outcome can be tolerated as a caveat only if all probes were measured, so a check with
		// a caveat is reported as not measured.
		return notMeasured(summarizeList(unknown)), nil
	case len(tooLittle) > 0:
		return checkResult{record.CheckTooLittle, summarizeList(tooLittle)}, nil
	}
	return checkResult{outcome: record.CheckExact}, nil
}

// fragmentAdvice returns a hint with the common remedy if p is a fragment and the path reassembles
// fragments. Otherwise it returns "".
func (r *run) fragmentAdvice(s testAddresses, p flowspec.Packet) string {
	if isFragment(p) && r.reassembles[s.family()] {
		return " (for router enforce, list the test prefixes under untracked)"
	}
	return ""
}

// expectedTreatment returns whether the trial's rules should drop p, and the DSCP with which p
// should arrive otherwise. As in RFC 8955, the first matching rule applies.
func (t *trial) expectedTreatment(p flowspec.Packet) (dropped bool, dscp uint8) {
	for _, rule := range t.set.All() {
		if !rule.Match.Matches(&p) {
			continue
		}
		if rule.Actions[0].Type == flowspec.TrafficMarking {
			return false, rule.Actions[0].DSCP
		}
		return rule.Actions[0].Discards(), p.DSCP
	}
	return false, p.DSCP
}

func (t *trial) shouldDrop(p flowspec.Packet) bool {
	dropped, _ := t.expectedTreatment(p)
	return dropped
}

// consecutiveSegments returns a burst that repeats a TCP probe as segments that receive offload can
// merge. The burst fits between two control packets of a stream. A probe of another protocol is
// returned alone.
func consecutiveSegments(_ testAddresses, p flowspec.Packet) probe.Burst {
	if p.Protocol != probe.TCP {
		return probe.Burst{p}
	}
	return slices.Repeat(probe.Burst{p}, controlEvery-1)
}

// usesDSCP reports whether the trial's first rule matches or sets the DSCP. Such a check is
// meaningless on a path that rewrites the DSCP.
func (t *trial) usesDSCP() bool {
	_, matches := t.Rules[0].Match.Component(flowspec.DSCP)
	return matches || t.Rules[0].Actions[0].Type == flowspec.TrafficMarking
}

// measureRateLimit sends a stream that exceeds the rule's rate limit, and compares the rate that
// arrives with the limit.
func (r *run) measureRateLimit(ctx context.Context, t *trial) (checkResult, error) {
	dst, _ := t.Rules[0].Match.Destination()
	packet := adjustToMatch(t.Rules[0].Match, t.addrs.plainPacket(dst.Addr()))
	packet.Length = probe.MaxLength
	burst := consecutiveSegments(t.addrs, packet)
	round := append([]probe.Burst{{t.addrs.controlPacketFor(packet)}}, slices.Repeat([]probe.Burst{burst}, (controlEvery-1)/len(burst))...)
	fates, err := r.exchangeBursts(ctx, t.addrs, slices.Repeat(round, streamPackets/controlEvery))
	if err != nil {
		return checkResult{}, err
	}
	var offered, passed, controls, lost float64 // packets per second
	each := 1 / fates[len(fates)-1].Sent.Sub(fates[streamWarmUp].Sent).Seconds()
	for i := streamWarmUp; i < len(fates); i++ {
		arrived := each * float64(boolToInt(fates[i].Arrived))
		if i%controlEvery == 0 {
			controls += each
			lost += each - arrived
		} else {
			offered += each
			passed += arrived
		}
	}
	action := t.Rules[0].Actions[0]
	limit := float64(action.Rate)
	text := func(packets float64) string { return flowspec.PacketsPerSecond(math.Round(packets)).String() }
	if action.Type == flowspec.TrafficRateBytes {
		limit /= probe.MaxLength
		text = func(packets float64) string {
			return flowspec.BytesPerSecond(math.Round(packets) * probe.MaxLength).String()
		}
	}
	detail := fmt.Sprintf("%s of %s passed through a limit of %s", text(passed), text(offered), text(limit))
	switch {
	case lost > maxStreamLoss*controls:
		return notMeasured("control packets of the stream were lost"), nil
	case offered < limit*limitTolerance*limitTolerance:
		return notMeasured("the test stream was too slow: this host sent only " + text(offered)), nil
	case passed < limit*fractionSentAboveLimit(fates[streamWarmUp:], limit)/limitTolerance:
		return checkResult{record.CheckTooMuch, detail}, nil
	case passed < limit/limitTolerance:
		return notMeasured("this host is too busy to send a steady stream"), nil
	case passed > limit*limitTolerance:
		return checkResult{record.CheckTooLittle, detail}, nil
	}
	return checkResult{record.CheckExact, detail}, nil
}

// fractionSentAboveLimit returns the fraction of a stream's duration in which the sender kept up at
// least the given rate, in packets per second. It is needed because a policer with a small burst
// allowance does not compensate for the sender's pauses.
func fractionSentAboveLimit(fates []probe.Fate, limit float64) float64 {
	var sending, total float64
	for i := 1; i < len(fates); i++ {
		gap := fates[i].Sent.Sub(fates[i-1].Sent).Seconds()
		sending += min(gap, 1/limit)
		total += gap
	}
	return sending / total
}

func boolToInt(yes bool) int {
	if yes {
		return 1
	}
	return 0
}

// summarizeList returns the first element of the list, followed by the number of remaining
// elements. The list must not be empty.
func summarizeList(list []string) string {
	if len(list) == 1 {
		return list[0]
	}
	return fmt.Sprintf("%s (and %d more)", list[0], len(list)-1)
}
