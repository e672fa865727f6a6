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
	// checkInterval is the least time between two checks of a customer, and between two screenings.
	checkInterval = 10 * time.Second
	// harmLasts is how long a harm must be seen before it counts. It is longer than the 20 seconds in which one burst shows in the
	// samples, and leaves the detector time to act. With screening and sampling, the page comes within 90 seconds.
	harmLasts = 30 * time.Second
	// unconfirmedFor is how long a harm stands while the flow store does not answer: silence is not health.
	unconfirmedFor = 10 * time.Minute
	// rulesRecent is how soon after a change of the rules a fall of the usual traffic is put down to them.
	rulesRecent = 5 * time.Minute
	// firstBaseline is how soon a customer that was suspect from the start of its flows gets a baseline, if it is not harmed.
	firstBaseline = time.Minute
	// maxChecked bounds the customers that are checked at once, at about 1.5 MB each.
	maxChecked = 200
	// missedChecks in a row are reported: two minutes with a live flow store, which is longer than the restart of a collector.
	missedChecks = 12
)

// harmCheck finds the customers that stay harmed by unusual traffic or by our rules. It runs on the leader, and uses no verdict, mode
// or exception. A screening of all customers' loads and the open incidents only decide where it looks closely.
type harmCheck struct {
	deps     Deps
	failures failureLog
	turn     turn

	screening screening
	suspects  map[inventory.CustomerID]*suspect // nil on a follower
	lines     map[inventory.CustomerID]*lineMemory
	refused   time.Time // when there last was no room for a suspect
}

// suspect is a customer that is being checked.
type suspect struct {
	id        inventory.CustomerID
	since     time.Time // the baseline is from before
	wanted    time.Time // when there last was a reason to check it
	session   *impact.Session
	rules     *impact.Acting
	due       time.Time
	checked   time.Time // with success
	confirmed time.Time // when the usual traffic was last about that of the baseline
	admitted  time.Time
	passing   *signature.Rate // what the rules pass; nil until it is checked

	// credit rises while harm is seen, and falls half as fast while it is not, so that a pulsing flood counts and nothing flaps.
	credit time.Duration
	first  time.Time // when it began to rise
	harm   *pb.Harm  // nil: it is not harmed

	// See checkWithoutFlows.
	lineFails, lineClear latch
	withoutFlows         *congestion.Assessment // nil while the flow store answers

	verification verification
	recovery

	mean mean
	// These are from the latest check: a harm that may not last, and a mere sign of one.
	seemsHarmed, seemsLow bool
	surging               bool                   // it has unusual traffic, before the rules
	account               *congestion.Assessment // nil until it is checked
}

// calm reports whether no alert is firing or pending.
func (c *suspect) calm() bool { return c.credit == 0 && c.verification.paged.credit == 0 }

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
		// Our rules outlast the attack, and so may their harm. Half of the room is kept for customers that nobody reports.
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

// unchecked says why harm may go unnoticed, as a clause; empty if the check works, or no flow store is configured.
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

// inherit continues with the findings of the previous leader, so that its pages do not flap.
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

// suspect has a customer checked. It returns nil if there is no room.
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

// evict gives up the customer that has been found healthy for the longest time, so that all suspects get a turn.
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

// bypassesLine reports whether our routers are meant to discard all traffic to a mitigation's targets, or to divert it.
func bypassesLine(m *policy.Mitigation) bool {
	diverts := m.Action.Kind == attack.Redirect || m.Action.Kind == attack.RedirectIP && !m.Action.Copy
	onOurRouters := m.Action.Upstreams == "" && !m.Suspended()
	return (m.TakesAll() || diverts) && onOurRouters
}

// defends reports whether a customer's rules are there against an attack.
func (h *harmCheck) defends(mitigations []*policy.Mitigation, c *suspect) bool {
	// A manual rule from before the baseline stands, and may be meant to block a service.
	standing := func(m *policy.Mitigation) bool { return m.Policy == "" && m.Created.Before(c.since) }
	attacked := slices.ContainsFunc(h.deps.Incidents.Snapshot(), func(in *pb.Incident) bool {
		return in.GetCustomer() == string(c.id) && in.GetKind() == pb.IncidentKind_INCIDENT_KIND_ATTACK
	})
	return attacked && len(slices.DeleteFunc(mitigations, standing)) > 0
}

// circuit returns a customer's shared circuit with the load of its other customers.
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

// record takes the result of a check.
func (c *suspect) record(s *policy.State, e *evidence, now time.Time) {
	c.mean.smooth(e.Health, c.credit > 0)
	if e.rules && c.rules != nil && e.mayPredate(c.rules) {
		c.mean.left = impact.Remainder{}
	}
	if e.Limited && e.usual() == congestion.Well && !e.probes.Lossy { // a rate limit fills the line on purpose, and a queue alone is no harm
		e.probes.Queue = false
	}
	cause, text := e.harm()
	if e.Incomplete && c.harm != nil && cause == pb.HarmCause_HARM_CAUSE_UNSPECIFIED {
		c.harm = proto.CloneOf(c.harm) // it is published
		c.harm.Recovering = false
		return
	}
	elapsed := min(now.Sub(c.checked), harmLasts)
	c.checked = now
	c.account = e.account()
	if cause == pb.HarmCause_HARM_CAUSE_OVERLOAD && c.account.State == congestion.Clear && !c.account.Source.Measured() {
		c.account.State = congestion.Unknown // the load contradicts the usual traffic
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
			c.harm = proto.CloneOf(c.harm) // it is published
			c.harm.Recovering = recovering
		}
		c.relax(e, elapsed, now)
		return
	}
	if c.credit == 0 {
		c.first = now
		elapsed = time.Second // nothing is known of the time since the previous check
	}
	c.credit = min(c.credit+elapsed, harmLasts)
	if c.credit < harmLasts && c.harm == nil {
		return
	}
	c.harm = c.finding(s, e, cause, text, c.first)
	c.harm.Recovering = recovering
}

// mayPredate reports whether the samples may hold a fall that the rules have ended. Under a rate limit, senders take longer to recover.
func (e *evidence) mayPredate(rules *impact.Acting) bool {
	if _, load := e.load(); e.Limited && load >= usesLine && e.fitsStated() { // the limit follows the stated capacity
		return e.From.Before(rules.Since.Add(checkInterval))
	}
	return e.From.Before(rules.Since) && !e.substantial()
}

func (c *suspect) finding(s *policy.State, e *evidence, cause pb.HarmCause, text string, since time.Time) *pb.Harm {
	harm := &pb.Harm{Customer: string(c.id), Cause: cause, Text: text, Since: timestamppb.New(since), UnusualBitsPerSecond: e.Unusual.Wire()}
	// Host is where most of the passing traffic goes. It is innocent if the flood is one that the rules should drop.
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

// relax takes a check that found no harm. A customer that stays suspect, such as one with a busy line, gets a new baseline from
// time to time, but not while a flood may become part of it.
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
