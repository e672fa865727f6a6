package links

import (
	"iter"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy/internal/opaque"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// keptGone is for how many days the record of a link is kept after the link has left the inventory.
	keptGone = 400
	// maxJudged bounds the times without a gap in which days were judged.
	maxJudged = 100
)

// Ledger has the records of all links. It is persistent: a copy of the struct is a copy of the ledger, and what was handed out never changes.
type Ledger struct {
	judged  []Span  // the days that were judged
	note    string  // of the last of them
	strays  []Stray // of the latest CleanWindow days
	records opaque.Map[*Record]
}

// New returns an empty ledger.
func New() Ledger { return Ledger{records: opaque.NewMap[*Record]()} }

// Restore adds what Judged, Note, Strays and Records of a ledger returned, which may be in several parts.
func (l *Ledger) Restore(judged []Span, note string, strays []Stray, records []Record) {
	l.judged = append(l.judged, judged...)
	l.note += note
	l.strays = append(l.strays, strays...)
	for i := range records {
		opaque.Edit(&l.records).Set(records[i].Prefix, &records[i])
	}
}

// Own makes the ledger ready for many changes, until Commit.
func (l *Ledger) Own() { opaque.Edit(&l.records).Own() }

// Commit ends the changes: from here on the ledger may be read by many.
func (l *Ledger) Commit() { opaque.Edit(&l.records).Commit() }

// Len is the number of records.
func (l *Ledger) Len() int { return opaque.Read(l.records).Table.Size() }

// Judged returns the days that were judged.
func (l *Ledger) Judged() []Span { return l.judged }

// Strays returns the addresses that sent lately from blocks of links, and that no link had.
func (l *Ledger) Strays() []Stray { return l.strays }

// Last is the last day that was judged; 0: none.
func (l *Ledger) Last() Day {
	if len(l.judged) == 0 {
		return 0
	}
	return l.judged[len(l.judged)-1].To
}

// Note is what may have been missed on the last day that was judged of links that did not send.
func (l *Ledger) Note() string {
	return l.note
}

// Record returns what is known of a link.
func (l *Ledger) Record(p netip.Prefix) (*Record, bool) { return opaque.Read(l.records).Get(p) }

// Around returns what is known of the link that an address or a prefix lies in.
func (l *Ledger) Around(p netip.Prefix) (*Record, bool) {
	return opaque.Read(l.records).Table.LookupPrefix(p)
}

// Records yields all records in the order of their prefixes.
func (l *Ledger) Records() iter.Seq[*Record] {
	return func(yield func(*Record) bool) {
		for _, r := range opaque.Read(l.records).Table.AllSorted() {
			if !yield(r) {
				return
			}
		}
	}
}

// Change is what a report changes in the ledger. It names links only of which something else is said than before.
type Change struct {
	Day       Day            `level:"3"`
	Over      bool           `level:"3"`
	Sending   []Use          `level:"3"`
	Unknown   []Group        `level:"3"`
	Clean     []netip.Prefix `level:"3"` // new links, and those of which something else was said of the day
	Gone      []netip.Prefix `level:"3"` // they are not in the inventory any more
	Forgotten []netip.Prefix `level:"3"` // they left it long ago
	Note      string         `level:"3"` // of the report
	Strays    []netip.Prefix `level:"3"`
	Backfill  bool           `level:"4"` // the history of the named links is extended back to Day
}

// Group is links of which nothing is known for the same reason.
type Group struct {
	Why   string         `level:"3"`
	Links []netip.Prefix `level:"3"`
}

// Size is how many links the change names.
func (c *Change) Size() int {
	n := len(c.Sending) + len(c.Clean) + len(c.Gone) + len(c.Forgotten)
	for i := range c.Unknown {
		n += len(c.Unknown[i].Links)
	}
	return n
}

// Compare says what a report changes; false: nothing. Links that are not in the inventory are passed over. All prefixes are canonical.
func (l *Ledger) Compare(r *Report, inventory iter.Seq[netip.Prefix]) (Change, bool) {
	c := Change{Day: r.Day, Over: r.Over, Note: r.Note, Strays: r.Strays}
	_, judged := at(l.judged, r.Day)
	if judged && !r.Over {
		return c, false
	}
	sending := make(map[netip.Prefix]*Use, len(r.Sending))
	for i := range r.Sending {
		sending[r.Sending[i].Prefix] = &r.Sending[i]
	}
	unknown := make(map[netip.Prefix]string, len(r.Unknown))
	for _, u := range r.Unknown {
		unknown[u.Prefix] = u.Why
	}
	if len(r.Backfill) > 0 {
		c = l.backfill(r, sending, unknown)
		return c, c.Size() > 0
	}
	there := make(map[netip.Prefix]struct{}, l.Len())
	for p := range inventory {
		there[p] = struct{}{}
		if u := sending[p]; u != nil {
			if l.news(r, u) {
				c.Sending = append(c.Sending, *u)
			}
		} else if r.Over {
			l.compare(&c, p, unknown[p])
		}
	}
	if !r.Over {
		return c, len(c.Sending) > 0
	}
	for rec := range l.Records() {
		if _, ok := there[rec.Prefix]; ok {
			continue
		}
		if rec.Gone == 0 {
			c.Gone = append(c.Gone, rec.Prefix)
		} else if r.Day-rec.Gone > keptGone {
			c.Forgotten = append(c.Forgotten, rec.Prefix)
		}
	}
	return c, !judged || c.Size() > 0
}

// Lacks reports whether a day was judged while a link was not in the inventory.
func (l *Ledger) Lacks(p netip.Prefix, d Day) bool {
	if _, judged := at(l.judged, d); !judged {
		return false
	}
	r, ok := l.Record(p)
	if !ok {
		return true
	}
	alreadyRemoved := r.Gone != 0 && d >= r.Gone
	if d < r.Since || alreadyRemoved {
		return true
	}
	g, gap := at(r.Gaps, d)
	return gap && g.Why == NotInInventory
}

// backfill returns the change for a report with Backfill. It never revises a verdict.
func (l *Ledger) backfill(r *Report, sending map[netip.Prefix]*Use, unknown map[netip.Prefix]string) Change {
	c := Change{Day: r.Day, Backfill: true}
	for _, p := range r.Backfill {
		switch {
		case !l.Lacks(p, r.Day):
		case sending[p] != nil:
			c.Sending = append(c.Sending, *sending[p])
		case unknown[p] == "":
			c.Clean = append(c.Clean, p)
		default:
			l.compare(&c, p, unknown[p])
		}
	}
	return c
}

// news reports whether it is worth an entry that a link sends. Before the day is over it is for one of which that was not known: what it sent
// in all is told at the end of the day.
func (l *Ledger) news(r *Report, u *Use) bool {
	old, ok := l.Record(u.Prefix)
	if !ok || old.Gone != 0 {
		return true
	}
	i, sent := old.sentOn(r.Day)
	if r.Over {
		return !sent || old.Sent[i].Bytes != u.Bytes
	}
	return !sent && l.Find(old).Stage != StageSending
}

// compare adds to the change what is said of a link that did not send, or of which nothing is known.
func (l *Ledger) compare(c *Change, p netip.Prefix, why string) {
	old, ok := l.Record(p)
	if why == "" {
		if !ok || old.Gone != 0 || old.named(c.Day) {
			c.Clean = append(c.Clean, p)
		}
		return
	}
	if ok && old.Gone == 0 {
		if g, gap := at(old.Gaps, c.Day); gap && g.Why == why {
			return
		}
	}
	i := slices.IndexFunc(c.Unknown, func(g Group) bool { return g.Why == why })
	if i < 0 {
		i = len(c.Unknown)
		c.Unknown = append(c.Unknown, Group{Why: why})
	}
	c.Unknown[i].Links = append(c.Unknown[i].Links, p)
}

// Apply carries out a change.
func (l *Ledger) Apply(c *Change) {
	if c.Size() >= space.BulkPrefixes {
		l.Own()
	}
	for i := range c.Sending {
		r := l.edit(c.Sending[i].Prefix, c)
		r.send(l.judged, c.Day, &c.Sending[i])
		opaque.Edit(&l.records).Set(r.Prefix, r)
	}
	for i := range c.Unknown {
		for _, p := range c.Unknown[i].Links {
			r := l.edit(p, c)
			r.forget(c.Day)
			r.gap(Span{c.Day, c.Day, c.Unknown[i].Why})
			opaque.Edit(&l.records).Set(p, r)
		}
	}
	for _, p := range c.Clean {
		r := l.edit(p, c)
		r.forget(c.Day)
		opaque.Edit(&l.records).Set(p, r)
	}
	for _, p := range c.Gone {
		if old, ok := l.Record(p); ok {
			r := *old
			r.Gone = l.next(c.Day)
			opaque.Edit(&l.records).Set(p, &r)
		}
	}
	for _, p := range c.Forgotten {
		opaque.Edit(&l.records).Remove(p)
	}
	if c.Over {
		if c.Day >= l.Last() {
			l.note = c.Note
		}
		l.judged = put(l.judged, Span{From: c.Day, To: c.Day})
		l.judged = l.judged[max(0, len(l.judged)-maxJudged):]
		l.stray(c)
	}
}

// stray remembers the strays of a day.
func (l *Ledger) stray(c *Change) {
	kept := slices.DeleteFunc(slices.Clone(l.strays), func(s Stray) bool {
		return s.Last <= l.Last()-CleanWindow || s.Last <= c.Day && slices.Contains(c.Strays, s.Prefix)
	})
	for _, p := range c.Strays {
		if !slices.ContainsFunc(kept, func(s Stray) bool { return s.Prefix == p }) {
			kept = append(kept, Stray{p, c.Day})
		}
	}
	l.strays = kept[max(0, len(kept)-MaxStrays):]
}

// next is the first day that a link is judged for which is new in the inventory, or left it, by a report on a day. Days before were judged
// without it, or with it.
func (l *Ledger) next(d Day) Day { return max(d, l.Last()+1) }

// edit returns the record that a change modifies. The days that a backfill has not reached yet stay unknown.
func (l *Ledger) edit(p netip.Prefix, c *Change) *Record {
	r := l.enter(p, c.Day)
	if since := r.Since; c.Backfill && c.Day < since {
		r.Since = c.Day
		r.gap(Span{c.Day, since - 1, NotInInventory})
	}
	return r
}

// enter returns a copy of the record of a link that is in the inventory, or a new one.
func (l *Ledger) enter(p netip.Prefix, d Day) *Record {
	old, ok := l.Record(p)
	if !ok {
		r := &Record{Prefix: p}
		if len(l.judged) > 0 {
			r.Since = l.next(d)
		}
		return r
	}
	r := *old
	if r.Gone != 0 {
		if from := l.next(d); from > r.Gone {
			r.gap(Span{r.Gone, from - 1, NotInInventory})
		}
		r.Gone = 0
	}
	return &r
}

// Stage says how far a link is on its way from carrying its customer's traffic to joining two routers only.
type Stage string

// The stages. What flows say makes a link unknown, sending or clean.
const (
	StageUnknown  Stage = "unknown"
	StageSending  Stage = "sending"
	StageAgreed   Stage = "agreed" // it sends, and the customer agreed on a date that has not passed
	StageClean    Stage = "clean"
	StageFiltered Stage = "filtered" // a filter at the edge discards what is sent to it
)

// Finding is what follows from the record of a link.
type Finding struct {
	Stage     Stage
	Since     Day    // the first day of the stage; 0: nothing was judged yet
	Last      Sent   // the last day on which it sent; zero: never
	CleanDays int    // days since then on which it did not
	Why       string // why nothing is known of it lately; empty: there is no reason
}

// Find says what follows from a record of the ledger, as of the last day that was judged.
func (l *Ledger) Find(r *Record) Finding {
	f := Finding{Last: r.last()}
	until := l.Last()
	clean := r.clean(l.judged, f.Last.Day+1, until)
	f.CleanDays = clean.n
	if n := len(r.Gaps); n > 0 && r.Gaps[n-1].From > max(clean.last, f.Last.Day) {
		f.Why = r.Gaps[n-1].Why
	}
	sustained := r.busy(until) && r.busy(until-1) // a single day may be a flood
	switch {
	case !sustained && r.clean(l.judged, max(f.Last.Day+1, until-CleanWindow+1), until).n >= CleanDays:
		f.Stage, f.Since = StageClean, clean.first
	case f.Last.Day != 0 && clean.n < CleanDays:
		f.Stage, f.Since = StageSending, r.sendingSince(l.judged)
	case clean.n >= CleanDays:
		f.Stage, f.Since = StageUnknown, clean.last+1
	default:
		f.Stage, f.Since = StageUnknown, r.Since
		if f.Since == 0 && len(l.judged) > 0 {
			f.Since = l.judged[0].From
		}
	}
	return f
}
