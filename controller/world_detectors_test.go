package controller

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

// policyAction is an automatic start or escalation step.
type policyAction struct {
	at     time.Time
	id     record.MitigationID
	source string
	policy string
	step   bool
}

// detectorHistory records the times of a detector's verdicts that can count toward a quarantine.
type detectorHistory struct {
	wrong, conflicts, fast, answers []time.Time
	wrongOf, conflictOf             map[schedule.AttackKey]time.Time // latest time for each attack
	last                            map[schedule.AttackKey]reason.Code
	// resetAt is the time of the last leader change or quarantine. Earlier events do not count.
	resetAt time.Time
}

const worldWindow = 10 * time.Minute // period over which a detector's verdicts are counted

// recordSignal records a signal, and adds its verdict to the detector's history.
func (k *oracle) recordSignal(w *world, key schedule.AttackKey, s *attack.Signal, v record.Verdict) {
	if s.Drill || v.Reason.Code == reason.Malformed {
		return
	}
	c := k.conduct[s.Source]
	if c == nil {
		c = &detectorHistory{wrongOf: map[schedule.AttackKey]time.Time{}, conflictOf: map[schedule.AttackKey]time.Time{}, last: map[schedule.AttackKey]reason.Code{}}
		k.conduct[s.Source] = c
	}
	now := w.logTime()
	for _, list := range [...]*[]time.Time{&c.wrong, &c.conflicts, &c.fast, &c.answers} {
		if len(*list) > 0 && (*list)[0].Before(now.Add(-2*worldWindow)) {
			*list = slices.DeleteFunc(*list, func(t time.Time) bool { return t.Before(now.Add(-2 * worldWindow)) })
		}
	}
	c.answers = append(c.answers, now)
	switch v.Reason.Code {
	case reason.SeqConflict:
		c.conflicts, c.conflictOf[key] = append(c.conflicts, now), now
		return
	case reason.Stale:
		return
	case reason.TargetNotOfficial, reason.TargetBuiltIn, reason.TargetEverything:
		if c.wrong = append(c.wrong, now); c.last[key] != v.Reason.Code {
			// A repeated verdict does not count again.
			c.wrongOf[key] = now
		}
	case reason.StartRate:
		c.fast = append(c.fast, now)
	default:
	}
	c.last[key] = v.Reason.Code
	if s.Kind == attack.SignalEnd {
		if v.Kind == record.Ended {
			k.ongoing[key] = false
			delete(k.signals, key)
		}
		return
	}
	k.ongoing[key] = true
	if said := append(k.signals[key], timedSignal{*s, now}); len(said) > 40 {
		k.signals[key] = slices.Clone(said[20:])
	} else {
		k.signals[key] = said
	}
}

// newTerm resets the detector histories, because a new leader starts counting from zero.
func (k *oracle) newTerm(w *world) {
	for _, c := range k.conduct {
		c.resetAt = w.logTime()
		clear(c.last)
	}
}

func countSince(list []time.Time, t time.Time) (n int) {
	for _, at := range list {
		if !at.Before(t) {
			n++
		}
	}
	return n
}

// checkAutoQuarantine checks that a detector is quarantined automatically if and only if it
// exceeded a threshold, and for the duration in the safeguards.
func (sc *scene) checkAutoQuarantine() error {
	const name = "a detector that misbehaves is put aside, and no other"
	q := sc.model.safeguards.Quarantine
	if sc.s.QuarantineCount() == 0 && q.WrongTargets == 0 && q.SeqConflicts == 0 {
		return nil
	}
	auto := map[string]record.Quarantine{}
	for x := range sc.s.Quarantines() {
		if x.Automatic {
			auto[x.Source] = x
		}
	}
	for _, source := range slices.Sorted(maps.Keys(sc.oracle.conduct)) {
		c := sc.oracle.conduct[source]
		x, put := auto[source]
		if put && !sc.oracle.restrictions.isQuarantined(source, sc.now) && x.Since.After(sc.quarantinedSince[source]) {
			// The leader may have evaluated it a tick earlier.
			old := x.Since.Add(-worldWindow - worldSlack)
			minutes := map[int64]bool{}
			for _, at := range c.fast {
				if at.After(x.Since.Add(-time.Duration(q.TooFastMinutes+2) * time.Minute)) {
					minutes[at.Unix()/60] = true
				}
			}
			if !sc.documentsChanged && !(q.WrongTargets > 0 && countSince(c.wrong, old) >= q.WrongTargets || q.SeqConflicts > 0 && countSince(c.conflicts, old) >= q.SeqConflicts ||
				q.TooFastMinutes > 0 && len(minutes) >= q.TooFastMinutes) {
				return broken(name, "%s is quarantined (%s) below all thresholds: %d wrong targets and %d conflicts within ten minutes, too fast in %d minutes", source, x.Reason,
					countSince(c.wrong, old), countSince(c.conflicts, old), len(minutes))
			}
			until := x.Since.Add(cmp.Or(q.Duration, time.Hour))
			if !sc.documentsChanged && !until.Equal(x.Until) {
				return broken(name, "%s is quarantined until %s, want %s", source, x.Until, until)
			}
			sc.quarantinedSince[source], sc.oracle.restrictions.quarantined[source] = x.Since, x.Until
			sc.w.count["put aside"]++
		}
		if sc.oracle.restrictions.isQuarantined(source, sc.now) || sc.documentsChanged || !sc.hasLeader {
			c.resetAt = sc.now
			continue
		}
		if until := sc.oracle.restrictions.quarantined[source]; until.After(c.resetAt) {
			// It was quarantined until recently.
			c.resetAt = until.Add(worldSlack)
		}
		if n := c.distinct(c.conflictOf, sc.now); q.SeqConflicts > 0 && n >= q.SeqConflicts {
			return broken(name, "%s is not quarantined after %d attacks with conflicting sequence numbers within five minutes; the threshold is %d", source, n, q.SeqConflicts)
		}
		n := c.distinct(c.wrongOf, sc.now)
		if all := countSince(c.answers, sc.now.Add(-worldWindow-worldSlack)); q.WrongTargets > 0 && n >= q.WrongTargets && 2*n > all {
			return broken(name, "%s is not quarantined after %d wrong targets in %d signals within five minutes; the threshold is %d", source, n, all, q.WrongTargets)
		}
	}
	return nil
}

// distinct counts the attacks in the given map whose time is within the last five minutes, except
// those that the leader may not have evaluated yet.
func (c *detectorHistory) distinct(of map[schedule.AttackKey]time.Time, now time.Time) (n int) {
	for _, at := range of {
		if at.After(c.resetAt) && at.After(now.Add(-worldWindow/2+2*worldSlack)) && now.Sub(at) > worldSlack {
			n++
		}
	}
	return n
}

// confidenceBySource returns the highest confidence of each detector that reported the vector of s
// on all of its targets, weighted by the detector's trust.
func (k *oracle) confidenceBySource(l *inventoryModel, s *attack.Signal) map[string]float64 {
	best := map[string]float64{s.Source: l.trust(s.Source) * s.Confidence}
	for key, said := range k.signals {
		for i := range said {
			if x := &said[i]; x.Vector == s.Vector && len(x.Targets) > 0 && within(s.Targets, x.Targets) {
				best[key.Source] = max(best[key.Source], l.trust(key.Source)*x.Confidence)
			}
		}
	}
	return best
}

func (l *inventoryModel) trust(source string) float64 {
	if d, ok := l.docs[inventory.DocumentRef{Kind: inventory.KindDetector, Name: source}].(*inventory.Detector); ok {
		return d.Trust
	}
	return 1
}

// jointConfidence combines the detectors' confidences with the documented formula, and adds a small
// tolerance.
func jointConfidence(of map[string]float64) float64 {
	wrong := 1.0
	for _, name := range slices.Sorted(maps.Keys(of)) {
		wrong *= 1 - of[name]
	}
	return 1 - wrong + 1e-6
}

// checkQuorum checks that a policy with a quorum starts a mitigation only after enough detectors
// have reported the attack.
func (w *world) checkQuorum(s *attack.Signal, _ record.Verdict, m *record.Mitigation) error {
	p := w.model.policies[m.Policy]
	if p == nil || p.Quorum < 2 {
		return nil
	}
	var who []string
	for source := range w.oracle.confidenceBySource(w.model, s) {
		if (len(p.Sources) == 0 || slices.Contains(p.Sources, source)) && w.model.trust(source) > 0 {
			who = append(who, source)
		}
	}
	w.count["quorate"]++
	if len(who) < p.Quorum {
		return broken("a quorum comes first", "M%d started after reports from %v, but policy %s requires %d detectors", m.ID, who, p.Name, p.Quorum)
	}
	return nil
}

// minConfidence returns the confidence that the safeguards require for an action.
func (l *inventoryModel) minConfidence(a attack.Action) float64 {
	f := l.safeguards.MinConfidence
	return map[attack.ActionKind]float64{
		attack.Discard: f.Discard, attack.RateLimit: f.Rate, attack.RateLimitPackets: f.Rate, attack.Redirect: f.Redirect, attack.RedirectIP: f.Redirect, attack.RTBH: f.RTBH, attack.Mark: f.Mark,
	}[a.Kind]
}

// checkConfidence checks that a mitigation starts only with the confidence that the safeguards and
// its policy require.
func (w *world) checkConfidence(s *attack.Signal, _ record.Verdict, m *record.Mitigation) error {
	floor := w.model.minConfidence(m.Action)
	if p := w.model.policies[m.Policy]; p != nil {
		if floor = max(floor, p.MinConfidence); len(p.Ladder) > 0 {
			floor = max(floor, p.Ladder[0].MinConfidence)
		}
	}
	if c := jointConfidence(w.oracle.confidenceBySource(w.model, s)); c < floor {
		return broken("nothing is done that nobody is sure of", "M%d (%s) started at a confidence of %v, want at least %v", m.ID, m.Action, c, floor)
	}
	return nil
}

// checkStepConfidence checks that the current and past attacks of a mitigation had enough
// confidence for the step that it took without approval.
func (sc *scene) checkStepConfidence(m *record.Mitigation, rec *mitigationRecord) error {
	if rec.approved.Equal(sc.now) {
		return nil
	}
	best := map[string]float64{}
	for key := range rec.allCauses {
		for _, s := range sc.oracle.signals[key] {
			// The latest report may count unweighted.
			best[key.Source] = max(best[key.Source], sc.model.trust(key.Source)*s.Confidence, s.Confidence)
		}
	}
	floor := sc.model.minConfidence(m.Action)
	if m.Step < len(rec.ladder) {
		floor = max(floor, rec.ladder[m.Step].MinConfidence)
	}
	if c := jointConfidence(best); c < floor {
		return broken("nothing is done that nobody is sure of", "M%d took step %d (%s) at a confidence of %v, want at least %v", m.ID, m.Step+1, m.Action, c, floor)
	}
	return nil
}

// checkStartRate calls checkActionRate for a new mitigation.
func (w *world) checkStartRate(s *attack.Signal, _ record.Verdict, m *record.Mitigation) error {
	return w.checkActionRate(policyAction{w.logTime(), m.ID, s.Source, m.Policy, false})
}

// checkActionRate records an automatic start or step, and checks the limits per minute and per
// hour.
func (w *world) checkActionRate(x policyAction) error {
	const name = "a pace is kept"
	k, sg := w.oracle, w.model.safeguards
	k.starts = slices.DeleteFunc(k.starts, func(o policyAction) bool { return !o.at.After(x.at.Add(-time.Hour)) })
	k.starts = append(k.starts, x)
	all, his, rules, hour := 0, 0, 0, 0
	for _, o := range k.starts {
		if o.policy == x.policy && !o.step {
			hour++
		}
		if !o.at.After(x.at.Add(-time.Minute)) {
			continue
		}
		all++
		if o.source == x.source {
			his++
		}
		if m, ok := w.newest().Mitigation(o.id); ok {
			rules += len(m.Rules)
		}
	}
	p := w.model.policies[x.policy]
	switch {
	case sg.MaxStartsPerMinute > 0 && all > sg.MaxStartsPerMinute:
		return broken(name, "M%d is start or step %d within a minute, at most %d are permitted", x.id, all, sg.MaxStartsPerMinute)
	case sg.MaxStartsPerMinutePerSource > 0 && his > sg.MaxStartsPerMinutePerSource:
		return broken(name, "M%d is start or step %d for %s within a minute, at most %d are permitted", x.id, his, x.source, sg.MaxStartsPerMinutePerSource)
	case sg.MaxRulesPerMinute > 0 && rules > sg.MaxRulesPerMinute:
		return broken(name, "with M%d policies announced %d rules within a minute, at most %d are permitted", x.id, rules, sg.MaxRulesPerMinute)
	case p != nil && p.MaxPerHour > 0 && hour > p.MaxPerHour && !x.step:
		return broken(name, "M%d is start %d of policy %s within an hour, at most %d are permitted", x.id, hour, x.policy, p.MaxPerHour)
	}
	return nil
}

// checkTargetWidth checks that no mitigation starts, or changes its action, with targets that are
// wider than the safeguards permit for that action.
func (sc *scene) checkTargetWidth() error {
	if sc.documentsChanged {
		return nil
	}
	sg := sc.model.safeguards
	for m := range sc.s.Active() {
		if old := sc.before[m.ID]; old != nil && old.Action == m.Action {
			continue
		}
		x := map[attack.ActionKind]inventory.Widths{
			attack.Discard: sg.Widest.Discard, attack.RateLimit: sg.Widest.Rate, attack.RateLimitPackets: sg.Widest.Rate, attack.Redirect: sg.Widest.Redirect,
			attack.RedirectIP: sg.Widest.Redirect, attack.RTBH: sg.Widest.RTBH, attack.Mark: sg.Widest.Mark,
		}[m.Action.Kind]
		for _, t := range m.Targets {
			least := max(x.IPv4, sg.WidestIPv4)
			if familyOf(t) == flowspec.IPv6 {
				least = max(x.IPv6, sg.WidestIPv6)
			}
			if t.Bits() < int(least) {
				return broken("nothing is wider than its action may be", "M%d (%s) has the target %s, want /%d or longer", m.ID, m.Action, t, least)
			}
		}
	}
	return nil
}

// sourceShare returns how much of a limit the mitigations of one detector may use. It returns false
// if there is no such bound.
func sourceShare(sg *inventory.Safeguards, limit int) (int, bool) {
	if sg.SourceShare == 0 || limit == 0 {
		return 0, false
	}
	kept := int(float64(limit) * sg.OperatorShare / 100)
	return max(1, int(float64(limit-kept)*sg.SourceShare/100)), true
}

// isHighRisk reports whether a mitigation would do much harm if its detector were wrong. Rate
// limits, marks and copies are low risk, as are discards of reflected traffic or fragments to
// single addresses.
func isHighRisk(m *record.Mitigation) bool {
	switch m.Action.Kind {
	case attack.RateLimit, attack.RateLimitPackets, attack.Mark:
		return false
	case attack.Discard:
		return slices.ContainsFunc(m.Rules, func(r flowspec.Rule) bool {
			to, _ := r.Match.Destination()
			_, answers := r.Match.Component(flowspec.SourcePort)
			_, fragments := r.Match.Component(flowspec.Fragment)
			return !to.IsSingleIP() || !answers && !fragments
		})
	default:
		return !m.Action.Copy
	}
}

// budgetUsage is how much of each budget the mitigations of each detector use.
type budgetUsage map[[3]string]int // key: detector, kind of budget, customer or router

// checkSourceShares checks that the mitigations of one detector use no more than its share of any
// budget. With a low-risk mitigation, it may use all but a twentieth. Of a customer's quota, it
// must leave that twentieth to others, and at least enough for one attack.
func (sc *scene) checkSourceShares() error {
	if sc.documentsChanged {
		return nil
	}
	before, now := budgetUsage{}, budgetUsage{}
	var old []*record.Mitigation
	for _, id := range slices.Sorted(maps.Keys(sc.before)) {
		old = append(old, sc.before[id])
	}
	sc.addUsage(before, old)
	sc.addUsage(now, slices.Collect(sc.s.Active()))
	limits := map[[2]string]int{{"mitigations", ""}: sc.model.safeguards.MaxMitigations, {"rules", ""}: sc.model.safeguards.MaxRules}
	for _, c := range sc.model.customers() {
		limits[[2]string{"mitigations of customer", string(c.ID)}], limits[[2]string{"rules of customer", string(c.ID)}] = c.MaxMitigations, c.MaxRules
	}
	for _, d := range sc.model.routers {
		limits[[2]string{"routes of router", d.Name}], limits[[2]string{"entries of router", d.Name}] = d.MaxPrefix*8/10, d.MaxEntries*8/10
	}
	harmless := map[string]bool{} // detectors that have just started a low-risk mitigation
	for m := range sc.s.Active() {
		if rec := sc.oracle.records[m.ID]; rec != nil && sc.before[m.ID] == nil && !isHighRisk(m) {
			harmless[rec.source] = true
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(now), func(a, b [3]string) int { return slices.Compare(a[:], b[:]) }) {
		limit := limits[[2]string{key[1], key[2]}]
		most, bounded := sourceShare(sc.model.safeguards, limit)
		left := limit - int(float64(limit)*sc.model.safeguards.OperatorShare/100)
		switch {
		case key[1] == "mitigations of customer":
			most = max(most, left-max(1, left/20))
		case key[1] == "rules of customer":
			most = max(most, left-max(2, left/20))
		case harmless[key[0]], sc.w.fault.proposals && strings.HasSuffix(key[1], "of router"):
			// The detector may be the only one, so it may use nearly the whole budget.
			most = max(most, left-left/20)
		}
		if n := now[key]; bounded && n > before[key] && n > most {
			return broken("one detector fills no more than its share", "the mitigations of %s use %d %s %s, up from %d, want at most %d", key[0], n, key[1], key[2], before[key], most)
		}
	}
	return nil
}

func (sc *scene) addUsage(f budgetUsage, ms []*record.Mitigation) {
	for _, m := range ms {
		rec := sc.oracle.records[m.ID]
		if rec == nil || rec.source == "" {
			continue
		}
		f[[3]string{rec.source, "mitigations", ""}]++
		f[[3]string{rec.source, "rules", ""}] += len(m.Rules)
		f[[3]string{rec.source, "mitigations of customer", string(m.Customer)}]++
		f[[3]string{rec.source, "rules of customer", string(m.Customer)}] += len(m.Rules)
		for _, d := range sc.model.routers {
			if !sc.model.routerReceives(d, m) || !d.Speaks(familyOf(m.Targets[0])) {
				continue
			}
			f[[3]string{rec.source, "routes of router", d.Name}] += len(m.Rules)
			if prof := sc.profiles[d.Profile]; prof != nil && d.Kind() == wanted.FlowSpec && d.MaxEntries > 0 {
				for i := range m.Rules {
					f[[3]string{rec.source, "entries of router", d.Name}] += prof.Price(m.Rules[i]).Entries
				}
			}
		}
	}
}

// addresses counts the addresses that are in the first list of IPv4 prefixes but not in the second,
// by enumerating them.
func addresses(of, others []netip.Prefix) (n int) {
	for _, p := range of {
		for a := p.Addr(); p.Contains(a); a = a.Next() {
			if !slices.ContainsFunc(others, func(o netip.Prefix) bool { return o.Contains(a) }) {
				n++
			}
		}
	}
	return n
}
