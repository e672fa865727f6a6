package userinput

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// Layout is the format in which a parsed time is shown to the user.
const Layout = "2006-01-02 15:04:05 MST"

// startGracePeriod is how far in the past the time of day of a planned start may lie and still mean
// today. At 22:30, for example, "22:00" does not mean tomorrow.
const startGracePeriod = time.Hour

// Clock holds the reference times against which relative and incomplete times are parsed.
type Clock struct {
	// Now is the current time. Its location applies to input without a time zone.
	Now time.Time
	// From is the reference time for input that denotes a future time. A time of day then means its
	// next occurrence after this reference time, and a duration is added to it. If From is zero,
	// times of day and durations denote a time in the past.
	From time.Time
}

// Time is a parsed time, with a warning if the input was ambiguous.
type Time struct {
	At time.Time
	// End is the end of the day, month or year that the input names. It is zero if the input
	// denotes a point in time.
	End     time.Time
	Warning string
}

//nolint:gochecknoglobals // Compiled once, and never written to.
var (
	// relativeTimeSuffix matches the suffix that tidegate prints after a time, such as " (2h ago)".
	relativeTimeSuffix = spelling.Pattern(` \((?:in [^()]+|[^()]+ ago)\)$`)
	calendarPeriod     = spelling.Pattern(`^([0-9]{1,3}) ?(y|years?|mo|months?)$`)
	timeOfDay          = spelling.Pattern(`^([01]?[0-9]|2[0-3]):[0-5][0-9](:[0-5][0-9])?$`)
)

// ParseTime parses a time in any of the formats in docs/reference/formats.md. Errors are of type
// *spelling.Error.
func (c Clock) ParseTime(text string) (Time, error) {
	s := relativeTimeSuffix().ReplaceAllString(strings.Join(strings.Fields(text), " "), "")
	if at, ok := c.parseRelative(s); ok {
		return Time{At: at}, nil
	}
	if at, err := spelling.Time(s, nil); err == nil {
		return Time{At: at.In(c.Now.Location())}, nil
	}
	quoted := strconv.Quote(spelling.Short(text))
	s, zoneName := cutZone(s)
	wall, ok := c.parseWallClock(s)
	if !ok {
		return Time{}, &spelling.Error{Problem: quoted + " is not a valid time", Fix: "write one such as 22:00, " +
			"yesterday or 2026-12-21 04:03, or a duration such as 24h"}
	}
	zone, ok := resolveZone(zoneName, sameWallClockIn(wall.At, c.Now.Location()))
	if !ok {
		return Time{}, &spelling.Error{Problem: quoted + " has an unknown or ambiguous time zone", Fix: "write UTC, or an offset such as +01:00"}
	}
	if timeOfDay().MatchString(s) {
		// This is the format in which tidegate prints today's times.
		printedToday := zoneName != "" && len(s) == len(time.TimeOnly)
		followsStart := c.From.After(c.Now)
		wall.At = c.resolveDay(wall.At, zone, printedToday && !followsStart)
	}
	t := Time{At: sameWallClockIn(wall.At, zone).In(c.Now.Location())}
	if !wall.End.IsZero() {
		t.End = sameWallClockIn(wall.End, zone)
	}
	if advice := daylightSavingAdvice(wall.At, zoneName, t.At); advice != "" {
		t.Warning = t.Interpretation(text) + "; " + advice
	}
	return t, nil
}

// ParseStartTime parses the start time of a planned event, which normally lies in the future. A time of day
// up to startGracePeriod ago means that past time, not the next day.
func (c Clock) ParseStartTime(text string) (Time, error) {
	c.From = c.Now
	if s, _ := cutZone(strings.TrimSpace(text)); timeOfDay().MatchString(s) {
		c.From = c.Now.Add(-startGracePeriod)
	}
	return c.ParseTime(text)
}

// ParseTimeOrDuration is like Time, but reads any text that is a valid duration as a duration. For a
// text such as 04:00:00, which could also be a time of day, or -24h, it sets a warning.
func (c Clock) ParseTimeOrDuration(text string) (Time, error) {
	d, err := spelling.Duration(text)
	if err != nil {
		return c.ParseTime(text)
	}
	t := Time{At: c.Now.Add(-d)}
	if !c.From.IsZero() {
		t.At = c.From.Add(d)
	}
	if m := timeOfDay().FindStringSubmatch(strings.TrimSpace(text)); m != nil {
		clock := strings.TrimSuffix(m[0], m[2])
		if m[2] != ":00" {
			clock = m[0] + c.Now.Format(" MST") // With a zone, it cannot be a duration.
		}
		t.Warning = fmt.Sprintf("%q may be a duration of %s or a time of day; for the duration write %[2]s, and for the time of day write %s",
			text, d, clock)
	}
	if d < 0 && c.From.IsZero() {
		t.Warning = fmt.Sprintf("%q may lie in the past or in the future; for the past write %s, and for the future write \"in %[2]s\"", text, -d)
	}
	return t, nil
}

// Ambiguity returns the warning about t as an error, or nil if there is none.
func (t Time) Ambiguity() error {
	if t.Warning == "" {
		return nil
	}
	return errors.New("the time is ambiguous: " + t.Warning)
}

// Interpretation returns a sentence for the user that states that text was parsed as the time t.
func (t Time) Interpretation(text string) string {
	return fmt.Sprintf("%q is read as %s", spelling.Short(text), t.At.Format(Layout))
}

// AsEnd returns t for use as the exclusive end of a period. If text names a whole day, month or
// year, AsEnd adds a warning that the period does not include it. A full date on the first of a
// month gets no warning.
func (t Time) AsEnd(text string) Time {
	// Naming the first of a month is a common way to end a period with the previous month.
	firstOfMonth := t.At.Day() == 1 && strings.Count(text, "-") == 2
	if !t.End.IsZero() && !firstOfMonth {
		t.Warning = t.Interpretation(text) + ", so it is not included; to include it, write " + t.End.Format("2006-01-02T15:04")
	}
	return t
}

// parseRelative parses a relative time such as "now", "2h", "2h ago", "in 2h" or "1y". It returns
// false for any other text.
func (c Clock) parseRelative(s string) (time.Time, bool) {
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
		months, _ := strconv.Atoi(m[1]) // the pattern allows only digits
		if m[2][0] == 'y' {
			months *= 12
		}
		return base.AddDate(0, sign*months, 0), true
	}
	d, err := spelling.Duration(s)
	return base.Add(time.Duration(sign) * d), err == nil && !strings.ContainsAny(s, ":+-")
}

// parseWallClock parses a date or time without a time zone, and returns it as if it were UTC. A
// time without a date gets today's date.
func (c Clock) parseWallClock(s string) (Time, bool) {
	today := sameWallClockIn(c.Now, time.UTC)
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
		// Other numbers, such as 1800 or 2200, are probably seconds or a time of day.
		const firstYear = 2001
		plausibleYear := t.Year() >= firstYear && t.Before(today)
		return Time{At: t, End: t.AddDate(1, 0, 0)}, c.From.IsZero() && plausibleYear
	}
	for _, layout := range []string{"01-02 15:04", "2 Jan 15:04"} {
		if t, ok := c.parseWithoutYear(layout, s); ok {
			return Time{At: t}, true
		}
	}
	if t, ok := c.parseWithoutYear("2 Jan", s); ok {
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

// parseWithoutYear parses a date that lacks a year. It selects the most recent such date, or the
// next one if c.From is set. A date within a month of today is never moved by a year.
func (c Clock) parseWithoutYear(layout, s string) (time.Time, bool) {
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

// resolveDay moves a time of day to the intended date: its most recent occurrence, or its next one
// if c.From is set. If the argument today is true, it uses today's date.
func (c Clock) resolveDay(wall time.Time, zone *time.Location, today bool) time.Time {
	base := c.Now
	if !today {
		base = cmp.Or(c.From, c.Now)
	}
	year, month, day := base.In(zone).Date()
	if _, local := localOffset(zone.String(), base); today && local {
		// The offset may have changed today.
		year, month, day = base.Date()
	}
	wall = time.Date(year, month, day, wall.Hour(), wall.Minute(), wall.Second(), 0, time.UTC)
	switch later := sameWallClockIn(wall, zone).After(base); {
	case today:
	case occursTwice(base) && occursTwice(sameWallClockIn(wall, zone)): // order is unknown when clocks go back
	case later && c.From.IsZero():
		return wall.AddDate(0, 0, -1)
	case !later && !c.From.IsZero():
		return wall.AddDate(0, 0, 1)
	}
	return wall
}
