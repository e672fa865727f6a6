package policy

import (
	"cmp"
	"fmt"
	"iter"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// PutScrubberStatus replaces the status of a scrubber. It is removed with the document.
type PutScrubberStatus struct {
	Status record.ScrubberStatus `level:"4"`
}

func (c *PutScrubberStatus) applyTo(s *State, _ Entry) error {
	if c.Status.Name == "" {
		return fmt.Errorf("cannot store a scrubber status without a name: %w", ErrBadChange)
	}
	status := c.Status
	s.scrubbers.Set([]byte(status.Name), &status)
	return nil
}

func (c *PutScrubberStatus) restoreTo(b *restorer) error { return c.applyTo(b.s, Entry{}) }

func (c *PutScrubberStatus) auditObject() string { return "Scrubber/" + c.Status.Name }

// Scrubbers yields the Scrubber documents, by name.
func (s *State) Scrubbers() iter.Seq[*inventory.Scrubber] { return s.inv.Scrubbers() }

// Scrubber returns a Scrubber document by name.
func (s *State) Scrubber(name string) (*inventory.Scrubber, bool) { return s.inv.Scrubber(name) }

// Diversions yields the announced mitigations that are diverted to a scrubber or wait for one, by
// id.
func (s *State) Diversions() iter.Seq[*record.Mitigation] {
	return unwrapMitigations(s.diversions.Values())
}

// DiversionCount returns the number of announced mitigations that are diverted to a scrubber or are
// waiting for one.
func (s *State) DiversionCount() int { return s.diversions.N }

// UsesScrubbers reports whether there is any Scrubber document or diversion, and thus any work for
// a decide.ScrubberRequest.
func (s *State) UsesScrubbers() bool { return s.inv.ScrubberCount()+s.diversions.N > 0 }

// ScrubberStatus returns the status of a scrubber, whose health is unknown before the first check.
func (s *State) ScrubberStatus(name string) record.ScrubberStatus {
	if status, ok := s.scrubbers.Get([]byte(name)); ok {
		return *status
	}
	return record.ScrubberStatus{Name: name, Health: record.ScrubberUnknown, Problem: "no health check result yet"}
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
	case st.Health == record.ScrubberDown:
		return reason.ScrubberUnavailable.Textf("scrubber %s is down (%s)", name, st.Problem)
	case st.Health != record.ScrubberUp:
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
	if load+rate > record.ScrubberAdmissionShare*d.Capacity {
		return reason.ScrubberFull.Textf("scrubber %s has no room: its load would be %s, above %.0f %% of its capacity of %s",
			name, record.RoundMeasured(load+rate), 100*record.ScrubberAdmissionShare, d.Capacity)
	}
	return reason.Reason{}
}

// ScrubberReport returns the state, the load and the mitigations of scrubber d at now.
func (s *State) ScrubberReport(d *inventory.Scrubber, now time.Time) record.ScrubberReport {
	st := s.ScrubberStatus(d.Name)
	r := record.ScrubberReport{State: st.Health, Since: st.Since, Problem: s.ScrubberFault(d.Name).Text, Load: s.ScrubberLoad(d.Name)}
	full := s.ScrubberAdmission(d.Name, r.Load, 0, now).Text
	for m := range s.Diversions() {
		switch {
		case m.DivertedTo(d.Name):
			r.Diverted = append(r.Diverted, m.ID)
			if m.Diversion.Rate == 0 && m.Phase == record.Active {
				r.Unmeasured++
			}
		case m.Diversion.Scrubber == d.Name:
			r.FallenBack = append(r.FallenBack, m.ID)
			if m.Diversion.Standby.Code == reason.ScrubberFull && m.Phase == record.Active {
				full = cmp.Or(full, m.Diversion.Standby.Text)
			}
		}
	}
	if now.Sub(st.TurnedAway) < record.ScrubberTurnedAwayFor {
		full = cmp.Or(full, fmt.Sprintf("scrubber %s had no capacity for a new attack", d.Name))
	}
	switch hold := st.HoldDown(d); {
	case d.Disabled:
		r.State = record.ScrubberDisabled
	case st.Health != record.ScrubberUp && hold > 0:
		r.Problem += fmt.Sprintf("; it is used again after %s of successful checks", reason.Span(hold))
	case st.Health == record.ScrubberUp && full != "":
		r.State, r.Problem = record.ScrubberFull, full
	}
	return r
}
