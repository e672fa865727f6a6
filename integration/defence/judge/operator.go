package judge

import (
	"slices"

	"github.com/tidegate/tidegate/integration/defence/traffic"
)

const (
	// offlineBelow is the share of its usual traffic below which a customer is offline. With real TCP, a flood that left about
	// half of it let under a third of the pages load.
	offlineBelow = 0.6
	// cutFrom is the share of a service's connections that discards must break for the customer to count as offline, too.
	cutFrom = 0.9
	// pageWithin is how many seconds a customer may be offline without a page.
	pageWithin = 90
	// heldWithin is how many seconds the status may say "held" while the customer is offline: the time allowed for a revision.
	heldWithin = 30
	// recoveredAfter is how many seconds online end an outage. The seconds of one that pulses faster are added up.
	recoveredAfter = 30
)

// Told is what the operator sees of one of a customer's open incidents.
type Told struct {
	Incident   string
	Link       bool // an attacked link is a victim of its own
	Pages      bool
	Held       bool
	Status     string
	BlamesRule bool
	Probed     bool // the link answers probes
}

// Operator compares what the operator was told with what happened.
type Operator struct {
	OfflineSeconds int  `json:"offline_seconds"` // of the customer that had the most
	FirstPage      int  `json:"first_page"`      // seconds from the event's start; -1: never
	Incidents      int  `json:"incidents"`       // of the customer that had the most
	Unpaged        bool `json:"unpaged"`         // an attack, a crowd or a rule kept a customer offline for 90 s without a page
	HeldOffline    bool `json:"held_offline"`    // the status said "held" for 30 s in which the customer was offline
	NeedlessPage   bool `json:"needless_page"`   // for a line that had room, or was only busy with transfers that back off

	Untruths []string `json:"untruths,omitempty"`
}

// moment is one second of a customer.
type moment struct {
	offline, well, probed                   bool // the truth
	paged, held, calm, checking, blamesRule bool // what the operator is told
}

// timeline is a customer from the event's start on.
type timeline struct {
	moments                  []moment
	incidents, linkIncidents []string
}

// Tell records a customer's open incidents, which may be none. Call it after each Play, for each customer.
func (m *Meter) Tell(customer int, incidents []Told) {
	if m.timelines == nil {
		m.timelines = make([]timeline, len(m.prefixes))
	}
	if len(m.seconds) == 0 {
		return
	}
	t := &m.timelines[customer]
	now := moment{offline: m.isOffline(customer), well: m.isWell(customer), calm: len(incidents) > 0}
	for _, told := range incidents {
		now.paged = now.paged || told.Pages
		now.held = now.held || told.Held
		now.calm = now.calm && slices.Contains([]string{"protected", "watching", "over"}, told.Status)
		now.checking = now.checking || told.Status == "checking"
		now.blamesRule = now.blamesRule || told.BlamesRule
		now.probed = now.probed || told.Probed
		seen := &t.incidents
		if told.Link {
			seen = &t.linkIncidents
		}
		if !slices.Contains(*seen, told.Incident) {
			*seen = append(*seen, told.Incident)
		}
	}
	t.moments = append(t.moments, now)
}

func (m *Meter) isOffline(customer int) bool {
	var wanted, arrived float64
	for i := range m.streams {
		s := &m.streams[i]
		if s.customer != customer || s.Kind != traffic.Usual {
			continue
		}
		if s.failed >= cutFrom {
			return true
		}
		wanted += s.rate * s.MeanLength
		arrived += s.rate * s.MeanLength * s.arrives
	}
	return arrived < offlineBelow*wanted
}

func (m *Meter) isWell(customer int) bool {
	for i := range m.streams {
		s := &m.streams[i]
		if s.customer == customer && s.Kind != traffic.Attack && s.rate > 0 && min(s.arrives, 1-s.failed) < wellFrom {
			return false
		}
	}
	return true
}

// operator returns nil if Tell was never called.
func (m *Meter) operator(undefended *Meter, delay int) *Operator {
	if m.timelines == nil {
		return nil
	}
	o := &Operator{FirstPage: -1}
	undisturbed := m.scenario.Goal == traffic.Leave && m.mostRules == 0
	onlyBusy := undisturbed && !m.crowdOverfills(undefended)
	for _, t := range m.timelines {
		o.OfflineSeconds = max(o.OfflineSeconds, offlineSeconds(t.moments))
		o.Incidents = max(o.Incidents, len(t.incidents), len(t.linkIncidents))
		o.Unpaged = o.Unpaged || (!onlyBusy && t.staysOffline(pageWithin, func(at moment) bool { return !at.paged }))
		o.HeldOffline = o.HeldOffline || t.staysOffline(heldWithin, func(at moment) bool { return at.held })
		o.Untruths = append(o.Untruths, t.untruths(delay, onlyBusy)...)
		first := slices.IndexFunc(t.moments, func(at moment) bool { return at.paged })
		if first >= 0 && (o.FirstPage < 0 || first < o.FirstPage) {
			o.FirstPage = first
		}
	}
	o.NeedlessPage = onlyBusy && o.FirstPage >= 0
	return o
}

// staysOffline reports whether an outage had more than so many seconds while a condition held without a break.
func (t *timeline) staysOffline(seconds int, while func(moment) bool) bool {
	var offline, online int
	for _, at := range t.moments {
		online++
		if at.offline {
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

func offlineSeconds(moments []moment) (seconds int) {
	for _, at := range moments {
		seconds += count(at.offline)
	}
	return seconds
}
