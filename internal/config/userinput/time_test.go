package userinput

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func zone(tb testing.TB, name string) *time.Location {
	tb.Helper()
	z, err := time.LoadLocation(name)
	if err != nil {
		tb.Fatal(err)
	}
	return z
}

// TestClockParsesTimesAndWarnsIfAmbiguous checks how relative, partial and zoned times are parsed
// as a past time, a planned start or an end. Ambiguous input must produce a warning, and invalid
// input an error.
func TestClockParsesTimesAndWarnsIfAmbiguous(t *testing.T) {
	c := Clock{Now: time.Date(2027, 1, 15, 12, 10, 0, 0, zone(t, "Europe/Brussels"))}
	fields := map[string]func(string) (Time, error){
		"since": c.ParseTimeOrDuration,
		"start": c.ParseStartTime,
		"end": func(text string) (Time, error) { // the end of a period that starts at 22:10
			end, err := Clock{Now: c.Now, From: c.Now.Add(10 * time.Hour)}.ParseTimeOrDuration(text)
			return end.AsEnd(text), err
		},
	}
	// The column want is in Brussels time, and doubt is a substring of the expected warning.
	for _, row := range []struct{ field, text, want, doubt string }{
		{"since", "now", "2027-01-15 12:10", ""},
		{"since", "9:30", "2027-01-15 09:30", ""},
		{"since", "22:00", "2027-01-14 22:00", ""},
		{"since", "22:00 UTC", "2027-01-14 23:00", ""},
		{"since", "Yesterday", "2027-01-14 00:00", ""},
		{"since", "yesterday at 22:00", "2027-01-14 22:00", ""},
		{"since", "2026-12", "2026-12-01 00:00", ""},
		{"since", "2026", "2026-01-01 00:00", ""},
		{"since", "12-31 23:50", "2026-12-31 23:50", ""},
		{"since", "3 Mar", "2026-03-03 00:00", ""},
		{"start", "3 Mar 22:00", "2027-03-03 22:00", ""},
		{"since", "1y", "2026-01-15 12:10", ""},
		{"since", "2 days ago", "2027-01-13 12:10", ""},
		{"since", "01:30:00", "2027-01-15 10:40", "time of day write 01:30"},
		{"since", "2026-12-01 10:00 EST", "2026-12-01 16:00", ""},
		{"since", "2026-10-25 02:30", "2026-10-25 02:30", "daylight saving time begins or ends"},
		{"start", "2027-03-28 02:30", "2027-03-28 03:30", "daylight saving time begins or ends"},
		{"start", "2027-07-01 22:00 CET", "2027-07-01 23:00", "not in effect"},
		{"start", "12:00", "2027-01-15 12:00", ""},
		{"start", "02:00:00", "2027-01-16 02:00", ""},
		{"start", "in 2h", "2027-01-15 14:10", ""},
		{"end", "04:00", "2027-01-16 04:00", ""},
		{"end", "04:00:00 CET", "2027-01-16 04:00", ""},
		{"end", "04:00:00", "2027-01-16 02:10", "duration of 4h"},
		{"end", "2027-01-31", "2027-01-31 00:00", "write 2027-02-01T00:00"},
		{"end", "2027-02", "2027-02-01 00:00", "write 2027-03-01T00:00"},
		{"end", "2027-02-01", "2027-02-01 00:00", ""},
	} {
		got, err := fields[row.field](row.text)
		if err != nil || got.At.Format("2006-01-02 15:04") != row.want || !warningMatches(got.Warning, row.doubt) {
			t.Errorf("%s %q = %s, warning %q, error %v; want %s, warning %q", row.field, row.text, got.At, got.Warning, err, row.want, row.doubt)
		}
	}
	for _, text := range []string{"", "2200", "24:30", "10:00 PM", "10:00 IST", "01/02/2027", "2027-02-30", "02-29 10:00", "2027-01-01 10:00+01 EST"} {
		if got, err := c.ParseTime(text); err == nil {
			t.Errorf("ParseTime(%q) = %s, want an error", text, got.At)
		}
	}
}

// TestPropertyPrintedTimesParseBack checks that times in the layouts of the command line, web
// pages, mail and reports parse back to the same time, also around daylight saving changes. Except
// with Layout, a different time is acceptable if it comes with a warning.
func TestPropertyPrintedTimesParseBack(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	within := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }
	for _, name := range []string{
		"UTC", "Europe/Brussels", "Europe/London", "Europe/Dublin", "America/Chicago", "America/Havana", "America/Santiago", "America/St_Johns",
		"Asia/Shanghai", "Asia/Kolkata", "Asia/Kathmandu", "Australia/Lord_Howe", "Pacific/Guam", "Pacific/Kiritimati", "Africa/Casablanca",
	} {
		first := time.Date(2026, 1, 1, 0, 0, 0, 0, zone(t, name))
		for i := range 200 {
			at := first.Add(within(3 * 365 * 24 * time.Hour))
			if _, change := at.ZoneBounds(); i%2 == 0 && !change.IsZero() {
				at = change.Add(within(4*time.Hour) - 2*time.Hour)
			}
			c := Clock{Now: at.Add(within(23 * time.Hour))}
			layouts := []string{
				Layout, time.RFC3339, time.RFC3339Nano, time.DateTime, time.DateOnly, "2006-01-02 15:04 MST", "2006-01-02 15:04",
				"2006-01-02 at 15:04", "2 Jan 2006 15h", "2 Jan 2006", "Jan 2006", "Monday, 2006-01-02, MST", "01-02 15:04", "2 Jan 15:04", "2 Jan",
			}
			if c.Now.Day() == at.Day() {
				layouts = append(layouts, "15:04:05 MST", "15:04:05 MST (9m ago)", "15:04 MST", "15:04", time.TimeOnly)
			}
			for _, layout := range layouts {
				text := at.Format(layout)
				got, err := c.ParseTime(text)
				coarse := !strings.Contains(layout, "15:04")
				same := got.At.Format(layout) == text && (coarse || at.Sub(got.At).Abs() < time.Minute)
				questioned := got.Warning != "" && layout != Layout
				if err != nil || !same && !questioned {
					t.Errorf("zone %s, now %s: ParseTime(%q) = %s, %v; want %s at the layout's precision", name, c.Now, text, got.At, err, at)
				}
			}
		}
	}
}
