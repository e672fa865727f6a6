package policy

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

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

// PutQualificationRun starts, changes or ends the run.
type PutQualificationRun struct {
	Run QualificationRun `level:"6"`
}

func (*PutQualificationRun) isChange() {}
func (*PutQualificationRun) isRecord() {}

func (c *PutQualificationRun) auditObject() string { return "Router/" + c.Run.Router }

func (s *State) putQualificationRun(c *PutQualificationRun) error {
	if c == nil {
		return fmt.Errorf("cannot store a qualification run: %w", ErrBadChange)
	}
	s.qualificationRun = nil
	if c.Run.ID != "" {
		s.qualificationRun = &c.Run
	}
	return nil
}

// QualificationRun returns the router qualification that is in progress at the given time, if there
// is one.
func (s *State) QualificationRun(now time.Time) (*QualificationRun, bool) {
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
func (run *QualificationRun) addTestRules(set *wanted.Set, in *WantedInput) {
	set.Routers = slices.Clone(set.Routers)
	for i := range set.Routers {
		if set.Routers[i].Name == run.Router {
			set.Routers[i].Group = wanted.TestGroup
		}
	}
	var notAfter wanted.Instant
	if in.Deadline != nil { // No real mitigation has the ID 0.
		notAfter = in.Deadline(&Mitigation{Expires: run.Expires, Lifetime: TestRuleLifetime})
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

// yieldQualificationRecords yields the snapshot records of the qualifications and the current run.
// It returns false if yield stopped the iteration.
func (s *State) yieldQualificationRecords(yield func(Record) bool) bool {
	for q := range s.qualifications.Values() {
		if !yield(q) {
			return false
		}
	}
	return s.qualificationRun == nil || yield(&PutQualificationRun{Run: *s.qualificationRun})
}
