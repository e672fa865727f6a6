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
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// watchShare is the part of the time, as a divisor, that all streams of one principal together look for changes.
const watchShare = 20

// Watch sends the active mitigations, then each one as it changes. A watcher that reads slowly misses states in
// between, never the last one.
func (s *mitigationService) Watch(req *pb.WatchRequest, stream grpc.ServerStreamingServer[pb.WatchResponse]) error {
	ctx := stream.Context()
	// The headers tell the watcher that it is listened to, even when there is nothing to send yet.
	if err := stream.SendHeader(nil); err != nil {
		return err
	}
	by, _ := auth.CallerFrom(ctx)
	w := watcher{customer: inventory.CustomerID(req.GetCustomer())}
	for {
		updated := s.ctrl.Updated() // before the state, or an update between the two would be missed
		began := s.deps.Elapsed()
		due := w.due(s.ctrl.State())
		pause := time.NewTimer((s.deps.Elapsed() - began) * time.Duration(watchShare*s.limiter.openStreams(by)))
		for _, id := range due {
			// From the State as it is by now: one that waits for a slow reader must not keep an old State in memory.
			st := s.ctrl.State()
			m := w.take(st, id)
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

// watcher knows up to which entry somebody was sent what changed.
type watcher struct {
	customer inventory.CustomerID
	looked   bool
	index    policy.Index
	// ahead are those that were sent in a later state than that of index, by their last change.
	ahead map[policy.MitigationID]policy.Index
}

// due returns what has changed since the last look, by id; at the first look all that is not over. It costs as much as a walk over the
// active mitigations.
func (w *watcher) due(st *policy.State) []policy.MitigationID {
	if w.looked && st.Index() == w.index {
		return nil
	}
	var out []policy.MitigationID
	add := func(m *policy.Mitigation) {
		if at, sent := w.ahead[m.ID]; !sent || m.Changed > at {
			out = append(out, m.ID)
		}
	}
	for m := range selected(st, w.customer, false) {
		if !w.looked || m.Changed > w.index {
			add(m)
		}
	}
	if w.looked {
		for m := range st.OverSince(w.index) {
			if w.customer == "" || m.Customer == w.customer {
				add(m)
			}
		}
	}
	clear(w.ahead)
	w.looked = true
	w.index = st.Index()
	slices.SortFunc(out, cmp.Compare[policy.MitigationID])
	return out
}

// take returns the mitigation as it is to be sent, and remembers that it was; nil if it is forgotten.
func (w *watcher) take(st *policy.State, id policy.MitigationID) *policy.Mitigation {
	m, ok := st.Mitigation(id)
	if !ok {
		return nil
	}
	if m.Changed > w.index {
		if w.ahead == nil {
			w.ahead = make(map[policy.MitigationID]policy.Index)
		}
		w.ahead[id] = m.Changed
	}
	return m
}
