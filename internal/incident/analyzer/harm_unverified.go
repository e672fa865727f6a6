package analyzer

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// unverifiedAfter is how long the check collects samples before it reports a customer as
	// unverified. The page is still sent within 90 seconds.
	unverifiedAfter = 50 * time.Second
	// onlineStdErrors is the number of standard errors by which the baseline TCP traffic must be
	// above collapsedShare to show that the customer is online. This requires about ten samples.
	onlineErrors = 2
	// maxDismissedGrowth is the factor by which traffic that an operator has marked as legitimate
	// may grow without causing a new page.
	dismissedGrowth = 2
)

// isOnline reports whether a measurement shows that the customer is online. A load below the
// configured capacity is not sufficient.
func (e *evidence) online() bool {
	account := e.account()
	// There may be a bottleneck behind the port.
	lossElsewhere := account.Source == congestion.ByCounters && e.seemsLow()
	floodPasses := e.substantial() && !e.Limited && !e.Transfer
	// With fair queueing, probes may get through although other traffic is lost.
	baselineDropped := e.Left.Samples > 0 && !e.asUsual()
	probesSpared := account.Source == congestion.ByProbes && floodPasses && baselineDropped
	return account.State == congestion.Clear && !lossElsewhere && !probesSpared
}

// reliesOnCapacity reports whether the anomalous traffic would fill a line with a tenth of the
// configured capacity, or no capacity is configured. Inventories often list the port speed instead
// of the subscribed rate.
func (e *evidence) reliesOnCapacity() bool {
	unusual, _ := e.load()
	return max(unusual, e.line.Utilization(e.Unusual)) >= causeShare || e.line.Capacity.Bits == 0
}

// fitsStatedCapacity reports whether a capacity is configured, and the load is below
// congestion.CrowdMargin times that capacity.
func (e *evidence) fitsStated() bool {
	_, fullest := e.load()
	return e.line.Capacity.Bits > 0 && max(fullest, e.line.Utilization(e.Unusual, e.Kept)) < congestion.CrowdMargin
}

// exceedsAssumedCapacity reports whether the load exceeds the capacity that is assumed for a
// customer without a configured one.
func (e *evidence) large() bool {
	unknown := signature.Bottleneck{Usual: e.Usual}
	return e.Unusual.Plus(e.Kept).Wire() > unknown.Assumed().Capacity.Bits
}

// isUnverified reports whether no measurement shows the customer to be online although its load is
// suspicious. A load is suspicious if it seems to displace the baseline traffic, or if it exceeds
// the assumed capacity and only the configured capacity suggests that it fits.
func (e *evidence) unverified() bool {
	probablyFallen := e.freshBaseline && e.seemsLow() && e.Left.ErrorsBelow(fallen) > fullErrors
	displaces := probablyFallen && e.Unusual.Wire() > max(e.Usual.Wire(), e.memory.peak.Bits, leastLoad)
	suspicious := displaces || (e.large() && e.reliesOnCapacity())
	return suspicious && !e.online()
}

// looksLikeFlood reports whether unverified traffic justifies a page. Traffic that may be a
// transfer or a flash crowd generally needs an additional sign of harm. sudden is true if the time
// of day cannot explain the growth.
func (e *evidence) floodLike(sudden bool) bool {
	low := e.recentBaseline && e.seemsLow()
	switch {
	case e.oneJob() || !e.Baseline:
		return false
	case e.Limited && e.fitsStated():
		// The limit is meant to pass this load, so the status normally stays "checking".
		return low || (sudden && e.seemsLow())
	case e.Transfer:
		strangers := !e.Partners && !e.Familiar
		noSignPossible := (e.Left.Samples == 0 && !e.Incomplete) || e.Left.DNS
		collapses := low && e.Left.Share < collapsed
		return collapses || (strangers && noSignPossible)
	case e.Familiar:
		floodPattern := (e.Requests || e.Pulses) && !e.Partners
		return low || (sudden && floodPattern)
	default:
		return true
	}
}

// debounce filters a condition with a time credit, which grows while the condition holds and
// shrinks while it does not. It turns on when the credit reaches unverifiedAfter, and off when the
// credit is back at zero.
type debounce struct {
	credit time.Duration
	since  time.Time // time at which credit began to grow
	on     bool
}

func (d *debounce) add(holds bool, elapsed time.Duration, now time.Time) {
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
	full          bool
	listed, paged debounce
	finding       *pb.Harm // nil unless paged is on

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

func (d dismissal) covers(e *evidence) bool {
	sameTarget := func(t netip.Prefix) bool { return t.Contains(e.Host) || (e.Spread && !t.IsSingleIP()) }
	return e.Unusual.Wire() < dismissedGrowth*d.load && slices.ContainsFunc(d.targets, sameTarget)
}

// applyMark processes a new mark on one of the customer's incidents. A "not an attack" mark ends
// the page for an unverified customer, and records the traffic as dismissed.
func (c *suspect) followMark(in *pb.Incident) {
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
		v.dismissed.targets = incident.Prefixes(append([]string{in.GetHarm().GetTarget()}, in.GetTargets()...))
		v.paged = debounce{}
		v.finding = nil
	}
}

// updateVerification updates the verification state with the evidence from one check, and creates
// or clears the finding that the customer is unverified.
func (c *suspect) verify(s *policy.State, e *evidence, elapsed time.Duration, now time.Time) {
	v := &c.verification
	online := e.online()
	unverified := e.unverified()
	recentlyUnverified := v.listed.on && now.Sub(v.lastUnverified) < unconfirmedFor
	mayMissTheFlood := e.Incomplete && !online && recentlyUnverified
	switch {
	case unverified:
		v.lastUnverified = now
	case mayMissTheFlood:
		return
	case !online: // This may be a pause in a pulse wave attack, so the credit shrinks more slowly.
		elapsed /= 2
	}
	if online || (!e.reliesOnCapacity() && !e.Incomplete) {
		v.lastVerified = now
	}
	_, load := e.load()
	v.full = load > 1 && !online
	if ended := !v.listed.on && !e.Incomplete && e.Unusual.Wire() < drift*v.dismissed.load; ended {
		v.dismissed = dismissal{}
	}
	pages := unverified && !v.dismissed.covers(e) && e.floodLike(v.paged.on || now.Sub(c.since) < oldBaseline)
	v.listed.add(unverified, elapsed, now)
	v.paged.add(pages, elapsed, now)
	switch {
	case !v.paged.on:
		v.finding = nil
	case pages:
		text := fmt.Sprintf("it gets %s of unusual traffic (estimate), and no measurement shows that its line can carry this load", format.Rate(e.Unusual.Wire()))
		v.finding = c.finding(s, e, pb.HarmCause_HARM_CAUSE_UNVERIFIED, text, v.paged.since)
	}
}

// unconfirmedReason explains why a victim may be offline even if its rules stop the attack. It
// returns "" if nothing suggests that. A rate limit passes part of a flood by design and depends on
// a capacity that may be wrong, so it must be confirmed by a check whose samples were all taken
// under the limit.
//
// The texts contain no rates, because customers read them, and a load may include the traffic of
// other customers.
func (h *harmCheck) doubt(v *victim, m *impact.Measurement) string {
	c := cmp.Or(h.suspects[v.Customer], &suspect{})
	limited := !v.limited.IsZero()
	needsProof := limited && v.attacked() && m.Passed.Wire() >= leastLoad
	checkedUnderLimit := c.passing != nil && c.checked.Sub(v.limited) >= harmLasts
	verified := c.verification.lastVerified
	verifiedUnderLimit := verified.Sub(v.limited) >= harmLasts && c.checked.Sub(verified) < unverifiedAfter
	aboutTheseRules := len(v.rules.Rules.Rules) > 0 && (limited || c.checked.After(v.rules.Since))
	measuredClear := c.health == incident.Online && c.account.Measures(congestion.Clear) && c.checked.Sub(v.limited) >= checkInterval
	switch {
	case measuredClear && !c.seemsLow:
		return ""
	case needsProof && !checkedUnderLimit:
		return "it is not yet known whether the usual traffic is back"
	case c.seemsHarmed && aboutTheseRules:
		return "the customer still seems to be harmed"
	case c.seemsLow && limited:
		return "the usual traffic does not seem to be back"
	case c.verification.listed.on, c.verification.full && aboutTheseRules, needsProof && !verifiedUnderLimit:
		return "no measurement shows that the customer is online"
	default:
		return ""
	}
}
