package links

import (
	"net/netip"
	"slices"
)

// A link is clean when it did not send on CleanDays of the latest CleanWindow days, nor on any day since.
const (
	CleanDays   = 7
	CleanWindow = 14
	// Kept is how many days are remembered on which a link sent, and how many gaps in what is known of it. Reports on older days come too late.
	Kept = 35
)

// NotInInventory is why nothing is known of the days on which a link was not in the inventory.
const NotInInventory = "not_in_inventory"

// Span is some days in a row.
type Span struct {
	From Day    `level:"3"`
	To   Day    `level:"3"` // the last of them
	Why  string `level:"3"` // what they have in common
}

// cut returns spans, which are in order, without the days from one to another.
func cut(spans []Span, from, to Day) []Span {
	out := make([]Span, 0, len(spans)+2)
	for _, s := range spans {
		if s.To < from || s.From > to {
			out = append(out, s)
			continue
		}
		if s.From < from {
			out = append(out, Span{s.From, from - 1, s.Why})
		}
		if s.To > to {
			out = append(out, Span{to + 1, s.To, s.Why})
		}
	}
	return out
}

// put returns spans with another one, which takes the place of what was said of its days.
func put(spans []Span, n Span) []Span {
	out := cut(spans, n.From, n.To)
	i, _ := slices.BinarySearchFunc(out, n.From, func(s Span, d Day) int { return int(s.From - d) })
	if i < len(out) && out[i].From == n.To+1 && out[i].Why == n.Why {
		n.To = out[i].To
		out = slices.Delete(out, i, i+1)
	}
	if i > 0 && out[i-1].To == n.From-1 && out[i-1].Why == n.Why {
		out[i-1].To = n.To
		return out
	}
	return slices.Insert(out, i, n)
}

// at returns what is said of a day.
func at(spans []Span, d Day) (Span, bool) {
	for _, s := range slices.Backward(spans) {
		if s.From <= d {
			return s, d <= s.To
		}
	}
	return Span{}, false
}

// Sent is what a link sent on a day.
type Sent struct {
	Day   Day    `level:"3"`
	Bytes uint64 `level:"3"` // estimated
	Basis string `level:"4"` // as in Use
}

// Record is what is known of a link. It has the days on which the link sent, or on which nothing can be said of it; on every other one that was
// judged it did not send. Records are never changed.
type Record struct {
	Prefix netip.Prefix `level:"3"`
	Since  Day          `level:"3"` // judged days before it say nothing of the link; 0: each does
	Gone   Day          `level:"3"` // from then on it was not in the inventory any more; 0: it is
	// Began is the first day of sending, if days of it are forgotten that Sent had.
	Began    Day      `level:"3"`
	Sent     []Sent   `level:"3"` // the latest Kept
	Gaps     []Span   `level:"3"` // the latest Kept; Why is that of Unknown
	Services []string `level:"3"` // on the last day of Sent
}

// last is the last day on which the link sent; zero: none.
func (r *Record) last() Sent {
	if len(r.Sent) == 0 {
		return Sent{}
	}
	return r.Sent[len(r.Sent)-1]
}

func (r *Record) sentOn(d Day) (int, bool) {
	return slices.BinarySearchFunc(r.Sent, d, func(s Sent, d Day) int { return int(s.Day - d) })
}

// named reports whether the record says something of a day by itself.
func (r *Record) named(d Day) bool {
	_, sent := r.sentOn(d)
	_, gap := at(r.Gaps, d)
	return sent || gap
}

// busy reports whether the link had substantial unexplained traffic on a day.
func (r *Record) busy(d Day) bool {
	g, ok := at(r.Gaps, d)
	return ok && (g.Why == Receiving || g.Why == OverLimit)
}

// forget makes a day one on which the link did not send.
func (r *Record) forget(d Day) {
	if i, ok := r.sentOn(d); ok {
		if i == len(r.Sent)-1 {
			r.Services = nil
		}
		r.Sent = slices.Delete(slices.Clone(r.Sent), i, i+1)
	}
	if _, ok := at(r.Gaps, d); ok {
		r.Gaps = cut(r.Gaps, d, d)
	}
}

// send makes a day one on which the link sent.
func (r *Record) send(judged []Span, d Day, u *Use) {
	r.forget(d)
	i, _ := r.sentOn(d)
	r.Sent = slices.Insert(slices.Clone(r.Sent), i, Sent{d, u.Bytes, u.Basis})
	if i == len(r.Sent)-1 {
		r.Services = u.Services
	}
	if len(r.Sent) <= Kept {
		return
	}
	oldest := r.Sent[0].Day
	r.Sent = r.Sent[1:]
	switch {
	case r.apart(judged, oldest, r.Sent[0].Day):
		r.Began = 0
	case r.Began == 0:
		r.Began = oldest
	}
}

// gap makes days ones of which nothing is known.
func (r *Record) gap(s Span) {
	r.Gaps = put(r.Gaps, s)
	if n := len(r.Gaps) - Kept; n > 0 { // what was before is forgotten with it: nobody could tell its clean days from the others
		r.Since = max(r.Since, r.Gaps[n-1].To+1)
		r.Gaps = r.Gaps[n:]
	}
}

// cleanDays are days on which a link did not send.
type cleanDays struct {
	n           int
	first, last Day
}

func (c *cleanDays) add(from, to Day) {
	if from > to {
		return
	}
	if c.n == 0 {
		c.first = from
	}
	c.n = c.n + int(to-from) + 1
	c.last = to
}

// clean finds the clean days from one day to another, between which the link did not send.
func (r *Record) clean(judged []Span, from, to Day) cleanDays {
	from = max(from, r.Since)
	if r.Gone != 0 {
		to = min(to, r.Gone-1)
	}
	var c cleanDays
	for _, j := range judged {
		next, end := max(j.From, from), min(j.To, to)
		for _, g := range r.Gaps {
			if g.To < next || g.From > end {
				continue
			}
			c.add(next, g.From-1)
			next = g.To + 1
		}
		c.add(next, end)
	}
	return c
}

// apart reports whether the link was clean between two days on which it sent, one after the other.
func (r *Record) apart(judged []Span, a, b Day) bool {
	return b-a > CleanDays && r.clean(judged, a+1, b-1).n >= CleanDays
}

// sendingSince is the first day of the time in which the link sent last.
func (r *Record) sendingSince(judged []Span) Day {
	i := len(r.Sent) - 1
	for i > 0 && !r.apart(judged, r.Sent[i-1].Day, r.Sent[i].Day) {
		i--
	}
	if i == 0 && r.Began != 0 {
		return r.Began
	}
	return r.Sent[i].Day
}
