package judge

import (
	"slices"
	"strings"

	"github.com/tidegate/tidegate/integration/defence/traffic"
	"github.com/tidegate/tidegate/internal/lab/truth"
)

const (
	// offlineBelow is the share of its usual traffic below which a customer is offline. With real TCP, a flood that left about
	// half of it let under a third of the pages load.
	offlineBelow = 0.6
	// cutFrom is the share of a service's connections that discards must break for the customer to count as offline, too.
	cutFrom = 0.9
	// wellFrom is the share of every legitimate stream that arrives while a customer is surely well.
	wellFrom = 0.95
)

// Told is what the operator sees of one of a customer's open incidents.
type Told struct {
	Incident      string
	Link          bool // an attacked link is a victim of its own
	Pages         bool
	Held          bool
	Status        string
	BlamesRule    bool
	Probed        bool // the link answers probes
	UnfilteredSYN bool // it is a SYN flood without a rule
}

// Operator compares what the operator was told with what happened.
type Operator struct {
	OfflineSeconds int  `json:"offline_seconds"` // of the customer that had the most
	FirstPage      int  `json:"first_page"`      // seconds from the event's start; -1: never
	Incidents      int  `json:"incidents"`       // of the customer that had the most
	Unpaged        bool `json:"unpaged"`         // an attack, a crowd or a rule kept a customer offline for 90 s without a page
	HeldOffline    bool `json:"held_offline"`    // the status said "held" for 30 s in which the customer was offline
	NeedlessPage   bool `json:"needless_page"`   // for a line that had room, or was only busy with transfers that back off

	Untruths string `json:"untruths,omitempty"` // the ways in which a status was untrue
}

// timeline is a customer from the event's start on.
type timeline struct {
	moments                  truth.Timeline
	incidents, linkIncidents []string
	exhausts                 bool // see truth.Case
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
	now := truth.Moment{Offline: m.isOffline(customer), Well: m.isWell(customer), Calm: len(incidents) > 0}
	for _, told := range incidents {
		now.Paged = now.Paged || told.Pages
		now.Held = now.Held || told.Held
		now.Calm = now.Calm && truth.IsCalm(told.Status)
		now.Checking = now.Checking || told.Status == "checking"
		now.BlamesRule = now.BlamesRule || told.BlamesRule
		now.Probed = now.Probed || told.Probed
		pagesForSYNFlood := told.UnfilteredSYN && told.Pages
		t.exhausts = t.exhausts || told.Link || pagesForSYNFlood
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
		activeLegitimate := s.Kind != traffic.Attack && s.rate > 0
		if s.customer == customer && activeLegitimate && min(s.arrives, 1-s.failed) < wellFrom {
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
	var untruths []string
	for _, t := range m.timelines {
		o.OfflineSeconds = max(o.OfflineSeconds, offlineSeconds(t.moments))
		o.Incidents = max(o.Incidents, len(t.incidents), len(t.linkIncidents))
		o.Unpaged = o.Unpaged || (!onlyBusy && t.moments.Unpaged())
		o.HeldOffline = o.HeldOffline || t.moments.HeldOffline()
		untruths = append(untruths, t.moments.Untruths(truth.Case{Delay: delay, OnlyBusy: onlyBusy, Exhausts: t.exhausts})...)
		first := slices.IndexFunc(t.moments, func(at truth.Moment) bool { return at.Paged })
		if first >= 0 && (o.FirstPage < 0 || first < o.FirstPage) {
			o.FirstPage = first
		}
	}
	slices.Sort(untruths)
	o.Untruths = strings.Join(slices.Compact(untruths), ", and ")
	o.NeedlessPage = onlyBusy && o.FirstPage >= 0
	return o
}

func offlineSeconds(moments []truth.Moment) (seconds int) {
	for _, at := range moments {
		seconds += count(at.Offline)
	}
	return seconds
}
