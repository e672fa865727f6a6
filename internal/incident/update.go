package incident

import (
	"cmp"
	"maps"
	"time"

	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Update is what the leader tells the other members.
type Update struct {
	At time.Time
	// Whole: Attacks are all that there are, and Sums those of the step that ended at that time. Else they are the new ones.
	Whole   bool
	Attacks []*SignalRecord
	Ended   []Key // not with Whole
	Sums    []Sum
	// Unreached are the mitigations that no router receives; with Whole only.
	Unreached map[policy.MitigationID]Unreached
	Lacking   Lacking    // with Whole only
	Effects   Effects    // with Whole only
	Harms     []*pb.Harm // with Whole only
	Unchecked string     // with Whole only
	// Incidents are the IDs of open incidents by their subject, without Whole only of the new ones. It is nil from an older leader.
	Incidents map[string]Name
}

// Name is what the leader calls an incident. Alerts carry all parts, so a new leader with others would page again.
type Name struct {
	ID, Group string
	PagedFor  pb.IncidentNeed
}

func nameOf(in *pb.Incident) Name { return Name{in.GetId(), in.GetGroup(), in.GetPagedFor()} }

// Changes returns the attacks that began or ended since the last step.
func (store *Store) Changes(now time.Time) Update {
	store.mu.Lock()
	defer store.mu.Unlock()
	out := Update{At: now, Incidents: maps.Clone(store.opened)}
	for _, k := range store.news {
		if a, lasts := store.attacks[k]; lasts {
			out.Attacks = append(out.Attacks, a)
		} else {
			out.Ended = append(out.Ended, k)
		}
	}
	return out
}

// Apply takes what the leader told.
func (store *Store) Apply(s *policy.State, n Update) {
	defer store.edits.Add(1)
	if n.Whole {
		store.curves.record(s, stepBefore(n.At), n.Sums, store.cfg.MaxThrough, unreached{n.At, n.Unreached})
		n.Effects.Others = cmp.Or(n.Effects.Others, NoEffect("the leader is older than this node: upgrade it"))
		store.histories.record(s, stepBefore(n.At), n.Sums, n.Effects)
		store.Publish(n.Effects)
		store.lacking.Store(&lackingAt{n.Lacking, n.At})
		store.SetHarms(n.Harms)
		store.SetUnchecked(n.Unchecked)
	}
	for _, a := range n.Attacks {
		store.histories.reported(s, a)
	}
	store.mu.Lock()
	defer store.mu.Unlock()
	if n.Whole {
		clear(store.attacks)
		store.asOf = n.At
		store.informed = n.At
		store.unreached = unreached{n.At, n.Unreached}
	}
	if n.Whole || store.names == nil {
		store.names = maps.Clone(n.Incidents)
	} else {
		maps.Copy(store.names, n.Incidents)
	}
	for _, a := range n.Attacks {
		if _, known := store.attacks[a.Key]; !known {
			store.makeRoom()
		}
		store.attacks[a.Key] = a
	}
	for _, k := range n.Ended {
		delete(store.attacks, k)
	}
	store.news = nil
}
