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

// The leader probes scrubbers and passes the results in a ScrubberRequest. Only changes of health are logged, so a new leader
// starts from what the previous one knew, and signals are decided without I/O.

const (
	// FailedChecks is how many consecutive health checks must fail before a scrubber is down.
	FailedChecks = 3
	// CheckFreshness is how long the result of a health check counts. After that the health is unknown.
	CheckFreshness = 3 * inventory.MaxCheckInterval
	// admitShare is the share of the capacity up to which attacks are diverted. They fall back only above all of it.
	admitShare = 0.9
	// ScrubberTurnedAwayFor is how long a scrubber counts as full after an attack did not fit.
	ScrubberTurnedAwayFor = 2 * time.Minute
)

// ScrubberState says whether a scrubber can be used.
type ScrubberState string

// The states of a scrubber. ScrubberStatus.Health has only the first three.
const (
	ScrubberUp       ScrubberState = "up"
	ScrubberDown     ScrubberState = "down"
	ScrubberUnknown  ScrubberState = "unknown"
	ScrubberFull     ScrubberState = "full"
	ScrubberDisabled ScrubberState = "disabled"
)

// ScrubberStatus is the replicated status of a scrubber.
type ScrubberStatus struct {
	Name    string        `level:"4"`
	Health  ScrubberState `level:"4"`
	Since   time.Time     `level:"4"` // of Health; zero before the first result
	Problem string        `level:"4"` // why it is not up
	// Outages counts the failures and overloads that followed each other within an hour, the last one at OutageAt.
	Outages    int       `level:"4"`
	OutageAt   time.Time `level:"4"`
	FullUntil  time.Time `level:"4"` // after an overload nothing more is diverted until then
	TurnedAway time.Time `level:"4"` // when a new attack last did not fit, roughly
}

// PutScrubberStatus replaces the status of a scrubber. It is removed with the document.
type PutScrubberStatus struct {
	Status ScrubberStatus `level:"4"`
}

func (*PutScrubberStatus) isChange() {}
func (*PutScrubberStatus) isRecord() {}

func (c *PutScrubberStatus) auditObject() string { return "Scrubber/" + c.Status.Name }

// ScrubberCheck is the latest run of equal results of a health check. Times are entry times.
type ScrubberCheck struct {
	Name    string    `level:"4"`
	URL     string    `level:"4"` // that was probed
	Problem string    `level:"4"` // empty: healthy
	Count   int       `level:"4"`
	Since   time.Time `level:"4"` // of the first result of the run
	At      time.Time `level:"4"` // of the last one
}

func (s *State) putScrubberStatus(c *PutScrubberStatus) error {
	if c == nil || c.Status.Name == "" {
		return fmt.Errorf("cannot put scrubber status without a name: %w", ErrBadChange)
	}
	status := c.Status
	s.scrubbers.Set([]byte(status.Name), &status)
	return nil
}

// Scrubbers yields the Scrubber documents, by name.
func (s *State) Scrubbers() iter.Seq[*inventory.Scrubber] { return s.inv.Scrubbers() }

// Scrubber returns a Scrubber document by name.
func (s *State) Scrubber(name string) (*inventory.Scrubber, bool) { return s.inv.Scrubber(name) }

// Diversions yields the announced mitigations that are diverted to a scrubber or wait for one, by id.
func (s *State) Diversions() iter.Seq[*Mitigation] { return unwrap(s.diversions.Values()) }

// DiversionCount returns their number.
func (s *State) DiversionCount() int { return s.diversions.N }

// UsesScrubbers reports whether a ScrubberRequest has anything to look at.
func (s *State) UsesScrubbers() bool { return s.inv.ScrubberCount()+s.diversions.N > 0 }

// ScrubberStatus returns the status of a scrubber, whose health is unknown before the first check.
func (s *State) ScrubberStatus(name string) ScrubberStatus {
	if status, ok := s.scrubbers.Get([]byte(name)); ok {
		return *status
	}
	return ScrubberStatus{Name: name, Health: ScrubberUnknown, Problem: "no health check result yet"}
}

// HoldDown doubles with each recent outage, up to eight times.
func (st ScrubberStatus) HoldDown(d *inventory.Scrubber) time.Duration {
	if st.Outages == 0 {
		return 0
	}
	return d.HealthCheck.Hold() << min(st.Outages-1, maxDamping)
}

// ScrubberFault says why nothing may be diverted to a scrubber, whatever its load.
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

// ScrubberLoad is the sum of the reported rates of what is diverted to a scrubber.
func (s *State) ScrubberLoad(name string) (sum flowspec.BytesPerSecond) {
	for m := range s.Diversions() {
		if m.DivertedTo(name) {
			sum += m.Diversion.Rate
		}
	}
	return sum
}

// ScrubberAdmission says why a further attack is not diverted to a scrubber with this load. A rate of 0 is unknown.
func (s *State) ScrubberAdmission(name string, load, rate flowspec.BytesPerSecond, now time.Time) reason.Reason {
	if why := s.ScrubberFault(name); why.Code != "" {
		return why
	}
	d, _ := s.Scrubber(name)
	if until := s.ScrubberStatus(name).FullUntil; now.Before(until) {
		return reason.ScrubberFull.Textf("scrubber %s was overloaded and takes no more until %s", name, until.UTC().Format(time.RFC3339))
	}
	if load+rate > admitShare*d.Capacity {
		return reason.ScrubberFull.Textf("scrubber %s has no room: its load would be %s, above %.0f %% of its capacity of %s",
			name, RoundMeasured(load+rate), 100*admitShare, d.Capacity)
	}
	return reason.Reason{}
}

// ScrubberReport is what operators are shown of a scrubber.
type ScrubberReport struct {
	State   ScrubberState
	Since   time.Time // of its health; zero before the first result
	Problem string    // empty while it is up
	Load    flowspec.BytesPerSecond
	// Unmeasured counts the diverted mitigations without a reported rate, which Load lacks.
	Unmeasured           int
	Diverted, FallenBack []MitigationID
}

// ScrubberReport sums up a scrubber.
func (s *State) ScrubberReport(d *inventory.Scrubber, now time.Time) ScrubberReport {
	st := s.ScrubberStatus(d.Name)
	r := ScrubberReport{State: st.Health, Since: st.Since, Problem: s.ScrubberFault(d.Name).Text, Load: s.ScrubberLoad(d.Name)}
	full := s.ScrubberAdmission(d.Name, r.Load, 0, now).Text
	for m := range s.Diversions() {
		switch {
		case m.DivertedTo(d.Name):
			if r.Diverted = append(r.Diverted, m.ID); m.Diversion.Rate == 0 && m.Phase == Active {
				r.Unmeasured++
			}
		case m.Diversion.Scrubber == d.Name:
			if r.FallenBack = append(r.FallenBack, m.ID); m.Diversion.Standby.Code == reason.ScrubberFull && m.Phase == Active {
				full = cmp.Or(full, m.Diversion.Standby.Text)
			}
		}
	}
	if now.Sub(st.TurnedAway) < ScrubberTurnedAwayFor {
		full = cmp.Or(full, fmt.Sprintf("scrubber %s had no room for a new attack", d.Name))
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

// LoadKnown reports whether Load says anything: with only unmeasured attacks it is not 0 but unknown.
func (r *ScrubberReport) LoadKnown() bool { return r.Load > 0 || r.Unmeasured == 0 }

// DiversionRate is how much attack traffic a mitigation sends to its scrubber, or would.
type DiversionRate struct {
	ID   MitigationID            `level:"4"`
	Rate flowspec.BytesPerSecond `level:"4"`
}
