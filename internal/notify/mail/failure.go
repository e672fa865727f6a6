package mail

import (
	"errors"
	"net/textproto"
	"regexp"
	"slices"
	"time"

	"github.com/wneessen/go-mail"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	// reportFailureAfter is how long a temporary failure must last before it is reported.
	reportFailureAfter = 2 * time.Minute
	// failureRetention is how long a failure is still reported after the last attempt.
	failureRetention = time.Hour
)

type contact struct {
	customer inventory.CustomerID
	address  string
}

type failure struct {
	first, last time.Time
	text        string // empty until the failure is reported
}

// Failures returns, for each customer, the addresses for which the mail server has recently not
// accepted email, each with the server's reply. It is safe to call concurrently with Run.
func (s *Sender) Failures() map[inventory.CustomerID][]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make(map[inventory.CustomerID][]string)
	for c, f := range s.failures {
		if f.text != "" && time.Since(f.last) <= failureRetention {
			out[c.customer] = append(out[c.customer], f.text)
			slices.Sort(out[c.customer])
		}
	}
	return out
}

// recordAttempt records the result of an attempt to send an email. It returns the text of the
// failure if the failure should be reported, and otherwise "".
func (s *Sender) recordAttempt(l *customerMail, began time.Time, err error) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := contact{l.customer.ID, l.to}
	if err == nil {
		delete(s.failures, c)
		return ""
	}
	f := s.failures[c]
	if time.Since(f.last) > failureRetention {
		f = failure{first: began}
	}
	f.last = time.Now()
	if isPermanentFailure(err) || time.Since(f.first) >= reportFailureAfter {
		f.text = l.to + ": " + cleanLine(smtpErrorText(err), 300)
	}
	s.failures[c] = f
	return f.text
}

// recordDelay records a failed attempt that will be retried. If the failure should be reported, it
// queues an event for the history of each mitigation that does not have one yet.
func (s *Sender) recordDelay(l *customerMail, began time.Time, err error) {
	text := s.recordAttempt(l, began, err)
	if text == "" {
		return
	}
	note := record.Mailed{What: record.EventMailDelayed, Text: text + "; retrying for a day"}
	for _, w := range l.notices {
		if !w.Mitigation.Has(record.EventMailDelayed) {
			note.Notices = append(note.Notices, w.Key())
		}
	}
	if len(note.Notices) > 0 {
		s.unrecorded = append(s.unrecorded, mailOutcome{Mailed: note})
	}
}

// isPermanentFailure reports whether err is a 5xx reply (RFC 5321, section 4.2.1).
func isPermanentFailure(err error) bool {
	if reply, ok := errors.AsType[*textproto.Error](err); ok {
		return reply.Code >= 500
	}
	refusal, ok := errors.AsType[*mail.SendError](err)
	return ok && refusal.ErrorCode() >= 500
}

// isInvalidRecipient reports whether the server rejected the recipient's address as invalid (RFC
// 3463, section 3.2; RFC 7505), so that a retry is useless. The status code is parsed from the
// text, because servers send it without advertising ENHANCEDSTATUSCODES. Code 5.1.0 is excluded,
// because it may refer to the sender.
func isInvalidRecipient(err *mail.SendError) bool {
	return err.Reason == mail.ErrSMTPRcptTo && regexp.MustCompile(`^5\d\d #?5\.1\.([12346]|10)\b`).MatchString(smtpErrorText(err))
}
