// Package truth checks the statuses and pages that an operator saw against the actual condition of
// a customer. A Timeline holds both for each second, and its methods find missing pages and
// misleading statuses.
//
// The simulated benchmark in integration/defence and package drill use it. It shares no code with
// the product that it checks.
package truth

import "slices"

const (
	// maxUnpagedSeconds is how long a customer may be offline without a page.
	maxUnpagedSeconds = 90
	// maxHeldSeconds is how long an attack may be shown as held, which means successfully
	// mitigated, while the customer is offline. It is the time allowed for revising the status.
	maxHeldSeconds = 30
	// recoverySeconds is how long a customer must be online for an outage to end. Outages with
	// shorter breaks between them are added up.
	recoverySeconds = 30
	// maxCheckingSeconds is how long the status may remain "checking" while probes succeed and the
	// normal traffic has returned.
	maxCheckingSeconds = 60
	// maxBriefOutageSeconds is the longest outage that does not justify a page.
	maxBriefOutageSeconds = 30
	// maxBlameSeconds is how long a rule may be blamed for harm while the customer is healthy: 20
	// seconds to collect samples, and 20 to avoid flapping.
	maxBlameSeconds = 40
)

// These are the descriptions of misleading statuses that Timeline.MisleadingStatuses returns.
const (
	CalmWhileOffline = "is shown as protected, watching or over while it is offline"
	CheckingTooLong  = "is shown as checking despite clean probes and returned traffic"
	HelpfulBlamed    = "blames a rule that helps"
	PagedThoughBack  = "pages although it was back within 30 s"
)

// Moment holds the actual and the reported condition of a customer during one second.
type Moment struct {
	// These fields hold the actual condition. Offline means that the customer has an outage, Well
	// that its legitimate traffic gets through, and Probed that its link answers probes.
	Offline, Well, Probed bool
	// These fields hold what the operator sees. Paged means that a page is active, Held that the
	// attack is shown as successfully mitigated, Calm that the status signals no problem (see
	// IndicatesNoProblem), Checking that the status is "checking", and BlamesRule that a rule is blamed for
	// harm.
	Paged, Held, Calm, Checking, BlamesRule bool
}

// Timeline holds one Moment for each consecutive second.
type Timeline []Moment

// Case holds the properties of a scenario for which Timeline.MisleadingStatuses makes allowances.
type Case struct {
	Delay int // flow export delay in seconds
	// OnlyBusy is true if only legitimate transfers fill the line.
	OnlyBusy bool
	// Exhausts is true if the attack may exhaust a router or a server. The line does not show that,
	// so a page without an outage is acceptable.
	Exhausts bool
}

// IndicatesNoProblem reports whether an incident status signals to the operator that there is no problem.
func IndicatesNoProblem(status string) bool {
	return slices.Contains([]string{"protected", "watching", "over"}, status)
}

// OfflineWithoutPage reports whether the customer was offline for too long without a page.
func (t Timeline) OfflineWithoutPage() bool {
	return t.offlineLongerThan(maxUnpagedSeconds, func(at Moment) bool { return !at.Paged })
}

// ShownMitigatedWhileOffline reports whether the attack was shown as successfully mitigated (held) for too long
// while the customer was offline.
func (t Timeline) ShownMitigatedWhileOffline() bool {
	return t.offlineLongerThan(maxHeldSeconds, func(at Moment) bool { return at.Held })
}

// MisleadingStatuses returns a description of each way in which the statuses or pages in the timeline misled
// the operator.
func (t Timeline) MisleadingStatuses(c Case) (out []string) {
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
	add(!c.OnlyBusy && t.offlineLongerThan(maxHeldSeconds+c.Delay, func(at Moment) bool { return at.Calm }), CalmWhileOffline)
	add(t.holdsLongerThan(maxCheckingSeconds+c.Delay, func(at Moment) bool { return at.Well && at.Probed && at.Checking }), CheckingTooLong)
	add(t.holdsLongerThan(maxBlameSeconds+c.Delay, func(at Moment) bool { return at.Well && at.BlamesRule }), HelpfulBlamed)
	pageExcused := c.Exhausts || c.OnlyBusy
	add(paged && unwell <= maxBriefOutageSeconds && !pageExcused, PagedThoughBack)
	return out
}

// holdsLongerThan reports whether a condition held without interruption for more than the given
// number of seconds.
func (t Timeline) holdsLongerThan(seconds int, holds func(Moment) bool) bool {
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

// offlineLongerThan reports whether the customer was offline for more than the given number of
// seconds while a condition held without interruption. Outages less than recoverySeconds apart are
// added up.
func (t Timeline) offlineLongerThan(seconds int, while func(Moment) bool) bool {
	var offline, online int
	for _, at := range t {
		online++
		if at.Offline {
			offline++
			online = 0
		}
		if !while(at) || online >= recoverySeconds {
			offline = 0
		}
		if offline > seconds {
			return true
		}
	}
	return false
}
