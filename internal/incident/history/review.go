package history

import (
	"errors"
	"time"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// falseAlarmPropagationTime is the time that the leader needs to record and save a false alarm, and
// another node to copy it.
const falseAlarmPropagationTime = 3 * saveInterval

// scheduleReviewFrom makes the next review include the incidents that had not ended before t.
func (h *History) scheduleReviewFrom(t time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.reviewSince == nil || t.Before(*h.reviewSince) {
		h.reviewSince = &t
	}
}

// reconcileIncidents makes the corrections that merging two copies of one entry cannot make. It merges
// incidents that were recorded under two IDs. It also records the false alarms that were declared
// by an older version, or after the incident had left memory. Run calls it on the leader.
func (h *History) reconcileIncidents(s *policy.State) {
	for m := range s.OverSince(h.reviewedIndex) {
		if m.FalseAlarm {
			h.scheduleReviewFrom(m.Created.Add(-incident.Step))
		}
	}
	h.reviewedIndex = s.Index()
	h.mu.Lock()
	since := h.reviewSince
	h.reviewSince = nil
	h.mu.Unlock()
	if since == nil {
		return
	}
	overlapping, falseAlarmIDs, err := h.findReviewCandidates(s, since.Add(-incident.ResumeWithin).Truncate(time.Second))
	for _, pair := range overlapping {
		err = errors.Join(err, h.mergeDuplicate(pair[0], pair[1]))
	}
	copiedUntil, alone := h.lastFullSync()
	for _, id := range falseAlarmIDs {
		in := h.loadEntry([]byte(id), true).GetIncident()
		for _, m := range incident.UnrecordedFalseAlarms(s, in) {
			if !alone && copiedUntil.Sub(m.EndedAt) < falseAlarmPropagationTime {
				// Wait, because another node may know of a real attack in this incident.
				h.scheduleReviewFrom(in.GetEnded().AsTime())
				continue
			}
			incident.AddFalseAlarm(in, h.Incident(id, false).GetAttacks(), m)
			err = errors.Join(err, h.Merge([]*pb.HistoryEntry{incident.NewHistoryEntry(in)}))
		}
	}
	if err != nil { // Retry later. Save reports any problem with the file.
		h.scheduleReviewFrom(*since)
	}
}

// findReviewCandidates scans the incidents that had not ended before the given time. The first
// result lists pairs of IDs: an incident, and an earlier incident of the same victim that it may
// continue. The second result lists the incidents whose false alarms are not recorded yet.
func (h *History) findReviewCandidates(s *policy.State, since time.Time) (overlapping [][2]string, falseAlarmIDs []string, err error) {
	longest := map[string]*pb.Incident{}
	err = h.file.view(func(tx *bolt.Tx) error {
		c := bucket(tx, indexBucket).Cursor()
		for key, value := c.First(); isIncidentKey(key); key, value = c.Next() {
			if indexEntry(value).ended().Before(since) {
				continue
			}
			in := &pb.Incident{}
			if entry, err := verifyChecksum(value); err != nil || proto.Unmarshal(entry[overviewOffset:], in) != nil {
				continue // List reports the damage.
			}
			if len(incident.UnrecordedFalseAlarms(s, in)) > 0 && in.GetDuplicateOf() == "" {
				falseAlarmIDs = append(falseAlarmIDs, in.GetId())
			}
			earlier := longest[incident.KindAndVictimKey(in)]
			if earlier != nil && in.GetBegan().AsTime().Sub(earlier.GetEnded().AsTime()) <= incident.ResumeWithin {
				overlapping = append(overlapping, [2]string{in.GetId(), earlier.GetId()})
			}
			if in.GetEnded().AsTime().After(earlier.GetEnded().AsTime()) {
				longest[incident.KindAndVictimKey(in)] = &pb.Incident{Id: in.GetId(), Ended: in.GetEnded()}
			}
		}
		return nil
	})
	return overlapping, falseAlarmIDs, err
}

// mergeDuplicate merges an incident into an earlier one if both record the same attack. Lookups of
// its ID then return the earlier incident.
func (h *History) mergeDuplicate(id, earlierID string) error {
	in := h.loadEntry([]byte(id), true).GetIncident()
	if incident.MarkedByHand(in) {
		return nil
	}
	if in.GetDuplicateOf() == "" {
		if !incident.IsDuplicateOf(in, h.loadEntry([]byte(earlierID), false).GetIncident()) {
			return nil
		}
		in.DuplicateOf = earlierID
	}
	moved := proto.CloneOf(in)
	moved.Id = in.GetDuplicateOf()
	moved.DuplicateOf = ""
	moved.Mark = nil // The mark does not apply to the other attacks of the earlier incident.
	return h.Merge([]*pb.HistoryEntry{incident.NewHistoryEntry(moved), incident.NewHistoryEntry(in)})
}
