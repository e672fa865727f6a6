package links

import (
	"iter"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy/internal/opaque"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// removedLinkRetentionDays is the number of days for which a link's record is kept after the
	// link has left the inventory.
	removedLinkRetentionDays = 400
	// maxEvaluatedSpans is the maximum number of runs of consecutive evaluated days that the ledger
	// keeps.
	maxEvaluatedSpans = 100
)

// Ledger holds the usage history of all links. It is a persistent data structure: copying the
// struct after Commit yields an independent snapshot, and records that it has returned never
// change.
type Ledger struct {
	evaluated []Span  // days with a final report
	note      string  // Report.Note of the last evaluated day
	strays    []Stray // unassigned senders of the last CleanWindow days
	records   opaque.Map[*Record]
}

// New returns an empty ledger.
func New() Ledger { return Ledger{records: opaque.NewMap[*Record]()} }

// Restore loads the data that the methods Judged, Note, Strays and Records returned for another
// ledger. It appends to the existing data, so a snapshot may be restored in several calls.
func (l *Ledger) Restore(evaluated []Span, note string, strays []Stray, records []Record) {
	l.evaluated = append(l.evaluated, evaluated...)
	l.note += note
	l.strays = append(l.strays, strays...)
	for i := range records {
		opaque.Edit(&l.records).Set(records[i].Prefix, &records[i])
	}
}

// Own clones the record map, so that changes until Commit modify it in place. This speeds up bulk
// changes.
func (l *Ledger) Own() { opaque.Edit(&l.records).Own() }

// Commit ends a series of in-place changes. Afterwards the ledger may be copied and read
// concurrently.
func (l *Ledger) Commit() { opaque.Edit(&l.records).Commit() }

// Len returns the number of link records.
func (l *Ledger) Len() int { return opaque.Read(l.records).Table.Size() }

// Judged returns the evaluated days, which are those for which a final report was applied, in
// ascending order.
func (l *Ledger) Judged() []Span { return l.evaluated }

// Strays returns the addresses in link blocks that recently sent traffic but belong to no link of
// the inventory.
func (l *Ledger) Strays() []Stray { return l.strays }

// Last returns the last evaluated day, or 0 if there is none.
func (l *Ledger) Last() Day {
	if len(l.evaluated) == 0 {
		return 0
	}
	return l.evaluated[len(l.evaluated)-1].To
}

// Note returns the caveat from the report of the last evaluated day. It describes traffic that the
// flow data may have missed on links that appeared idle.
func (l *Ledger) Note() string {
	return l.note
}

// Record returns the record of the link with exactly the prefix p.
func (l *Ledger) Record(p netip.Prefix) (*Record, bool) { return opaque.Read(l.records).Get(p) }

// Around returns the record of the most specific link that contains p.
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

// Change is the difference that a Report makes to the ledger. Links whose records need no update
// are omitted.
type Change struct {
	Day     Day     `level:"3"`
	Over    bool    `level:"3"`
	Sending []Use   `level:"3"`
	Unknown []Group `level:"3"`
	// The field Clean lists the idle links whose records need an update: those that are new in the
	// inventory, and those that were previously recorded as sending or unknown on the same day.
	Clean     []netip.Prefix `level:"3"`
	Gone      []netip.Prefix `level:"3"` // links that left the inventory
	Forgotten []netip.Prefix `level:"3"` // links whose records have expired
	Note      string         `level:"3"` // copied from Report.Note
	Strays    []netip.Prefix `level:"3"`
	// Backfill is true if the change extends the history of the listed links back to Day.
	Backfill bool `level:"4"`
}

// Group is a set of links whose usage is unknown for the same reason.
type Group struct {
	Why   string         `level:"3"`
	Links []netip.Prefix `level:"3"`
}

// Size returns the number of links that the change lists.
func (c *Change) Size() int {
	n := len(c.Sending) + len(c.Clean) + len(c.Gone) + len(c.Forgotten)
	for i := range c.Unknown {
		n += len(c.Unknown[i].Links)
	}
	return n
}

// Compare returns the change that the report r makes to the ledger, and false if r changes nothing.
// The argument inventory yields the prefixes of all current links, and reported links that are not
// among them are ignored, except in a backfill report. All prefixes must be canonical.
func (l *Ledger) Compare(r *Report, inventory iter.Seq[netip.Prefix]) (Change, bool) {
	c := Change{Day: r.Day, Over: r.Over, Note: r.Note, Strays: r.Strays}
	_, evaluated := spanAt(l.evaluated, r.Day)
	if evaluated && !r.Over {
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
		c = l.backfillChange(r, sending, unknown)
		return c, c.Size() > 0
	}
	inInventory := make(map[netip.Prefix]struct{}, l.Len())
	for p := range inventory {
		inInventory[p] = struct{}{}
		if u := sending[p]; u != nil {
			if l.usageNeedsLogEntry(r, u) {
				c.Sending = append(c.Sending, *u)
			}
		} else if r.Over {
			l.addCleanOrUnknown(&c, p, unknown[p])
		}
	}
	if !r.Over {
		return c, len(c.Sending) > 0
	}
	for rec := range l.Records() {
		if _, ok := inInventory[rec.Prefix]; ok {
			continue
		}
		if rec.Gone == 0 {
			c.Gone = append(c.Gone, rec.Prefix)
		} else if r.Day-rec.Gone > removedLinkRetentionDays {
			c.Forgotten = append(c.Forgotten, rec.Prefix)
		}
	}
	return c, !evaluated || c.Size() > 0
}

// Lacks reports whether day d was evaluated while the link p was not in the inventory, so that the
// link's history lacks that day.
func (l *Ledger) Lacks(p netip.Prefix, d Day) bool {
	if _, judged := spanAt(l.evaluated, d); !judged {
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
	g, gap := spanAt(r.Gaps, d)
	return gap && g.Why == NotInInventory
}

// backfillChange returns the change for a report that has Backfill set. It fills in missing days,
// and never revises a day that was already evaluated for a link.
func (l *Ledger) backfillChange(r *Report, sending map[netip.Prefix]*Use, unknown map[netip.Prefix]string) Change {
	c := Change{Day: r.Day, Backfill: true}
	for _, p := range r.Backfill {
		switch {
		case !l.Lacks(p, r.Day):
		case sending[p] != nil:
			c.Sending = append(c.Sending, *sending[p])
		case unknown[p] == "":
			c.Clean = append(c.Clean, p)
		default:
			l.addCleanOrUnknown(&c, p, unknown[p])
		}
	}
	return c
}

// usageNeedsLogEntry reports whether the link usage u from the report r must be recorded in the
// raft log. Usage from a final report is recorded if it changes the link's volume for the day.
// Usage from an interim report is recorded only if the link was not yet known to be sending,
// because the final report supplies the total.
func (l *Ledger) usageNeedsLogEntry(r *Report, u *Use) bool {
	old, ok := l.Record(u.Prefix)
	if !ok || old.Gone != 0 {
		return true
	}
	i, sent := old.searchSendingDays(r.Day)
	if r.Over {
		return !sent || old.Sent[i].Bytes != u.Bytes
	}
	return !sent && l.Find(old).Stage != StageSending
}

// addCleanOrUnknown adds the link p to c.Clean if unknownReason is empty, and otherwise to
// c.Unknown. It skips the link if the ledger already has the same result for c.Day.
func (l *Ledger) addCleanOrUnknown(c *Change, p netip.Prefix, unknownReason string) {
	old, ok := l.Record(p)
	if unknownReason == "" {
		if !ok || old.Gone != 0 || old.hasEntryFor(c.Day) {
			c.Clean = append(c.Clean, p)
		}
		return
	}
	if ok && old.Gone == 0 {
		if g, gap := spanAt(old.Gaps, c.Day); gap && g.Why == unknownReason {
			return
		}
	}
	i := slices.IndexFunc(c.Unknown, func(g Group) bool { return g.Why == unknownReason })
	if i < 0 {
		i = len(c.Unknown)
		c.Unknown = append(c.Unknown, Group{Why: unknownReason})
	}
	c.Unknown[i].Links = append(c.Unknown[i].Links, p)
}

// Apply updates the ledger with the change c.
func (l *Ledger) Apply(c *Change) {
	if c.Size() >= space.BulkPrefixes {
		l.Own()
	}
	for i := range c.Sending {
		r := l.recordForChange(c.Sending[i].Prefix, c)
		r.recordUsage(l.evaluated, c.Day, &c.Sending[i])
		opaque.Edit(&l.records).Set(r.Prefix, r)
	}
	for i := range c.Unknown {
		for _, p := range c.Unknown[i].Links {
			r := l.recordForChange(p, c)
			r.clearDay(c.Day)
			r.addGap(Span{c.Day, c.Day, c.Unknown[i].Why})
			opaque.Edit(&l.records).Set(p, r)
		}
	}
	for _, p := range c.Clean {
		r := l.recordForChange(p, c)
		r.clearDay(c.Day)
		opaque.Edit(&l.records).Set(p, r)
	}
	for _, p := range c.Gone {
		if old, ok := l.Record(p); ok {
			r := *old
			r.Gone = l.firstEffectiveDay(c.Day)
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
		l.evaluated = insertSpan(l.evaluated, Span{From: c.Day, To: c.Day})
		l.evaluated = l.evaluated[max(0, len(l.evaluated)-maxEvaluatedSpans):]
		l.updateStrays(c)
	}
}

// updateStrays records the stray addresses of c, drops those not seen for CleanWindow days, and
// keeps at most MaxStrays.
func (l *Ledger) updateStrays(c *Change) {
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

// firstEffectiveDay returns the day from which a link counts as added to or removed from the
// inventory, if the report for day d reveals that change. The result is d, or the day after the
// last evaluated day if that is later.
func (l *Ledger) firstEffectiveDay(d Day) Day { return max(d, l.Last()+1) }

// recordForChange returns a modifiable copy of the record of link p. For a backfill, it extends the
// record back to c.Day and marks the added days as unknown until the backfill reaches them.
func (l *Ledger) recordForChange(p netip.Prefix, c *Change) *Record {
	r := l.copyOrCreateRecord(p, c.Day)
	if since := r.Since; c.Backfill && c.Day < since {
		r.Since = c.Day
		r.addGap(Span{c.Day, since - 1, NotInInventory})
	}
	return r
}

// copyOrCreateRecord returns a copy of the record of link p, or a new record if there is none. If
// the link had left the inventory, the copy marks it as present again and records the absence as a
// gap.
func (l *Ledger) copyOrCreateRecord(p netip.Prefix, d Day) *Record {
	old, ok := l.Record(p)
	if !ok {
		r := &Record{Prefix: p}
		if len(l.evaluated) > 0 {
			r.Since = l.firstEffectiveDay(d)
		}
		return r
	}
	r := *old
	if r.Gone != 0 {
		if from := l.firstEffectiveDay(d); from > r.Gone {
			r.addGap(Span{r.Gone, from - 1, NotInInventory})
		}
		r.Gone = 0
	}
	return &r
}

// Stage is the progress of moving a customer's traffic off a link's addresses, so that the link
// only connects two routers.
type Stage string

// The values of Stage. Flow data alone yields StageUnknown, StageSending or StageClean.
const (
	StageUnknown Stage = "unknown"
	StageSending Stage = "sending"
	// StageAgreed means that the link still sends, but the customer has agreed to a deadline that
	// has not passed.
	StageAgreed Stage = "agreed"
	StageClean  Stage = "clean"
	// StageFiltered means that a filter at the network edge discards traffic to the link.
	StageFiltered Stage = "filtered"
)

// Finding is the current status of a link, derived from its Record.
type Finding struct {
	Stage Stage
	// Since is the first day of the stage, or 0 if no day has been evaluated yet.
	Since     Day
	Last      Sent // last day with traffic; zero if none
	CleanDays int  // idle days since the last traffic
	// The field Why is the reason why the link's recent usage is unknown. It is empty if there is
	// no recent gap in the link's record.
	Why string
}

// Find derives the status of a link from its record r, as of the last evaluated day.
func (l *Ledger) Find(r *Record) Finding {
	f := Finding{Last: r.lastSendingDay()}
	until := l.Last()
	clean := r.countCleanDays(l.evaluated, f.Last.Day+1, until)
	f.CleanDays = clean.n
	if n := len(r.Gaps); n > 0 && r.Gaps[n-1].From > max(clean.last, f.Last.Day) {
		f.Why = r.Gaps[n-1].Why
	}
	// Unexplained traffic counts as sustained only on two consecutive days, because a single day
	// may be a flood.
	sustained := r.hadUnexplainedTraffic(until) && r.hadUnexplainedTraffic(until-1)
	switch {
	case !sustained && r.countCleanDays(l.evaluated, max(f.Last.Day+1, until-CleanWindow+1), until).n >= CleanDays:
		f.Stage, f.Since = StageClean, clean.first
	case f.Last.Day != 0 && clean.n < CleanDays:
		f.Stage, f.Since = StageSending, r.sendingSince(l.evaluated)
	case clean.n >= CleanDays:
		f.Stage, f.Since = StageUnknown, clean.last+1
	default:
		f.Stage, f.Since = StageUnknown, r.Since
		if f.Since == 0 && len(l.evaluated) > 0 {
			f.Since = l.evaluated[0].From
		}
	}
	return f
}

// MayHaveBegunEarlier reports whether the stage of f, which is the finding for the record r, may
// have begun before f.Since, because the ledger shows no other stage before that day.
func (l *Ledger) MayHaveBegunEarlier(r *Record, f Finding) bool {
	switch f.Stage {
	case StageSending:
		return r.countCleanDays(l.evaluated, 0, f.Since-1).n < CleanDays
	case StageClean:
		return f.Last.Day == 0
	default:
		return false
	}
}
