// Package links is the ledger of links: which customers still send traffic from the address of their own link, and since when others do
// not. It owns what the records mean; policy.State keeps them, and internal/monitor/linkusage finds out what a link sent.
package links

import (
	"fmt"
	"net/netip"
	"time"
)

// Day is a calendar day in UTC, in days since 1970-01-01. 0: none.
type Day int32

// DayOf returns the day of a moment.
func DayOf(t time.Time) Day {
	s := t.Unix()
	if s < 0 {
		return 0
	}
	return Day(s / 86400)
}

// ParseDay reads a day as it is printed.
func ParseDay(text string) (Day, error) {
	t, err := time.Parse(time.DateOnly, text)
	if err != nil || t.Unix() <= 0 {
		return 0, fmt.Errorf("cannot read the day %q: write it as 2026-12-21", text)
	}
	return DayOf(t), nil
}

// Time is when the day begins.
func (d Day) Time() time.Time { return time.Unix(int64(d)*86400, 0).UTC() }

// String is the day as in 2026-12-21, and nothing for no day.
func (d Day) String() string {
	if d == 0 {
		return ""
	}
	return d.Time().Format(time.DateOnly)
}

// Use is what a link sent from its own address on a day.
type Use struct {
	Prefix netip.Prefix `level:"3"`
	Bytes  uint64       `level:"3"` // estimated
	// Services are what for, the most first, at most 5: "tcp/443" for connections that it opened, "from udp/4500" for a service on it.
	Services []string `level:"3"`
	Basis    string   `level:"4"` // Unscaled or Inbound; empty: Bytes is what the link sent
}

// Qualifiers of a link's volume.
const (
	Unscaled = "unscaled" // a lower bound: the sampling rate is unknown
	Inbound  = "inbound"  // what the link received: its outbound traffic is not sampled
)

// Reasons for an unknown day that mean substantial traffic, not missing data.
const (
	Receiving = "receiving"  // traffic to the link address that nothing explains
	OverLimit = "over_limit" // more routing traffic or scan replies than their exemption covers
)

// Unknown is a link of which nothing can be said for a day.
type Unknown struct {
	Prefix netip.Prefix `level:"3"`
	Why    string       `level:"3"` // a short code: exporter_silent, quiet_customer, no_flows; ": " and a detail may follow
}

// Report is what flows say about a day. Each link of the inventory that it does not name sent nothing that day.
type Report struct {
	Day     Day       `level:"3"`
	Over    bool      `level:"3"` // the day is over; before that only Sending counts, so that a relapse is noticed within the hour
	Sending []Use     `level:"3"`
	Unknown []Unknown `level:"3"`
	Note    string    `level:"3"` // what may have been missed of the links that are not named; empty: nothing
	// Strays are addresses in blocks of links that sent, and that no link of the inventory has; at most MaxStrays.
	Strays []netip.Prefix `level:"3"`
	// Backfill limits the report to links that were added after the day was judged. Empty: it covers all links.
	Backfill []netip.Prefix `level:"4"`
}

// MaxStrays bounds the strays that are remembered.
const MaxStrays = 100

// Stray is an address in a block of links that sent, though no link of the inventory has it.
type Stray struct {
	Prefix netip.Prefix `level:"3"`
	Last   Day          `level:"3"` // on which it sent
}
