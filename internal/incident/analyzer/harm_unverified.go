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
	// unverifiedAfter is how long the check collects samples before it says that it cannot tell. The page still comes within 90 seconds.
	unverifiedAfter = 50 * time.Second
	// onlineErrors is by how many standard errors the usual TCP traffic must be above a collapse. That takes about ten samples.
	onlineErrors = 2
	// dismissedGrowth is how many times larger traffic may become, after an operator has called it legitimate, without a new page.
	dismissedGrowth = 2
)

// online reports whether a measurement shows that the customer is online. The stated capacity is no measurement.
func (e *evidence) online() bool {
	account := e.account()
	lossElsewhere := account.Source == congestion.ByCounters && e.seemsLow() // a bottleneck may lie behind the port
	floodPasses := e.substantial() && !e.Limited && !e.Transfer
	// With fair queueing, probes may get through although other traffic is lost.
	baselineDropped := e.Left.Samples > 0 && !e.asUsual()
	probesSpared := account.Source == congestion.ByProbes && floodPasses && baselineDropped
	return account.State == congestion.Clear && !lossElsewhere && !probesSpared
}

// reliesOnCapacity reports whether the unusual traffic would overload a line with a tenth of the stated capacity. Inventories often
// have the port's speed instead of the subscribed rate.
func (e *evidence) reliesOnCapacity() bool {
	unusual, _ := e.load()
	return max(unusual, e.line.Utilization(e.Unusual)) >= causeShare || e.line.Capacity.Bits == 0
}

// fitsStated reports whether a capacity is stated, and the load is about that or less.
func (e *evidence) fitsStated() bool {
	_, fullest := e.load()
	return e.line.Capacity.Bits > 0 && max(fullest, e.line.Utilization(e.Unusual, e.Kept)) < congestion.CrowdMargin
}

// large reports whether the load would be too much for a customer who states no capacity.
func (e *evidence) large() bool {
	unknown := signature.Bottleneck{Usual: e.Usual}
	return e.Unusual.Plus(e.Kept).Wire() > unknown.Assumed().Capacity.Bits
}

// unverified reports whether only the stated capacity says that the customer is online, under a load that would be too much for
// a customer who states none, or that seems to displace the usual traffic.
func (e *evidence) unverified() bool {
	probablyFallen := e.freshBaseline && e.seemsLow() && e.Left.ErrorsBelow(fallen) > fullErrors
	displaces := probablyFallen && e.Unusual.Wire() > max(e.Usual.Wire(), e.memory.peak.Bits, leastLoad)
	suspicious := displaces || (e.large() && e.reliesOnCapacity())
	return suspicious && !e.online()
}

// floodLike reports whether unverified traffic is worth a page. What may be a transfer or a crowd needs a sign of harm.
// Sudden says that the time of day cannot explain the growth.
func (e *evidence) floodLike(sudden bool) bool {
	low := e.recentBaseline && e.seemsLow()
	switch {
	case e.oneJob() || !e.Baseline:
		return false
	case e.Limited && e.fitsStated(): // the limit is meant to pass this load, and the status stays "checking"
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

// debounce turns on when a condition has held for unverifiedAfter longer than it has not, and off in the same way.
type debounce struct {
	credit time.Duration
	since  time.Time // when the credit began to rise
	on     bool
}

func (d *debounce) add(holds bool, elapsed time.Duration, now time.Time) {
	switch {
	case !holds:
		d.credit = max(d.credit-elapsed, 0)
	case d.credit == 0:
		d.credit = time.Second // nothing is known of the time since the previous check
		d.since = now
	default:
		d.credit = min(d.credit+elapsed, unverifiedAfter)
	}
	d.on = d.credit == unverifiedAfter || (d.on && d.credit > 0)
}

// verification is whether measurements show a customer to be online. Finding no harm does not show that.
type verification struct {
	lastVerified   time.Time // a check also counts if there was too little unusual traffic to matter
	lastUnverified time.Time
	full           bool // the latest check found the line full of unusual traffic, and no proof that the customer is online
	listed, paged  debounce
	finding        *pb.Harm // nil unless paged is on

	marked    time.Time // of the latest mark on one of the customer's incidents
	dismissed dismissal
}

// dismissal is the unusual traffic that an operator has called legitimate. The zero value covers nothing.
type dismissal struct {
	load    float64
	targets []netip.Prefix
}

func (d dismissal) covers(e *evidence) bool {
	sameTarget := func(t netip.Prefix) bool { return t.Contains(e.Host) || (e.Spread && !t.IsSingleIP()) }
	return e.Unusual.Wire() < dismissedGrowth*d.load && slices.ContainsFunc(d.targets, sameTarget)
}

// followMark ends the page when an operator marks one of the customer's incidents as not an attack.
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

// verify takes the result of a check.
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
	case !online: // it may be the pause of a pulse wave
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

// doubt says why a victim may be offline whatever its rules stop; empty if nothing suggests that. A rate limit passes a flood by design,
// and rests on a capacity that may be wrong. So it needs a check whose samples were all taken under it.
// The clauses have no figures, since customers read them, and a load may include that of their neighbours.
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
