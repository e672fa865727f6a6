package mail

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
)

// watchRuleDelivery calls recordRuleDelivery after each state change, and every second while the
// rules of a mitigation have reached no router. It runs in its own goroutine, so that a slow mail
// server cannot make it miss a short mitigation.
func (s *Sender) watchRuleDelivery(ctx context.Context) {
	for ctx.Err() == nil {
		updated, wait := s.deps.Cluster.Updated(), maxCheckInterval
		if _, leads, _ := s.deps.Cluster.Leader(); leads && s.recordRuleDelivery(ctx) {
			wait = 0
		}
		waitForUpdate(ctx, updated, wait)
	}
}

// recordRuleDelivery records in the raft log whether routers receive the rules of the mitigations
// with pending notices, because this cannot be determined after a mitigation has ended. It reports
// whether some of them have reached no router yet.
func (s *Sender) recordRuleDelivery(ctx context.Context) bool {
	st := s.deps.Cluster.State()
	open, missing := make(map[*record.Mitigation]record.NoticeKey), make(map[record.MitigationID]bool)
	for w := range st.Notices() {
		switch m := w.Mitigation; {
		case m.Announced() && !m.Has(record.EventReached):
			open[m] = w.Key()
		case s.endedBeforeRuleDelivery(m):
			missing[m.ID] = true
		}
	}
	unreached := s.deps.Unreached(ctx, st, slices.Collect(maps.Keys(open)))
	var yes, no []record.NoticeKey
	for m, k := range open {
		missing[m.ID] = unreached[m.ID].Why != ""
		if !missing[m.ID] {
			yes = append(yes, k)
		} else if !m.Has(record.EventUnreached) {
			no = append(no, k)
		}
	}
	s.mu.Lock()
	s.unreached = missing
	s.mu.Unlock()
	note := func(keys []record.NoticeKey, what record.EventKind, text string) {
		for some := range slices.Chunk(keys, maxNotices) {
			if ctx.Err() == nil {
				s.writeToLog(ctx, &decide.MailedRequest{Mails: []record.Mailed{{Notices: some, What: what, Text: text}}})
			}
		}
	}
	note(yes, record.EventReached, "a router receives the rules")
	note(no, record.EventUnreached, "no router receives the rules yet")
	return len(yes) < len(open)
}

// endedBeforeRuleDelivery reports whether m is known to have ended before any router received its rules.
// It returns false if m ended before its delivery was checked, so that the customer is notified.
func (s *Sender) endedBeforeRuleDelivery(m *record.Mitigation) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if m.Phase != record.Over || m.Has(record.EventReached) || m.Has(record.EventTold) {
		return false
	}
	return s.unreached[m.ID] || m.Has(record.EventUnreached)
}

// filterSendable removes from the emails the notices about mitigations whose rules no router
// receives, because an email must not claim that such an attack is mitigated. The removed notices
// stay pending. If the mitigation ended before a router received its rules, they get a failure
// outcome instead.
func (s *Sender) filterSendable(ctx context.Context, st *policy.State, letters []*customerMail) []*customerMail {
	if s.deps.Unreached == nil || len(letters) == 0 {
		return letters
	}
	announced := make(map[record.MitigationID]*record.Mitigation)
	for _, l := range letters {
		for _, w := range l.notices {
			if w.Mitigation.Announced() {
				announced[w.Mitigation.ID] = w.Mitigation
			}
		}
	}
	unreached := s.deps.Unreached(ctx, st, slices.Collect(maps.Values(announced)))
	var out []*customerMail
	ended := make(endedMitigationRecipients)
	for _, l := range letters {
		if l.link != nil {
			out = append(out, l)
			continue
		}
		now, never := *l, *l
		now.notices, never.notices = nil, nil
		why := ""
		for _, w := range l.notices {
			switch m := w.Mitigation; {
			case unreached[m.ID].Why != "":
				why = unreached[m.ID].Why
			case s.endedBeforeRuleDelivery(m):
				never.notices = append(never.notices, w)
			case m.Phase == record.Over:
				now.notices = append(now.notices, ended.claimNotices(m, l.to)...)
			default:
				now.notices = append(now.notices, w)
			}
		}
		if why != "" {
			s.mailBackoffs[l.id] = backoff{until: time.Now().Add(maxCheckInterval), length: initialBackoff, err: errors.New(why)}
		}
		if len(never.notices) > 0 {
			s.unrecorded = append(s.unrecorded, never.failedOutcome("the mitigation ended before a router received the rules"))
		}
		if len(now.notices) > 0 {
			out = append(out, &now)
		}
	}
	return out
}

// endedMitigationRecipients maps each ended mitigation to the addresses that already get an email
// about it.
type endedMitigationRecipients map[record.MitigationID][]string

// claimNotices returns all unsent notices of an ended mitigation for an address, whether or not
// they are due. Later calls for the same mitigation and address return nil: an email describes the
// current state, so a second one would repeat it.
func (c endedMitigationRecipients) claimNotices(m *record.Mitigation, to string) []*record.Waiting {
	if slices.Contains(c[m.ID], to) {
		return nil
	}
	c[m.ID] = append(c[m.ID], to)
	var out []*record.Waiting
	for _, n := range m.Notices {
		if !slices.Contains(n.Told, to) {
			out = append(out, &record.Waiting{Notice: n, Mitigation: m})
		}
	}
	return out
}
