package policy

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/policy/inventory"
)

// CheckOutcome describes how a router handled one form of rule during qualification, which tests
// the router's FlowSpec support with probe packets.
type CheckOutcome string

// The outcomes of a check.
const (
	CheckExact        CheckOutcome = "exact"
	CheckTooMuch      CheckOutcome = "drops-too-much"
	CheckTooLittle    CheckOutcome = "drops-too-little"
	CheckStopsUpdates CheckOutcome = "stops-updates"
	CheckResets       CheckOutcome = "resets-session"
	CheckNotMeasured  CheckOutcome = "not-measured"
)

// CheckOutcomes returns all outcomes.
func CheckOutcomes() []CheckOutcome {
	return []CheckOutcome{CheckExact, CheckTooMuch, CheckTooLittle, CheckStopsUpdates, CheckResets, CheckNotMeasured}
}

// Differs reports whether the router was seen to deviate from RFC 8955 or RFC 8956.
func (o CheckOutcome) Differs() bool { return o != CheckExact && o != CheckNotMeasured }

// CheckResult is the result of testing one form of rule in one address family.
type CheckResult struct {
	Name    string          `level:"6"`
	Family  flowspec.Family `level:"6"`
	Rules   []flowspec.Rule `level:"6"` // announced together
	Outcome CheckOutcome    `level:"6"`
	Detail  string          `level:"6"`
	// Caveat marks a deviation from the RFCs that does less harm than not using the match at all.
	// It is displayed, but the router still passes the qualification.
	Caveat bool `level:"6"`
	// TooLong is true if the length of the rule caused the failure, so that any rule of that length
	// would fail.
	TooLong bool `level:"6"`
}

// Octets returns the length of the longest rule.
func (c *CheckResult) Octets() (longest int) {
	for _, r := range c.Rules {
		longest = max(longest, profile.RuleOctets(r.Match))
	}
	return longest
}

// PermittedBy reports whether the profile p permits rules like those that this check tested. If the
// check failed because of the rule's length, only the profile's length limit is considered.
func (c *CheckResult) PermittedBy(p *profile.Profile) bool {
	if c.TooLong {
		return p.Limits.MaxRuleOctets == 0 || c.Octets() <= p.Limits.MaxRuleOctets
	}
	return p.Permits(c.Rules)
}

// Qualification holds the latest test results of a router. It contains only measurements;
// State.QualificationStatus compares them with the router's profile.
type Qualification struct {
	Router string `level:"6"`
	// Address is the router's address during the test. The results do not apply to a router with
	// the same name at another address.
	Address netip.Addr `level:"6"`
	At      time.Time  `level:"6"`
	By      Principal  `level:"6"`
	// InstallTime is the median time from requesting a rule to the first dropped probe. It is 0 if
	// it was not measured.
	InstallTime time.Duration `level:"6"`
	Checks      []CheckResult `level:"6"`
}

// PutQualification replaces the qualification of a router. It is removed with the Router document.
type PutQualification struct {
	Qualification Qualification `level:"6"`
}

func (*PutQualification) isChange() {}
func (*PutQualification) isRecord() {}

func (c *PutQualification) auditObject() string { return "Router/" + c.Qualification.Router }

func (s *State) putQualification(c *PutQualification) error {
	if c == nil || c.Qualification.Router == "" {
		return fmt.Errorf("cannot store a qualification without its router: %w", ErrBadChange)
	}
	s.qualifications.Set([]byte(c.Qualification.Router), c)
	return nil
}

// QualificationState indicates whether a router is known to enforce correctly the rules that its
// profile permits.
type QualificationState string

// The states of a router's qualification.
const (
	NotQualified QualificationState = "not-qualified" // never measured
	// QualificationFailed means that the profile permits rules that the router enforces
	// incorrectly.
	QualificationFailed QualificationState = "failed"
	// QualificationIncomplete means that the profile permits rules that were not tested.
	QualificationIncomplete QualificationState = "incomplete"
	Qualified               QualificationState = "qualified"
)

// QualificationStatus is the result of comparing a router's latest Qualification with its current
// profile.
type QualificationStatus struct {
	State QualificationState
	Last  *Qualification // nil if NotQualified
	// Differences, Unmeasured and Caveats count the checks whose rules the profile permits and
	// whose outcome was not exact. An address family without any check counts as one unmeasured
	// check.
	Differences, Unmeasured, Caveats int
}

// QualificationStatus compares the latest test results of r with its current profile. The status
// follows the documents: applying the measured profile changes it from failed to qualified.
func (s *State) QualificationStatus(r *inventory.Router) QualificationStatus {
	stored, ok := s.qualifications.Get([]byte(r.Name))
	if !ok || stored.Qualification.Address != r.Address || r.Clients > 0 {
		return QualificationStatus{State: NotQualified}
	}
	status := QualificationStatus{State: Qualified, Last: &stored.Qualification}
	for _, c := range status.Last.Checks {
		switch {
		case c.Outcome == CheckExact || !s.PermitsCheck(r, &c):
		case c.Outcome == CheckNotMeasured:
			status.Unmeasured++
		case c.Caveat:
			status.Caveats++
		default:
			status.Differences++
		}
	}
	for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		if r.Speaks(f) && !slices.ContainsFunc(status.Last.Checks, func(c CheckResult) bool { return c.Family == f }) {
			status.Unmeasured++
		}
	}
	switch {
	case status.Differences > 0:
		status.State = QualificationFailed
	case status.Unmeasured > 0:
		status.State = QualificationIncomplete
	}
	return status
}

// PermitsCheck reports whether mitigations may send the router rules like those of a check.
func (s *State) PermitsCheck(r *inventory.Router, c *CheckResult) bool {
	p := s.Profile(r)
	return r.Speaks(c.Family) && (p == nil || c.PermittedBy(p))
}
