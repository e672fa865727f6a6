package record

import (
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/inventory"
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
	// ScrubberAdmissionShare is the fraction of a scrubber's capacity up to which new attacks are
	// diverted to it. Diverted attacks fall back only when the load exceeds the full capacity.
	ScrubberAdmissionShare = 0.9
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

// HoldDown returns the hold-down time of the scrubber d: how long it stays unused after an outage.
// The time doubles with each further recent outage, to at most eight times the configured value,
// and is 0 if there was no outage.
func (st ScrubberStatus) HoldDown(d *inventory.Scrubber) time.Duration {
	if st.Outages == 0 {
		return 0
	}
	return d.HealthCheck.Hold() << min(st.Outages-1, maxDoublings)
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

// LoadKnown reports whether the field Load is meaningful. If no diverted attack has a reported
// rate, the load is unknown rather than 0.
func (r *ScrubberReport) LoadKnown() bool { return r.Load > 0 || r.Unmeasured == 0 }

// DiversionRate is the rate of attack traffic that a mitigation sends to its scrubber, or would
// send if it were diverted.
type DiversionRate struct {
	ID   MitigationID            `level:"4"`
	Rate flowspec.BytesPerSecond `level:"4"`
}
