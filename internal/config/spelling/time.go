package spelling

import (
	"math"
	"strconv"
	"strings"
	"time"
)

// secondsPerUnit returns the length in seconds of the time unit named word, and reports whether the
// name is known.
func secondsPerUnit(word string) (float64, bool) {
	for _, u := range []struct {
		words   string
		seconds float64
	}{
		{" ms msec millisecond milliseconds ", 1e-3},
		{" s sec secs second seconds ", 1},
		{" m min mins minute minutes ", 60},
		{" h hr hrs hour hours ", 3600},
		{" d day days ", 86400},
		{" w week weeks ", 7 * 86400},
	} {
		if strings.Contains(u.words, " "+word+" ") {
			return u.seconds, true
		}
	}
	return 0, false
}

// Patterns for durations and Unix timestamps.
//
//nolint:gochecknoglobals // Compiled once, and never written to.
var (
	isoDuration      = Pattern(`^P((?:[0-9.,]+[WD])*)(?:T((?:[0-9.,]+[HMS])+))?$`)
	capitalM         = Pattern(`^[0-9.,]+ *M$`)
	clockDuration    = Pattern(`^([0-9]+):([0-5][0-9]):([0-5][0-9])$`)
	durationPart     = Pattern(`^([0-9]+(?:[.,][0-9]+)?) *([a-z]*)(?: *(?:,|and) +| *)`)
	unixSeconds      = Pattern(`^[1-9][0-9]{9}(\.[0-9]+)?$`)
	unixMilliseconds = Pattern(`^[1-9][0-9]{12}$`)
)

const durationFix = "write it with its unit, such as 90s, 45m, 1h30m or 2d"

// Duration parses a duration such as 90s, 45min, 1h30m, "1 hour 30 minutes", 3h20, 2d, 1:30:00 or
// PT3H. A day has 24 hours. Months and years are rejected, because their length varies.
func Duration(text string) (time.Duration, error) {
	s := strings.TrimSpace(text)
	if d, err := time.ParseDuration(s); err == nil {
		return d, nil
	}
	if iso := isoDuration().FindStringSubmatch(s); iso != nil {
		s = iso[1] + iso[2]
	} else if capitalM().MatchString(s) {
		return 0, newError(text, "could mean minutes or months", "write %sm for minutes", strings.TrimRight(s, " M"))
	}
	if clock := clockDuration().FindStringSubmatch(s); clock != nil {
		s = clock[1] + "h" + clock[2] + "m" + clock[3] + "s"
	}
	rest := strings.ToLower(s)
	sum := 0.0
	last := 0.0
	for {
		m := durationPart().FindStringSubmatch(rest)
		if m == nil {
			return 0, newError(text, "is not a duration", durationFix)
		}
		size, known := secondsPerUnit(m[2])
		switch {
		case m[2] == "" && (last == 3600 || last == 60): // next smaller unit, as in 3h20
			size = last / 60
		case m[2] == "" && last == 0 && m[0] == rest:
			return 0, newError(text, "has no unit", "write %ss for seconds, %sm for minutes or %sh for hours", m[1], m[1], m[1])
		case !known, last != 0 && size >= last:
			return 0, newError(text, "is not a duration", durationFix)
		}
		digits, err := normalizeSeparators(text, m[1])
		if err != nil {
			return 0, err
		}
		n, err := strconv.ParseFloat(digits, 64)
		sum += n * size
		if err != nil || sum > math.MaxInt64/1e9 {
			return 0, newError(text, "is too long", durationFix)
		}
		last, rest = size, rest[len(m[0]):]
		if rest == "" {
			return time.Duration(math.Round(sum * 1e9)), nil
		}
	}
}

// Time parses a time such as 2026-12-21T04:03:42Z, or a Unix timestamp in seconds or milliseconds.
// A space may replace the T, and the seconds or the whole time of day may be omitted. A time
// without a zone is interpreted in the given location, or rejected if that is nil.
func Time(text string, zone *time.Location) (time.Time, error) {
	s := strings.TrimSpace(text)
	if unixSeconds().MatchString(s) {
		whole, part, _ := strings.Cut(s, ".")
		seconds, _ := strconv.ParseInt(whole, 10, 64)               // validated by the pattern
		ns, _ := strconv.ParseInt((part + "000000000")[:9], 10, 64) // validated by the pattern
		return time.Unix(seconds, ns).UTC(), nil
	}
	if unixMilliseconds().MatchString(s) {
		ms, _ := strconv.ParseInt(s, 10, 64) // validated by the pattern
		return time.UnixMilli(ms).UTC(), nil
	}
	s = strings.NewReplacer(" UTC", "Z", " GMT", "Z").Replace(strings.ToUpper(s))
	for _, form := range []string{"2006-1-2T15:4:5", "2006-1-2 15:4:5", "2006-1-2T15:4", "2006-1-2 15:4", "2006-1-2"} {
		for _, offset := range []string{"Z07:00", "Z0700", "Z07", " -0700", " -07:00"} {
			if t, err := time.Parse(form+offset, s); err == nil && t.Year() > 0 {
				return t, nil
			}
		}
		if t, err := time.Parse(form, s); err == nil && t.Year() > 0 {
			if zone == nil {
				return t, newError(text, "has no time zone", "write %s", t.Format(time.RFC3339)+" if it is UTC")
			}
			return time.ParseInLocation(form, s, zone)
		}
	}
	return time.Time{}, newError(text, "is not a time", "write one such as 2026-12-21T04:03:42Z")
}
