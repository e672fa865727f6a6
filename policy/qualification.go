package policy

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// PutQualification replaces the qualification of a router. It is removed with the Router document.
type PutQualification struct {
	Qualification record.Qualification `level:"6"`
}

func (c *PutQualification) applyTo(s *State, _ Entry) error {
	if c.Qualification.Router == "" {
		return fmt.Errorf("cannot store a qualification without its router: %w", ErrBadChange)
	}
	s.qualifications.Set([]byte(c.Qualification.Router), c)
	return nil
}

func (c *PutQualification) restoreTo(b *restorer) error { return c.applyTo(b.s, Entry{}) }

func (c *PutQualification) auditObject() string { return "Router/" + c.Qualification.Router }

// QualificationStatus compares the latest test results of r with its current profile. The status
// follows the documents: applying the measured profile changes it from failed to qualified.
func (s *State) QualificationStatus(r *inventory.Router) record.QualificationStatus {
	stored, ok := s.qualifications.Get([]byte(r.Name))
	if !ok || stored.Qualification.Address != r.Address || r.Clients > 0 {
		return record.QualificationStatus{State: record.NotQualified}
	}
	status := record.QualificationStatus{State: record.Qualified, Last: &stored.Qualification}
	for _, c := range status.Last.Checks {
		switch {
		case c.Outcome == record.CheckExact || !s.PermitsCheck(r, &c):
		case c.Outcome == record.CheckNotMeasured:
			status.Unmeasured++
		case c.Caveat:
			status.Caveats++
		default:
			status.Differences++
		}
	}
	for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		if r.Speaks(f) && !slices.ContainsFunc(status.Last.Checks, func(c record.CheckResult) bool { return c.Family == f }) {
			status.Unmeasured++
		}
	}
	switch {
	case status.Differences > 0:
		status.State = record.QualificationFailed
	case status.Unmeasured > 0:
		status.State = record.QualificationIncomplete
	}
	return status
}

// PermitsCheck reports whether mitigations may send the router rules like those of a check.
func (s *State) PermitsCheck(r *inventory.Router, c *record.CheckResult) bool {
	p := s.Profile(r)
	return r.Speaks(c.Family) && (p == nil || c.PermittedBy(p))
}

// PutQualificationRun starts, changes or ends the run.
type PutQualificationRun struct {
	Run record.QualificationRun `level:"6"`
}

func (c *PutQualificationRun) applyTo(s *State, _ Entry) error {
	s.qualificationRun = nil
	if c.Run.ID != "" {
		s.qualificationRun = &c.Run
	}
	return nil
}

func (c *PutQualificationRun) restoreTo(b *restorer) error { return c.applyTo(b.s, Entry{}) }

func (c *PutQualificationRun) auditObject() string { return "Router/" + c.Run.Router }

// QualificationRun returns the router qualification that is in progress at the given time, if there
// is one.
func (s *State) QualificationRun(now time.Time) (*record.QualificationRun, bool) {
	if s.qualificationRun == nil || !now.Before(s.qualificationRun.Expires) {
		return nil, false
	}
	return s.qualificationRun, true
}

// pruneQualificationRun ends the router qualification in progress if it has expired, if its router
// was removed or now receives routes of mitigations, or if the destination of a test rule has
// become protected.
func (s *State) pruneQualificationRun() {
	run, running := s.QualificationRun(s.at)
	if !running {
		s.qualificationRun = nil
		return
	}
	protected := func(rule flowspec.Rule) bool {
		dst, _ := rule.Match.Destination()
		return len(s.ProtectedOverlapping(dst)) > 0
	}
	r, known := s.Router(run.Router)
	if !known || s.Room(r).Routes > 0 || slices.ContainsFunc(run.Rules, protected) {
		s.qualificationRun = nil
	}
}

// invalidateQualification is called when a router's document changes. It ends that router's
// qualification run, and deletes its results if the router was removed.
func (s *State) invalidateQualification(name string) {
	if s.qualificationRun != nil && s.qualificationRun.Router == name {
		s.qualificationRun = nil
	}
	if _, exists := s.Router(name); !exists {
		s.qualifications.Remove([]byte(name))
	}
}

// addTestRules adds the rules of the run to set and moves the tested router into the test group. It
// modifies set.Routes, which must not be shared yet.
func addTestRules(run *record.QualificationRun, set *wanted.Set, in *WantedInput) {
	set.Routers = slices.Clone(set.Routers)
	for i := range set.Routers {
		if set.Routers[i].Name == run.Router {
			set.Routers[i].Group = wanted.TestGroup
		}
	}
	var notAfter wanted.Instant
	if in.Deadline != nil { // No real mitigation has the ID 0.
		notAfter = in.Deadline(&record.Mitigation{Expires: run.Expires, Lifetime: record.TestRuleLifetime})
	}
	for _, rule := range run.Rules {
		set.Routes = append(set.Routes, &wanted.Route{
			Kind:     wanted.FlowSpec,
			Rule:     rule,
			Key:      rule.Match.Key(),
			MED:      medForIndex(run.Changed),
			NotAfter: notAfter,
			Groups:   []string{wanted.TestGroup},
		})
	}
	slices.SortStableFunc(set.Routes, func(a, b *wanted.Route) int { return cmp.Compare(a.Key, b.Key) })
}
