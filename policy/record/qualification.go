package record

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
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

// TestRuleLifetime is how long the test rules of a router qualification stay announced after the
// client's last request. It bounds how long they remain if the client is killed.
const TestRuleLifetime = time.Minute

// QualificationRun is the router qualification in progress. There is at most one, since probe
// packets may cross several routers. Its test rules are not mitigations: they are not checked
// against the router's profile or composed with other rules, and they cause no incident or mail.
type QualificationRun struct {
	// ID is chosen by the client. An empty ID ends the run.
	ID      string          `level:"6"`
	Router  string          `level:"6"`
	By      Principal       `level:"6"`
	Rules   []flowspec.Rule `level:"6"`
	Expires time.Time       `level:"6"`
	// Changed is the log index of the last change to the run. It determines the MED of the test
	// rules.
	Changed Index `level:"6"`
}
