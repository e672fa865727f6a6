package bgp

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// A router that does not accept a rule ends the session, and with it every other rule goes; dialled again with the same rule it
// does so again. So what was new when a router sent a NOTIFICATION about a message of ours is under suspicion at that router:
// it is kept back, the rest is announced, and then one half of it after the other is tried. What the router accepts for
// some seconds is cleared; a rule that is alone on trial when the router ends the session again stays off that router. One
// that was the only suspect from the start is tried once more, alone, before that is said of it.
//
// New rules go on during a trial, and become suspects with it. They are tried first, as a part of their own, so that the search makes progress. A
// rule that is never the only suspect stays off the router when it was alone on trial at mostFailures complaints in a row. That is no proof: bad
// rules may have come during each of those trials, and gone before their own.
//
// Each node has a session of its own with the router, and all of them end. Config.TrialAfter has one node try first. What it
// finds comes to the others in their Sets (wanted.KeptOff), and is then theirs to keep off without a trial.

// defaultProvenAfter is how long a rule must have been with a router that does not complain, to be beyond suspicion.
const defaultProvenAfter = 5 * time.Second

// trialEvery is how often a trial is looked at.
const trialEvery = 250 * time.Millisecond

// mostFailures is how many trials in a row a rule may fail together with new rules.
const mostFailures = 3

// suspectReason is how a router ended a session after it received suspect rules.
type suspectReason struct {
	silent bool   // it closed the connection without a NOTIFICATION
	text   string // for logs and reports
}

// suspicion is what one router is suspected not to accept. The zero value is none.
type suspicion struct {
	trial       map[flowspec.Key]bool   // announced like any other, to see whether the router bears them; nil: none
	queue       [][]flowspec.Key        // kept back until their trial; each part is in order of key
	quarantined map[flowspec.Key]string // kept off the router, and what it said
	why         suspectReason           // what the router said last
	since       time.Time               // when the first of trial and queue came under suspicion
	failed      flowspec.Key            // it was alone on trial at each of the last complaints
	failures    int                     // how many those were
	closes      silentCloses
	// proven are rules beyond suspicion that have left the table. For those in the table see accepted.
	proven map[flowspec.Key]*judged
	// acceptedUntil is provenAfter before the last end of a session without a complaint. What that session wrote by then is proven. Later
	// sessions write later, so it proves nothing of theirs.
	acceptedUntil wanted.Instant
}

// any reports whether anything is or was under suspicion.
func (s *suspicion) any() bool { return len(s.trial)+len(s.queue)+len(s.quarantined) > 0 }

// withhold adds the rules that the router must not hear now, each with the reason.
func (s *suspicion) withhold(out map[flowspec.Key]*refusal) {
	for k, why := range s.quarantined {
		out[k] = quarantined(why)
	}
	waits := refuse(wanted.RefusedSuspected, "held back: the router ended the session after this rule or others (%s), which are tried part by part", s.why.text)
	for _, part := range s.queue {
		for _, k := range part {
			out[k] = waits
		}
	}
}

func quarantined(why string) *refusal {
	return refuse(wanted.RefusedQuarantined, "quarantined at this router: it ended the session after this rule (%s)", why)
}

// forget ends the suspicion of some keys.
func (s *suspicion) forget(keys []flowspec.Key) {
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

// keys are all that are under suspicion.
func (s *suspicion) keys() []flowspec.Key {
	return slices.AppendSeq(slices.AppendSeq(slices.Concat(s.queue...), maps.Keys(s.trial)), maps.Keys(s.quarantined))
}

// suspect takes keys, the most urgent first, to be what the router did not accept. It returns the one that is kept off from
// now on, if there is one.
func (s *suspicion) suspect(keys []flowspec.Key, why suspectReason, now time.Time) (banned flowspec.Key, is bool) {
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
	if !alone || s.failed != tried[0] {
		s.failures = 0
	}
	s.trial = nil
	s.why = why
	if alone {
		s.failed, s.failures = tried[0], s.failures+1
	}
	// A close without a NOTIFICATION may be a coincidence, so it must repeat.
	confirmed := !why.silent || s.failures >= closesToQuarantine
	isolated := len(others) == 0 || s.failures == mostFailures
	switch {
	case alone && confirmed && isolated:
		if s.quarantined == nil {
			s.quarantined = make(map[flowspec.Key]string)
		}
		s.quarantined[tried[0]] = why.text
		s.failures = 0
		s.holdBack(others)
		return tried[0], true
	case len(tried) == 0:
		s.holdBack(halves(others))
	default:
		s.holdBack(halves(tried))
		s.holdBack(others)
	}
	return "", false
}

func halves(keys []flowspec.Key) (first, second []flowspec.Key) {
	half := (len(keys) + 1) / 2
	return keys[:half:half], keys[half:]
}

// holdBack puts parts at the head of the queue. Empty ones are left out.
func (s *suspicion) holdBack(parts ...[]flowspec.Key) {
	for _, part := range slices.Backward(parts) {
		if len(part) > 0 {
			s.queue = slices.Insert(s.queue, 0, slices.Sorted(slices.Values(part)))
		}
	}
}

// next puts the first of the queue on trial. It reports whether there was any.
func (s *suspicion) next() bool {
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

// suspects are the keys of the rules that the router may have ended the session for at now, the most urgent first. It runs under mu.
func (s *suspicion) suspects(rib *ribOut, now wanted.Instant) []flowspec.Key {
	var out []*judged
	for _, e := range rib.table {
		at := rib.peer.sentAt(&e.a)
		if at == 0 || e.proven { // the router has not heard it, or has accepted it before
			continue
		}
		if e.proven = time.Duration(now-at) >= rib.cfg.provenAfter || s.isProven(e.j); e.proven {
			continue
		}
		out = append(out, e.j)
	}
	slices.SortFunc(out, mostUrgent)
	keys := make([]flowspec.Key, len(out))
	for i, j := range out {
		keys[i] = j.route.Key
	}
	return keys
}

// accepted reports whether e is beyond suspicion. It reads the records of a session that has ended, too.
func (s *suspicion) accepted(e *entry) bool {
	at := wanted.Instant(e.a.sentAt.Load())
	return e.proven || at != 0 && at <= s.acceptedUntil
}

func (s *suspicion) isProven(j *judged) bool {
	p := s.proven[j.route.Key]
	return p != nil && p.sameCommunities(j)
}

// forgetProofs makes every rule one that can be suspected again. It runs under mu.
func (s *suspicion) forgetProofs(rib *ribOut) {
	s.proven, s.acceptedUntil = nil, 0
	for _, e := range rib.table {
		e.proven = false
	}
}

// fewProofs is how many proofs are kept before those of unwanted rules are dropped.
const fewProofs = 64

// keepProof remembers whether the router accepted e, which leaves the table.
func (s *suspicion) keepProof(rib *ribOut, e *entry) {
	if !s.accepted(e) {
		return
	}
	if s.proven == nil {
		s.proven = make(map[flowspec.Key]*judged)
	}
	if p := s.proven; len(p) > fewProofs && len(p) > 2*len(rib.assigned.plan.verdicts) {
		set := view{verdicts: rib.assigned.plan.verdicts} // not the table: that of a paced router is emptied when its session begins
		maps.DeleteFunc(p, func(k flowspec.Key, _ *judged) bool { return len(set.of(k)) == 0 })
	}
	s.proven[e.j.route.Key] = e.j
}

// blame finds out which rules the router may have ended its session for, and keeps them back. It reports whether it did. An end without a
// complaint proves the older rules instead.
func (s *suspicion) blame(rib *ribOut, end *sessionEnd, now time.Time) bool {
	rib.mu.Lock()
	defer rib.mu.Unlock()
	var keys []flowspec.Key
	rejected := end.Received.RejectsMessage()
	if rejected || end.suspicious {
		keys = s.suspects(rib, end.at)
	}
	if !rejected && len(keys) == 0 {
		if s.releaseIfUnrelated() {
			rib.log.Warn("the router also closes the session without the suspect rules, which are announced again")
		}
		if !rib.peer.oldRecords { // else this session has sent nothing
			s.acceptedUntil = end.at - wanted.Instant(rib.cfg.provenAfter)
		}
		if s.trial != nil { // it is no answer: they are tried again
			s.holdBack(slices.Collect(maps.Keys(s.trial)))
			s.trial = nil
		}
		return false
	}
	if len(keys) == 0 {
		s.forgetProofs(rib) // one of them was not
	}
	if slices.ContainsFunc(keys, func(k flowspec.Key) bool {
		return rib.withheld.why[k] != nil && rib.withheld.why[k].code == wanted.RefusedQuarantined
	}) {
		s.failures = 0 // another node has found one of them meanwhile
	}
	why := suspectReason{silent: true, text: closedSilently}
	if rejected {
		why = suspectReason{text: strings.TrimPrefix(end.Message, "notification-received ")}
	}
	banned, is := s.suspect(keys, why, now)
	if is && len(keys) > 1 {
		s.forgetProofs(rib) // the cause may be a rule that it once accepted; with the proofs, good rules would be quarantined one by one
	}
	if is {
		rib.log.Error("the router ended the session after a rule, which is quarantined at this router", "rule", banned.String(), "why", why.text)
	} else if len(keys) > 0 {
		rib.log.Warn("the router ended the session after some rules, which are held back and tried part by part", "rules", len(keys), "why", why.text)
	}
	return len(keys) > 0
}

// try goes on with the trial: what the router has accepted for long enough is cleared, and the next part is announced.
func (n *neighbour) try(now time.Time) {
	s := n.suspicion
	if !n.peer.established || len(s.trial)+len(s.queue) == 0 || n.late { // when this process was late the router's answer may still be unread
		return
	}
	if s.trial == nil && now.Sub(n.peer.upSince) < time.Second {
		return // the rest goes first
	}
	if s.trial == nil && s.searchesAfterClose() && now.Sub(n.peer.upSince) < s.closes.control(n.cfg.provenAfter) {
		return // the control: see suspect_close.go
	}
	if s.trial == nil && n.cfg.TrialAfter != nil && now.Sub(s.since) < n.cfg.TrialAfter() {
		return // another node does
	}
	if !n.suspicion.passedTrial(n.rib, n.elapsed()) || !n.inTurn() {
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
	case s.next():
		n.rib.chooseMore(now)
	case had:
		s.closes = silentCloses{}
		n.log.Info("the router accepted all other suspect rules", "quarantined", len(s.quarantined))
	}
}

// passedTrial reports whether the router has had what is on trial for long enough.
func (s *suspicion) passedTrial(rib *ribOut, at wanted.Instant) bool {
	for k := range s.trial {
		e := rib.table[k]
		if e == nil && !rib.queues(k) {
			continue // over budget, or not wanted any more
		}
		if e == nil {
			return false
		}
		if sent := wanted.Instant(e.a.sentAt.Load()); sent == 0 || time.Duration(at-sent) < rib.cfg.provenAfter {
			return false
		}
	}
	return true
}

// releaseRules ends every suspicion: what was kept off the router is announced to it again.
func (n *neighbour) releaseRules(now time.Time) {
	if !n.released.Swap(false) {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	*n.suspicion = suspicion{}
	n.limits.byFamily = nil
	n.limits.slowness = 0
	n.suspicion.forgetProofs(n.rib)
	n.rib.chooseRules(now)
}

// OwnQuarantined are the routes that this speaker itself quarantined at a router, and that its Set does not name yet. They
// are few, and asking costs little.
func (s *Speaker) OwnQuarantined() []wanted.Withheld {
	var out []wanted.Withheld
	for name, m := range s.members() {
		m.mu.Lock()
		for k, why := range m.suspicion.quarantined {
			out = append(out, wanted.Withheld{Router: name, Key: k, Code: wanted.RefusedQuarantined, Why: why})
		}
		m.mu.Unlock()
	}
	slices.SortFunc(out, func(a, b wanted.Withheld) int {
		return cmp.Or(cmp.Compare(a.Router, b.Router), cmp.Compare(a.Key, b.Key))
	})
	return out
}

// ReleaseRules ends the quarantine of all rules at the router of that name or address, and announces them to it again, also
// those beyond the number of routes that it was found to take. It returns how many rules that were.
func (s *Speaker) ReleaseRules(router string) int {
	rules := 0
	for _, m := range s.members() {
		m.mu.Lock()
		found := m.assigned != nil && (m.name == router || m.assigned.router.Address.String() == router)
		n := len(m.suspicion.quarantined)
		for _, part := range m.suspicion.queue {
			n += len(part)
		}
		if len(m.limits.byFamily) > 0 {
			n += m.rib.budget.over()
		}
		m.mu.Unlock()
		if found && n > 0 {
			rules += n
			m.released.Store(true)
			m.wake()
		}
	}
	return rules
}
