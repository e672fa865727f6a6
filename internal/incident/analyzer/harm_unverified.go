package analyzer

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// unverifiedAfter is how long the check collects samples before it reports a customer as
	// unverified. The page is still sent within 90 seconds.
	unverifiedAfter = 50 * time.Second
	// onlineStdErrors is the number of standard errors by which the baseline TCP traffic must be
	// above collapsedShare to show that the customer is online. This requires about ten samples.
	onlineStdErrors = 2
	// maxDismissedGrowth is the factor by which traffic that an operator has marked as legitimate
	// may grow without causing a new page.
	maxDismissedGrowth = 2
)

// isOnline reports whether a measurement shows that the customer is online. A load below the
// configured capacity is not sufficient.
func (e *harmEvidence) isOnline() bool {
	assessment := e.assessLine()
	// There may be a bottleneck behind the port.
	lossElsewhere := assessment.Source == congestion.ByCounters && e.legitimateTrafficSeemsReduced()
	floodPasses := e.hasSubstantialAnomalousTraffic() && !e.Limited && !e.MayBeLegitimateTransfer()
	baselineDropped := e.Left.Samples > 0 && !e.baselineLooksNormal()
	// With fair queueing, probes may get through although other traffic is lost.
	probesSpared := assessment.Source == congestion.ByProbes && floodPasses && baselineDropped
	// A flood can stall a large download completely, while short connections keep repeating their
	// packets at their usual rate, and prioritised probes get through.
	mayBeStalled := assessment.Source != congestion.ByCounters && e.Left.Unexplained > collapsedShare
	// Senders that use BBR keep most of their rate despite heavy loss, so beside a flood that may fill
	// the line, even a slight drop may hide that loss.
	mayFillLine := floodPasses && e.Unresponsive && !e.Familiar && e.exceedsAssumedCapacity()
	mayHideLoss := assessment.Source == congestion.ByUsualTraffic && mayFillLine && e.baselineHasProvenDip()
	doubted := lossElsewhere || probesSpared || mayBeStalled || mayHideLoss || e.transitLoss
	return assessment.State == congestion.Clear && !doubted && !e.isBaselineStarved(collapsedShare)
}

// baselineHasProvenDip reports whether the baseline TCP traffic has dropped by more than its normal
// variation and the sampling error explain, however slightly.
func (e *harmEvidence) baselineHasProvenDip() bool {
	return e.freshBaseline && e.Left.Share < e.Left.Lull && e.Left.StandardErrorsBelow(1) > dropStdErrors
}

// dependsOnConfiguredCapacity reports whether the customer can be assumed to be online only if the
// configured capacity is right. That is the case if the anomalous traffic reaches a tenth of that
// capacity, or if no capacity is configured. Inventories often list the port speed instead of the
// subscribed rate.
func (e *harmEvidence) dependsOnConfiguredCapacity() bool {
	unusual, _ := e.bottleneckUtilization()
	return max(unusual, e.line.Utilization(e.Unusual)) >= minCauseShare || e.line.Capacity.Bits == 0
}

// fitsStatedCapacity reports whether a capacity is configured, and the load is below
// congestion.CrowdMargin times that capacity.
func (e *harmEvidence) fitsStatedCapacity() bool {
	_, fullest := e.bottleneckUtilization()
	return e.line.Capacity.Bits > 0 && max(fullest, e.line.Utilization(e.Unusual, e.Kept)) < congestion.CrowdMargin
}

// exceedsAssumedCapacity reports whether the load exceeds the capacity that is assumed for a
// customer without a configured one.
func (e *harmEvidence) exceedsAssumedCapacity() bool {
	unknown := signature.Bottleneck{Usual: e.Usual}
	return e.Unusual.Plus(e.Kept).WireBits() > unknown.WithAssumedCapacity().Capacity.Bits
}

// isUnverified reports whether no measurement shows the customer to be online although its load is
// suspicious. A load is suspicious if it seems to displace the baseline traffic, or if it exceeds
// the assumed capacity and only the configured capacity suggests that it fits.
func (e *harmEvidence) isUnverified() bool {
	probablyFallen := e.freshBaseline && e.legitimateTrafficSeemsReduced() && e.Left.StandardErrorsBelow(provenDropShare) > dropStdErrorsWhenFull
	displaces := probablyFallen && e.Unusual.WireBits() > max(e.Usual.WireBits(), e.lineHistory.peak.Bits, minDangerousLoad)
	suspicious := displaces || (e.exceedsAssumedCapacity() && e.dependsOnConfiguredCapacity())
	return suspicious && !e.isOnline()
}

// looksLikeFlood reports whether the traffic of a customer that cannot be verified as online
// justifies a page. Traffic that may be a transfer or a flash crowd generally needs an additional
// sign of harm. The argument sudden is true if the time of day cannot explain the growth of the
// traffic.
func (e *harmEvidence) looksLikeFlood(sudden bool) bool {
	low := e.recentBaseline && e.legitimateTrafficSeemsReduced()
	switch {
	case e.isBulkTransfer() || !e.Baseline:
		return false
	case e.Limited && e.fitsStatedCapacity():
		// The limit is meant to pass this load, so the status normally stays "checking".
		return low || (sudden && e.legitimateTrafficSeemsReduced())
	case e.MayBeLegitimateTransfer():
		strangers := !e.Partners && !e.Familiar
		noSignPossible := (e.Left.Samples == 0 && !e.Incomplete) || e.Left.DNS
		collapses := low && e.Left.Share < collapsedShare
		return collapses || (strangers && noSignPossible)
	case e.Familiar:
		floodPattern := (e.Requests || e.Pulses) && !e.Partners
		return low || (sudden && floodPattern)
	default:
		return true
	}
}

// debounce delays the changes of a condition. It accumulates time (its credit) while the condition
// holds, and loses time while it does not. It turns on when the credit reaches unverifiedAfter, and
// off when the credit is back at zero.
type debounce struct {
	credit time.Duration
	since  time.Time // time at which credit began to grow
	on     bool
}

func (d *debounce) update(holds bool, elapsed time.Duration, now time.Time) {
	switch {
	case !holds:
		d.credit = max(d.credit-elapsed, 0)
	case d.credit == 0:
		d.credit = time.Second // It is unknown how long ago the condition began to hold.
		d.since = now
	default:
		d.credit = min(d.credit+elapsed, unverifiedAfter)
	}
	d.on = d.credit == unverifiedAfter || (d.on && d.credit > 0)
}

// verification tracks whether measurements show a customer to be online. Finding no harm is not
// sufficient for that.
type verification struct {
	// lastVerified is the time of the last check that found the customer online, or found too
	// little anomalous traffic to matter.
	lastVerified   time.Time
	lastUnverified time.Time
	// lineFull is true if the latest check found the line overloaded, and no proof that the
	// customer is online.
	lineFull      bool
	listed, paged debounce
	finding       *pb.Harm // nil unless the debounced condition paged is on

	// marked is the time of the latest mark on one of the customer's incidents.
	marked    time.Time
	dismissed dismissal
}

// dismissal describes the anomalous traffic that an operator has marked as legitimate. The zero
// value covers no traffic.
type dismissal struct {
	load    float64
	targets []netip.Prefix
}

func (d dismissal) covers(e *harmEvidence) bool {
	sameTarget := func(t netip.Prefix) bool { return t.Contains(e.Host) || (e.Spread && !t.IsSingleIP()) }
	return e.Unusual.WireBits() < maxDismissedGrowth*d.load && slices.ContainsFunc(d.targets, sameTarget)
}

// applyIncidentMark processes a new mark on one of the customer's incidents. A "not an attack" mark ends
// the page for an unverified customer, and records the traffic as dismissed.
func (c *suspect) applyIncidentMark(in *pb.Incident) {
	v := &c.verification
	began := c.since
	if v.paged.on {
		began = v.paged.since
	}
	aboutEarlierTraffic := in.GetEnded() != nil && in.GetEnded().AsTime().Before(began)
	at := in.GetMark().GetAt().AsTime()
	if in.GetMark() == nil || !at.After(v.marked) || aboutEarlierTraffic {
		return
	}
	v.marked = at
	v.dismissed = dismissal{}
	predatesPage := v.paged.on && at.Before(v.paged.since)
	if in.GetMark().GetNotAnAttack() && !predatesPage {
		recorded := max(in.GetHarm().GetUnusualBitsPerSecond(), in.GetPeakBitsPerSecond())
		v.dismissed.load = cmp.Or(v.finding.GetUnusualBitsPerSecond(), recorded)
		v.dismissed.targets = incident.ParsePrefixes(append([]string{in.GetHarm().GetTarget()}, in.GetTargets()...))
		v.paged = debounce{}
		v.finding = nil
	}
}

// updateVerification updates the verification state with the evidence from one check, and creates
// or clears the finding that the customer is unverified.
func (c *suspect) updateVerification(s *policy.State, e *harmEvidence, elapsed time.Duration, now time.Time) {
	v := &c.verification
	online := e.isOnline()
	unverified := e.isUnverified()
	recentlyUnverified := v.listed.on && now.Sub(v.lastUnverified) < maxUnconfirmedAge
	mayMissTheFlood := e.Incomplete && !online && recentlyUnverified
	switch {
	case unverified:
		v.lastUnverified = now
	case mayMissTheFlood:
		return
	case !online: // This may be a pause in a pulse wave attack, so the credit shrinks more slowly.
		elapsed /= 2
	}
	if online || (!e.dependsOnConfiguredCapacity() && !e.Incomplete) {
		v.lastVerified = now
	}
	_, load := e.bottleneckUtilization()
	v.lineFull = load > 1 && !online
	if ended := !v.listed.on && !e.Incomplete && e.Unusual.WireBits() < baselineTolerance*v.dismissed.load; ended {
		v.dismissed = dismissal{}
	}
	pages := unverified && !v.dismissed.covers(e) && e.looksLikeFlood(v.paged.on || now.Sub(c.since) < maxBaselineAge)
	v.listed.update(unverified, elapsed, now)
	v.paged.update(pages, elapsed, now)
	switch {
	case !v.paged.on:
		v.finding = nil
	case pages:
		text := fmt.Sprintf("it gets %s of unusual traffic (estimate), and no measurement shows that its line can carry this load", format.Rate(e.Unusual.WireBits()))
		v.finding = c.newHarm(s, e, pb.HarmCause_HARM_CAUSE_UNVERIFIED, text, v.paged.since)
	}
}

// mayBeOfflineReason explains why a victim may be offline even if its rules stop the attack. It
// returns "" if nothing suggests that. A rate limit passes part of a flood by design and depends on
// a capacity that may be wrong, so it must be confirmed by a check whose samples were all taken
// under the limit.
//
// The texts contain no rates, because customers read them, and a load may include the traffic of
// other customers.
func (h *harmCheck) mayBeOfflineReason(v *victim, m *impact.Measurement) string {
	c := cmp.Or(h.suspects[v.Customer], &suspect{})
	limited := !v.limitedSince.IsZero()
	needsProof := limited && v.isAttacked() && m.Passed.WireBits() >= minDangerousLoad
	checkedUnderLimit := c.passing != nil && c.lastChecked.Sub(v.limitedSince) >= minHarmDuration
	verified := c.verification.lastVerified
	verifiedUnderLimit := verified.Sub(v.limitedSince) >= minHarmDuration && c.lastChecked.Sub(verified) < unverifiedAfter
	aboutTheseRules := len(v.rules.Rules.Rules) > 0 && (limited || c.lastChecked.After(v.rules.Since))
	measuredClear := c.health == incident.Online && c.assessment.IsMeasuredAs(congestion.Clear) && c.lastChecked.Sub(v.limitedSince) >= checkInterval
	// If new discard rules have brought the customer online, the recovery is not a pause in a pulse
	// wave attack, so there is no need to wait for the debounced state.
	restoredByRules := c.health == incident.Online && aboutTheseRules && !limited && c.verification.lastUnverified.Sub(v.rules.Since) < minHarmDuration
	switch {
	case measuredClear && !c.seemsLow:
		return ""
	case needsProof && !checkedUnderLimit:
		return "it is not yet known whether the usual traffic has recovered"
	case c.seemsHarmed && aboutTheseRules:
		return "the customer still seems to be harmed"
	case c.seemsLow && limited:
		return "the usual traffic does not seem to have recovered"
	case c.verification.listed.on && !restoredByRules, c.verification.lineFull && aboutTheseRules, needsProof && !verifiedUnderLimit:
		return "no measurement shows that the customer is online"
	default:
		return ""
	}
}
