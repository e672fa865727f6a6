package judge

import (
	"slices"
	"strings"

	"github.com/tidegate/tidegate/integration/defence/traffic"
	"github.com/tidegate/tidegate/internal/lab/truth"
)

const (
	// offlineShare is the fraction of its normal traffic below which a customer counts as offline.
	// With real TCP, a flood that left about half of the traffic let less than a third of the web
	// pages load.
	offlineShare = 0.6
	// offlineFailedShare is the fraction of a service's connections that discard rules must break
	// for the customer to count as offline, regardless of the traffic volume that arrives.
	offlineFailedShare = 0.9
	// wellShare is the fraction of every legitimate stream that must arrive for a customer to count
	// as clearly unharmed.
	wellShare = 0.95
)

// Told holds the properties of an open incident that an operator sees.
type Told struct {
	Incident string
	// Link is true if the incident concerns the link's address, which counts as a separate victim.
	Link          bool
	Pages         bool
	Held          bool
	Status        string
	BlamesRule    bool
	Probed        bool // the link answers probes
	UnfilteredSYN bool // a SYN flood without a mitigation
}

// Operator compares the statuses and pages that the operator received with the true state of the
// customers.
type Operator struct {
	OfflineSeconds int `json:"offline_seconds"` // maximum over all customers
	// FirstPage is the number of seconds from the event's start to the first page, or -1 if there
	// was none.
	FirstPage int `json:"first_page"`
	Incidents int `json:"incidents"` // maximum over all customers
	// Unpaged is true if an attack, a flash crowd or a rule kept a customer offline for more than
	// 90 s without a page.
	Unpaged bool `json:"unpaged"`
	// ShownMitigatedWhileOffline is true if an attack was shown as mitigated (state "held") while the customer was
	// offline for more than 30 s.
	HeldOffline bool `json:"held_offline"`
	// NeedlessPage is true if there was a page for a line that had free capacity, or that was only
	// busy with transfers that back off.
	NeedlessPage bool `json:"needless_page"`

	// Untruths describes the ways in which a status contradicted the true state.
	Untruths string `json:"untruths,omitempty"`
}

// timeline holds the state and the incidents of one customer for each second since the event's
// start.
type timeline struct {
	moments                  truth.Timeline
	incidents, linkIncidents []string
	exhausts                 bool // see truth.Case
}

// Tell records the open incidents that the operator currently sees for a customer, which may be
// none. Call it for each customer after each call of Play.
func (m *Meter) Tell(customer int, incidents []Told) {
	if m.timelines == nil {
		m.timelines = make([]timeline, len(m.prefixes))
	}
	if len(m.seconds) == 0 {
		return
	}
	t := &m.timelines[customer]
	now := truth.Moment{Offline: m.isOffline(customer), Well: m.isUnharmed(customer), Calm: len(incidents) > 0}
	for _, view := range incidents {
		now.Paged = now.Paged || view.Pages
		now.Held = now.Held || view.Held
		now.Calm = now.Calm && truth.IndicatesNoProblem(view.Status)
		now.Checking = now.Checking || view.Status == "checking"
		now.BlamesRule = now.BlamesRule || view.BlamesRule
		now.Probed = now.Probed || view.Probed
		pagesForSYNFlood := view.UnfilteredSYN && view.Pages
		t.exhausts = t.exhausts || view.Link || pagesForSYNFlood
		seen := &t.incidents
		if view.Link {
			seen = &t.linkIncidents
		}
		if !slices.Contains(*seen, view.Incident) {
			*seen = append(*seen, view.Incident)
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
		if s.failed >= offlineFailedShare {
			return true
		}
		wanted += s.rate * s.MeanLength
		arrived += s.rate * s.MeanLength * s.arrives
	}
	return arrived < offlineShare*wanted
}

func (m *Meter) isUnharmed(customer int) bool {
	for i := range m.streams {
		s := &m.streams[i]
		activeLegitimate := s.Kind != traffic.Attack && s.rate > 0
		if s.customer == customer && activeLegitimate && min(s.arrives, 1-s.failed) < wellShare {
			return false
		}
	}
	return true
}

// evaluateOperatorView compares the recorded incidents with the true state of the customers. It
// returns nil if Tell was never called.
func (m *Meter) evaluateOperatorView(undefended *Meter, delay int) *Operator {
	if m.timelines == nil {
		return nil
	}
	o := &Operator{FirstPage: -1}
	undisturbed := m.scenario.Goal == traffic.Leave && m.peakRules == 0
	onlyBusy := undisturbed && !m.flashCrowdOverloadsLine(undefended)
	var untruths []string
	for _, t := range m.timelines {
		o.OfflineSeconds = max(o.OfflineSeconds, offlineSeconds(t.moments))
		o.Incidents = max(o.Incidents, len(t.incidents), len(t.linkIncidents))
		o.Unpaged = o.Unpaged || (!onlyBusy && t.moments.OfflineWithoutPage())
		o.HeldOffline = o.HeldOffline || t.moments.ShownMitigatedWhileOffline()
		untruths = append(untruths, t.moments.MisleadingStatuses(truth.Case{Delay: delay, OnlyBusy: onlyBusy, Exhausts: t.exhausts})...)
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
		seconds += boolToInt(at.Offline)
	}
	return seconds
}
