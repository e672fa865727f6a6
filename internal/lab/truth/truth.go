// Package truth compares what an operator was told with what happened to a customer. The simulated benchmark and the drills use it.
// It shares no code with the product.
package truth

import "slices"

const (
	// pageWithin is how many seconds a customer may be offline without a page.
	pageWithin = 90
	// heldWithin is how many seconds the status may say "held" while the customer is offline: the time allowed for a revision.
	heldWithin = 30
	// recoveredAfter is how many seconds online end an outage. The seconds of one that pulses faster are added up.
	recoveredAfter = 30
	// checkingWithin is how many seconds the status may say "checking" while probes are clean and the usual traffic is back.
	checkingWithin = 60
	// backWithin is the longest outage, in seconds, that is not worth a page.
	backWithin = 30
	// blameWithin is how many seconds a rule may be blamed while the customer is well: 20 of samples, and 20 against flapping.
	blameWithin = 40
)

// The ways in which a status can be untrue.
const (
	CalmWhileOffline = "is shown as protected, watching or over while it is offline"
	CheckingTooLong  = "is shown as checking despite clean probes and returned traffic"
	HelpfulBlamed    = "blames a rule that helps"
	PagedThoughBack  = "pages although it was back within 30 s"
)

// Moment is one second of a customer.
type Moment struct {
	Offline, Well, Probed                   bool // the truth
	Paged, Held, Calm, Checking, BlamesRule bool // what the operator is told
}

// Timeline is consecutive seconds.
type Timeline []Moment

// Case is what a timeline is judged with.
type Case struct {
	Delay    int  // of the export, in seconds
	OnlyBusy bool // nothing but transfers fills the line
	Exhausts bool // the attack may exhaust a router or a server, which the line does not show, so it may page without an outage
}

// IsCalm reports whether a status says that all is well.
func IsCalm(status string) bool {
	return slices.Contains([]string{"protected", "watching", "over"}, status)
}

// Unpaged reports whether the customer was offline for too long without a page.
func (t Timeline) Unpaged() bool {
	return t.staysOffline(pageWithin, func(at Moment) bool { return !at.Paged })
}

// HeldOffline reports whether the attack was shown as held for too long while the customer was offline.
func (t Timeline) HeldOffline() bool {
	return t.staysOffline(heldWithin, func(at Moment) bool { return at.Held })
}

// Untruths compares each second's status with the truth.
func (t Timeline) Untruths(c Case) (out []string) {
	add := func(applies bool, text string) {
		if applies {
			out = append(out, text)
		}
	}
	unwell := 0
	for _, at := range t {
		if !at.Well {
			unwell++
		}
	}
	paged := slices.ContainsFunc(t, func(at Moment) bool { return at.Paged })
	add(!c.OnlyBusy && t.staysOffline(heldWithin+c.Delay, func(at Moment) bool { return at.Calm }), CalmWhileOffline)
	add(t.lasts(checkingWithin+c.Delay, func(at Moment) bool { return at.Well && at.Probed && at.Checking }), CheckingTooLong)
	add(t.lasts(blameWithin+c.Delay, func(at Moment) bool { return at.Well && at.BlamesRule }), HelpfulBlamed)
	pageExcused := c.Exhausts || c.OnlyBusy
	add(paged && unwell <= backWithin && !pageExcused, PagedThoughBack)
	return out
}

// lasts reports whether a condition held for more than so many seconds without a break.
func (t Timeline) lasts(seconds int, holds func(Moment) bool) bool {
	run := 0
	for _, at := range t {
		run++
		if !holds(at) {
			run = 0
		}
		if run > seconds {
			return true
		}
	}
	return false
}

// staysOffline reports whether an outage had more than so many seconds while a condition held without a break.
func (t Timeline) staysOffline(seconds int, while func(Moment) bool) bool {
	var offline, online int
	for _, at := range t {
		online++
		if at.Offline {
			offline++
			online = 0
		}
		if !while(at) || online >= recoveredAfter {
			offline = 0
		}
		if offline > seconds {
			return true
		}
	}
	return false
}
