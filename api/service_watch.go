package api

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// watchPauseFactor throttles Watch streams. After a scan for changes, a stream pauses for the
// duration of the scan, times this factor, times the number of streams that its principal has open.
// All Watch streams of one principal together thus scan for about 1/20 of the time.
const watchPauseFactor = 20

// Watch streams the active and pending mitigations, and then each mitigation as it changes. A slow
// reader may miss intermediate states, but receives the latest one.
func (s *mitigationService) Watch(req *pb.WatchRequest, stream grpc.ServerStreamingServer[pb.WatchResponse]) error {
	ctx := stream.Context()
	// Send the headers at once, so that the client knows that the watch is established even if
	// there is nothing to send.
	if err := stream.SendHeader(nil); err != nil {
		return err
	}
	by, _ := auth.CallerFrom(ctx)
	w := watchCursor{customer: inventory.CustomerID(req.GetCustomer())}
	for {
		// Get the channel before reading the state, or an update in between would be missed.
		updated := s.ctrl.Updated()
		began := s.deps.Elapsed()
		due := w.pollChanges(s.ctrl.State())
		pause := time.NewTimer((s.deps.Elapsed() - began) * time.Duration(watchPauseFactor*s.limiter.OpenStreamCount(by)))
		for _, id := range due {
			// Read the state again for each message, so that a slow reader does not keep an old
			// State in memory.
			st := s.ctrl.State()
			m := w.markSent(st, id)
			if m == nil {
				continue
			}
			if err := stream.Send(&pb.WatchResponse{Mitigation: convert.MitigationProto(st, m), Read: s.readInfo(st)}); err != nil {
				pause.Stop()
				return err
			}
		}
		select {
		case <-ctx.Done():
			pause.Stop()
			return ctx.Err()
		case <-pause.C:
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-updated:
		}
	}
}

// watchCursor tracks the log index up to which changes have been sent on one Watch stream.
type watchCursor struct {
	customer inventory.CustomerID
	started  bool
	index    record.Index
	// sentAhead maps a mitigation to the log index of the version that was sent, if that version is
	// newer than the field index. It prevents sending the same version twice.
	sentAhead map[record.MitigationID]record.Index
}

// pollChanges returns the sorted IDs of the mitigations that have changed since the previous call,
// and advances the cursor. The first call returns all active and pending mitigations. The cost is
// linear in the number of those mitigations.
func (w *watchCursor) pollChanges(st *policy.State) []record.MitigationID {
	if w.started && st.Index() == w.index {
		return nil
	}
	var out []record.MitigationID
	add := func(m *record.Mitigation) {
		if at, sent := w.sentAhead[m.ID]; !sent || m.Changed > at {
			out = append(out, m.ID)
		}
	}
	for m := range selectMitigations(st, w.customer, false) {
		if !w.started || m.Changed > w.index {
			add(m)
		}
	}
	if w.started {
		for m := range st.OverSince(w.index) {
			if w.customer == "" || m.Customer == w.customer {
				add(m)
			}
		}
	}
	clear(w.sentAhead)
	w.started = true
	w.index = st.Index()
	slices.SortFunc(out, cmp.Compare[record.MitigationID])
	return out
}

// markSent returns the current version of a mitigation and records that it is being sent. It
// returns nil if the mitigation is no longer stored.
func (w *watchCursor) markSent(st *policy.State, id record.MitigationID) *record.Mitigation {
	m, ok := st.Mitigation(id)
	if !ok {
		return nil
	}
	if m.Changed > w.index {
		if w.sentAhead == nil {
			w.sentAhead = make(map[record.MitigationID]record.Index)
		}
		w.sentAhead[id] = m.Changed
	}
	return m
}
