package userinput

import (
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// zoneSuffix matches a time that ends with a zone abbreviation or a UTC offset. It does not mistake
// the month in "31 Dec" for a zone.
//
//nolint:gochecknoglobals // Compiled once, and never written to.
var zoneSuffix = spelling.Pattern(`^(.{2,}[0-9],?) ([A-Za-z]{3,5}|[+-][0-9:]{2,5})$`)

func cutZone(s string) (rest, zone string) {
	if m := zoneSuffix().FindStringSubmatch(s); m != nil {
		return m[1], strings.ToUpper(m[2])
	}
	return s, ""
}

// sameWallClockIn returns the time in zone that has the same date and clock reading as t.
func sameWallClockIn(t time.Time, zone *time.Location) time.Time {
	return time.Date(t.Year(), t.Month(), t.Day(), t.Hour(), t.Minute(), t.Second(), t.Nanosecond(), zone)
}

// resolveZone returns the time zone for a UTC offset or an abbreviation. The argument near is a
// reference time in the user's time zone, and that zone is returned if the name is empty.
// Abbreviations of that zone take precedence, because names such as CST or IST denote different
// offsets around the world. time.Parse is unsuitable, because it treats an unknown abbreviation as
// UTC.
func resolveZone(name string, near time.Time) (*time.Location, bool) {
	if name == "" {
		return near.Location(), true
	}
	if offset, ok := localOffset(name, near); ok {
		return time.FixedZone(name, offset), true
	}
	for _, layout := range []string{"-07", "-0700", "-07:00"} {
		if t, err := time.ParseInLocation(layout, name, time.UTC); err == nil {
			return t.Location(), true
		}
	}
	// Each of these abbreviations has a single current meaning in the IANA time zone database.
	hours, ok := map[string]int{
		"UTC": 0, "GMT": 0, "WET": 0, "WEST": 1, "BST": 1, "CET": 1, "CEST": 2, "EET": 2, "EEST": 3, "MSK": 3,
		"WAT": 1, "CAT": 2, "SAST": 2, "EAT": 3, "HKT": 8, "JST": 9, "KST": 9, "AWST": 8, "AEST": 10, "AEDT": 11, "NZST": 12, "NZDT": 13,
		"EST": -5, "EDT": -4, "MST": -7, "MDT": -6, "PDT": -7,
	}[name]
	return time.FixedZone(name, hours*int(time.Hour/time.Second)), ok
}

// localOffset returns the UTC offset that an abbreviation has in the time zone of the reference
// time near. It checks the abbreviation in effect at that time, and those after the next and before
// the previous daylight saving transition.
func localOffset(name string, near time.Time) (seconds int, ok bool) {
	start, end := near.ZoneBounds()
	for _, t := range []time.Time{near, end, start.Add(-time.Second)} {
		recent := t.Sub(near).Abs() < 366*24*time.Hour // ignore transitions over a year away
		if abbreviation, offset := t.Zone(); recent && strings.EqualFold(abbreviation, name) {
			return offset, true
		}
	}
	return 0, false
}

// daylightSavingAdvice returns advice if daylight saving time makes a parsed time ambiguous or
// surprising, and "" otherwise. Its arguments are the clock reading and the zone name in the input,
// and the parsed time.
func daylightSavingAdvice(wall time.Time, name string, at time.Time) string {
	shifted := !sameWallClockIn(at, time.UTC).Equal(wall)
	_, local := localOffset(name, at)
	switch {
	case local && shifted:
		return name + " is not in effect at that time; omit it to use local time"
	case name == "" && (shifted || occursTwice(at)):
		return "daylight saving time begins or ends at that time; add an offset such as " + at.Format("-07:00")
	}
	return ""
}

// occursTwice reports whether the clock reading of t occurs twice in its zone, because clocks are
// set back by an hour or half an hour.
func occursTwice(t time.Time) bool {
	return slices.ContainsFunc([]time.Duration{-time.Hour, -time.Hour / 2, time.Hour / 2, time.Hour}, func(d time.Duration) bool {
		return t.Add(d).Format(time.TimeOnly) == t.Format(time.TimeOnly)
	})
}
