package links

import (
	"net/netip"
	"time"
)

// Plan is the agreement with a customer on moving its traffic off all of its link addresses.
type Plan struct {
	Customer string `level:"3"`
	Owner    string `level:"3"` // responsible person at the operator
	Deadline Day    `level:"3"` // agreed completion day; 0 if none
	Notes    string `level:"3"`
	// MovesTo lists the customer's new source prefixes, such as its NAT pool.
	MovesTo []netip.Prefix `level:"3"`
	Set     Stamp          `level:"3"`
}

// Empty reports whether the plan has no content, as is the case after it has been cleared.
func (p *Plan) Empty() bool {
	return p.Owner == "" && p.Deadline == 0 && p.Notes == "" && len(p.MovesTo) == 0
}

// Stamp records when, by whom and why an entry was made.
type Stamp struct {
	At  time.Time `level:"3"`
	By  string    `level:"3"`
	Why string    `level:"3"`
}

// Filter is the kind of packet filter that the network edge applies to traffic toward a link block.
type Filter string

// The values of Filter.
const (
	NoFilter Filter = ""
	Counting Filter = "counting" // counts traffic to the links
	Denying  Filter = "denying"  // discards traffic to the links
)

// Block holds the deadline and the edge filter that operators have recorded for a protected block
// of links.
type Block struct {
	Name string `level:"3"`
	// Due is the day by which the block's links must be free of customer traffic, or 0 if no day is
	// set.
	Due      Day    `level:"3"`
	Planned  Stamp  `level:"3"` // last change of Due
	Filter   Filter `level:"3"`
	Filtered Stamp  `level:"3"` // last change of Filter
	// Prefixes are the block's prefixes at the time the filter was recorded. The filter does not
	// cover prefixes that were added later.
	Prefixes []netip.Prefix `level:"3"`
}

// Letter is an email to one address of a customer about the customer's links.
type Letter struct {
	Customer string `level:"3"`
	Kind     string `level:"3"` // first, reminder, clean or attack
	Day      Day    `level:"3"`
	Address  string `level:"3"`
	// Failed is the reason why the email could not be sent. It is empty if the email was sent or is
	// still queued.
	Failed string `level:"3"`
	// Queued is the time at which the email was queued, or zero if it is no longer queued.
	Queued time.Time `level:"3"`
	Attack Attack    `level:"4"` // set if Kind is "attack"
}

// Attack describes an attack on the addresses of a link, for an email to the customer.
type Attack struct {
	Link          netip.Prefix `level:"4"`
	Began         time.Time    `level:"4"`
	Vector        string       `level:"4"`
	BitsPerSecond uint64       `level:"4"` // 0 if not reported
}
