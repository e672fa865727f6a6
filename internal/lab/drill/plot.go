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
	plotBucket = 10 // Buckets of a Series to one point: 100 ms
	calmBucket = 50 // the same for wanted traffic, of which there are a few packets a second
)

// panel is one part of a plot: everything of one side.
type panel struct {
	title         string // with the unit
	side          TrafficKind
	buckets       int       // of a Series, to one point
	sent, arrived []float64 // packets per second; of a link its limit, and what it carried
}

// plots draws the traffic of a run, one plot for each panel. Numbered events are vertical lines, labelled in the first plot.
func plots(r *Record, events []numbered) template.HTML {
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
	return template.HTML(b.String()) // text is escaped above
}

// panelsOf adds the series of each side up. If a link to a provider is limited, it has a panel, and so has each customer.
func panelsOf(r *Record) []panel {
	var out []panel
	for _, side := range []struct {
		TrafficKind
		title   string
		buckets int
	}{{Attack, "attack", plotBucket}, {Wanted, "legitimate traffic", calmBucket}, {Link, "link addresses", calmBucket}} {
		for _, s := range r.Traffic {
			if s.Side != side.TrafficKind {
				continue
			}
			title := side.title
			switch {
			case r.Transit == nil || s.Side != Wanted:
			case r.attacked(&s):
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
			out[i].sent, out[i].arrived = add(out[i].sent, s.Sent, side.buckets), add(out[i].arrived, s.Arrived, side.buckets)
		}
		if side.TrafficKind == Attack && r.Transit != nil {
			out = append(out, r.Transit.panel())
		}
	}
	return out
}

// panel shows a link in Mbps.
func (l *Load) panel() panel {
	p := panel{title: "the transit circuit and its limit, Mbps", side: "transit", buckets: int(LoadBucket / Bucket)}
	for _, rate := range l.Rates {
		p.sent, p.arrived = append(p.sent, l.Limit/1e6), append(p.arrived, rate/1e6)
	}
	return p
}

// add adds counts to rates, so many buckets to a point. What is left at the end makes no point.
func add(to []float64, counts []uint32, buckets int) []float64 {
	perSecond := 1e9 / float64(Bucket*Offset(buckets))
	for len(to) < len(counts)/buckets {
		to = append(to, 0)
	}
	for i, n := range counts[:len(counts)/buckets*buckets] {
		to[i/buckets] += float64(n) * perSecond
	}
	return to
}

// sparkline draws the scores of earlier runs and of this one, which is the last.
func sparkline(scores []int) template.HTML {
	if len(scores) < 2 {
		return ""
	}
	c := plot.Curve{Alt: fmt.Sprintf("scores of %d runs", len(scores))}
	for _, s := range scores {
		c.Arrives = append(c.Arrives, float64(s))
	}
	return c.Small()
}
