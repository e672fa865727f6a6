package analyzer

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// checkInterval is the minimum time between two checks of a customer, and between two
	// screenings (quick passes over all customers' loads).
	checkInterval = 10 * time.Second
	// minHarmDuration is how long harm must be observed before it counts. It exceeds the 20 seconds
	// for which a single burst is visible in the samples, and gives the detector time to act. Even
	// with the delays of screening and sampling added, the operator is paged within 90 seconds.
	minHarmDuration = 30 * time.Second
	// maxPostponedChecks is the number of checks for which a new finding waits after the first rules
	// or a revised rate limit, because their samples may mostly predate the change. Further changes
	// add no time.
	maxPostponedChecks = 2
	// newRulesGrace is the time from the last check of the old rules that covers those checks.
	newRulesGrace = maxPostponedChecks*checkInterval + checkInterval/2
	// maxUnconfirmedAge is how long a finding is kept without usable flow samples. Missing data
	// does not show that the harm has ended.
	maxUnconfirmedAge = 10 * time.Minute
	// recentRulesWindow is how long after a rule change a drop in the baseline traffic is
	// attributed to the rules.
	recentRulesWindow = 5 * time.Minute
	// firstBaselineDelay is the time after which a traffic baseline is sampled for an unharmed
	// suspect that has none. A customer has no baseline if it has been a suspect since its first
	// flows.
	firstBaselineDelay = time.Minute
	// maxSuspects limits the number of customers that are checked at the same time. Each needs
	// about 1.5 MB.
	maxSuspects = 200
	// maxMissedChecks is the number of consecutive missed checks after which the harm check is
	// reported as failing. With an in-memory flow store this is two minutes, which is longer than a
	// collector's restart.
	maxMissedChecks = 12
)

// harmCheck is the task that finds customers who remain harmed by anomalous traffic or by our own
// rules. It runs on the leader, and measures harm from flow samples, probes and port counters,
// independently of verdicts, detector modes and exceptions. The open incidents and a screening of
// all customers' loads select which customers it checks in detail.
type harmCheck struct {
	deps     Deps
	failures failureLog
	throttle jobThrottle

	screening screening
	suspects  map[inventory.CustomerID]*suspect // nil on a follower
	lines     map[inventory.CustomerID]*lineHistory
	// lastRefused is the last time at which a customer could not be checked because there were too
	// many suspects.
	lastRefused time.Time
}

// suspect holds the harm check's state for a customer that is being checked in detail.
type suspect struct {
	id inventory.CustomerID
	// since is the time before which the baseline is sampled.
	since time.Time
	// lastRequested is the last time at which an incident or a screening gave a reason to check the
	// customer.
	lastRequested time.Time
	session       *impact.Session
	rules         *impact.ActiveRules
	due           time.Time
	lastChecked   time.Time // time of the last successful check
	// baselineConfirmed is the last time at which the customer's normal traffic was close to the
	// baseline.
	baselineConfirmed time.Time
	admitted          time.Time
	// passing is the rate of all traffic that the rules pass. It is nil until the first check.
	passing *signature.Rate
	// passingIsCurrent is true if the latest check had complete samples. Otherwise the field passing
	// is outdated, or consists mostly of the baseline.
	passingIsCurrent bool

	// credit is the accumulated time of observed harm. It grows while harm is observed, and shrinks
	// half as fast otherwise. A pulsing flood therefore counts as harm, and the finding does not
	// flap.
	credit    time.Duration
	harmSince time.Time // time at which credit began to grow
	harm      *pb.Harm  // nil if the customer is not harmed
	// lastUndefended is the time of the last check at which the customer had no rules.
	lastUndefended time.Time
	// oldRulesChecked is the time of the last check before the rules changed.
	oldRulesChecked time.Time
	// postponedChecks counts the checks for which a new finding has waited for new rules.
	postponedChecks int

	// lineFails and lineClear debounce the state of the line in checkWithoutFlows.
	lineFails, lineClear latch
	// withoutFlows is the assessment from checkWithoutFlows. It is nil while the flow store
	// responds.
	withoutFlows *congestion.Assessment

	verification verification
	recoveryState

	// longStarved is true if the long connections were starved before some rules took effect, or
	// stopped just as they did, and no check has since seen them recover or the flood end.
	longStarved bool
	// longSentBeforeRules is true if the latest complete check saw the long connections send, and
	// its samples began before the rules took effect.
	longSentBeforeRules bool

	averages checkAverages
	// seemsHarmed and seemsLow are the latest check's results before debouncing. seemsHarmed means
	// that it found harm, and seemsLow that the baseline traffic looked impaired.
	seemsHarmed, seemsLow bool
	// surging is true if the customer receives substantial anomalous traffic, or has rules against
	// an attack.
	surging    bool
	assessment *congestion.Assessment // nil until the first check
}

// hasNoAlert reports whether the customer has no finding, either active or building up, that it is
// harmed or cannot be verified as online.
func (c *suspect) hasNoAlert() bool { return c.credit == 0 && c.verification.paged.credit == 0 }

// tick adds the customers with attack incidents to the suspects, removes idle suspects, and
// publishes the current findings. It does nothing on a follower except discard the suspects.
func (h *harmCheck) tick(now time.Time) {
	if !h.deps.Leads() {
		h.suspects = nil
		return
	}
	if h.suspects == nil {
		h.inheritFindings(now)
	}
	s := h.deps.State()
	attacked := map[inventory.CustomerID]bool{}
	ongoing := map[inventory.CustomerID]bool{}
	for _, in := range h.deps.Incidents.Snapshot() {
		if incident.IsDrill(in) {
			continue
		}
		id := inventory.CustomerID(in.GetCustomer())
		// Rules outlast the attack, and so may the harm that they cause. Half of maxSuspects is
		// reserved for customers without a reported attack.
		concerned := in.GetKind() == pb.IncidentKind_INCIDENT_KIND_ATTACK && (in.GetEnded() == nil || s.ActiveCountOf(id) > 0)
		if concerned && (h.suspects[id] != nil || len(attacked) < maxSuspects/2) {
			attacked[id] = true
			ongoing[id] = ongoing[id] || (in.GetStatus() != incident.Over && !in.GetMark().GetNotAnAttack())
			h.addSuspect(id, in.GetBegan().AsTime(), now)
		} else if concerned {
			h.lastRefused = now
		}
		if c := h.suspects[id]; c != nil {
			c.applyIncidentMark(in)
		}
	}
	var harms []*pb.Harm
	for _, id := range slices.Sorted(maps.Keys(h.suspects)) {
		c := h.suspects[id]
		_, exists := s.Customer(id)
		h.checkWithoutFlows(s, c, ongoing[id], now)
		if now.Sub(c.lastChecked) > maxUnconfirmedAge && !c.lineFails.on {
			c.harm = nil
			c.credit = 0
			c.seemsHarmed = false
			c.verification = verification{}
		}
		if !exists || c.hasNoAlert() && now.Sub(c.lastRequested) > sessionRetention {
			delete(h.suspects, id)
		} else if harm := cmp.Or(c.harm, c.verification.finding); harm != nil {
			harms = append(harms, harm)
		}
	}
	h.deps.Incidents.SetHarms(harms)
	h.deps.Incidents.SetHarmCheckFailure(h.failureReason(now))
}

// failureReason returns a clause that explains why harm may go unnoticed. It returns "" if the
// check works, or if the node has no flow store.
func (h *harmCheck) failureReason(now time.Time) string {
	if !h.deps.Scheduler.hasStore() {
		return ""
	}
	overdue := func(last time.Time) bool { return now.Sub(last) > maxMissedChecks*h.intervalBetweenChecks() }
	missed := 0
	for _, c := range h.suspects {
		if overdue(c.lastChecked) {
			missed++
		}
	}
	switch {
	case (h.screening.failure != "" || h.screening.throttle.busy) && overdue(h.screening.lastSuccess):
		return cmp.Or(h.screening.failure, NoAnswer)
	case missed > 0:
		return "flow samples are missing, late or unusable for " + format.Plural(missed, "customer")
	case !overdue(h.lastRefused):
		return "too many customers need a check at once"
	default:
		return ""
	}
}

// inheritFindings initialises the suspects from the previous leader's findings, so that their pages
// do not flap.
func (h *harmCheck) inheritFindings(now time.Time) {
	h.suspects = map[inventory.CustomerID]*suspect{}
	h.lines = map[inventory.CustomerID]*lineHistory{}
	h.screening.failure = h.deps.Incidents.HarmCheckFailure()
	h.screening.lastSuccess = time.Time{}
	if h.screening.failure == "" {
		h.screening.lastSuccess = now
	}
	for _, harm := range h.deps.Incidents.Harms() {
		switch c := h.addSuspect(inventory.CustomerID(harm.GetCustomer()), harm.GetSince().AsTime(), now); {
		case c == nil:
		case incident.IsUnverified(harm):
			on := debounce{credit: unverifiedAfter, since: c.since, on: true}
			c.verification = verification{lastUnverified: now, listed: on, paged: on, finding: harm}
		default:
			c.harm = harm
			c.harmSince = c.since
			c.credit = minHarmDuration
			c.seemsHarmed = true
		}
	}
}

// addSuspect schedules a customer for detailed checks, or renews an existing suspect. It returns
// nil if maxSuspects is reached and no suspect can be evicted.
func (h *harmCheck) addSuspect(id inventory.CustomerID, since, now time.Time) *suspect {
	c := h.suspects[id]
	if c == nil {
		if len(h.suspects) >= maxSuspects && !h.evictHealthySuspect(now) {
			h.lastRefused = now
			return nil
		}
		c = &suspect{id: id, since: since, lastChecked: now, admitted: now}
		h.suspects[id] = c
	}
	c.lastRequested = now
	return c
}

// evictHealthySuspect removes the healthy suspect that was admitted first, so that other customers
// get checked too. It reports whether there was one.
func (h *harmCheck) evictHealthySuspect(now time.Time) bool {
	var oldest *suspect
	for _, c := range h.suspects {
		healthy := c.passing != nil && c.hasNoAlert() && now.Sub(c.admitted) > minHarmDuration
		if healthy && (oldest == nil || c.admitted.Before(oldest.admitted)) {
			oldest = c
		}
	}
	if oldest != nil {
		delete(h.suspects, oldest.id)
	}
	return oldest != nil
}

func (h *harmCheck) intervalBetweenChecks() time.Duration {
	if h.deps.Scheduler.isStoreInMemory() {
		return checkInterval
	}
	return minHarmDuration
}

// next returns the screening job if it is due, and otherwise the check of the most overdue suspect.
// It returns nil if no job may start.
func (h *harmCheck) next(now time.Time) *job {
	if h.suspects == nil || !h.deps.Scheduler.hasStore() {
		return nil
	}
	if j := h.nextScreeningJob(now); j != nil || !h.throttle.isFree(now) {
		return j
	}
	var c *suspect
	for _, one := range h.suspects {
		if !one.due.After(now) && (c == nil || cmp.Or(one.due.Compare(c.due), cmp.Compare(one.id, c.id)) < 0) {
			c = one
		}
	}
	if c == nil {
		return nil
	}
	c.due = now.Add(h.intervalBetweenChecks())
	s := h.deps.State()
	customer, ok := s.Customer(c.id)
	if !ok {
		return nil
	}
	return h.throttle.acquire(h.newCheckJob(s, customer, c, now), now, len(h.suspects))
}

// newCheckJob returns a job that samples the traffic of one suspect and records the result.
func (h *harmCheck) newCheckJob(s *policy.State, customer *inventory.Customer, c *suspect, began time.Time) job {
	v := impact.CustomerVictim(s, customer)
	v.Reported = c.since
	if c.session == nil {
		c.session = impact.NewSession(h.deps.Scheduler.store)
	}
	mitigations := h.deps.deliveredMitigations(s, c.id)
	if rules := h.deps.activeRulesFor(s, mitigations, v.Targets); c.rules == nil || !rules.Equal(c.rules) {
		rules.Since = began
		c.oldRulesChecked = c.lastChecked
		c.rules = rules
	}
	for _, m := range mitigations {
		if keepsAllTrafficOffLine(m) {
			v.Exempt = append(v.Exempt, m.Cut.Pieces...)
		}
	}
	e := harmEvidence{
		line: v.Line(), circuit: h.sharedCircuit(s, customer), defended: h.isAttackBeingMitigated(mitigations, c), alreadyHarmed: c.harm != nil,
		recentBaseline: c.credit > 0 || began.Sub(c.since) < maxBaselineAge || began.Sub(c.baselineConfirmed) < recentRulesWindow,
		freshBaseline:  !c.hasNoAlert() || began.Sub(c.since) < impact.BaselinePeriod,
		recentRules:    c.credit > 0 || began.Sub(c.rules.Since) < recentRulesWindow,
	}
	// The query runs beside the ticks, which write to c.
	session := c.session
	rules := c.rules.Rules
	query := func(ctx context.Context) (err error) {
		e.Health, err = session.Health(ctx, v, rules, began)
		return err
	}
	return job{query, func(err error, now time.Time) {
		if err != nil {
			h.failures.logAndDescribe(err, "the harm check", now)
			c.recordMissedCheck()
			return
		}
		if h.deps.Incidents.CircuitLosesTraffic(now) {
			e.discountTransitLoss()
		}
		c.surging = e.hasSubstantialAnomalousTraffic() || e.defended
		memory := h.updateLineHistory(c.id, c.surging, now)
		e.addLineMeasurements(memory, h.recentProbeStats(c, now), c.rules.Since)
		c.recordCheck(s, &e, now)
		undisturbed := c.hasNoAlert() && !e.defended
		if undisturbed && e.isOnline() && e.baselineState() == congestion.Well {
			memory.peak.Add(c.passing.WireBits(), now)
		}
	}}
}

// keepsAllTrafficOffLine reports whether m makes our routers discard or divert all traffic to its targets, so
// that this traffic does not load the customer's line.
func keepsAllTrafficOffLine(m *record.Mitigation) bool {
	diverts := m.Action.Kind == attack.Redirect || m.Action.Kind == attack.RedirectIP && !m.Action.Copy
	onOurRouters := m.Action.Upstreams == "" && !m.Suspended()
	return (m.TakesAll() || diverts) && onOurRouters
}

// isAttackBeingMitigated reports whether the customer has an attack incident, and mitigations other
// than long-running manual ones. It may modify the mitigations slice.
func (h *harmCheck) isAttackBeingMitigated(mitigations []*record.Mitigation, c *suspect) bool {
	// A manual rule that predates the attack may be meant to block a service.
	since := h.deps.Incidents.LogTime(c.since)
	standing := func(m *record.Mitigation) bool { return m.Policy == "" && m.Created.Before(since) }
	attacked := slices.ContainsFunc(h.deps.Incidents.Snapshot(), func(in *pb.Incident) bool {
		return in.GetCustomer() == string(c.id) && in.GetKind() == pb.IncidentKind_INCIDENT_KIND_ATTACK
	})
	return attacked && len(slices.DeleteFunc(mitigations, standing)) > 0
}

// sharedCircuit returns the customer's shared circuit as a bottleneck. Its field Elsewhere holds
// the load of the circuit's other customers.
func (h *harmCheck) sharedCircuit(s *policy.State, customer *inventory.Customer) signature.Bottleneck {
	line := signature.Bottleneck{Capacity: signature.Rate{Bits: 8 * float64(customer.Circuit.Capacity)}}
	if line.Capacity.Bits == 0 {
		return line
	}
	for other := range s.Customers() {
		if other.ID == customer.ID || other.Circuit.Name != customer.Circuit.Name {
			continue
		}
		load := h.screening.loads[other.ID]
		if c := h.suspects[other.ID]; c != nil && c.passing != nil {
			load = *c.passing
		}
		line.Elsewhere = line.Elsewhere.Plus(load)
	}
	return line
}

// recordCheck updates the suspect with the evidence from one check. It creates a harm finding once
// harm has been observed for minHarmDuration.
func (c *suspect) recordCheck(s *policy.State, e *harmEvidence, now time.Time) {
	c.averages.smoothCheckResult(e.Health, c.credit > 0)
	if e.defended && c.rules != nil && e.samplesMayPredateRules(c.rules) {
		c.averages.left = impact.Remainder{}
	}
	if e.Limited && e.baselineState() == congestion.Well && !e.probes.Lossy {
		// A rate limit fills the line on purpose, and queueing alone is not harm.
		e.probes.Queue = false
	}
	if !e.defended {
		c.lastUndefended = now
	}
	c.trackLongConnections(e, now)
	cause, text := e.classifyHarm()
	if e.Incomplete && c.harm != nil && cause == pb.HarmCause_HARM_CAUSE_UNSPECIFIED {
		c.recordMissedCheck()
		return
	}
	elapsed := min(now.Sub(c.lastChecked), minHarmDuration)
	c.lastChecked = now
	c.assessment = e.assessLine()
	if cause == pb.HarmCause_HARM_CAUSE_OVERLOAD && c.assessment.State == congestion.Clear && !c.assessment.Source.Measured() {
		// The load contradicts the estimate from the baseline traffic.
		c.assessment.State = congestion.Unknown
		c.assessment.Source = ""
	}
	c.seemsHarmed = cause != pb.HarmCause_HARM_CAUSE_UNSPECIFIED
	if !e.Incomplete {
		c.seemsLow = e.legitimateTrafficSeemsReduced() && (e.freshBaseline || c.seemsLow)
	}
	c.passing = new(e.Kept.Plus(e.MeanUnusual))
	c.passingIsCurrent = !e.Incomplete
	c.updateVerification(s, e, elapsed, now)
	recovering := c.updateHealth(e, now)
	if cause == pb.HarmCause_HARM_CAUSE_UNSPECIFIED {
		if c.harm != nil {
			c.harm = proto.CloneOf(c.harm) // The published message must not be modified.
			c.harm.Recovering = recovering
		}
		c.recordHarmlessCheck(e, elapsed, now)
		return
	}
	if c.credit == 0 {
		c.harmSince = now
		c.postponedChecks = 0
		elapsed = time.Second // It is unknown how long ago the harm began.
	}
	c.credit = min(c.credit+elapsed, minHarmDuration)
	if c.credit < minHarmDuration && c.harm == nil {
		return
	}
	if c.harm == nil && c.hasNewRules(e, now) && c.postponedChecks < maxPostponedChecks {
		c.postponedChecks++
		return
	}
	c.harm = c.newHarm(s, e, cause, text, c.harmSince)
	c.harm.Recovering = recovering
}

// trackLongConnections updates c.longStarved, and sets e.unrecovered. If a router ignores a discard,
// a starved download crawls, or falls silent like a finished one, and the repeated packets of short
// connections look healthy. While the rules are recent, a slow download therefore counts as harm
// if traffic is missing. A silent download counts only if it was seen to starve before the rules
// took effect, or if it stopped just as they did and traffic was missing then.
func (c *suspect) trackLongConnections(e *harmEvidence, now time.Time) {
	flooded := e.Unusual.Plus(e.Filtered).WireBits() > e.Usual.WireBits()
	hasRules := e.defended && c.rules != nil
	predatesRules := !hasRules || e.From.Before(c.rules.Since)
	starved := e.hasManyUsers() && e.longConnectionsBelow(starvedShare)
	// After a quick rule, every check that predates it also has samples from before the flood. Only
	// the next check can then show the full drop.
	justStopped := hasRules && c.longSentBeforeRules && (starved || e.longConnectionsSilent())
	switch {
	case !flooded || e.LongConnections.Share >= collapsedShare:
		c.longStarved = false
	case predatesRules && starved, justStopped && e.isTrafficMissing():
		c.longStarved = true
	}
	if !e.Incomplete {
		c.longSentBeforeRules = predatesRules && e.LongConnections.Samples > 0
	}

	slowed := e.longConnectionsBelow(collapsedShare) && e.isTrafficMissing()
	shouldBeDiscarded := hasRules && !e.Limited && e.Filtered.WireBits() > e.Usual.WireBits()
	e.unrecovered = (c.longStarved || slowed) && shouldBeDiscarded && now.Sub(c.rules.Since) < recentRulesWindow
}

// hasNewRules reports whether the samples may still show harm that new rules have ended. Without a
// rate limit, only the first rules count, because later ones mean that the attacker evades them.
func (c *suspect) hasNewRules(e *harmEvidence, now time.Time) bool {
	justDefended := now.Sub(c.lastUndefended) < newRulesGrace
	limitRevised := e.Limited && now.Sub(c.oldRulesChecked) < newRulesGrace
	return e.defended && (justDefended || limitRevised)
}

// recordMissedCheck records that a check had no usable samples. A finding stays, so that its page
// does not resolve, but the customer's health and any estimate of its line are no longer known.
func (c *suspect) recordMissedCheck() {
	c.passingIsCurrent = false
	c.health = ""
	if c.assessment != nil && !c.assessment.Source.Measured() {
		c.assessment = nil
	}
}

// samplesMayPredateRules reports whether the samples are so old that they may still show a drop in
// the baseline traffic that the rules have since ended. Under a rate limit, senders need longer to
// recover.
func (e *harmEvidence) samplesMayPredateRules(rules *impact.ActiveRules) bool {
	if _, load := e.bottleneckUtilization(); e.Limited && load >= fullUseUtilization && e.fitsStatedCapacity() {
		// The limit is sized for the configured capacity.
		return e.From.Before(rules.Since.Add(checkInterval))
	}
	return e.From.Before(rules.Since) && !e.hasSubstantialAnomalousTraffic()
}

func (c *suspect) newHarm(s *policy.State, e *harmEvidence, cause pb.HarmCause, text string, since time.Time) *pb.Harm {
	harm := &pb.Harm{Customer: string(c.id), Cause: cause, Text: text, Since: timestamppb.New(since), UnusualBitsPerSecond: e.Unusual.WireBits()}
	// e.Host is the address that receives most of the passing traffic. It is not the attack's
	// target if the harm comes from a flood that the rules should drop.
	floodFiltered := e.defended && !e.hasSubstantialAnomalousTraffic()
	innocent := floodFiltered && (e.rulesSeemIgnored() || e.isDownUnderAttack(e.assessLine()))
	if cause != pb.HarmCause_HARM_CAUSE_RULES && e.Host.IsValid() && !innocent {
		target := netip.PrefixFrom(e.Host, e.Host.BitLen())
		if official, owner, ok := s.Owner(target); ok && e.Spread && owner.ID == c.id {
			target = official
		}
		harm.Target = target.String()
	}
	return harm
}

// recordHarmlessCheck reduces the accumulated harm time (c.credit) after a check that found no
// harm, and clears the finding when that time reaches zero. A customer that remains a suspect, such
// as one with a busy line, periodically gets a new baseline, but not while a flood could become
// part of it.
func (c *suspect) recordHarmlessCheck(e *harmEvidence, elapsed time.Duration, now time.Time) {
	c.credit = max(c.credit-elapsed/2, 0)
	if c.credit > 0 {
		return
	}
	c.harm = nil
	if min(e.Left.UpperBound(), e.LeftUnderRules.UpperBound()) >= 1-baselineTolerance {
		c.baselineConfirmed = now
	}
	safeForBaseline := e.MayBeLegitimateTransfer() || !e.Baseline || e.Unusual.WireBits() <= baselineTolerance*e.Usual.WireBits()
	settled := c.hasNoAlert() && !e.defended && safeForBaseline
	age := now.Sub(c.since)
	renewalDue := age > impact.BaselinePeriod || (!e.Baseline && age > firstBaselineDelay)
	if settled && renewalDue {
		c.session = nil
		c.since = now
	}
}
