package inventory

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Mail says how a customer is told by mail of what is done about attacks on it. The zero value: in the language of the nodes' files, at any
// hour, to the mail addresses among its contacts.
type Mail struct {
	To         []string `level:"3"` // contacts; only MailToNobody: nobody
	Language   string   `level:"3"` // ISO 639-1, e.g. "fr"
	QuietHours string   `level:"3"` // e.g. "22:00-07:00", in the time zone of the nodes' files: what is not urgent waits until they end
}

const (
	// MailToNobody stands in Mail.To for a customer who wants no mail.
	MailToNobody = "none"
	// MaxMailTo is how many addresses of a customer get mail.
	MaxMailTo = 8
)

// MailTo returns the addresses of the customer that get mail, at most MaxMailTo.
func (d *Customer) MailTo() []string {
	if len(d.Mail.To) > 0 {
		if d.Mail.To[0] == MailToNobody {
			return nil
		}
		return d.Mail.To
	}
	var out []string
	for _, s := range d.Contacts {
		if isMail(s) && len(out) < MaxMailTo && !slices.Contains(out, s) {
			out = append(out, s)
		}
	}
	return out
}

func isMail(contact string) bool { return strings.Contains(contact, "@") }

// Quiet reports whether t, in the time zone that the hours are meant in, is in the customer's quiet hours, and when those end.
func (m Mail) Quiet(t time.Time) (until time.Time, quiet bool) {
	from, to, ok := hours(m.QuietHours)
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
	case at >= to: // they end tomorrow
		day++
	}
	return time.Date(t.Year(), t.Month(), day, int(to.Hours()), int(to.Minutes())%60, 0, 0, t.Location()), true
}

// hours reads a span of the day such as 22:00-07:00.
func hours(text string) (from, to time.Duration, ok bool) {
	first, last, ok := strings.Cut(text, "-")
	a, errA := time.Parse("15:04", strings.TrimSpace(first))
	b, errB := time.Parse("15:04", strings.TrimSpace(last))
	if !ok || errA != nil || errB != nil || a.Equal(b) {
		return 0, 0, false
	}
	midnight := time.Date(0, 1, 1, 0, 0, 0, 0, time.UTC)
	return a.Sub(midnight), b.Sub(midnight), true
}

// mail checks who is told, how and when.
func (c *checker) mail(d *Customer) {
	c.count("mail.to", len(d.Mail.To), MaxMailTo)
	for i, s := range d.Mail.To {
		field := item("mail.to", i)
		switch {
		case s == MailToNobody && len(d.Mail.To) == 1:
		case s == MailToNobody:
			c.add(field, "none stands beside addresses", "write none alone, or remove it")
		case !isMail(s) || !slices.Contains(d.Contacts, s):
			c.add(field, fmt.Sprintf("%q is not a mail address among the contacts", Clip(s)), "add it to contacts, or remove it here")
		case slices.Index(d.Mail.To, s) < i:
			c.add(field, fmt.Sprintf("%q is listed twice", Clip(s)), "remove one of the two")
		}
	}
	letter := func(r rune) bool { return r < 'a' || r > 'z' }
	if l := d.Mail.Language; l != "" && (len(l) != 2 || strings.ContainsFunc(l, letter)) {
		c.add("mail.language", fmt.Sprintf("%q is not a language", Clip(l)), "write en, fr, or the two letters of another one that your templates have")
	}
	if _, _, ok := hours(d.Mail.QuietHours); !ok && d.Mail.QuietHours != "" {
		c.add("mail.quiet_hours", fmt.Sprintf("%q is not a part of the day", Clip(d.Mail.QuietHours)), "write 22:00-07:00")
	}
}
