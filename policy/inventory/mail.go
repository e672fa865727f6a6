package inventory

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Mail holds a customer's settings for email about attacks and mitigations. With the zero value,
// email goes to the email addresses among the customer's contacts at any hour, in the language of
// the node configuration.
type Mail struct {
	// To lists the contacts that receive email. The single entry MailToNobody disables email.
	To       []string `level:"3"`
	Language string   `level:"3"` // ISO 639-1, e.g. "fr"
	// QuietHours is a daily period such as "22:00-07:00", in the time zone of the node
	// configuration. Non-urgent email is delayed until the period ends.
	QuietHours string `level:"3"`
}

const (
	// MailToNobody disables email to the customer if it is the only entry of Mail.To.
	MailToNobody = "none"
	// MaxMailTo is the maximum number of email recipients per customer.
	MaxMailTo = 8
)

// MailTo returns the customer's email recipients. If Mail.To is empty, these are the first
// MaxMailTo email addresses among its contacts.
func (d *Customer) MailTo() []string {
	if len(d.Mail.To) > 0 {
		if d.Mail.To[0] == MailToNobody {
			return nil
		}
		return d.Mail.To
	}
	var out []string
	for _, s := range d.Contacts {
		if isEmailAddress(s) && len(out) < MaxMailTo && !slices.Contains(out, s) {
			out = append(out, s)
		}
	}
	return out
}

func isEmailAddress(contact string) bool { return strings.Contains(contact, "@") }

// Quiet reports whether t is within the quiet hours and, if so, returns the time at which they end.
// The caller must pass t in the time zone of the quiet hours.
func (m Mail) Quiet(t time.Time) (until time.Time, quiet bool) {
	from, to, ok := parseTimeRange(m.QuietHours)
	if !ok {
		return time.Time{}, false
	}
	at := time.Duration(t.Hour())*time.Hour + time.Duration(t.Minute())*time.Minute
	day := t.Day()
	outsideDaytimeRange := from < to && (at < from || at >= to)
	outsideOvernightRange := from > to && at < from && at >= to
	switch {
	case outsideDaytimeRange, outsideOvernightRange:
		return time.Time{}, false
	case at >= to: // The quiet hours end tomorrow.
		day++
	}
	return time.Date(t.Year(), t.Month(), day, int(to.Hours()), int(to.Minutes())%60, 0, 0, t.Location()), true
}

// parseTimeRange parses a daily period such as "22:00-07:00" into two offsets from midnight. It
// rejects a period whose start equals its end.
func parseTimeRange(text string) (from, to time.Duration, ok bool) {
	first, last, ok := strings.Cut(text, "-")
	a, errA := time.Parse("15:04", strings.TrimSpace(first))
	b, errB := time.Parse("15:04", strings.TrimSpace(last))
	if !ok || errA != nil || errB != nil || a.Equal(b) {
		return 0, 0, false
	}
	midnight := time.Date(0, 1, 1, 0, 0, 0, 0, time.UTC)
	return a.Sub(midnight), b.Sub(midnight), true
}

// validateMail checks the recipients, the language and the quiet hours in a customer's email
// settings.
func (c *documentValidator) validateMail(d *Customer) {
	c.validateListLength("mail.to", len(d.Mail.To), MaxMailTo)
	for i, s := range d.Mail.To {
		field := indexedField("mail.to", i)
		switch {
		case s == MailToNobody && len(d.Mail.To) == 1:
		case s == MailToNobody:
			c.addViolation(field, "the value none cannot be combined with addresses", "list either none or addresses")
		case !isEmailAddress(s) || !slices.Contains(d.Contacts, s):
			c.addViolation(field, fmt.Sprintf("%q is not a mail address among the contacts", Clip(s)), "add the address to contacts, or remove it from this list")
		case slices.Index(d.Mail.To, s) < i:
			c.addViolation(field, fmt.Sprintf("%q is listed twice", Clip(s)), "remove the duplicate")
		}
	}
	notLowercase := func(r rune) bool { return r < 'a' || r > 'z' }
	if l := d.Mail.Language; l != "" && (len(l) != 2 || strings.ContainsFunc(l, notLowercase)) {
		c.addViolation("mail.language", fmt.Sprintf("%q is not a valid language code", Clip(l)),
			"write en, fr, or another two-letter code for which you have templates")
	}
	if _, _, ok := parseTimeRange(d.Mail.QuietHours); !ok && d.Mail.QuietHours != "" {
		c.addViolation("mail.quiet_hours", fmt.Sprintf("%q is not a valid time range", Clip(d.Mail.QuietHours)),
			"write a range such as 22:00-07:00")
	}
}
