package remote

import (
	"crypto/sha256"
	"fmt"
	"math"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/bgp/wanted"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

// decodeFile decodes the output of encodeFile and applies the changes that were appended to it.
// sameBoot reports whether the file was written since the last boot, in which case its expiry times
// are still valid.
//
// After a reboot, the expiry times are converted using the wall clock, which may be wrong. A
// negative elapsed time is treated as zero, so that no remaining lifetime grows.
func (st *Store) decodeFile(data []byte) (h *hashedSet, sameBoot bool, err error) {
	var k speakerv1.Kept
	if err := proto.Unmarshal(data, &k); err != nil {
		return nil, false, fmt.Errorf("%w: %w", errMalformed, err)
	}
	a := &setAssembler{}
	a.addMessage(&speakerv1.ReplaceRequest{Head: k.GetHead(), Frame: k.GetFrame(), Routes: k.GetRoutes(), Count: uint64(len(k.GetRoutes())), KeptOff: k.GetKeptOff()})
	h, err = a.finish()
	for _, c := range k.GetChanges() {
		if err == nil {
			h, err = h.applyChange(c)
		}
	}
	if err != nil || k.GetBootId() == st.deps.BootID {
		return h, true, err
	}
	passed := max(0, st.deps.Now().UnixNano()-k.GetWall())
	now := st.deps.Elapsed()
	move := func(at wanted.Instant) wanted.Instant {
		left := max(0, int64(at)-k.GetElapsed())
		return now + wanted.Instant(max(0, left-passed))
	}
	w := h.set
	w.LeaseUntil = move(w.LeaseUntil)
	w.Routes = make([]*wanted.Route, len(h.set.Routes))
	for i, r := range h.set.Routes {
		moved := *r
		moved.NotAfter = move(r.NotAfter)
		w.Routes[i] = &moved
	}
	return newHashedSet(&w), false, nil
}

// fileEncodeCache holds the encoded parts of the last saved file. Concatenated protobuf messages
// are decoded as one message, so an unchanged part has to be encoded only once.
type fileEncodeCache struct {
	file          []byte
	frameHash     [sha256.Size]byte
	frame         []byte
	routes        []*wanted.Route
	encodedRoutes [][]byte // parallel to routes
}

// updateRoutes replaces the cached routes with the given ones, and encodes those that are new.
func (s *fileEncodeCache) updateRoutes(routes []*wanted.Route) error {
	hunks, _ := wanted.Diff(s.routes, routes, math.MaxInt)
	parts, at := make([][]byte, 0, len(routes)), 0
	for _, h := range hunks {
		parts, at = append(parts, s.encodedRoutes[at:h.Before.From]...), h.Before.To
		for _, r := range routes[h.After.From:h.After.To] {
			part, err := proto.Marshal(&speakerv1.Kept{Routes: []*speakerv1.Route{packRoute(r)}})
			if err != nil {
				return err
			}
			parts = append(parts, part)
		}
	}
	s.routes, s.encodedRoutes = routes, append(parts, s.encodedRoutes[at:]...)
	return nil
}

// encodeFile returns the file content for h. The result is valid until the next call.
func (st *Store) encodeFile(h *hashedSet) (_ []byte, err error) {
	s := &st.encodeCache
	if s.frame == nil || s.frameHash != h.frameHash {
		s.frameHash = h.frameHash
		if s.frame, err = proto.Marshal(&speakerv1.Kept{Frame: packFrame(&h.set)}); err != nil {
			s.frame = nil
			return nil, err
		}
	}
	s.file, err = proto.MarshalOptions{}.MarshalAppend(s.file[:0], &speakerv1.Kept{
		Head: h.headProto(), KeptOff: mapSlice(h.set.Withheld, packWithheld), BootId: st.deps.BootID, Elapsed: int64(st.deps.Elapsed()), Wall: st.deps.Now().UnixNano(),
	})
	if err != nil {
		return nil, err
	}
	if err := s.updateRoutes(h.set.Routes); err != nil {
		return nil, err
	}
	s.file = append(s.file, s.frame...)
	for _, part := range s.encodedRoutes {
		s.file = append(s.file, part...)
	}
	return s.file, nil
}
