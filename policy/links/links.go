// Package links tracks which customers still send traffic from their point-to-point link addresses,
// and since when the other links have been idle.
//
// internal/monitor/linkusage derives a Report for each day from flow data. Ledger.Compare turns the
// report into a Change, and Ledger.Apply updates the Record of each link. Ledger.Find derives a
// link's Stage from its record. Plan, Block and Letter record the operator's work on renumbering.
// policy.State stores all of these, and the API and the mailer read them.
package links

import (
	"fmt"
	"net/netip"
	"time"
)

// Day is a UTC calendar day, counted from 1970-01-01. Zero means no day.
type Day int32

// DayOf returns the UTC day that contains t, or 0 if t is before 1970.
func DayOf(t time.Time) Day {
	s := t.Unix()
	if s < 0 {
		return 0
	}
	return Day(s / 86400)
}

// ParseDay parses a date in the format YYYY-MM-DD.
func ParseDay(text string) (Day, error) {
	t, err := time.Parse(time.DateOnly, text)
	if err != nil || t.Unix() <= 0 {
		return 0, fmt.Errorf("cannot parse the date %q: write it as 2026-12-21", text)
	}
	return DayOf(t), nil
}

// Time returns midnight UTC at the start of the day.
func (d Day) Time() time.Time { return time.Unix(int64(d)*86400, 0).UTC() }

// String formats the day as YYYY-MM-DD. It returns an empty string for the zero Day.
func (d Day) String() string {
	if d == 0 {
		return ""
	}
	return d.Time().Format(time.DateOnly)
}

// Use describes the traffic that a link sent from its own addresses on one day.
type Use struct {
	Prefix netip.Prefix `level:"3"`
	Bytes  uint64       `level:"3"` // estimated volume
	// Services lists up to five services that caused the traffic, largest first. "tcp/443" denotes
	// outgoing connections, and "from udp/4500" a service that runs on the link address.
	Services []string `level:"3"`
	// Basis is one of the constants Unscaled and Inbound if the field Bytes is not simply the
	// volume that the link sent. Otherwise it is empty.
	Basis string `level:"4"`
}

// The values of Use.Basis, which qualify a link's traffic volume.
const (
	// Unscaled means that the volume is a lower bound, because the sampling rate is unknown.
	Unscaled = "unscaled"
	// Inbound means that the volume is the traffic that the link received, because its outbound
	// traffic is not sampled.
	Inbound = "inbound"
)

// The values of Unknown.Why that indicate substantial traffic rather than missing data.
const (
	// Receiving means that the link address received unexplained traffic.
	Receiving = "receiving"
	// OverLimit means that the link's routing traffic or its replies to scans exceeded the volume
	// up to which such traffic is ignored.
	OverLimit = "over_limit"
)

// Unknown identifies a link whose usage on a day could not be determined.
type Unknown struct {
	Prefix netip.Prefix `level:"3"`
	// Why is a short code such as exporter_silent, quiet_customer or no_flows, optionally followed
	// by ": " and a detail.
	Why string `level:"3"`
}

// Report is the link usage on one day, according to flow data. In a final report, every link of the
// inventory that is not listed was idle on that day.
type Report struct {
	Day Day `level:"3"`
	// The field Over is true for the final report of a day that has ended, and false for an interim
	// report. An interim report serves to notice within the hour that a link has resumed sending,
	// so only its field Sending is used.
	Over    bool      `level:"3"`
	Sending []Use     `level:"3"`
	Unknown []Unknown `level:"3"`
	// Note describes traffic that may have been missed for the unlisted links. It is empty if there
	// is no such caveat.
	Note string `level:"3"`
	// Strays lists up to MaxStrays addresses in link blocks that sent traffic but belong to no link
	// of the inventory.
	Strays []netip.Prefix `level:"3"`
	// Backfill limits the report to these links, which were added after the day was evaluated. If
	// it is empty, the report covers all links.
	Backfill []netip.Prefix `level:"4"`
}

// MaxStrays is the maximum number of stray addresses that the ledger keeps.
const MaxStrays = 100

// Stray is an address in a link block that sent traffic but belongs to no link of the inventory.
type Stray struct {
	Prefix netip.Prefix `level:"3"`
	Last   Day          `level:"3"` // last day with traffic
}
