package policy

import (
	"cmp"
	"fmt"
	"iter"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// The leader probes the scrubbers and passes the results in a decide.ScrubberRequest. Only changes
// of health are written to the raft log. A new leader therefore starts from the health that its
// predecessor knew, and signals are decided without I/O.

const (
	// FailedChecks is how many consecutive health checks must fail before a scrubber is down.
	FailedChecks = 3
	// CheckFreshness is how long the result of a health check remains valid. After that, the health
	// is unknown.
	CheckFreshness = 3 * inventory.MaxCheckInterval
	// scrubberAdmissionShare is the fraction of a scrubber's capacity up to which new attacks are
	// diverted to it. Diverted attacks fall back only when the load exceeds the full capacity.
	scrubberAdmissionShare = 0.9
	// ScrubberTurnedAwayFor is how long a scrubber is reported as full after it had no capacity for
	// a new attack.
	ScrubberTurnedAwayFor = 2 * time.Minute
)

// ScrubberState indicates whether a scrubber can be used.
type ScrubberState string

// The states of a scrubber. ScrubberStatus.Health is always up, down or unknown.
const (
	ScrubberUp       ScrubberState = "up"
	ScrubberDown     ScrubberState = "down"
	ScrubberUnknown  ScrubberState = "unknown"
	ScrubberFull     ScrubberState = "full"
	ScrubberDisabled ScrubberState = "disabled"
)

// ScrubberStatus is the replicated status of a scrubber.
type ScrubberStatus struct {
	Name   string        `level:"4"`
	Health ScrubberState `level:"4"`
	// Since is the time at which Health last changed. It is zero before the first result.
	Since   time.Time `level:"4"`
	Problem string    `level:"4"` // why the scrubber is not up
	// Outages counts consecutive failures and overloads that each followed the previous one within
	// an hour. OutageAt is the time of the last one.
	Outages  int       `level:"4"`
	OutageAt time.Time `level:"4"`
	// FullUntil is set after an overload. No further attacks are diverted to the scrubber before
	// this time.
	FullUntil time.Time `level:"4"`
	// TurnedAway is the approximate time at which the scrubber last had no capacity for a new
	// attack.
	TurnedAway time.Time `level:"4"`
}

// PutScrubberStatus replaces the status of a scrubber. It is removed with the document.
type PutScrubberStatus struct {
	Status ScrubberStatus `level:"4"`
}

func (*PutScrubberStatus) isChange() {}
func (*PutScrubberStatus) isRecord() {}

func (c *PutScrubberStatus) auditObject() string { return "Scrubber/" + c.Status.Name }

// ScrubberCheck describes the latest streak of identical health check results for a scrubber. Its
// times use the same clock as the log entries.
type ScrubberCheck struct {
	Name    string    `level:"4"`
	URL     string    `level:"4"` // the probed URL
	Problem string    `level:"4"` // empty if healthy
	Count   int       `level:"4"`
	Since   time.Time `level:"4"` // time of the streak's first result
	At      time.Time `level:"4"` // time of the latest result
}

func (s *State) putScrubberStatus(c *PutScrubberStatus) error {
	if c == nil || c.Status.Name == "" {
		return fmt.Errorf("cannot store a scrubber status without a name: %w", ErrBadChange)
	}
	status := c.Status
	s.scrubbers.Set([]byte(status.Name), &status)
	return nil
}

// Scrubbers yields the Scrubber documents, by name.
func (s *State) Scrubbers() iter.Seq[*inventory.Scrubber] { return s.inv.Scrubbers() }

// Scrubber returns a Scrubber document by name.
func (s *State) Scrubber(name string) (*inventory.Scrubber, bool) { return s.inv.Scrubber(name) }

// Diversions yields the announced mitigations that are diverted to a scrubber or wait for one, by
// id.
func (s *State) Diversions() iter.Seq[*Mitigation] { return unwrapMitigations(s.diversions.Values()) }

// DiversionCount returns the number of announced mitigations that are diverted to a scrubber or are
// waiting for one.
func (s *State) DiversionCount() int { return s.diversions.N }

// UsesScrubbers reports whether there is any Scrubber document or diversion, and thus any work for
// a decide.ScrubberRequest.
func (s *State) UsesScrubbers() bool { return s.inv.ScrubberCount()+s.diversions.N > 0 }

// ScrubberStatus returns the status of a scrubber, whose health is unknown before the first check.
func (s *State) ScrubberStatus(name string) ScrubberStatus {
	if status, ok := s.scrubbers.Get([]byte(name)); ok {
		return *status
	}
	return ScrubberStatus{Name: name, Health: ScrubberUnknown, Problem: "no health check result yet"}
}

// HoldDown returns the hold-down time of the scrubber d: how long it stays unused after an outage.
// The time doubles with each further recent outage, to at most eight times the configured value,
// and is 0 if there was no outage.
func (st ScrubberStatus) HoldDown(d *inventory.Scrubber) time.Duration {
	if st.Outages == 0 {
		return 0
	}
	return d.HealthCheck.Hold() << min(st.Outages-1, maxDoublings)
}

// ScrubberFault returns the reason why a scrubber is unusable regardless of its load, or the zero
// Reason if it is usable.
func (s *State) ScrubberFault(name string) reason.Reason {
	d, ok := s.Scrubber(name)
	switch st := s.ScrubberStatus(name); {
	case !ok:
		return reason.UnknownScrubber.Textf("there is no scrubber %q", inventory.Clip(name))
	case d.Disabled:
		return reason.ScrubberUnavailable.Textf("scrubber %s is disabled", name)
	case st.Health == ScrubberDown:
		return reason.ScrubberUnavailable.Textf("scrubber %s is down (%s)", name, st.Problem)
	case st.Health != ScrubberUp:
		return reason.ScrubberUnavailable.Textf("the health of scrubber %s is unknown (%s)", name, st.Problem)
	}
	return reason.Reason{}
}

// ScrubberLoad returns the sum of the reported rates of the attacks that are diverted to a
// scrubber.
func (s *State) ScrubberLoad(name string) (sum flowspec.BytesPerSecond) {
	for m := range s.Diversions() {
		if m.DivertedTo(name) {
			sum += m.Diversion.Rate
		}
	}
	return sum
}

// ScrubberAdmission returns the reason why a further attack of the given rate cannot be diverted to
// the named scrubber, whose current load is given. It returns the zero Reason if the attack can be
// diverted. A rate of 0 means unknown.
func (s *State) ScrubberAdmission(name string, load, rate flowspec.BytesPerSecond, now time.Time) reason.Reason {
	if why := s.ScrubberFault(name); why.Code != "" {
		return why
	}
	d, _ := s.Scrubber(name)
	if until := s.ScrubberStatus(name).FullUntil; now.Before(until) {
		return reason.ScrubberFull.Textf("scrubber %s was overloaded and takes no more until %s", name, until.UTC().Format(time.RFC3339))
	}
	if load+rate > scrubberAdmissionShare*d.Capacity {
		return reason.ScrubberFull.Textf("scrubber %s has no room: its load would be %s, above %.0f %% of its capacity of %s",
			name, RoundMeasured(load+rate), 100*scrubberAdmissionShare, d.Capacity)
	}
	return reason.Reason{}
}

// ScrubberReport is the summary of a scrubber that is shown to operators.
type ScrubberReport struct {
	State ScrubberState
	// Since is the time at which the health last changed. It is zero before the first result.
	Since   time.Time
	Problem string // empty while the scrubber is up
	Load    flowspec.BytesPerSecond
	// Unmeasured counts the diverted mitigations that have no reported rate and are therefore
	// missing from Load.
	Unmeasured           int
	Diverted, FallenBack []MitigationID
}

// ScrubberReport returns the state, the load and the mitigations of scrubber d at now.
func (s *State) ScrubberReport(d *inventory.Scrubber, now time.Time) ScrubberReport {
	st := s.ScrubberStatus(d.Name)
	r := ScrubberReport{State: st.Health, Since: st.Since, Problem: s.ScrubberFault(d.Name).Text, Load: s.ScrubberLoad(d.Name)}
	full := s.ScrubberAdmission(d.Name, r.Load, 0, now).Text
	for m := range s.Diversions() {
		switch {
		case m.DivertedTo(d.Name):
			r.Diverted = append(r.Diverted, m.ID)
			if m.Diversion.Rate == 0 && m.Phase == Active {
				r.Unmeasured++
			}
		case m.Diversion.Scrubber == d.Name:
			r.FallenBack = append(r.FallenBack, m.ID)
			if m.Diversion.Standby.Code == reason.ScrubberFull && m.Phase == Active {
				full = cmp.Or(full, m.Diversion.Standby.Text)
			}
		}
	}
	if now.Sub(st.TurnedAway) < ScrubberTurnedAwayFor {
		full = cmp.Or(full, fmt.Sprintf("scrubber %s had no capacity for a new attack", d.Name))
	}
	switch hold := st.HoldDown(d); {
	case d.Disabled:
		r.State = ScrubberDisabled
	case st.Health != ScrubberUp && hold > 0:
		r.Problem += fmt.Sprintf("; it is used again after %s of successful checks", reason.Span(hold))
	case st.Health == ScrubberUp && full != "":
		r.State, r.Problem = ScrubberFull, full
	}
	return r
}

// LoadKnown reports whether the field Load is meaningful. If no diverted attack has a reported
// rate, the load is unknown rather than 0.
func (r *ScrubberReport) LoadKnown() bool { return r.Load > 0 || r.Unmeasured == 0 }

// DiversionRate is the rate of attack traffic that a mitigation sends to its scrubber, or would
// send if it were diverted.
type DiversionRate struct {
	ID   MitigationID            `level:"4"`
	Rate flowspec.BytesPerSecond `level:"4"`
}
