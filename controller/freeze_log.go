package controller

import "github.com/tidegate/tidegate/policy"

// logFreezeAndQuarantines logs the changes to the freeze and the detector quarantines since its
// previous call. The first call logs those that are currently in effect, but not earlier history.
func (r *reconciler) logFreezeAndQuarantines(now *policy.State) {
	before := r.lastLogged
	if before == nil {
		// This branch runs only once, which matters because creating a State takes longer than
		// processing an entry.
		before = policy.NewState()
	}
	r.lastLogged = now
	was, frozen := before.Frozen()
	switch is, freezes := now.Frozen(); {
	case freezes && (!frozen || is != was):
		r.log.Warn("the cluster is FROZEN: policies start no mitigations", "by", is.By, "reason", is.Reason, "since", is.Since, "until", is.Until)
	case frozen && !freezes:
		r.log.Warn("the cluster is no longer frozen: policies start mitigations again", "frozen_by", was.By, "since", was.Since)
	}
	if before.QuarantineCount() == 0 && now.QuarantineCount() == 0 {
		return
	}
	previous := map[string]policy.Quarantine{}
	for q := range before.Quarantines() {
		previous[q.Source] = q
	}
	for q := range now.Quarantines() {
		if previous[q.Source] != q {
			r.log.Warn("a detector is in quarantine: its signals are observed only", "detector", q.Source, "by", q.By, "reason", q.Reason, "until", q.Until)
		}
		delete(previous, q.Source)
	}
	for source := range previous {
		r.log.Warn("detector released from quarantine", "detector", source)
	}
}
