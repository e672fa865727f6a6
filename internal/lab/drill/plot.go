package drill

import (
	"cmp"
	"fmt"
	"html"
	"html/template"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/report/plot"
)

const (
	// attackBucketsPerPoint is the number of Series buckets in one point of an attack plot (100
	// ms).
	attackBucketsPerPoint = 10
	// legitimateBucketsPerPoint is the number of Series buckets in one point of a plot of
	// legitimate traffic, which has only a few packets per second.
	legitimateBucketsPerPoint = 50
)

// panel holds the data of one plot in the report, such as the sum of all attack traffic.
type panel struct {
	title   string // title, including the unit
	side    TrafficKind
	buckets int // Series buckets per point
	// sent and arrived hold packets per second. For the transit link, they hold its limit and its
	// load in Mbps.
	sent, arrived []float64
}

// drawPlots draws the traffic of a run as HTML, with one plot per panel. Numbered events appear as
// vertical lines, which are labelled in the first plot.
func drawPlots(r *Record, events []numberedEvent) template.HTML {
	var b strings.Builder
	for i, p := range panelsOf(r) {
		c := plot.Curve{Step: time.Duration(Bucket * Offset(p.buckets)), Alt: p.title}
		steps := int(time.Duration(r.Lasted)/c.Step) + 1
		c.Arrives, c.Through = slices.Repeat([]float64{math.NaN()}, steps), slices.Repeat([]float64{math.NaN()}, steps)
		copy(c.Arrives, p.sent)
		copy(c.Through, p.arrived)
		for _, e := range events {
			m := plot.Mark{At: c.Start.Add(min(max(0, time.Duration(e.At)), c.Step*time.Duration(steps-1))), Class: string(e.Kind)}
			if i == 0 {
				m.Text = strconv.Itoa(e.Number)
			}
			if e.Number > 0 {
				c.Marks = append(c.Marks, m)
			}
		}
		fmt.Fprintf(&b, `<figure class="%s"><figcaption>%s: at most %.0f</figcaption>%s</figure>`,
			html.EscapeString(string(p.side)), html.EscapeString(p.title), c.Top(), c.Draw())
	}
	return template.HTML(b.String()) // The text was escaped above.
}

// panelsOf returns one panel per kind of traffic, with the sum of its series. If the transit link
// is limited, the link gets its own panel, and legitimate traffic is split by customer and attacked
// address.
func panelsOf(r *Record) []panel {
	var out []panel
	for _, side := range []struct {
		TrafficKind
		title   string
		buckets int
	}{{Attack, "attack", attackBucketsPerPoint}, {Wanted, "legitimate traffic", legitimateBucketsPerPoint}, {Link, "link addresses", legitimateBucketsPerPoint}} {
		for _, s := range r.Traffic {
			if s.Side != side.TrafficKind {
				continue
			}
			title := side.title
			switch {
			case r.Transit == nil || s.Side != Wanted:
			case r.goesToAttackTarget(&s):
				title = "legitimate traffic to " + s.Packets[0].Dst.String() + ", which is attacked"
			default:
				title = cmp.Or(s.Customer, title)
			}
			title += ", packets per second"
			i := slices.IndexFunc(out, func(p panel) bool { return p.title == title })
			if i < 0 {
				i = len(out)
				out = append(out, panel{title: title, side: s.Side, buckets: side.buckets})
			}
			out[i].sent, out[i].arrived = addRates(out[i].sent, s.Sent, side.buckets), addRates(out[i].arrived, s.Arrived, side.buckets)
		}
		if side.TrafficKind == Attack && r.Transit != nil {
			out = append(out, r.Transit.panel())
		}
	}
	return out
}

// panel returns a panel with the link's limit and load in Mbps.
func (l *Load) panel() panel {
	p := panel{title: "the transit circuit and its limit, Mbps", side: "transit", buckets: int(LoadBucket / Bucket)}
	for _, rate := range l.Rates {
		p.sent, p.arrived = append(p.sent, l.Limit/1e6), append(p.arrived, rate/1e6)
	}
	return p
}

// addRates converts packet counts to packets per second, with the given number of buckets per
// point. It adds the rates to the points in the first argument and returns the result. Leftover
// buckets at the end are dropped.
func addRates(to []float64, counts []uint32, buckets int) []float64 {
	perSecond := 1e9 / float64(Bucket*Offset(buckets))
	for len(to) < len(counts)/buckets {
		to = append(to, 0)
	}
	for i, n := range counts[:len(counts)/buckets*buckets] {
		to[i/buckets] += float64(n) * perSecond
	}
	return to
}

// sparkline draws a small chart of the scores, oldest first. It returns "" if there are fewer than
// two.
func sparkline(scores []int) template.HTML {
	if len(scores) < 2 {
		return ""
	}
	c := plot.Curve{Alt: fmt.Sprintf("scores of %d runs", len(scores))}
	for _, s := range scores {
		c.Arrives = append(c.Arrives, float64(s))
	}
	return c.Sparkline()
}
