package links_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/policy/links"
)

// first is the day on which the tests begin.
const first links.Day = 20_000

func link(i int) netip.Prefix {
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{192, 0, byte(i >> 6), byte(i << 2)}), 30)
}

// testLedger is a ledger together with the set of links in the inventory.
type testLedger struct {
	links.Ledger
	inInventory map[netip.Prefix]bool
}

func newTestLedger(n int) *testLedger {
	b := &testLedger{links.New(), map[netip.Prefix]bool{}}
	for i := range n {
		b.inInventory[link(i)] = true
	}
	return b
}

// report applies r to the ledger. It returns the number of links in the resulting change, or -1 if
// r changes nothing.
func (b *testLedger) report(r links.Report) int {
	c, ok := b.Compare(&r, maps.Keys(b.inInventory))
	if !ok {
		return -1
	}
	b.Apply(&c)
	b.Commit()
	return c.Size()
}

// days applies a final report for each day in the inclusive range. Link 0 sends traffic on the days
// for which the function sends returns true, and has no data on those for which the function
// unknown returns true.
func (b *testLedger) days(from, to links.Day, sends, unknown func(links.Day) bool) {
	for d := from; d <= to; d++ {
		r := links.Report{Day: d, Over: true}
		if sends != nil && sends(d) {
			r.Sending = []links.Use{{Prefix: link(0), Bytes: uint64(d), Services: []string{"tcp/443"}}}
		} else if unknown != nil && unknown(d) {
			r.Unknown = []links.Unknown{{Prefix: link(0), Why: "exporter_silent"}}
		}
		b.report(r)
	}
}

func (b *testLedger) find(i int) links.Finding {
	r, ok := b.Record(link(i))
	if !ok {
		return links.Finding{}
	}
	return b.Find(r)
}

// TestFindDerivesLinkStageFromDailyReports checks the Finding that Ledger.Find derives from various
// histories of a link: its stage, the first day of that stage, and the number of idle days.
func TestFindDerivesLinkStageFromDailyReports(t *testing.T) {
	// The functions on and after select days by their offset from first, and after includes its
	// day. The arguments of b.days are a range of days, those on which link 0 sends, and those
	// without data. A link is clean after 7 idle days among the last 14.
	on := func(days ...links.Day) func(links.Day) bool {
		return func(d links.Day) bool { return slices.Contains(days, d-first) }
	}
	after := func(day links.Day) func(links.Day) bool { return func(d links.Day) bool { return d-first >= day } }
	sent := func(day links.Day) links.Sent { return links.Sent{Day: first + day, Bytes: uint64(first + day)} }
	for _, tt := range []struct {
		name string
		do   func(b *testLedger)
		want links.Finding
	}{
		{"no reports", func(*testLedger) {}, links.Finding{}},
		{"too few days", func(b *testLedger) { b.days(first, first+5, nil, nil) }, links.Finding{Stage: links.StageUnknown, Since: first, CleanDays: 6}},
		{"a week without sending", func(b *testLedger) { b.days(first, first+6, nil, nil) }, links.Finding{Stage: links.StageClean, Since: first, CleanDays: 7}},
		{"a year", func(b *testLedger) { b.days(first, first+364, nil, nil) }, links.Finding{Stage: links.StageClean, Since: first, CleanDays: 365}},
		{"it sends", func(b *testLedger) { b.days(first, first+2, after(1), nil) }, links.Finding{Stage: links.StageSending, Since: first + 1, Last: sent(2)}},
		{
			"it has sent for longer than days are kept", func(b *testLedger) { b.days(first, first+99, after(1), nil) },
			links.Finding{Stage: links.StageSending, Since: first + 1, Last: sent(99)},
		},
		{
			"it sends once a week", func(b *testLedger) { b.days(first, first+19, on(5, 12, 19), nil) },
			links.Finding{Stage: links.StageSending, Since: first + 5, Last: sent(19)},
		},
		{
			"a relapse begins again", func(b *testLedger) { b.days(first, first+20, on(1, 2, 18), nil) },
			links.Finding{Stage: links.StageSending, Since: first + 18, Last: sent(18), CleanDays: 2},
		},
		{
			"clean after it sent", func(b *testLedger) { b.days(first, first+9, on(1, 2), nil) },
			links.Finding{Stage: links.StageClean, Since: first + 3, Last: sent(2), CleanDays: 7},
		},
		{
			"unknown days are not clean", func(b *testLedger) { b.days(first, first+9, on(1, 2), on(3, 4)) },
			links.Finding{Stage: links.StageSending, Since: first + 1, Last: sent(2), CleanDays: 5},
		},
		{
			"unknown ever since it sent", func(b *testLedger) { b.days(first, first+60, on(1, 2), after(3)) },
			links.Finding{Stage: links.StageSending, Since: first + 1, Last: sent(2), Why: "exporter_silent"},
		},
		{
			"no data for the last ten days", func(b *testLedger) { b.days(first, first+39, nil, after(30)) },
			links.Finding{Stage: links.StageUnknown, Since: first + 30, CleanDays: 30, Why: "exporter_silent"},
		},
		{
			"clean again after missing data", func(b *testLedger) {
				b.days(first, first+49, nil, func(d links.Day) bool { return d-first >= 30 && d-first < 43 })
			},
			links.Finding{Stage: links.StageClean, Since: first, CleanDays: 37},
		},
		{
			"days without a report", func(b *testLedger) { b.days(first, first+3, nil, nil); b.days(first+30, first+32, nil, nil) },
			links.Finding{Stage: links.StageUnknown, Since: first + 33, CleanDays: 7},
		},
		{
			// A record keeps at most links.Kept gaps, so the oldest history is dropped.
			"each weekend is unknown for two years", func(b *testLedger) { b.days(first, first+729, nil, func(d links.Day) bool { return d%7 < 2 }) },
			links.Finding{Stage: links.StageClean, Since: first + 484, CleanDays: 176},
		},
		{
			"a day that is not over", func(b *testLedger) {
				b.days(first, first+20, nil, nil)
				b.report(links.Report{Day: first + 21, Sending: []links.Use{{Prefix: link(0), Bytes: 7}}})
			}, links.Finding{Stage: links.StageSending, Since: first + 21, Last: links.Sent{Day: first + 21, Bytes: 7}},
		},
		{
			"it left the inventory", func(b *testLedger) {
				b.days(first, first+9, on(1), nil)
				delete(b.inInventory, link(0))
				b.days(first+10, first+29, nil, nil)
			}, links.Finding{Stage: links.StageUnknown, Since: first + 10, Last: sent(1), CleanDays: 8},
		},
		{
			"it left the inventory and returned", func(b *testLedger) {
				b.days(first, first+9, on(1), nil)
				delete(b.inInventory, link(0))
				b.days(first+10, first+29, nil, nil)
				b.inInventory[link(0)] = true
				b.days(first+30, first+39, nil, nil)
			}, links.Finding{Stage: links.StageClean, Since: first + 2, Last: sent(1), CleanDays: 18},
		},
		{
			"it was forgotten", func(b *testLedger) {
				delete(b.inInventory, link(0))
				b.days(first, first, nil, nil)
				b.inInventory[link(0)] = true
				b.days(first+1, first+1, nil, nil)
				delete(b.inInventory, link(0))
				b.days(first+2, first+403, nil, nil)
			}, links.Finding{},
		},
		{
			"new in the inventory", func(b *testLedger) {
				delete(b.inInventory, link(0))
				b.days(first, first+9, nil, nil)
				b.inInventory[link(0)] = true
				b.days(first+10, first+12, nil, nil)
			}, links.Finding{Stage: links.StageUnknown, Since: first + 10, CleanDays: 3},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := newTestLedger(2)
			tt.do(b)
			if diff := cmp.Diff(tt.want, b.find(0)); diff != "" {
				t.Errorf("Find (-want +got):\n%s", diff)
			}
		})
	}
}

// TestChangingNoteKeepsLinkHistory checks that a report note that differs each day, as sampling
// rates do, does not reset a link's history. Ledger.Note returns the note of the latest day, even
// if an older day is reported later.
func TestChangingNoteKeepsLinkHistory(t *testing.T) {
	b := newTestLedger(1)
	for d := first; d < first+300; d++ {
		b.report(links.Report{Day: d, Over: true, Note: d.String()})
	}
	b.report(links.Report{Day: first + 250, Over: true, Note: "late"})
	if got := b.find(0); got.Since != first || got.CleanDays != 300 || b.Note() != (first+299).String() {
		t.Errorf("Find = %+v, Note() = %q; want Since %s, 300 clean days and %q", got, b.Note(), first, (first + 299).String())
	}
}

// TestCompareListsOnlyChangedLinks checks that a report yields a change only if it adds
// information, and that the change lists only the affected links.
func TestCompareListsOnlyChangedLinks(t *testing.T) {
	b := newTestLedger(5)
	// Link 99 is not in the inventory.
	sends := []links.Use{{Prefix: link(0), Bytes: 5}, {Prefix: link(99), Bytes: 5}}
	silent := []links.Unknown{{Prefix: link(1), Why: "exporter_silent"}, {Prefix: link(2), Why: "exporter_silent"}}
	// The steps build on each other. The field want is the number of links in the change, or -1 for
	// no change. A report without Over covers only part of its day.
	for _, step := range []struct {
		name string
		links.Report
		want int
	}{
		{"all are new", links.Report{Day: first, Over: true, Sending: sends, Unknown: silent}, 5},
		{"the same once more", links.Report{Day: first, Over: true, Sending: sends, Unknown: silent}, -1},
		{"an hour of the next day", links.Report{Day: first + 1, Sending: sends}, -1},
		{"another link sends", links.Report{Day: first + 1, Sending: append(sends, links.Use{Prefix: link(3), Bytes: 1})}, 1},
		{"the same link keeps sending", links.Report{Day: first + 1, Sending: append(sends, links.Use{Prefix: link(3), Bytes: 2})}, -1},
		{"the day is over", links.Report{Day: first + 1, Over: true, Sending: append(sends, links.Use{Prefix: link(3), Bytes: 3})}, 2},
		{"a partial report of that day arrives late", links.Report{Day: first + 1, Sending: []links.Use{{Prefix: link(4)}}}, -1},
		{"the day is reported again with other results", links.Report{Day: first + 1, Over: true, Sending: sends}, 1},
		{"a day on which all are clean", links.Report{Day: first + 2, Over: true}, 0},
		{"once more", links.Report{Day: first + 2, Over: true}, -1},
	} {
		if got := b.report(step.Report); got != step.want {
			t.Errorf("%s: the change lists %d links, want %d (-1 means no change)", step.name, got, step.want)
		}
	}
}

// TestPropertyLedgerMatchesDayByDayReference compares Ledger.Find with a day-by-day reference
// implementation, for days that are reported in any order and repeatedly.
func TestPropertyLedgerMatchesDayByDayReference(t *testing.T) {
	const size, span = 6, 30
	cases := 2000
	if testing.Short() {
		cases = 200
	}
	for seed := range cases {
		r := rand.New(rand.NewPCG(uint64(seed), 1))
		b := newTestLedger(size)
		said := map[links.Day]links.Report{}
		order := r.Perm(span)
		if seed%2 == 0 { // half of the cases report the days in order
			slices.Sort(order)
		}
		quiet := r.IntN(20)
		for _, i := range slices.Concat(order, order[:r.IntN(span)]) {
			d := first + links.Day(i)
			rep := links.Report{Day: d, Over: r.IntN(10) > 0}
			for l := range size {
				switch r.IntN(3 + quiet) {
				case 0:
					rep.Sending = append(rep.Sending, links.Use{Prefix: link(l), Bytes: 1 + r.Uint64N(3)})
				case 1:
					rep.Unknown = append(rep.Unknown, links.Unknown{Prefix: link(l), Why: fmt.Sprint(r.IntN(2))})
				}
			}
			if !rep.Over {
				continue // partial days are covered by the table tests
			}
			b.report(rep)
			said[d] = rep
			if b.report(rep) >= 0 {
				t.Fatalf("seed %d: repeating the report of %s yields a change, want none", seed, d)
			}
		}
		for l := range size {
			if diff := cmp.Diff(referenceFind(said, link(l)), b.find(l)); diff != "" {
				t.Fatalf("seed %d, link %d: Find differs from the reference (-want +got):\n%s", seed, l, diff)
			}
		}
	}
}

// referenceFind computes the result of Ledger.Find by going through the reports day by day.
func referenceFind(said map[links.Day]links.Report, p netip.Prefix) links.Finding {
	days := slices.Sorted(maps.Keys(said))
	if len(days) == 0 {
		return links.Finding{}
	}
	f := links.Finding{Stage: links.StageUnknown, Since: days[0]}
	var clean []links.Day // clean days since the link last sent traffic
	var began links.Day
	for _, d := range days {
		rep := said[d]
		if i := slices.IndexFunc(rep.Sending, func(u links.Use) bool { return u.Prefix == p }); i >= 0 {
			if began == 0 || len(clean) >= links.CleanDays {
				began = d
			}
			f.Last, clean, f.Why = links.Sent{Day: d, Bytes: rep.Sending[i].Bytes}, nil, ""
		} else if i := slices.IndexFunc(rep.Unknown, func(u links.Unknown) bool { return u.Prefix == p }); i >= 0 {
			f.Why = rep.Unknown[i].Why
		} else {
			clean, f.Why = append(clean, d), ""
		}
	}
	f.CleanDays = len(clean)
	lately := 0
	for _, d := range clean {
		if d > days[len(days)-1]-links.CleanWindow {
			lately++
		}
	}
	switch {
	case lately >= links.CleanDays:
		f.Stage, f.Since = links.StageClean, clean[0]
	case began != 0 && len(clean) < links.CleanDays:
		f.Stage, f.Since = links.StageSending, began
	case len(clean) >= links.CleanDays:
		f.Since = clean[len(clean)-1] + 1
	}
	return f
}

// BenchmarkReport measures one daily report for 50,000 links, of which a tenth send traffic and a
// tenth have no data.
func BenchmarkReport(b *testing.B) {
	const n = 50_000
	book := &testLedger{links.New(), map[netip.Prefix]bool{}}
	for i := range n {
		book.inInventory[netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(i >> 14), byte(i >> 6), byte(i << 2)}), 30)] = true
	}
	all := slices.SortedFunc(maps.Keys(book.inInventory), netip.Prefix.Compare)
	day := first
	for b.Loop() {
		r := links.Report{Day: day, Over: true}
		for i, p := range all {
			switch (i + int(day)) % 10 {
			case 0:
				r.Sending = append(r.Sending, links.Use{Prefix: p, Bytes: uint64(day), Services: []string{"tcp/443"}})
			case 1:
				r.Unknown = append(r.Unknown, links.Unknown{Prefix: p, Why: "exporter_silent"})
			}
		}
		book.report(r)
		day++
	}
}

// TestAddressesWithoutLinkExpireWhenIdle checks that a stray, an address in a link block that
// sends traffic but belongs to no link, is listed for two weeks after it last sent.
func TestAddressesWithoutLinkExpireWhenIdle(t *testing.T) {
	l, stray := links.New(), netip.MustParsePrefix("198.18.0.9/32")
	none := func(func(netip.Prefix) bool) {}
	// The stray sends on days 100 and 101. CleanWindow is 14 days.
	for day := links.Day(100); day < 120; day++ {
		r := links.Report{Day: day, Over: true}
		if day < 102 {
			r.Strays = []netip.Prefix{stray}
		}
		c, _ := l.Compare(&r, none)
		l.Apply(&c)
		var want []links.Stray
		if day < 101+links.CleanWindow {
			want = []links.Stray{{Prefix: stray, Last: min(day, 101)}}
		}
		if diff := cmp.Diff(want, l.Strays(), cmpopts.EquateEmpty(), cmpopts.EquateComparable(netip.Prefix{})); diff != "" {
			t.Errorf("strays on day %d (-want +got):\n%s", day, diff)
		}
	}
}
