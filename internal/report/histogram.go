package report

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// maxBars is the maximum number of bars in a histogram. It shows two months by day, and still fits
// on a phone's screen.
const maxBars = 63

// Histogram holds the number of incidents that began in each hour, day, month or year, in UTC.
type Histogram struct {
	Unit string `json:"unit"`
	Bars []Bar  `json:"bars"`
}

// Bar is one interval of a Histogram.
type Bar struct {
	Start     time.Time `json:"start"`
	Incidents int       `json:"incidents"`
	Label     string    `json:"-"`
}

// calendarUnit is the width of a histogram's bars. Formatting a time with the unit's layout
// truncates it to the start of its bar.
type calendarUnit struct {
	name, layout string
	next         func(time.Time) time.Time
}

// emptyBars returns the bars that cover a period, with zero counts. It stops after limit+1 bars.
func (u calendarUnit) emptyBars(from, to time.Time, limit int) []Bar {
	// Parsing cannot fail, because the text was formatted with the same layout.
	start, _ := time.Parse(u.layout, from.UTC().Format(u.layout))
	out := []Bar{{Start: start, Label: start.Format(u.layout)}}
	for t := u.next(start); t.Before(to) && len(out) <= limit; t = u.next(t) {
		out = append(out, Bar{Start: t, Label: t.Format(u.layout)})
	}
	return out
}

// histogramOf counts incidents, which must be sorted by start time, in the finest unit that needs
// at most maxBars bars. Incidents that began before the period count in the first bar.
func histogramOf(all []Incident, from, to time.Time) Histogram {
	if len(all) == 0 {
		return Histogram{Bars: []Bar{}}
	}
	if from.Before(to.AddDate(1-maxBars, 0, 0)) {
		from = all[0].Began
	}
	var h Histogram
	for _, unit := range []calendarUnit{
		{"hour", "2 Jan 2006 15h", func(t time.Time) time.Time { return t.Add(time.Hour) }},
		{"day", "2 Jan 2006", func(t time.Time) time.Time { return t.AddDate(0, 0, 1) }},
		{"month", "Jan 2006", func(t time.Time) time.Time { return t.AddDate(0, 1, 0) }},
		{"year", "2006", func(t time.Time) time.Time { return t.AddDate(1, 0, 0) }},
	} {
		h = Histogram{Unit: unit.name, Bars: unit.emptyBars(from, to, maxBars)}
		if len(h.Bars) <= maxBars {
			break
		}
	}
	bar := 0
	for _, in := range all {
		for bar+1 < len(h.Bars) && !in.Began.Before(h.Bars[bar+1].Start) {
			bar++
		}
		h.Bars[bar].Incidents++
	}
	return h
}

// Highest returns the first bar with the most incidents.
func (h Histogram) Highest() Bar {
	return slices.MaxFunc(h.Bars, func(a, b Bar) int { return cmp.Compare(a.Incidents, b.Incidents) })
}

// Last returns the newest bar.
func (h Histogram) Last() Bar { return h.Bars[len(h.Bars)-1] }

// Text draws the bars as one line of block characters, with a dot for a bar without incidents.
func (h Histogram) Text() string {
	blocks := []rune("·▁▂▃▄▅▆▇█")
	highest := float64(h.Highest().Incidents)
	var line []rune
	for _, b := range h.Bars {
		line = append(line, blocks[int(math.Ceil(float64(b.Incidents*(len(blocks)-1))/highest))])
	}
	return string(line)
}
