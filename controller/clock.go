package controller

import (
	"encoding/json"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

// clockReading holds simultaneous readings of the log time (the clock with which leaders stamp
// entries), the machine's boot-time monotonic clock and its wall clock. They are taken while this
// node is in sync with a live leader.
//
// Each node saves a reading with each lease entry, so that the log time can continue after all
// nodes have restarted. If the log time restarted from the wall clock instead, it would jump
// forward whenever the wall clock is ahead of it, and mitigations would expire early by that
// amount.
type clockReading struct {
	Log time.Time `json:"log"`
	// Boot identifies the machine boot to which Elapsed refers. If it is empty, Elapsed is valid
	// only within one process.
	Boot    string         `json:"boot"`
	Elapsed wanted.Instant `json:"elapsed"`
	Wall    time.Time      `json:"wall"`
}

// clockKey returns the key of the clockReading in raft's stable store.
func clockKey() []byte { return []byte("clock") }

// loadClockReading returns the last saved clockReading. It returns the zero value if there is none,
// as in a data directory of an earlier version.
func loadClockReading(s raft.StableStore) clockReading {
	var r clockReading
	b, err := s.Get(clockKey())
	if err != nil || json.Unmarshal(b, &r) != nil {
		return clockReading{} // Raft reports an unreadable disk itself.
	}
	return r
}

// logTimeAt extrapolates the log time from the saved reading and the machine's current clocks.
// Within the same boot it uses the monotonic clock reading e. Across boots it must use the wall
// clock, which may be wrong, so it treats a negative interval as zero.
func (r clockReading) logTimeAt(boot string, e wanted.Instant, wall time.Time) time.Time {
	if boot != "" && r.Boot == boot {
		return r.Log.Add(time.Duration(e - r.Elapsed))
	}
	return r.Log.Add(max(0, wall.Sub(r.Wall)))
}

// saveClockReading is called after each applied entry. It saves a clockReading if the entry renews
// the lease and is the leader's newest commit. The leader renews the lease regularly, at the start
// of each term, and when a node reconnects.
//
// The write is asynchronous because the disk may hang. The previous reading then stays on disk. It
// is equally good, except for the small amount by which a new leader's clock lags its
// predecessor's.
func (c *Controller) saveClockReading(s *policy.State) {
	last := c.tracker.lastSync()
	if last.index != s.Index() || !s.LeaseAt().Equal(s.At()) {
		return
	}
	r := clockReading{Log: last.at, Boot: c.tracker.boot, Elapsed: last.elapsed, Wall: c.tracker.wall().UTC().Round(0)}
	b, err := json.Marshal(r)
	if err != nil {
		return // The wall clock is beyond the year 9999.
	}
	go func() { _ = c.stores.Stable.Set(clockKey(), b) }()
}

// resumeLogTime returns the log time with which a term or a preview begins when the monotonic clock
// reads e. If this process has been in sync with a live leader, it extrapolates that leader's time.
// Otherwise it extrapolates from the saved clockReading. It uses the wall clock if there is no
// reading, or no active mitigation whose lifetime could be affected. The result credible is false
// if the computed time and the last entry's time are too far apart for both to be right.
func (t *syncTracker) resumeLogTime(s *policy.State, e wanted.Instant) (at time.Time, credible bool) {
	if last := t.lastSync(); last.caughtUp() {
		return last.logTimeAt(s, e), true
	}
	now := t.wall().UTC().Round(0)
	if s.ActiveCount() > 0 && !t.savedReading.Log.IsZero() {
		now = t.savedReading.logTimeAt(t.boot, e, now)
	}
	return initialLogTime(s.At(), now)
}

// maxWallClockLead is the largest plausible difference between the wall clock and the time of the
// last entry. Entry times never decrease, so without this limit one wall clock that is years ahead
// would make all later entry times wrong.
const maxWallClockLead = 366 * 24 * time.Hour

// initialLogTime returns the log time for a process that knows only the time of the last entry and
// the wall clock. That is normally the later of the two, but at most maxWallClockLead after the
// entry. The result credible is false if the two are implausibly far apart. An entry dated before
// 2025, when this program did not exist, was written with a wrong clock and imposes no upper limit.
func initialLogTime(last, wall time.Time) (at time.Time, credible bool) {
	switch earliestPlausible := time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC); {
	case wall.Before(last):
		return last, !last.After(wall.Add(maxWallClockLead))
	case last.After(earliestPlausible) && wall.After(last.Add(maxWallClockLead)):
		return last.Add(maxWallClockLead), false
	}
	return wall, true
}

// newestCommandTime returns the log time at which the leader created the newest command among
// entries. It returns false if there is no command or it cannot be decoded.
func newestCommandTime(entries []*raft.Log) (at time.Time, ok bool) {
	for i := len(entries) - 1; i >= 0; i-- {
		if entries[i].Type != raft.LogCommand {
			continue
		}
		var e raftv1.Envelope
		if proto.Unmarshal(entries[i].Data, &e) != nil || e.GetAt() == nil {
			return time.Time{}, false // The FSM will report the error.
		}
		return e.GetAt().AsTime(), true
	}
	return time.Time{}, false
}
