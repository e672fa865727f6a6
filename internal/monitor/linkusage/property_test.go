package linkusage

import (
	"net/netip"
	"strings"
	"testing"

	ledger "github.com/tidegate/tidegate/policy/links"
)

// TestPropertyClassifyDayAccuracy classifies one week of a simulated network. It checks that no
// link in use is classified as clean, that links in use are detected with at least 99 % precision
// and recall, and that at least 80 % of the unused links that can be assessed are clean on some
// day.
func TestPropertyClassifyDayAccuracy(t *testing.T) {
	customers := 2000
	if testing.Short() {
		customers = 150
	}
	g := generate(1, customers)
	u := g.history()
	type judged struct {
		sending, clean int  // numbers of days
		elsewhere      bool // its traffic entered through another interface than the inventory's
	}
	links := make(map[netip.Prefix]*judged)
	for _, l := range g.links {
		links[l.prefix] = &judged{}
	}
	why := map[string]int{}
	for day := range week {
		d := newDayStats(firstDay + ledger.Day(day))
		for hour := range hoursOfDay {
			d.addHour(g.net, hour, g.resultsForHour(day, hour))
		}
		r := classifyDay(g.net, d, u, func(l *link) linkHistory { return linkHistory{elsewhere: links[l.prefix].elsewhere} })
		u.add(d)
		said := make(map[netip.Prefix]bool)
		for _, s := range r.Sending {
			said[s.Prefix] = true
			links[s.Prefix].sending++
		}
		for _, s := range r.Unknown {
			said[s.Prefix] = true
			why[s.Why]++
			links[s.Prefix].elsewhere = links[s.Prefix].elsewhere || strings.HasPrefix(s.Why, OtherInterface)
		}
		for _, l := range g.links {
			if said[l.prefix] {
				continue
			}
			links[l.prefix].clean++
			if l.inUse(day) {
				t.Errorf("link %s of %s is in use, but was classified as clean on day %d, want sending or unknown: %+v", l.prefix, l.customer.id, day, *l)
			}
		}
	}
	var found, right, wanted, missed, unused, clean int
	for _, l := range g.links {
		j := links[l.prefix]
		if j.sending > 0 {
			found++
			if l.speed > 0 {
				right++
			} else {
				t.Logf("false positive: %+v %+v", *l, *j)
			}
		}
		if l.speed >= 1e4 && l.enters == l.iface {
			wanted++
			if j.sending == 0 {
				missed++
				t.Logf("false negative: %+v", *l)
			}
		}
		if l.speed == 0 && l.other > 0 && (!l.outside || len(l.customer.interfaces) == 1) {
			unused++
			if j.clean > 0 {
				clean++
			}
		}
	}
	t.Logf("%d links, %d in use at 10 kbit/s or more, %d detected, %d of them correctly, %d missed, %d unused of which %d are clean; unknown days by reason: %v", len(g.links), wanted, found, right, missed, unused, clean, why)
	if right*100 < found*99 || missed*100 > wanted {
		t.Errorf("%d of %d detected links are in use, and %d of %d links in use were missed; want precision and recall of at least 99 %%", right, found, missed, wanted)
	}
	if clean*100 < unused*80 {
		t.Errorf("%d of %d unused links were classified as clean, want at least 80 %%", clean, unused)
	}
}
