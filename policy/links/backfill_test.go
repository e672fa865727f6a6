package links

import (
	"net/netip"
	"slices"
	"testing"
)

// TestBackfilledLinkIsCleanUntilItHasTraffic adds a link after two weeks have been evaluated, and
// then reports those days for it as idle. The link must become clean once CleanDays days are filled
// in. It must stay clean after one day of unexplained inbound traffic, but not after two.
func TestBackfilledLinkIsCleanUntilItHasTraffic(t *testing.T) {
	l, p := New(), netip.MustParsePrefix("198.18.0.0/31")
	report := func(r Report, inventory ...netip.Prefix) {
		r.Over = true
		c, _ := l.Compare(&r, slices.Values(inventory))
		l.Apply(&c)
	}
	expect := func(d Day, clean bool) {
		t.Helper()
		r, _ := l.Record(p)
		if f := l.Find(r); (f.Stage == StageClean) != clean {
			t.Errorf("after day %d: Find = %+v, want clean = %t", d, f, clean)
		}
	}
	// The link is not yet in the inventory on these days.
	for d := Day(1); d <= CleanWindow; d++ {
		report(Report{Day: d})
	}
	for d := Day(1); d <= CleanWindow; d++ {
		report(Report{Day: d, Backfill: []netip.Prefix{p}}, p)
		expect(d, d >= CleanDays)
	}
	for d := Day(CleanWindow + 1); d <= CleanWindow+2; d++ {
		report(Report{Day: d, Unknown: []Unknown{{p, Receiving}}}, p)
		expect(d, d == CleanWindow+1)
	}
}
