package inventory

import (
	"testing"
	"time"
)

// TestEndOfMailQuietHoursIsComputed checks that Mail.Quiet recognises a time within the quiet
// hours and returns their end, also across midnight and a change to daylight saving time.
func TestEndOfMailQuietHoursIsComputed(t *testing.T) {
	t.Parallel()
	paris, err := time.LoadLocation("Europe/Paris")
	if err != nil {
		t.Fatal(err)
	}
	// An empty row.until means that row.at is outside the quiet hours.
	for _, row := range []struct{ name, hours, at, until string }{
		{"none", "", "2026-12-01 03:00", ""},
		{"before midnight", "22:00-07:00", "2026-12-31 23:10", "2027-01-01 07:00"},
		{"after midnight", "22:00-07:00", "2026-12-01 06:59", "2026-12-01 07:00"},
		{"at the end", "22:00-07:00", "2026-12-01 07:00", ""},
		{"by day", "12:30-14:00", "2026-12-01 12:30", "2026-12-01 14:00"},
		{"not by day", "12:30-14:00", "2026-12-01 14:30", ""},
		{"the clocks go forward", "22:00-07:00", "2026-03-28 23:00", "2026-03-29 07:00"},
	} {
		at, err := time.ParseInLocation("2006-01-02 15:04", row.at, paris)
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		if until, quiet := (Mail{QuietHours: row.hours}).Quiet(at); quiet {
			got = until.Format("2006-01-02 15:04")
		}
		if got != row.until {
			t.Errorf("%s: Quiet(%s) with hours %q ends at %q, want %q", row.name, row.at, row.hours, got, row.until)
		}
	}
}
