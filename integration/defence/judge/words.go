package judge

import "slices"

const (
	// checkingWithin is how many seconds the status may say "checking" while probes are clean and the usual traffic is back.
	checkingWithin = 60
	// backWithin is the longest outage, in seconds, that is not worth a page.
	backWithin = 30
	// wellFrom is the share of every legitimate stream that arrives while a customer is surely well.
	wellFrom = 0.95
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

// untruths compares each second's status with the truth. Delay is that of the export.
func (t *timeline) untruths(delay int, onlyBusy bool) (out []string) {
	add := func(applies bool, text string) {
		if applies {
			out = append(out, text)
		}
	}
	unwell := 0
	for _, at := range t.moments {
		unwell += count(!at.well)
	}
	paged := slices.ContainsFunc(t.moments, func(at moment) bool { return at.paged })
	add(!onlyBusy && t.staysOffline(heldWithin+delay, func(at moment) bool { return at.calm }), CalmWhileOffline)
	add(t.lasts(checkingWithin+delay, func(at moment) bool { return at.well && at.probed && at.checking }), CheckingTooLong)
	add(t.lasts(blameWithin+delay, func(at moment) bool { return at.well && at.blamesRule }), HelpfulBlamed)
	add(paged && unwell <= backWithin && len(t.linkIncidents) == 0, PagedThoughBack)
	return out
}

// lasts reports whether a condition held for more than so many seconds without a break.
func (t *timeline) lasts(seconds int, holds func(moment) bool) bool {
	run := 0
	for _, at := range t.moments {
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
