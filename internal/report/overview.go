package report

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
)

const (
	// maxShownGroups and maxShownLargest limit the overview's tables so that it fits on one printed
	// page.
	maxShownGroups  = 8
	maxShownLargest = 5
)

// Overview is the first page of a report on a period. False alarms, exceptions, manual rules and
// drills have their own counts, and are excluded from the other statistics. Only their outages count
// as harm.
type Overview struct {
	Harm Harm `json:"harm"`
	// Previous is the harm of the preceding period. It is nil if there is no complete history of
	// that period.
	Previous *Harm `json:"previous_harm"`

	Incidents int `json:"incidents"`
	Mitigated int `json:"mitigated"`
	// Failed is the number of incidents whose rules reached no router, or in which the customer was
	// harmed although rules were active.
	Failed   int `json:"rules_failed"`
	OnLinks  int `json:"on_links"`
	Observed int `json:"in_observe_mode"`
	// Outages is the number of incidents in which a mitigation discarded all traffic to its targets.
	Outages int `json:"outages"`
	// OutagesWithoutAttack is the number of manual rules and false alarms that did the same.
	OutagesWithoutAttack int `json:"outages_without_attack"`
	// BeganEarlier is the number of incidents that were already ongoing when the period began.
	BeganEarlier         int `json:"began_earlier"`
	FalseAlarms          int `json:"false_alarms"`
	FalseAlarmsWithRules int `json:"false_alarms_with_rules"`
	ManualRules          int `json:"manual_rules"`
	Excepted             int `json:"under_exceptions"`
	Drills               int `json:"drills,omitempty"`

	// MedianSecondsToMitigate and LongestSecondsToMitigate describe the time from the attack's start
	// to the first rule. They are nil if no incident had a rule.
	MedianSecondsToMitigate  *float64 `json:"median_seconds_to_mitigate"`
	LongestSecondsToMitigate *float64 `json:"longest_seconds_to_mitigate"`

	ByCustomer Groups `json:"by_customer"`
	// ByVector counts an incident once for each of its vectors.
	ByVector Groups     `json:"by_vector"`
	Largest  []Incident `json:"largest"`
	Chart    Histogram  `json:"chart"`
	Missing  []string   `json:"missing,omitempty"` // gaps in the incident history
}

// Group sums up the incidents of one customer or one vector.
type Group struct {
	Name      string   `json:"name"`
	Incidents int      `json:"incidents"`
	Mitigated int      `json:"mitigated"`
	Peak      *float64 `json:"peak_bits_per_second"` // highest peak; nil if unknown
}

// Groups is a list of groups in descending order of their number of incidents, and then of their
// peak rate.
type Groups []*Group

// Shown returns the groups that fit on the overview page.
func (g Groups) Shown() Groups { return g[:min(len(g), maxShownGroups)] }

// More returns the number of groups that Shown omits.
func (g Groups) More() int { return len(g) - len(g.Shown()) }

type groupsByKey map[string]*Group

func (all groupsByKey) add(key, name string, in *Incident) {
	if all[key] == nil {
		all[key] = &Group{}
	}
	g := all[key]
	g.Name = name // If a customer was renamed, the latest name is used.
	g.Incidents++
	if isMitigated(in.kind) {
		g.Mitigated++
	}
	if orZero(in.Peak) > orZero(g.Peak) {
		g.Peak = in.Peak
	}
}

func (all groupsByKey) sorted() Groups {
	out := slices.AppendSeq(Groups{}, maps.Values(all))
	slices.SortFunc(out, func(a, b *Group) int {
		return cmp.Or(cmp.Compare(b.Incidents, a.Incidents), cmp.Compare(orZero(b.Peak), orZero(a.Peak)), cmp.Compare(a.Name, b.Name))
	})
	return out
}

// overviewOf sums up incidents, which must be sorted by start time. If the start of the period is
// the zero time, the period starts with the first incident.
func overviewOf(all []Incident, from, to time.Time) *Overview {
	o := &Overview{}
	customers := groupsByKey{}
	vectors := groupsByKey{}
	attacks := []Incident{}
	var delays []float64
	var outageMinutes float64
	for _, in := range all {
		o.FalseAlarms += in.falseAlarms
		o.FalseAlarmsWithRules += in.falseAlarms
		kind := in.kind
		if in.manual {
			kind = incident.OutcomeManual // Even if its outcome is an outage, it is no attack.
		}
		if in.cutOff && (kind == incident.OutcomeManual || kind == incident.OutcomeFalseAlarm) {
			o.OutagesWithoutAttack++
			outageMinutes += orZero(in.HarmMinutes)
		}
		switch kind {
		case incident.OutcomeManual:
			o.ManualRules++
			continue
		case incident.OutcomeDrill:
			o.Drills++
			continue
		case incident.OutcomeExcepted:
			o.Excepted++
			continue
		case incident.OutcomeFalseAlarm:
			o.FalseAlarms++
			if in.hadRules {
				o.FalseAlarmsWithRules++
			}
			continue
		case incident.OutcomeProtected, incident.OutcomeAnnounced:
			o.Mitigated++
		case incident.OutcomeFailed, incident.OutcomeUndelivered:
			o.Failed++
		case incident.OutcomeOutage:
			o.Outages++
		case incident.OutcomeLink:
			o.OnLinks++
		case incident.OutcomeObserved:
			o.Observed++
		case incident.OutcomeNoRule, incident.OutcomeHarmless:
			// These outcomes have no counter of their own.
		}
		if in.SecondsToMitigate != nil && in.kind != incident.OutcomeOutage {
			delays = append(delays, *in.SecondsToMitigate)
		}
		if in.Began.Before(from) {
			o.BeganEarlier++
		}
		attacks = append(attacks, in)
		customers.add(in.CustomerID, in.Customer, &in)
		for _, v := range in.Vectors {
			vectors.add(v, v, &in)
		}
	}
	o.Incidents = len(attacks)
	o.Harm = sumIncidentHarm(attacks, incident.Period{From: from, Until: to})
	o.Harm.Minutes += outageMinutes
	if len(delays) > 0 {
		o.MedianSecondsToMitigate = median(delays)
		o.LongestSecondsToMitigate = new(slices.Max(delays))
	}
	o.ByCustomer = customers.sorted()
	o.ByVector = vectors.sorted()
	o.Chart = histogramOf(attacks, from, to)
	slices.SortStableFunc(attacks, func(a, b Incident) int { return cmp.Compare(orZero(b.Peak), orZero(a.Peak)) })
	o.Largest = attacks[:min(len(attacks), maxShownLargest)]
	return o
}

// Figure is one of the key statistics at the top of the overview.
type Figure struct{ Name, Value, Note string }

// Figures returns the key statistics for the top of the overview.
func (o *Overview) Figures() []Figure {
	out := append(o.harmFigures(), Figure{"Incidents", strconv.Itoa(o.Incidents), fmt.Sprintf("%d mitigated", o.Mitigated)})
	if len(o.Largest) > 0 {
		out = append(out, Figure{"Highest peak", Outcome{Peak: o.Largest[0].Peak}.PeakText(), "reported or estimated"})
	}
	if o.MedianSecondsToMitigate != nil {
		out = append(out, Figure{"Time to mitigate", delayText(*o.MedianSecondsToMitigate), "median; longest " + delayText(*o.LongestSecondsToMitigate)})
	}
	return append(out, Figure{"False alarms", strconv.Itoa(o.FalseAlarms), fmt.Sprintf("%d with rules", o.FalseAlarmsWithRules)})
}

// Notes returns a paragraph that explains what the overview's statistics include and exclude.
func (o *Overview) Notes() string {
	notes := []string{
		"An incident groups the attacks on one victim, and ends after ten minutes without an attack. False alarms are not counted as incidents.",
	}
	if o.MedianSecondsToMitigate != nil {
		notes = append(notes, "The time to mitigate runs from the attack's start to the first rule. If the flows do not show the start, it is the first report.")
	}
	if o.Failed > 0 {
		notes = append(notes, "In "+format.Plural(o.Failed, "incident")+" the rules reached no router or did not prevent harm.")
	}
	if o.Outages > 0 {
		notes = append(notes, "In "+format.Plural(o.Outages, "incident")+" all traffic to the targets was discarded, which counts as harm and not as mitigated.")
	}
	if o.OutagesWithoutAttack > 0 {
		notes = append(notes, "The harm includes "+format.Plural(o.OutagesWithoutAttack, "outage")+" in which a manual rule or a false alarm discarded all traffic to its targets.")
	}
	if o.Harm.Unrecorded > 0 {
		notes = append(notes, "Harm was not recorded for "+format.Plural(o.Harm.Unrecorded, "older incident")+", whose duration counts as unknown.")
	}
	if rest := o.Incidents - o.Mitigated - o.Failed - o.Outages; rest > 0 {
		notes = append(notes, fmt.Sprintf("Without a rule: %d on link addresses, %d in observe mode, %d other.", o.OnLinks, o.Observed, rest-o.OnLinks-o.Observed))
	}
	if o.BeganEarlier > 0 {
		notes = append(notes, format.Plural(o.BeganEarlier, "incident")+" began before this period. Only harm inside the period counts.")
	}
	if o.Excepted > 0 {
		notes = append(notes, "Not counted: "+format.Plural(o.Excepted, "event")+" under an exception, such as a planned transfer.")
	}
	if o.ManualRules > 0 {
		notes = append(notes, "Not counted: "+format.Plural(o.ManualRules, "manual intervention")+" without a reported attack.")
	}
	if o.Drills > 0 {
		notes = append(notes, "Not counted: "+format.Plural(o.Drills, "drill")+" with simulated traffic.")
	}
	return strings.Join(notes, " ")
}

func delayText(seconds float64) string {
	if seconds < 1 {
		return "under 1s"
	}
	return (time.Duration(math.Round(seconds)) * time.Second).String()
}
