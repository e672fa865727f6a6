package bgp

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/plan"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// A router that rejects a rule ends the session and thereby drops all other rules. It does so again
// whenever it is sent the same rule. Therefore, when a router sends a NOTIFICATION about one of our
// messages, the rules that it received shortly before become suspects at that router. The suspects
// are withheld, the other rules are announced, and the suspects are then bisected by announcing one
// half at a time (a trial). Rules that the router keeps for several seconds are cleared. A rule
// that is alone on trial when the router ends the session again is quarantined at that router. Even
// a rule that was the only suspect from the start gets one trial before it is quarantined.
//
// New rules are still announced during a trial, and become suspects if the trial fails. They are
// tried first, as a separate group, so that the search makes progress. A rule that is never the
// only suspect is quarantined after it was alone on trial at maxTrialFailures consecutive failures.
// This is not a proof: during each of those trials, a bad rule may have appeared and then been
// withdrawn before its own trial.
//
// Each node has its own session with the router, and all these sessions end. Config.TrialAfter lets
// one node run its trials first. Its findings reach the other nodes in wanted.Set.Withheld, and
// they withhold those rules without a trial.

// defaultProvenAfter is how long a router must hold a rule without ending the session for the rule
// to count as proven, which exempts it from suspicion.
const defaultProvenAfter = 5 * time.Second

// trialPollInterval is how often a worker checks whether the router has accepted the suspect rules
// that it was resent (a trial).
const trialPollInterval = 250 * time.Millisecond

// maxTrialFailures is the number of consecutive times that a suspect rule may be resent as the only
// suspect and be followed by a rejection. The rule is then quarantined, even if new rules were also
// sent each time.
const maxTrialFailures = 3

// suspectReason describes how a router ended a session after it received suspect rules.
type suspectReason struct {
	silent bool   // closed without a NOTIFICATION
	text   string // description for logs and reports
}

// suspectRules tracks the rules that one router may have rejected, and the search for the rule at
// fault. The zero value has no suspects.
type suspectRules struct {
	// trial holds the suspects that are currently announced to test whether the router accepts
	// them. It is nil if no trial is running.
	trial map[flowspec.Key]bool
	// queue holds the groups of suspect rules that are withheld until it is their turn to be resent
	// on trial. Each group is sorted by key.
	queue [][]flowspec.Key
	// quarantined maps each rule that the router was found to reject to the text of the rejection.
	// These rules are withheld from the router.
	quarantined map[flowspec.Key]string
	// lastReason describes the most recent rejection by the router.
	lastReason suspectReason
	// since is when the current search for a rejected rule began.
	since time.Time
	// lastFailedKey is the rule that was the only one on trial at the most recent rejections. The
	// field failures counts those rejections.
	lastFailedKey flowspec.Key
	// failures is the number of consecutive rejections at which lastFailedKey was alone on trial.
	failures int
	closes   silentCloses
	// The map proven holds the rules that the router is known to accept and that have left the
	// table. For rules in the table, see routerAcceptsEntry.
	proven map[flowspec.Key]*guard.CheckedRoute
	// acceptedUntil is the time up to which written rules count as accepted by the router. It is
	// set when a session ends without a rejection, to the end of that session minus
	// Config.provenAfter. Later sessions write their rules after that time, so it does not apply to
	// them.
	acceptedUntil wanted.Instant
}

// hasSuspects reports whether any rule is on trial, waiting for a trial or quarantined.
func (s *suspectRules) hasSuspects() bool { return len(s.trial)+len(s.queue)+len(s.quarantined) > 0 }

// addSuspectRefusals adds a refusal to out for each rule that is quarantined or waiting for its
// trial.
func (s *suspectRules) addSuspectRefusals(out map[flowspec.Key]*guard.Refusal) {
	for k, why := range s.quarantined {
		out[k] = quarantineRefusal(why)
	}
	waits := guard.NewRefusal(wanted.RefusedSuspected, "held back: the router ended the session after receiving this "+
		"rule and possibly others (%s); they are being retried in smaller groups to find the cause", s.lastReason.text)
	for _, part := range s.queue {
		for _, k := range part {
			out[k] = waits
		}
	}
}

func quarantineRefusal(why string) *guard.Refusal {
	return guard.NewRefusal(wanted.RefusedQuarantined, "quarantined at this router: it ended the session after receiving this rule (%s)", why)
}

// forget removes the given keys from the trial, the queue and the quarantine.
func (s *suspectRules) forget(keys []flowspec.Key) {
	for _, k := range keys {
		delete(s.quarantined, k)
		delete(s.trial, k)
	}
	for i, part := range s.queue {
		var found []int
		for _, k := range keys {
			if at, is := slices.BinarySearch(part, k); is {
				found = append(found, at)
			}
		}
		for _, at := range found {
			part[at] = ""
		}
		if len(found) > 0 {
			s.queue[i] = slices.DeleteFunc(part, func(k flowspec.Key) bool { return k == "" })
		}
	}
	s.queue = slices.DeleteFunc(s.queue, func(part []flowspec.Key) bool { return len(part) == 0 })
}

// keys returns the keys of all rules that are on trial, waiting for a trial or quarantined.
func (s *suspectRules) keys() []flowspec.Key {
	return slices.AppendSeq(slices.AppendSeq(slices.Concat(s.queue...), maps.Keys(s.trial)), maps.Keys(s.quarantined))
}

// recordRejection advances the search for a bad rule after the router has ended a session. The
// argument keys lists the rules that may be the cause, most urgent first. If the search has
// isolated one rule, recordRejection quarantines it and returns its key and true. Otherwise it
// splits the suspects and queues them for further trials.
func (s *suspectRules) recordRejection(keys []flowspec.Key, why suspectReason, now time.Time) (banned flowspec.Key, is bool) {
	if len(s.trial)+len(s.queue) == 0 {
		s.since = now
	}
	var tried, others []flowspec.Key
	for _, k := range keys {
		if s.trial[k] {
			tried = append(tried, k)
		} else {
			others = append(others, k)
		}
	}
	alone := len(s.trial) == 1 && len(tried) == 1
	if !alone || s.lastFailedKey != tried[0] {
		s.failures = 0
	}
	s.trial = nil
	s.lastReason = why
	if alone {
		s.lastFailedKey, s.failures = tried[0], s.failures+1
	}
	// A close without a NOTIFICATION may be a coincidence, so it must repeat.
	confirmed := !why.silent || s.failures >= closesToQuarantine
	isolated := len(others) == 0 || s.failures == maxTrialFailures
	switch {
	case alone && confirmed && isolated:
		if s.quarantined == nil {
			s.quarantined = make(map[flowspec.Key]string)
		}
		s.quarantined[tried[0]] = why.text
		s.failures = 0
		s.queueForTrial(others)
		return tried[0], true
	case len(tried) == 0:
		s.queueForTrial(splitInHalf(others))
	default:
		s.queueForTrial(splitInHalf(tried))
		s.queueForTrial(others)
	}
	return "", false
}

func splitInHalf(keys []flowspec.Key) (first, second []flowspec.Key) {
	half := (len(keys) + 1) / 2
	return keys[:half:half], keys[half:]
}

// queueForTrial inserts the given groups of suspects at the head of the queue, in the given order.
// It skips empty groups.
func (s *suspectRules) queueForTrial(parts ...[]flowspec.Key) {
	for _, part := range slices.Backward(parts) {
		if len(part) > 0 {
			s.queue = slices.Insert(s.queue, 0, slices.Sorted(slices.Values(part)))
		}
	}
}

// startNextTrial ends the current trial and puts the first group of the queue on trial. It returns
// false if the queue is empty.
func (s *suspectRules) startNextTrial() bool {
	s.trial = nil
	if len(s.queue) == 0 {
		return false
	}
	s.trial = make(map[flowspec.Key]bool, len(s.queue[0]))
	for _, k := range s.queue[0] {
		s.trial[k] = true
	}
	s.queue = s.queue[1:]
	return true
}

// possiblyRejectedKeys returns the keys of the rules that may have made the router end the session at the
// given time, most urgent first. These are the rules that were sent in the session and that the
// router is not known to accept. As a side effect, it marks the rules that were sent at least
// provenAfter earlier as accepted (proven). The caller must hold mu.
func (s *suspectRules) possiblyRejectedKeys(rib *ribOut, now wanted.Instant) []flowspec.Key {
	var out []*guard.CheckedRoute
	for _, e := range rib.table {
		at := rib.peer.sentAt(&e.announcement)
		if at == 0 || e.proven { // The router has not received the rule, or has accepted it before.
			continue
		}
		e.proven = time.Duration(now-at) >= rib.cfg.provenAfter || s.routerAcceptedBefore(e.checked)
		if e.proven {
			continue
		}
		out = append(out, e.checked)
	}
	slices.SortFunc(out, plan.CompareMostUrgentFirst)
	keys := make([]flowspec.Key, len(out))
	for i, j := range out {
		keys[i] = j.Route.Key
	}
	return keys
}

// routerAcceptsEntry reports whether the router is known to accept the rule of e. It also considers the
// send time from a session that has already ended.
func (s *suspectRules) routerAcceptsEntry(e *ribEntry) bool {
	at := wanted.Instant(e.announcement.sentAt.Load())
	return e.proven || at != 0 && at <= s.acceptedUntil
}

// routerAcceptedBefore reports whether the router has accepted a rule with the key and communities of j
// that has since left the table.
func (s *suspectRules) routerAcceptedBefore(j *guard.CheckedRoute) bool {
	p := s.proven[j.Route.Key]
	return p != nil && p.SameCommunities(j)
}

// forgetAcceptedRules forgets which rules the router is known to accept, so that every rule can become a
// suspect again. The caller must hold mu.
func (s *suspectRules) forgetAcceptedRules(rib *ribOut) {
	s.proven, s.acceptedUntil = nil, 0
	for _, e := range rib.table {
		e.proven = false
	}
}

// proofPruneThreshold is the size up to which the map suspectRules.proven is never pruned. Above
// it, rules that are no longer in the Set may be removed from the map.
const proofPruneThreshold = 64

// rememberAcceptedRule remembers that the router accepts the rule of e, which is leaving the table. It does
// nothing unless the router is known to accept the rule (see routerAcceptsEntry).
func (s *suspectRules) rememberAcceptedRule(rib *ribOut, e *ribEntry) {
	if !s.routerAcceptsEntry(e) {
		return
	}
	if s.proven == nil {
		s.proven = make(map[flowspec.Key]*guard.CheckedRoute)
	}
	if p := s.proven; len(p) > proofPruneThreshold && len(p) > 2*len(rib.assigned.plan.CheckedRoutes) {
		// Prune by the Set and not by the table, because the table of a paced router is emptied
		// when its session starts.
		set := plan.ReportView{CheckedRoutes: rib.assigned.plan.CheckedRoutes}
		maps.DeleteFunc(p, func(k flowspec.Key, _ *guard.CheckedRoute) bool { return len(set.RoutesFor(k)) == 0 })
	}
	s.proven[e.checked.Route.Key] = e.checked
}

// analyzeSessionEnd determines which rules may have made the router end its session, withholds or
// quarantines them, and reports whether there were any. If the end does not point to a rule, it
// instead marks the rules that were sent early enough as proven.
func (s *suspectRules) analyzeSessionEnd(rib *ribOut, end *sessionEnd, now time.Time) bool {
	rib.mu.Lock()
	defer rib.mu.Unlock()
	var keys []flowspec.Key
	rejected := end.Received.RejectsMessage()
	if rejected || end.suspicious {
		keys = s.possiblyRejectedKeys(rib, end.at)
	}
	if !rejected && len(keys) == 0 {
		if s.releaseUnrelatedSuspects() {
			rib.log.Warn("router also closes the session without the suspect rules; announcing them again")
		}
		if !rib.peer.sendRecordsStale { // Stale records mean that this session has sent nothing.
			s.acceptedUntil = end.at - wanted.Instant(rib.cfg.provenAfter)
		}
		if s.trial != nil { // The trial was inconclusive, so repeat it.
			s.queueForTrial(slices.Collect(maps.Keys(s.trial)))
			s.trial = nil
		}
		return false
	}
	if len(keys) == 0 {
		s.forgetAcceptedRules(rib) // The router rejected a rule that was considered proven.
	}
	if slices.ContainsFunc(keys, func(k flowspec.Key) bool {
		return rib.withheld.reasons[k] != nil && rib.withheld.reasons[k].Code == wanted.RefusedQuarantined
	}) {
		s.failures = 0 // Another node has quarantined one of these rules in the meantime.
	}
	why := suspectReason{silent: true, text: closedSilentlyText}
	if rejected {
		why = suspectReason{text: strings.TrimPrefix(end.Message, "notification-received ")}
	}
	banned, is := s.recordRejection(keys, why, now)
	if is && len(keys) > 1 {
		// The real cause may be a rule that the router accepted earlier. If such rules stayed
		// exempt from suspicion, good rules would be quarantined one by one.
		s.forgetAcceptedRules(rib)
	}
	if is {
		rib.log.Error("rule quarantined at this router, which ended the session after receiving it",
			"rule", banned.String(), "why", why.text)
	} else if len(keys) > 0 {
		rib.log.Warn("router ended the session after receiving rules; holding them back and retrying them in smaller groups",
			"rules", len(keys), "why", why.text)
	}
	return len(keys) > 0
}

// advanceSuspectTrial continues the search for a rejected rule. Once the router has held the rules
// on trial for long enough, it marks them as proven and announces the next group of suspects.
func (n *peerWorker) advanceSuspectTrial(now time.Time) {
	s := n.suspects
	if !n.peer.established || len(s.trial)+len(s.queue) == 0 || n.timerLate {
		// If this process ran late, the router's NOTIFICATION may still be unread.
		return
	}
	if s.trial == nil && now.Sub(n.peer.upSince) < time.Second {
		return // Let the rules that are not suspect go first.
	}
	if s.trial == nil && s.isBisectingAfterSilentClose() && now.Sub(n.peer.upSince) < s.closes.uptimeRequiredBeforeRetry(n.cfg.provenAfter) {
		return // The session must first stay up for the control period.
	}
	if s.trial == nil && n.cfg.TrialAfter != nil && now.Sub(s.since) < n.cfg.TrialAfter() {
		return // Give the nodes with a shorter delay time to run their trials.
	}
	if !n.suspects.passedTrial(n.rib, n.elapsed()) || !n.tryAcquireTurn() {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for k := range s.trial {
		if e := n.rib.table[k]; e != nil {
			e.proven = true
		}
	}
	switch had := s.trial != nil; {
	case s.startNextTrial():
		n.rib.selectAdditionalRoutes(now)
	case had:
		s.closes = silentCloses{}
		n.log.Info("the router accepted all other suspect rules", "quarantined", len(s.quarantined))
	}
}

// passedTrial reports whether the router has held every suspect rule that was resent on trial for
// at least provenAfter. It ignores rules that will not be sent, and returns true if no trial is
// running.
func (s *suspectRules) passedTrial(rib *ribOut, at wanted.Instant) bool {
	for k := range s.trial {
		e := rib.table[k]
		if e == nil && !rib.isQueued(k) {
			continue // The rule is over the budget or no longer desired.
		}
		if e == nil {
			return false
		}
		if sent := wanted.Instant(e.announcement.sentAt.Load()); sent == 0 || time.Duration(at-sent) < rib.cfg.provenAfter {
			return false
		}
	}
	return true
}

// applyReleaseRequest carries out a pending call of Speaker.ReleaseRules. It clears the suspects,
// the quarantine and the learned max-prefix limits, so that the rules that they excluded are
// announced again.
func (n *peerWorker) applyReleaseRequest(now time.Time) {
	if !n.releaseRequested.Swap(false) {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	*n.suspects = suspectRules{}
	n.limits.byFamily = nil
	n.limits.enforcementDelay = 0
	n.suspects.forgetAcceptedRules(n.rib)
	n.rib.selectRoutes(now)
}

// OwnQuarantined returns the routes that this speaker has itself quarantined at a router, and that
// its Set does not withhold yet, sorted by router and key. There are few of them, so the call is
// cheap.
func (s *Speaker) OwnQuarantined() []wanted.Withheld {
	var out []wanted.Withheld
	for name, m := range s.workerSnapshot() {
		m.mu.Lock()
		for k, why := range m.suspects.quarantined {
			out = append(out, wanted.Withheld{Router: name, Key: k, Code: wanted.RefusedQuarantined, Why: why})
		}
		m.mu.Unlock()
	}
	slices.SortFunc(out, func(a, b wanted.Withheld) int {
		return cmp.Or(cmp.Compare(a.Router, b.Router), cmp.Compare(a.Key, b.Key))
	})
	return out
}

// ReleaseRules lifts this speaker's quarantine and suspicion of all rules at the router with the
// given name or address, and discards the router's learned max-prefix limits, so that the affected
// rules are announced again. It returns the number of those rules.
func (s *Speaker) ReleaseRules(router string) int {
	rules := 0
	for _, m := range s.workerSnapshot() {
		m.mu.Lock()
		found := m.assigned != nil && (m.name == router || m.assigned.router.Address.String() == router)
		n := len(m.suspects.quarantined)
		for _, part := range m.suspects.queue {
			n += len(part)
		}
		if len(m.limits.byFamily) > 0 {
			n += m.rib.budget.ExcludedCount()
		}
		m.mu.Unlock()
		if found && n > 0 {
			rules += n
			m.releaseRequested.Store(true)
			m.wake()
		}
	}
	return rules
}

// Some routers react to a rule that they cannot parse by closing the connection without a
// NOTIFICATION. A restart, a firewall or a second session from our address has the same effect.
// Such a close therefore makes the newest rules suspects only if it repeats, and each trial is
// preceded by a control period, in which the session must stay up without the suspects.

const (
	// closesToSuspect is the number of consecutive sessions that the router must close before rules
	// are withheld. With fewer closes, a router with graceful restart keeps all its rules.
	closesToSuspect = 4
	// closesToQuarantine is how often the router must close the connection without a NOTIFICATION,
	// while one rule is the only suspect on trial, before that rule is quarantined. A single close
	// may be a coincidence.
	closesToQuarantine = 2
	// maxFailedControls is the number of consecutive sessions that must break while all suspect
	// rules are withheld. The suspects are then evidently not the cause, and are announced again.
	maxFailedControls = 2
	// closesAfterRelease is the number of connection closes that are ignored after the suspect
	// rules were announced again as not being the cause. A flapping session thus has all its rules
	// most of the time.
	closesAfterRelease = 20
	// closeMemory is how long a session must last for earlier closes to be forgotten. It is long
	// because a paced router needs minutes to receive a full table.
	closeMemory = 10 * time.Minute
	// longestFlap is the longest session that uptimeRequiredBeforeRetry treats as flapping. The bound prevents
	// one long session from delaying every trial of suspect rules by minutes.
	longestFlap = 30 * time.Second
)

// closedSilentlyText is the reason that is logged and reported when there is no NOTIFICATION text.
const closedSilentlyText = "closed the connection without a NOTIFICATION"

// silentCloses tracks the consecutive sessions that a router closed without a NOTIFICATION.
type silentCloses struct {
	count int // negative while closes are ignored
	// failedControls counts the most recent consecutive sessions that broke during the control
	// period, while all suspects were withheld.
	failedControls int
	// recent holds the durations of the last sessions before the search for a rejected rule began.
	// It omits the first closed session, which may have started long before the rule was sent.
	recent [closesToSuspect - 1]time.Duration
}

// uptimeRequiredBeforeRetry returns how long the session must stay up without the suspect rules before some of
// them are resent on trial. It is the largest of:
//   - provenAfter;
//   - twice the shortest recent session, to outlast a cause that closes sessions at a fixed
//     interval;
//   - twice the longest recent session that lasted at most longestFlap.
func (c *silentCloses) uptimeRequiredBeforeRetry(provenAfter time.Duration) time.Duration {
	life := slices.Min(c.recent[:])
	for _, lasted := range c.recent {
		if lasted <= longestFlap {
			life = max(life, lasted)
		}
	}
	return max(provenAfter, 2*life)
}

// isBisectingAfterSilentClose reports whether a search for a rejected rule is in progress, and the
// last rejection was a close without a NOTIFICATION.
func (s *suspectRules) isBisectingAfterSilentClose() bool {
	return s.lastReason.silent && len(s.trial)+len(s.queue) > 0
}

// recordSessionEnd records the end of a session and its duration. The argument closed is true if
// the router closed the connection without a NOTIFICATION. The result reports whether a rule may
// have caused that close.
func (s *suspectRules) recordSessionEnd(closed bool, lasted, provenAfter time.Duration) bool {
	if !closed || lasted > closeMemory {
		s.closes = silentCloses{}
	}
	if !closed {
		return false
	}
	s.closes.count++
	if !s.isBisectingAfterSilentClose() {
		// A session with a trial includes the control period, so recording its duration would
		// double the next control period.
		copy(s.closes.recent[1:], s.closes.recent[:])
		s.closes.recent[0] = lasted
	}
	if s.isBisectingAfterSilentClose() && s.trial == nil && lasted < s.closes.uptimeRequiredBeforeRetry(provenAfter) {
		s.closes.failedControls++
	} else {
		s.closes.failedControls = 0
	}
	return s.closes.count >= closesToSuspect || s.isBisectingAfterSilentClose()
}

// releaseUnrelatedSuspects releases the suspects if the session keeps breaking without them, and
// reports whether it did so.
func (s *suspectRules) releaseUnrelatedSuspects() bool {
	if s.closes.failedControls < maxFailedControls {
		return false
	}
	s.queue = nil
	s.closes = silentCloses{count: -closesAfterRelease}
	return true
}
