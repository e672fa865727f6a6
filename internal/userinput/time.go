package userinput

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
)

// Layout is how a time is repeated to the user.
const Layout = "2006-01-02 15:04:05 MST"

// lateStart is how long after 22:00 a start at "22:00" still means today.
const lateStart = time.Hour

// Clock is the context in which times are read.
type Clock struct {
	// Now is in the zone of times that name none.
	Now time.Time
	// From is set where a time lies ahead: a time of day is then the next one, and a duration counts from it. Otherwise both lie
	// before Now.
	From time.Time
}

// Time is a time that was read.
type Time struct {
	At    time.Time
	End   time.Time // of the day, month or year that the text names; zero if it has a time of day
	Doubt string
}

//nolint:gochecknoglobals // Compiled once, and never written to.
var (
	// remark is what tidegate prints after a time.
	remark         = spelling.Pattern(` \((?:in [^()]+|[^()]+ ago)\)$`)
	calendarPeriod = spelling.Pattern(`^([0-9]{1,3}) ?(y|years?|mo|months?)$`)
	timeOfDay      = spelling.Pattern(`^([01]?[0-9]|2[0-3]):[0-5][0-9](:[0-5][0-9])?$`)
)

// Time reads a time in any form that docs/reference/formats.md lists. Errors are of type *spelling.Error.
func (c Clock) Time(text string) (Time, error) {
	s := remark().ReplaceAllString(strings.Join(strings.Fields(text), " "), "")
	if at, ok := c.relative(s); ok {
		return Time{At: at}, nil
	}
	if at, err := spelling.Time(s, nil); err == nil {
		return Time{At: at.In(c.Now.Location())}, nil
	}
	quoted := strconv.Quote(spelling.Short(text))
	s, zoneName := cutZone(s)
	wall, ok := c.wallClock(s)
	if !ok {
		return Time{}, &spelling.Error{Problem: quoted + " is not a time", Fix: "write one such as 22:00, yesterday or 2026-12-21 04:03, or a duration such as 24h"}
	}
	zone, ok := zoneNamed(zoneName, inZone(wall.At, c.Now.Location()))
	if !ok {
		return Time{}, &spelling.Error{Problem: quoted + " has an unknown or ambiguous time zone", Fix: "write UTC, or an offset such as +01:00"}
	}
	if timeOfDay().MatchString(s) {
		printedToday := zoneName != "" && len(s) == len(time.TimeOnly) // as tidegate prints today's times
		followsStart := c.From.After(c.Now)
		wall.At = c.withDay(wall.At, zone, printedToday && !followsStart)
	}
	t := Time{At: inZone(wall.At, zone).In(c.Now.Location())}
	if !wall.End.IsZero() {
		t.End = inZone(wall.End, zone)
	}
	if advice := zoneAdvice(wall.At, zoneName, t.At); advice != "" {
		t.Doubt = t.Reading(text) + "; " + advice
	}
	return t, nil
}

// Start reads the start of something planned.
func (c Clock) Start(text string) (Time, error) {
	c.From = c.Now
	if s, _ := cutZone(strings.TrimSpace(text)); timeOfDay().MatchString(s) {
		c.From = c.Now.Add(-lateStart)
	}
	return c.Time(text)
}

// TimeOrDuration is Time for a field in which every duration counts as one, even 04:00:00.
func (c Clock) TimeOrDuration(text string) (Time, error) {
	d, err := spelling.Duration(text)
	if err != nil {
		return c.Time(text)
	}
	t := Time{At: c.Now.Add(-d)}
	if !c.From.IsZero() {
		t.At = c.From.Add(d)
	}
	if m := timeOfDay().FindStringSubmatch(strings.TrimSpace(text)); m != nil {
		t.Doubt = fmt.Sprintf("%q is read as a duration of %s, which gives %s; for the time of day write %s",
			text, d, t.At.Format(Layout), strings.TrimSuffix(m[0], m[2]))
	}
	return t, nil
}

// Reading says what the text of t was understood as.
func (t Time) Reading(text string) string {
	return fmt.Sprintf("%q is read as %s", spelling.Short(text), t.At.Format(Layout))
}

// AsEnd returns t as the end of a period. A day or month is not part of it, which gets a doubt.
func (t Time) AsEnd(text string) Time {
	firstOfMonth := t.At.Day() == 1 && strings.Count(text, "-") == 2 // the usual way to end the month before
	if !t.End.IsZero() && !firstOfMonth {
		t.Doubt = t.Reading(text) + ", so it is not included; to include it, write " + t.End.Format("2006-01-02T15:04")
	}
	return t
}

// relative reads now, 2h, 2h ago, in 2h and 1y.
func (c Clock) relative(s string) (time.Time, bool) {
	if strings.EqualFold(s, "now") {
		return c.Now, true
	}
	s, ago := strings.CutSuffix(s, " ago")
	s, ahead := strings.CutPrefix(s, "in ")
	base := c.Now
	if !ago && !ahead {
		base = cmp.Or(c.From, c.Now)
		ahead = !c.From.IsZero()
	}
	sign := -1
	if ahead {
		sign = 1
	}
	if m := calendarPeriod().FindStringSubmatch(s); m != nil {
		months, _ := strconv.Atoi(m[1]) // the expression takes nothing else
		if m[2][0] == 'y' {
			months *= 12
		}
		return base.AddDate(0, sign*months, 0), true
	}
	d, err := spelling.Duration(s)
	return base.Add(time.Duration(sign) * d), err == nil && !strings.ContainsAny(s, ":+-")
}

// wallClock reads a time without a zone, as if it were UTC. A missing day is today.
func (c Clock) wallClock(s string) (Time, bool) {
	today := inZone(c.Now, time.UTC)
	day := func(n int) string { return today.AddDate(0, 0, n).Format(time.DateOnly) }
	s = strings.NewReplacer("yesterday", day(-1), "today", day(0), "tomorrow", day(1), " at ", " ").Replace(strings.ToLower(s))
	if timeOfDay().MatchString(s) {
		s = day(0) + " " + s
	}
	for _, layout := range []string{"2006-1-2", "2 Jan 2006", "2 January 2006", "Monday, 2006-01-02,"} {
		if t, err := time.Parse(layout, s); err == nil {
			return Time{At: t, End: t.AddDate(0, 0, 1)}, t.Year() > 0
		}
	}
	for _, layout := range []string{"2006-01", "Jan 2006", "January 2006"} {
		if t, err := time.Parse(layout, s); err == nil {
			return Time{At: t, End: t.AddDate(0, 1, 0)}, t.Year() > 0
		}
	}
	if t, err := time.Parse("2006", s); err == nil {
		const firstYear = 2001 // other numbers, such as 1800 or 2200, are seconds or a time of day
		plausibleYear := t.Year() >= firstYear && t.Before(today)
		return Time{At: t, End: t.AddDate(1, 0, 0)}, c.From.IsZero() && plausibleYear
	}
	for _, layout := range []string{"01-02 15:04", "2 Jan 15:04"} {
		if t, ok := c.withYear(layout, s); ok {
			return Time{At: t}, true
		}
	}
	if t, ok := c.withYear("2 Jan", s); ok {
		return Time{At: t, End: t.AddDate(0, 0, 1)}, true
	}
	for _, layout := range []string{"2 Jan 2006 15h", "2 Jan 2006 15:04"} {
		if t, err := time.Parse(layout, s); err == nil {
			return Time{At: t}, t.Year() > 0
		}
	}
	t, err := spelling.Time(s, time.UTC)
	_, zoneless := spelling.Time(s, nil)
	return Time{At: t}, err == nil && zoneless != nil
}

// withYear reads a date without a year as the most recent one, or the next one if it lies ahead. One within a month of today is
// never moved by a year.
func (c Clock) withYear(layout, s string) (time.Time, bool) {
	earliest := c.Now.AddDate(0, -1, 0)
	if c.From.IsZero() {
		earliest = c.Now.AddDate(-1, 1, 0)
	}
	for _, year := range []int{earliest.Year(), earliest.Year() + 1} {
		if t, err := time.Parse("2006 "+layout, fmt.Sprint(year, " ", s)); err == nil && t.After(earliest) {
			return t, true
		}
	}
	return time.Time{}, false
}

// withDay moves a time of day to the day that is meant.
func (c Clock) withDay(wall time.Time, zone *time.Location, today bool) time.Time {
	base := c.Now
	if !today {
		base = cmp.Or(c.From, c.Now)
	}
	year, month, day := base.In(zone).Date()
	if _, local := localOffset(zone.String(), base); today && local { // the offset may have changed since midnight
		year, month, day = base.Date()
	}
	wall = time.Date(year, month, day, wall.Hour(), wall.Minute(), wall.Second(), 0, time.UTC)
	switch later := inZone(wall, zone).After(base); {
	case today:
	case repeated(base) && repeated(inZone(wall, zone)): // their order is not known
	case later && c.From.IsZero():
		return wall.AddDate(0, 0, -1)
	case !later && !c.From.IsZero():
		return wall.AddDate(0, 0, 1)
	}
	return wall
}
