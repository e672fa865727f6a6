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

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// checkInterval is the minimum time between two checks of a customer, and between two
	// screenings.
	checkInterval = 10 * time.Second
	// minHarmDuration is how long harm must be observed before it counts. It exceeds the 20 seconds
	// for which a single burst is visible in the samples, and gives the detector time to act.
	// Including screening and sampling, the page is sent within 90 seconds.
	harmLasts = 30 * time.Second
	// maxUnconfirmedAge is how long a finding is kept without usable flow samples. Missing data
	// does not show that the harm has ended.
	unconfirmedFor = 10 * time.Minute
	// recentRulesWindow is how long after a rule change a drop in the baseline traffic is
	// attributed to the rules.
	rulesRecent = 5 * time.Minute
	// firstBaselineDelay is the time after which an unharmed suspect without a baseline gets one. A
	// customer has no baseline if it has been a suspect since its first flows.
	firstBaseline = time.Minute
	// maxSuspects limits the number of customers that are checked at the same time. Each needs
	// about 1.5 MB.
	maxChecked = 200
	// maxMissedChecks is the number of consecutive missed checks after which the harm check is
	// reported as failing. With an in-memory flow store this is two minutes, which is longer than a
	// collector's restart.
	missedChecks = 12
)

// harmCheck is the task that finds customers who remain harmed by anomalous traffic or by our own
// rules. It runs on the leader, and measures harm from flow samples, probes and port counters,
// independently of verdicts, detector modes and exceptions. The open incidents and a screening of
// all customers' loads select which customers it checks in detail.
type harmCheck struct {
	deps     Deps
	failures failureLog
	turn     turn

	screening screening
	suspects  map[inventory.CustomerID]*suspect // nil on a follower
	lines     map[inventory.CustomerID]*lineMemory
	// lastRefused is the last time at which a customer could not be checked because there were too
	// many suspects.
	refused time.Time
}

// suspect holds the harm check's state for a customer that is being checked in detail.
type suspect struct {
	id inventory.CustomerID
	// since is the time before which the baseline is sampled.
	since time.Time
	// lastRequested is the last time at which there was a reason to check the customer.
	wanted  time.Time
	session *impact.Session
	rules   *impact.Acting
	due     time.Time
	checked time.Time // time of the last successful check
	// baselineConfirmed is the last time at which the customer's normal traffic was close to the
	// baseline.
	confirmed time.Time
	admitted  time.Time
	// passing is the rate of all traffic that the rules pass. It is nil until the first check.
	passing *signature.Rate

	// credit grows while harm is observed, and shrinks half as fast while it is not. This makes a
	// pulsing flood count, and keeps the finding from flapping.
	credit time.Duration
	first  time.Time // time at which credit began to grow
	harm   *pb.Harm  // nil if the customer is not harmed

	// lineFails and lineClear debounce the state of the line in checkWithoutFlows.
	lineFails, lineClear latch
	// withoutFlows is the assessment from checkWithoutFlows. It is nil while the flow store
	// responds.
	withoutFlows *congestion.Assessment

	verification verification
	recovery

	mean mean
	// seemsHarmed and seemsLow are the latest check's results before debouncing. seemsHarmed means
	// that it found harm, and seemsLow that the baseline traffic looked impaired.
	seemsHarmed, seemsLow bool
	// surging is true if the customer receives substantial anomalous traffic, or has rules against
	// an attack.
	surging bool
	account *congestion.Assessment // nil until the first check
}

// hasNoAlert reports whether neither a harm finding nor an unverified finding is active or pending.
func (c *suspect) calm() bool { return c.credit == 0 && c.verification.paged.credit == 0 }

// tick adds the customers with attack incidents to the suspects, removes idle suspects, and
// publishes the current findings. It does nothing on a follower except discard the suspects.
func (h *harmCheck) tick(now time.Time) {
	if !h.deps.Leads() {
		h.suspects = nil
		return
	}
	if h.suspects == nil {
		h.inherit(now)
	}
	s := h.deps.State()
	attacked := map[inventory.CustomerID]bool{}
	ongoing := map[inventory.CustomerID]bool{}
	for _, in := range h.deps.Incidents.Snapshot() {
		id := inventory.CustomerID(in.GetCustomer())
		// Rules outlast the attack, and so may the harm that they cause. Half of maxSuspects is
		// reserved for customers without a reported attack.
		concerned := in.GetKind() == pb.IncidentKind_INCIDENT_KIND_ATTACK && (in.GetEnded() == nil || s.ActiveCountOf(id) > 0)
		if concerned && (h.suspects[id] != nil || len(attacked) < maxChecked/2) {
			attacked[id] = true
			ongoing[id] = ongoing[id] || (in.GetStatus() != incident.Over && !in.GetMark().GetNotAnAttack())
			h.suspect(id, in.GetBegan().AsTime(), now)
		} else if concerned {
			h.refused = now
		}
		if c := h.suspects[id]; c != nil {
			c.followMark(in)
		}
	}
	var harms []*pb.Harm
	for _, id := range slices.Sorted(maps.Keys(h.suspects)) {
		c := h.suspects[id]
		_, exists := s.Customer(id)
		h.checkWithoutFlows(s, c, ongoing[id], now)
		if now.Sub(c.checked) > unconfirmedFor && !c.lineFails.on {
			c.harm = nil
			c.credit = 0
			c.seemsHarmed = false
			c.verification = verification{}
		}
		if !exists || c.calm() && now.Sub(c.wanted) > sessionKept {
			delete(h.suspects, id)
		} else if harm := cmp.Or(c.harm, c.verification.finding); harm != nil {
			harms = append(harms, harm)
		}
	}
	h.deps.Incidents.SetHarms(harms)
	h.deps.Incidents.SetUnchecked(h.unchecked(now))
}

// failureReason returns a clause that explains why harm may go unnoticed. It returns "" if the
// check works, or if no flow store is configured.
func (h *harmCheck) unchecked(now time.Time) string {
	if h.deps.Scheduler.store == nil {
		return ""
	}
	overdue := func(last time.Time) bool { return now.Sub(last) > missedChecks*h.interval() }
	missed := 0
	for _, c := range h.suspects {
		if overdue(c.checked) {
			missed++
		}
	}
	switch {
	case (h.screening.failure != "" || h.screening.turn.busy) && overdue(h.screening.succeeded):
		return cmp.Or(h.screening.failure, NoAnswer)
	case missed > 0:
		return "flow samples are missing, late or unusable for " + format.Plural(missed, "customer")
	case !overdue(h.refused):
		return "too many customers need a check at once"
	default:
		return ""
	}
}

// inheritFindings initialises the suspects from the previous leader's findings, so that their pages
// do not flap.
func (h *harmCheck) inherit(now time.Time) {
	h.suspects = map[inventory.CustomerID]*suspect{}
	h.lines = map[inventory.CustomerID]*lineMemory{}
	h.screening.failure = h.deps.Incidents.Unchecked()
	h.screening.succeeded = time.Time{}
	if h.screening.failure == "" {
		h.screening.succeeded = now
	}
	for _, harm := range h.deps.Incidents.Harms() {
		switch c := h.suspect(inventory.CustomerID(harm.GetCustomer()), harm.GetSince().AsTime(), now); {
		case c == nil:
		case incident.Unverified(harm):
			on := debounce{credit: unverifiedAfter, since: c.since, on: true}
			c.verification = verification{lastUnverified: now, listed: on, paged: on, finding: harm}
		default:
			c.harm = harm
			c.first = c.since
			c.credit = harmLasts
			c.seemsHarmed = true
		}
	}
}

// addSuspect schedules a customer for detailed checks, or renews an existing suspect. It returns
// nil if maxSuspects is reached and no suspect can be evicted.
func (h *harmCheck) suspect(id inventory.CustomerID, since, now time.Time) *suspect {
	c := h.suspects[id]
	if c == nil {
		if len(h.suspects) >= maxChecked && !h.evict(now) {
			h.refused = now
			return nil
		}
		c = &suspect{id: id, since: since, checked: now, admitted: now}
		h.suspects[id] = c
	}
	c.wanted = now
	return c
}

// evictHealthySuspect removes the healthy suspect that was admitted first, so that other customers
// get checked too. It reports whether there was one.
func (h *harmCheck) evict(now time.Time) bool {
	var oldest *suspect
	for _, c := range h.suspects {
		healthy := c.passing != nil && c.calm() && now.Sub(c.admitted) > harmLasts
		if healthy && (oldest == nil || c.admitted.Before(oldest.admitted)) {
			oldest = c
		}
	}
	if oldest != nil {
		delete(h.suspects, oldest.id)
	}
	return oldest != nil
}

func (h *harmCheck) interval() time.Duration {
	if h.deps.Scheduler.live() {
		return checkInterval
	}
	return harmLasts
}

// next returns the screening job if it is due, and otherwise the check of the most overdue suspect.
// It returns nil if no job may start.
func (h *harmCheck) next(now time.Time) *job {
	if h.suspects == nil || h.deps.Scheduler.store == nil {
		return nil
	}
	if j := h.screen(now); j != nil || !h.turn.free(now) {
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
	c.due = now.Add(h.interval())
	s := h.deps.State()
	customer, ok := s.Customer(c.id)
	if !ok {
		return nil
	}
	return h.turn.take(h.check(s, customer, c, now), now, len(h.suspects))
}

// newCheckJob returns a job that samples the traffic of one suspect and records the result.
func (h *harmCheck) check(s *policy.State, customer *inventory.Customer, c *suspect, began time.Time) job {
	v := impact.CustomerVictim(s, customer)
	v.Reported = c.since
	if c.session == nil {
		c.session = impact.NewSession(h.deps.Scheduler.store)
	}
	mitigations := h.deps.reached(s, c.id)
	if rules := h.deps.actingOn(s, mitigations, v.Targets); c.rules == nil || !rules.Equal(c.rules) {
		rules.Since = began
		c.rules = rules
	}
	for _, m := range mitigations {
		if bypassesLine(m) {
			v.Exempt = append(v.Exempt, m.Cut.Pieces...)
		}
	}
	e := evidence{
		line: v.Line(), circuit: h.circuit(s, customer), rules: h.defends(mitigations, c), paged: c.harm != nil,
		recentBaseline: c.credit > 0 || began.Sub(c.since) < oldBaseline || began.Sub(c.confirmed) < rulesRecent,
		freshBaseline:  !c.calm() || began.Sub(c.since) < impact.BaselinePeriod,
		recentRules:    c.credit > 0 || began.Sub(c.rules.Since) < rulesRecent,
	}
	query := func(ctx context.Context) (err error) {
		e.Health, err = c.session.Health(ctx, v, c.rules.Rules, began)
		return err
	}
	return job{query, func(err error, now time.Time) {
		if err != nil {
			h.failures.explain(err, "the harm check", now)
			return
		}
		c.surging = e.substantial() || e.rules
		memory := h.lineOf(c.id, c.surging, now)
		e.addLine(memory, h.probesOf(c, now), c.rules.Since)
		c.record(s, &e, now)
		undisturbed := c.calm() && !e.rules
		if undisturbed && e.online() && e.usual() == congestion.Well {
			memory.peak.Add(c.passing.Wire(), now)
		}
	}}
}

// bypassesLine reports whether m makes our routers discard or divert all traffic to its targets, so
// that this traffic does not load the customer's line.
func bypassesLine(m *policy.Mitigation) bool {
	diverts := m.Action.Kind == attack.Redirect || m.Action.Kind == attack.RedirectIP && !m.Action.Copy
	onOurRouters := m.Action.Upstreams == "" && !m.Suspended()
	return (m.TakesAll() || diverts) && onOurRouters
}

// hasRulesAgainstAttack reports whether the customer has an attack incident, and mitigations other
// than long-running manual ones. It may modify the mitigations slice.
func (h *harmCheck) defends(mitigations []*policy.Mitigation, c *suspect) bool {
	// A manual rule that predates the attack may be meant to block a service.
	standing := func(m *policy.Mitigation) bool { return m.Policy == "" && m.Created.Before(c.since) }
	attacked := slices.ContainsFunc(h.deps.Incidents.Snapshot(), func(in *pb.Incident) bool {
		return in.GetCustomer() == string(c.id) && in.GetKind() == pb.IncidentKind_INCIDENT_KIND_ATTACK
	})
	return attacked && len(slices.DeleteFunc(mitigations, standing)) > 0
}

// sharedCircuit returns the customer's shared circuit as a bottleneck, with the load of the
// circuit's other customers in Elsewhere.
func (h *harmCheck) circuit(s *policy.State, customer *inventory.Customer) signature.Bottleneck {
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
func (c *suspect) record(s *policy.State, e *evidence, now time.Time) {
	c.mean.smooth(e.Health, c.credit > 0)
	if e.rules && c.rules != nil && e.mayPredate(c.rules) {
		c.mean.left = impact.Remainder{}
	}
	if e.Limited && e.usual() == congestion.Well && !e.probes.Lossy {
		// A rate limit fills the line on purpose, and queueing alone is not harm.
		e.probes.Queue = false
	}
	cause, text := e.harm()
	if e.Incomplete && c.harm != nil && cause == pb.HarmCause_HARM_CAUSE_UNSPECIFIED {
		c.harm = proto.CloneOf(c.harm) // The published message must not be modified.
		c.harm.Recovering = false
		return
	}
	elapsed := min(now.Sub(c.checked), harmLasts)
	c.checked = now
	c.account = e.account()
	if cause == pb.HarmCause_HARM_CAUSE_OVERLOAD && c.account.State == congestion.Clear && !c.account.Source.Measured() {
		// The load contradicts the estimate from the baseline traffic.
		c.account.State = congestion.Unknown
		c.account.Source = ""
	}
	c.seemsHarmed = cause != pb.HarmCause_HARM_CAUSE_UNSPECIFIED
	if !e.Incomplete {
		c.seemsLow = e.seemsLow() && (e.freshBaseline || c.seemsLow)
	}
	c.passing = new(e.Kept.Plus(e.MeanUnusual))
	c.verify(s, e, elapsed, now)
	recovering := c.noteHealth(e, now)
	if cause == pb.HarmCause_HARM_CAUSE_UNSPECIFIED {
		if c.harm != nil {
			c.harm = proto.CloneOf(c.harm) // The published message must not be modified.
			c.harm.Recovering = recovering
		}
		c.relax(e, elapsed, now)
		return
	}
	if c.credit == 0 {
		c.first = now
		elapsed = time.Second // It is unknown how long ago the harm began.
	}
	c.credit = min(c.credit+elapsed, harmLasts)
	if c.credit < harmLasts && c.harm == nil {
		return
	}
	c.harm = c.finding(s, e, cause, text, c.first)
	c.harm.Recovering = recovering
}

// samplesMayPredate reports whether the samples may still show a drop in the baseline traffic that
// the rules have since ended. Under a rate limit, senders need longer to recover.
func (e *evidence) mayPredate(rules *impact.Acting) bool {
	if _, load := e.load(); e.Limited && load >= usesLine && e.fitsStated() {
		// The limit is sized for the configured capacity.
		return e.From.Before(rules.Since.Add(checkInterval))
	}
	return e.From.Before(rules.Since) && !e.substantial()
}

func (c *suspect) finding(s *policy.State, e *evidence, cause pb.HarmCause, text string, since time.Time) *pb.Harm {
	harm := &pb.Harm{Customer: string(c.id), Cause: cause, Text: text, Since: timestamppb.New(since), UnusualBitsPerSecond: e.Unusual.Wire()}
	// Host receives most of the passing traffic. It is not the target if the harm comes from a
	// flood that the rules should drop.
	floodFiltered := e.rules && !e.substantial()
	innocent := floodFiltered && (e.ignored() || e.downUnderAttack(e.account()))
	if cause != pb.HarmCause_HARM_CAUSE_RULES && e.Host.IsValid() && !innocent {
		target := netip.PrefixFrom(e.Host, e.Host.BitLen())
		if official, owner, ok := s.Owner(target); ok && e.Spread && owner.ID == c.id {
			target = official
		}
		harm.Target = target.String()
	}
	return harm
}

// recordHarmlessCheck reduces the credit after a check that found no harm, and clears the finding
// when the credit reaches zero. A customer that remains a suspect, such as one with a busy line,
// periodically gets a new baseline, but not while a flood could become part of it.
func (c *suspect) relax(e *evidence, elapsed time.Duration, now time.Time) {
	c.credit = max(c.credit-elapsed/2, 0)
	if c.credit > 0 {
		return
	}
	c.harm = nil
	if min(e.Left.AtMost(), e.LeftUnderRules.AtMost()) >= 1-drift {
		c.confirmed = now
	}
	safeForBaseline := e.Transfer || !e.Baseline || e.Unusual.Wire() <= drift*e.Usual.Wire()
	settled := c.calm() && !e.rules && safeForBaseline
	age := now.Sub(c.since)
	renewalDue := age > impact.BaselinePeriod || (!e.Baseline && age > firstBaseline)
	if settled && renewalDue {
		c.session = nil
		c.since = now
	}
}
