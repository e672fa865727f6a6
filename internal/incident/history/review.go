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
const spreadWithin = 3 * saveEvery

// scheduleReviewFrom makes the next review include the incidents that had not ended before t.
func (h *History) reviewFrom(t time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.unreviewed == nil || t.Before(*h.unreviewed) {
		h.unreviewed = &t
	}
}

// review makes the corrections that merging two copies of one entry cannot make. It merges
// incidents that were recorded under two IDs. It also records the false alarms that were declared
// by an older version, or after the incident had left memory. Only Run calls it.
func (h *History) review(s *policy.State) {
	for m := range s.OverSince(h.reviewed) {
		if m.FalseAlarm {
			h.reviewFrom(m.Created.Add(-incident.Step))
		}
	}
	h.reviewed = s.Index()
	h.mu.Lock()
	since := h.unreviewed
	h.unreviewed = nil
	h.mu.Unlock()
	if since == nil {
		return
	}
	overlapping, judged, err := h.toReview(s, since.Truncate(time.Second))
	for _, pair := range overlapping {
		err = errors.Join(err, h.foldDuplicate(pair[0], pair[1]))
	}
	copiedUntil, alone := h.copiedUntil()
	for _, id := range judged {
		in := h.saved([]byte(id), true).GetIncident()
		for _, m := range incident.NewFalseAlarms(s, in) {
			if !alone && copiedUntil.Sub(m.EndedAt) < spreadWithin {
				// Wait, because another node may know of a real attack in this incident.
				h.reviewFrom(in.GetEnded().AsTime())
				continue
			}
			incident.AddFalseAlarm(in, h.Incident(id, false).GetAttacks(), m)
			err = errors.Join(err, h.put([]*pb.HistoryEntry{incident.Entry(in)}))
		}
	}
	if err != nil { // Retry later. Save reports any problem with the file.
		h.reviewFrom(*since)
	}
}

// findReviewCandidates scans the incidents that had not ended before since. overlapping pairs the
// ID of each incident that began during an earlier incident of the same victim with the ID of that
// earlier one. falseAlarmIDs lists the incidents that have false alarms still to be recorded.
func (h *History) toReview(s *policy.State, since time.Time) (overlapping [][2]string, judged []string, err error) {
	longest := map[string]*pb.Incident{}
	err = h.file.view(func(tx *bolt.Tx) error {
		c := bucket(tx, indexBucket).Cursor()
		for key, value := c.First(); isIncident(key); key, value = c.Next() {
			if index(value).ended().Before(since) {
				continue
			}
			in := &pb.Incident{}
			if entry, err := unseal(value); err != nil || proto.Unmarshal(entry[briefAt:], in) != nil {
				continue // List reports the damage.
			}
			if len(incident.NewFalseAlarms(s, in)) > 0 && in.GetDuplicateOf() == "" {
				judged = append(judged, in.GetId())
			}
			earlier := longest[incident.Subject(in)]
			if earlier != nil && !in.GetBegan().AsTime().After(earlier.GetEnded().AsTime()) {
				overlapping = append(overlapping, [2]string{in.GetId(), earlier.GetId()})
			}
			if in.GetEnded().AsTime().After(earlier.GetEnded().AsTime()) {
				longest[incident.Subject(in)] = &pb.Incident{Id: in.GetId(), Ended: in.GetEnded()}
			}
		}
		return nil
	})
	return overlapping, judged, err
}

// mergeDuplicate merges an incident into an earlier one if both record the same attack. Lookups of
// its ID then return the earlier incident.
func (h *History) foldDuplicate(id, earlierID string) error {
	in := h.saved([]byte(id), true).GetIncident()
	if incident.MarkedByHand(in) {
		return nil
	}
	if in.GetDuplicateOf() == "" {
		if !incident.Duplicates(in, h.saved([]byte(earlierID), false).GetIncident()) {
			return nil
		}
		in.DuplicateOf = earlierID
	}
	moved := proto.CloneOf(in)
	moved.Id = in.GetDuplicateOf()
	moved.DuplicateOf = ""
	moved.Mark = nil // The mark does not apply to the other attacks of the earlier incident.
	return h.put([]*pb.HistoryEntry{incident.Entry(moved), incident.Entry(in)})
}
