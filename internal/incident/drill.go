package incident

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// A drill is a simulated attack that gets an incident and a page. Its report is replicated like any
// other, but currentReports omits it, so attack lists, the harm check, the analysis of circuits and
// customers' mail never see it. Only Tick reads it, and opens an incident for the customer DrillID.

const (
	// DrillAttackID is the attack ID that a signal needs, in addition to the drill flag, to start a
	// drill. Other signals with that flag are evaluated but not recorded.
	DrillAttackID = "tidegate-drill"
	// DrillID takes the place of the customer ID and of the detector's name in a drill. It is valid
	// as neither, so no real attack can have it.
	DrillID = "(drill)"
	// DrillDuration is how long a drill lasts. It exceeds the group_wait of common Alertmanager
	// routes, and leaves time to follow the link in the page.
	DrillDuration = 3 * time.Minute
)

// IsDrill reports whether an incident records a drill.
func IsDrill(in *pb.Incident) bool { return in.GetCustomer() == DrillID }

func (a *SignalRecord) isDrill() bool { return a.Customer == DrillID }

// drillKey returns the key of the drill's report. A new drill replaces the previous one.
func drillKey() Key { return Key{DrillID, DrillAttackID} }

// addDrill starts a drill if sig, which has the drill flag, asks for one. The report has no prepared
// rules, so an operator cannot start a real rule from it.
func (store *Store) addDrill(sig *attack.Signal, v record.Verdict, now time.Time) {
	startsDrill := sig.AttackID == DrillAttackID && sig.Kind != attack.SignalEnd && v.Reason.Code == reason.Drill
	if !startsDrill {
		return
	}
	v.Reason.Text = "in live mode, it " + format.WithoutOptions(format.WithoutDrillPrefix(v.Reason.Text))
	store.mu.Lock()
	defer store.mu.Unlock()
	if len(store.attacks) >= MaxAttacks {
		return // A drill must not evict a real attack.
	}
	store.attacks[drillKey()] = &SignalRecord{
		Key: drillKey(), Customer: DrillID, First: now, Last: now, Verdict: v, Vector: sig.Vector, Explanation: sig.Explanation,
		Bits: sig.BitsPerSecond, Packets: sig.PacketsPerSecond, Peak: sig.BitsPerSecond,
		Targets: slices.Clone(sig.Targets[:min(len(sig.Targets), MaxTargets)]), TargetCount: len(sig.Targets),
	}
	store.queueChange(drillKey())
}

// drillReports returns the report of the ongoing drill, or nil if there is none. The simulated rate
// is constant, so the report counts as measured now.
func (store *Store) drillReports(now time.Time) []*SignalRecord {
	store.mu.Lock()
	defer store.mu.Unlock()
	stored, known := store.attacks[drillKey()]
	if !known || now.Sub(stored.First) >= DrillDuration {
		return nil
	}
	current := *stored
	if now.Before(current.First) {
		// The report arrived after the caller read the clock. Without this correction, the timeline
		// would list the page before the attack.
		current.First = now
	}
	current.Last = now
	current.Measured = now
	return []*SignalRecord{&current}
}

// drillAttacks returns the ongoing drill as an attack that no rule stops, so that it pages.
func (store *Store) drillAttacks(now time.Time) (rows []MergedAttack) {
	for _, a := range store.drillReports(now) {
		status := Status{State: Open, Why: a.Verdict.Reason, Share: 1, Inbound: a.Bits, Effect: UnknownEffect("the traffic is simulated")}
		rows = append(rows, MergedAttack{Listed: Listed{a, status}, Reports: []*SignalRecord{a}, Detectors: []string{DrillID}})
	}
	return rows
}

// drillAssessment returns the assessment of a drill, which recommends no action.
func (a *SignalRecord) drillAssessment() *pb.Assessment {
	return &pb.Assessment{
		Reason:   string(reason.Drill),
		Sentence: "This is a drill: the traffic is simulated, and no rule is announced.",
		Advice:   "No action is needed. The drill ends at " + a.First.Add(DrillDuration).UTC().Format("15:04:05 UTC") + ".",
	}
}

// ownerName returns the display name of a customer, of unassigned space or of a drill. It returns
// false if the customer does not exist.
func ownerName(s *policy.State, id inventory.CustomerID) (string, bool) {
	if id == DrillID {
		return "Drill (simulated)", true
	}
	c, ok := s.CustomerOrUnassigned(id)
	if !ok {
		return "", false
	}
	return c.Name, true
}
