package incident

import (
	"maps"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Update is the attack state that the leader sends to its followers.
type Update struct {
	At time.Time
	// From names the leader. The receiver sets it from the connection.
	From string
	// LeaderAhead is how far the leader's clock is ahead of the receiver's, which sets this field. The
	// incidents in Circuits and Records are on the leader's clock, and all other times on the receiver's.
	LeaderAhead time.Duration
	// Full is true for a full update, in which Attacks is the complete set and Sums covers the step
	// that has just ended. In a partial update, Attacks holds only the attacks that began since the
	// last step.
	Full    bool
	Attacks []*SignalRecord
	Ended   []Key // empty in a full update
	Sums    []Sum
	// Unreached holds the mitigations that no router receives. It is set only in a full update.
	Unreached        map[record.MitigationID]Unreached
	MissingRules     Lacking    // set only in a full update
	Effects          Effects    // set only in a full update
	Harms            []*pb.Harm // set only in a full update
	HarmCheckFailure string     // set only in a full update
	// Incidents holds the identities of the open incidents by incident key. A partial update has
	// only the new and changed ones.
	Incidents map[string]Identity
	// Circuits holds the incidents of congested circuits, with their details.
	Circuits []*pb.Incident
	// Records holds the result of Store.RecordsForFollowers. A leader of c57adb1d sends none.
	Records []*pb.Incident
}

// Identity holds the ID, the group and the reason for paging that the leader has assigned to an
// incident. Alerts include all three, so a new leader that used other values would page again.
type Identity struct {
	ID, Group string
	PagedFor  pb.IncidentNeed
}

func identityOf(in *pb.Incident) Identity {
	return Identity{in.GetId(), in.GetGroup(), in.GetPagedFor()}
}

// Changes returns a partial update with the attacks that began or ended, and the incident
// identities that changed, since the last step.
func (store *Store) Changes(now time.Time) Update {
	circuits := store.circuitsForFollowers()
	store.mu.Lock()
	defer store.mu.Unlock()
	out := Update{At: now, Incidents: maps.Clone(store.changedNames), Circuits: circuits}
	for _, k := range store.pendingChanges {
		if a, lasts := store.attacks[k]; lasts {
			out.Attacks = append(out.Attacks, a)
		} else {
			out.Ended = append(out.Ended, k)
		}
	}
	return out
}

// Apply applies an update from the leader to a follower's Store.
func (store *Store) Apply(s *policy.State, update Update) {
	defer store.edits.Add(1)
	store.storeCopies(update)
	if update.Full {
		store.curves.recordStep(s, lastCompletedStep(update.At), update.Sums, store.cfg.MaxThrough, unreachedSnapshot{update.At, update.Unreached})
		store.histories.recordStep(s, lastCompletedStep(update.At), update.Sums, update.Effects)
		store.PublishEffects(update.Effects)
		store.missingRules.Store(&missingRulesSnapshot{update.MissingRules, update.At})
		store.SetHarms(update.Harms)
		store.SetHarmCheckFailure(update.HarmCheckFailure)
	}
	for _, a := range update.Attacks {
		store.histories.recordReportedPeak(s, a)
	}
	lead := store.logLead()
	store.mu.Lock()
	defer store.mu.Unlock()
	if update.Full {
		clear(store.attacks)
		store.asOf = update.At
		store.namesKnownAt = update.At
		store.unreached = unreachedSnapshot{update.At, update.Unreached}
	}
	if update.Full || store.leaderNames == nil {
		store.leaderNames = maps.Clone(update.Incidents)
	} else {
		maps.Copy(store.leaderNames, update.Incidents)
	}
	for _, a := range update.Attacks {
		if _, known := store.attacks[a.Key]; !known {
			store.evictIfFull()
		}
		store.attacks[a.Key] = a.withLogLead(lead)
	}
	for _, k := range update.Ended {
		delete(store.attacks, k)
	}
	store.pendingChanges = nil
}
