package links

import (
	"net/netip"
	"slices"
)

// A link is clean if it was idle on at least CleanDays of the last CleanWindow days, counting only
// the days since it last sent traffic.
const (
	CleanDays   = 7
	CleanWindow = 14
	// Kept is the maximum number of sending days in a link's record, and also the maximum number of
	// gaps. A report is not accepted if its day lies this many days back, or more.
	Kept = 35
)

// NotInInventory is the value of Span.Why for a gap in a link's record during which the link was
// not in the inventory.
const NotInInventory = "not_in_inventory"

// Span is a range of consecutive days.
type Span struct {
	From Day    `level:"3"`
	To   Day    `level:"3"` // last day, inclusive
	Why  string `level:"3"` // reason, if the span is a gap
}

// removeDays returns a copy of the sorted spans without the days in the inclusive range [from, to].
func removeDays(spans []Span, from, to Day) []Span {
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

// insertSpan returns a copy of the sorted spans in which the new span n replaces any overlapping
// days. It merges n with adjacent spans that have the same reason.
func insertSpan(spans []Span, n Span) []Span {
	out := removeDays(spans, n.From, n.To)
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

// spanAt returns the element of the sorted spans that contains day d, and reports whether there is
// one.
func spanAt(spans []Span, d Day) (Span, bool) {
	for _, s := range slices.Backward(spans) {
		if s.From <= d {
			return s, d <= s.To
		}
	}
	return Span{}, false
}

// Sent is the traffic volume that a link sent on one day.
type Sent struct {
	Day   Day    `level:"3"`
	Bytes uint64 `level:"3"` // estimated volume
	Basis string `level:"4"` // see Use.Basis
}

// Record is the usage history of one link. It lists the days on which the link sent traffic or its
// usage is unknown. On every other evaluated day, the link was idle. A record is immutable once it
// is in a Ledger.
type Record struct {
	Prefix netip.Prefix `level:"3"`
	// The field Since is the first day that the record covers. If it is 0, the record covers all
	// evaluated days.
	Since Day `level:"3"`
	// Gone is the first day on which the link was no longer in the inventory, or 0 if it still is.
	Gone Day `level:"3"`
	// The field Began preserves the first day of the oldest period of sending once that day has
	// been dropped from the list Sent. Otherwise it is 0.
	Began Day    `level:"3"`
	Sent  []Sent `level:"3"` // latest sending days, limited by Kept
	// Gaps holds the latest periods of unknown usage, each with its reason (see Unknown.Why). The
	// constant Kept limits their number.
	Gaps     []Span   `level:"3"`
	Services []string `level:"3"` // Use.Services of the last day in Sent
}

// lastSendingDay returns the entry for the last day on which the link sent traffic, or the zero value if
// there is none.
func (r *Record) lastSendingDay() Sent {
	if len(r.Sent) == 0 {
		return Sent{}
	}
	return r.Sent[len(r.Sent)-1]
}

// searchSendingDays returns the index of day d in r.Sent, or the index at which to insert it, and reports
// whether it was found.
func (r *Record) searchSendingDays(d Day) (int, bool) {
	return slices.BinarySearchFunc(r.Sent, d, func(s Sent, d Day) int { return int(s.Day - d) })
}

// hasEntryFor reports whether the record lists day d as a sending day or as part of a gap.
func (r *Record) hasEntryFor(d Day) bool {
	_, sent := r.searchSendingDays(d)
	_, gap := spanAt(r.Gaps, d)
	return sent || gap
}

// hadUnexplainedTraffic reports whether the link had substantial unexplained traffic on day d.
func (r *Record) hadUnexplainedTraffic(d Day) bool {
	g, ok := spanAt(r.Gaps, d)
	return ok && (g.Why == Receiving || g.Why == OverLimit)
}

// clearDay removes day d from the sending days and the gaps, so that it counts as idle.
func (r *Record) clearDay(d Day) {
	if i, ok := r.searchSendingDays(d); ok {
		if i == len(r.Sent)-1 {
			r.Services = nil
		}
		r.Sent = slices.Delete(slices.Clone(r.Sent), i, i+1)
	}
	if _, ok := spanAt(r.Gaps, d); ok {
		r.Gaps = removeDays(r.Gaps, d, d)
	}
}

// recordUsage records that the link sent the traffic u on day d. It drops the oldest sending day if
// their number exceeds the constant Kept.
func (r *Record) recordUsage(evaluated []Span, d Day, u *Use) {
	r.clearDay(d)
	i, _ := r.searchSendingDays(d)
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
	case r.wasCleanBetween(evaluated, oldest, r.Sent[0].Day):
		r.Began = 0
	case r.Began == 0:
		r.Began = oldest
	}
}

// addGap marks the link's usage as unknown on the days of the span s. It drops the oldest gaps if
// their number exceeds the constant Kept.
func (r *Record) addGap(s Span) {
	r.Gaps = insertSpan(r.Gaps, s)
	if n := len(r.Gaps) - Kept; n > 0 {
		// The start of the record moves past the dropped gaps, because their days would otherwise
		// count as idle.
		r.Since = max(r.Since, r.Gaps[n-1].To+1)
		r.Gaps = r.Gaps[n:]
	}
}

// cleanDayCount holds the number of idle days of a link within a period, and the first and the last
// of them.
type cleanDayCount struct {
	n           int
	first, last Day
}

func (c *cleanDayCount) add(from, to Day) {
	if from > to {
		return
	}
	if c.n == 0 {
		c.first = from
	}
	c.n = c.n + int(to-from) + 1
	c.last = to
}

// countCleanDays counts the evaluated days in [from, to] that the record covers and that lie in no
// gap. The caller must choose a range in which the link sent no traffic.
func (r *Record) countCleanDays(evaluated []Span, from, to Day) cleanDayCount {
	from = max(from, r.Since)
	if r.Gone != 0 {
		to = min(to, r.Gone-1)
	}
	var c cleanDayCount
	for _, j := range evaluated {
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

// wasCleanBetween reports whether the link was idle for at least CleanDays days between the
// successive sending days a and b.
func (r *Record) wasCleanBetween(evaluated []Span, a, b Day) bool {
	return b-a > CleanDays && r.countCleanDays(evaluated, a+1, b-1).n >= CleanDays
}

// sendingSince returns the first day of the link's latest sending period. Sending periods are
// separated by at least CleanDays idle days.
func (r *Record) sendingSince(evaluated []Span) Day {
	i := len(r.Sent) - 1
	for i > 0 && !r.wasCleanBetween(evaluated, r.Sent[i-1].Day, r.Sent[i].Day) {
		i--
	}
	if i == 0 && r.Began != 0 {
		return r.Began
	}
	return r.Sent[i].Day
}
