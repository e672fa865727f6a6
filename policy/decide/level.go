package decide

import (
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/reason"
)

// checkClusterLevel returns d, or a refusal if one of its changes requires a higher cluster level
// than the current one, since some members might not understand that change.
func checkClusterLevel(s *policy.State, d Decision) Decision {
	level := s.Level()
	for _, c := range d.Changes {
		if raised, ok := c.(*policy.PutLevel); ok {
			level = raised.Level
		}
		if need := policy.LevelOf(c); need > level {
			return decision.Refusef(reason.Level, "this request needs cluster level %d, but the cluster is at level %d: run tidegate cluster finalize when every node runs this version", need, s.Level())
		}
	}
	return d
}
