package remote

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/wanted"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

// errBaseMismatch means that an incremental change is based on a set other than the current one.
// The sender must then send the whole set.
var errBaseMismatch = errors.New("the incremental change is not based on the current rule set")

// hashedSet is a set together with its digest, and with the hashes needed to update that digest
// incrementally. The controller and the speaker both use it. It is immutable once built.
type hashedSet struct {
	set        wanted.Set
	frameHash  [sha256.Size]byte
	routesHash hashSum
	digest     []byte
	// unsupported holds the fields that the speaker does not support. They are neither sent nor
	// included in the digest.
	unsupported fieldSet
}

// newHashedSet hashes all of w and returns the result.
func newHashedSet(w *wanted.Set) *hashedSet { return newHashedSetWithout(w, nil) }

// newHashedSetWithout is like newHashedSet, but omits the given protobuf fields, which the speaker
// does not support.
func newHashedSetWithout(w *wanted.Set, unknown fieldSet) *hashedSet {
	h := &hashedSet{set: *w, unsupported: unknown}
	h.frameHash = hashMessage(h.packFrame(w))
	for _, r := range w.Routes {
		h.routesHash.add(hashMessage(h.packRoute(r)))
	}
	h.updateDigest()
	return h
}

func (h *hashedSet) packFrame(w *wanted.Set) *speakerv1.Frame {
	return stripFields(packFrame(w), h.unsupported)
}

func (h *hashedSet) packRoute(r *wanted.Route) *speakerv1.Route {
	return stripFields(packRoute(r), h.unsupported)
}

func (h *hashedSet) updateDigest() {
	h.digest = computeDigest(h.set.Revision, h.set.LeaseUntil, h.frameHash, h.routesHash, len(h.set.Routes))
}

func (h *hashedSet) headProto() *speakerv1.Head {
	return &speakerv1.Head{Revision: h.set.Revision, LeaseUntil: int64(h.set.LeaseUntil), Digest: h.digest}
}

// sameFrame reports whether a and b have the same prefixes, routers, RTBH lengths and upstreams. It
// is fast for prefix lists that share their memory.
func sameFrame(a, b *wanted.Set) bool {
	return wanted.SamePrefixes(a.Protected, b.Protected) && wanted.SamePrefixes(a.Official, b.Official) && slices.Equal(a.Routers, b.Routers) && a.ShortestRTBH == b.ShortestRTBH &&
		wanted.SameServices(a.Upstreams, b.Upstreams) && wanted.SamePrefixes(a.Unassigned, b.Unassigned)
}

// maxChanges is the maximum number of routes in an incremental change. If more routes differ, the
// whole set is sent.
const maxChanges = 1000

// diffTo returns the hashedSet for w, and the request that changes h into w. The request is nil if
// more than maxChanges routes differ.
func (h *hashedSet) diffTo(w *wanted.Set) (*hashedSet, *speakerv1.ChangeRequest) {
	return h.diffToWithLimit(w, maxChanges)
}

func (h *hashedSet) diffToWithLimit(w *wanted.Set, limit int) (*hashedSet, *speakerv1.ChangeRequest) {
	next := &hashedSet{set: *w, frameHash: h.frameHash, routesHash: h.routesHash, unsupported: h.unsupported}
	req := &speakerv1.ChangeRequest{Base: h.digest, KeptOff: mapSlice(w.Withheld, packWithheld)}
	if !sameFrame(&h.set, w) {
		req.Frame = h.packFrame(w)
		next.frameHash = hashMessage(req.GetFrame())
	}
	hunks, few := wanted.Diff(h.set.Routes, w.Routes, limit)
	if !few {
		return newHashedSetWithout(w, h.unsupported), nil
	}
	for _, d := range hunks {
		for _, r := range h.set.Routes[d.Before.From:d.Before.To] {
			next.routesHash.remove(hashMessage(h.packRoute(r)))
		}
		s := &speakerv1.Splice{From: uint64(d.Before.From), To: uint64(d.Before.To), Routes: mapSlice(w.Routes[d.After.From:d.After.To], h.packRoute)}
		for _, r := range s.GetRoutes() {
			next.routesHash.add(hashMessage(r))
		}
		req.Splices = append(req.Splices, s)
	}
	next.updateDigest()
	req.Head = next.headProto()
	return next, req
}

// applyChange returns the set that results from applying req to h, and verifies its digest. It is
// the receiving counterpart of diffTo. Unchanged routes are shared with h.
func (h *hashedSet) applyChange(req *speakerv1.ChangeRequest) (*hashedSet, error) {
	if !bytes.Equal(h.digest, req.GetBase()) {
		return nil, errBaseMismatch
	}
	u := &unpacker{}
	next := &hashedSet{set: h.set, frameHash: h.frameHash, routesHash: h.routesHash}
	next.set.Revision, next.set.LeaseUntil = req.GetHead().GetRevision(), wanted.Instant(req.GetHead().GetLeaseUntil())
	next.set.Withheld = mapSlice(req.GetKeptOff(), unpackWithheld)
	if f := req.GetFrame(); f != nil {
		u.unpackFrame(f, &next.set)
		next.frameHash = hashMessage(f)
	}
	before := h.set.Routes
	if len(req.GetSplices()) > 0 {
		most := len(before)
		for _, s := range req.GetSplices() {
			most += len(s.GetRoutes())
		}
		routes := make([]*wanted.Route, 0, most)
		at := 0
		for _, s := range req.GetSplices() {
			from, to := s.GetFrom(), s.GetTo()
			if from < uint64(at) || to < from || to > uint64(len(before)) {
				return nil, fmt.Errorf("%w: invalid range %d to %d in a list of %d routes", errMalformed, from, to, len(before))
			}
			routes = append(routes, before[at:from]...)
			for _, r := range before[from:to] {
				next.routesHash.remove(hashMessage(packRoute(r)))
			}
			for _, r := range s.GetRoutes() {
				next.routesHash.add(hashMessage(r))
				routes = append(routes, u.unpackRoute(r))
			}
			at = int(to)
		}
		next.set.Routes = append(routes, before[at:]...)
	}
	if u.err != nil {
		return nil, u.err
	}
	next.updateDigest()
	return next, next.verifyDigest(req.GetHead().GetDigest())
}

// verifyDigest returns an error if the digest computed for h differs from the one that the sender
// supplied.
func (h *hashedSet) verifyDigest(digest []byte) error {
	if !bytes.Equal(h.digest, digest) {
		return fmt.Errorf("%w: revision %d has digest %x, want %x", errMalformed, h.set.Revision, h.digest, digest)
	}
	return nil
}

// setAssembler rebuilds a whole set from a sequence of ReplaceRequest messages.
type setAssembler struct {
	set   wanted.Set
	u     unpacker
	head  *speakerv1.Head
	count uint64
}

func (a *setAssembler) addMessage(m *speakerv1.ReplaceRequest) {
	if a.head == nil {
		a.head, a.count = m.GetHead(), m.GetCount()
		a.set.Revision, a.set.LeaseUntil = m.GetHead().GetRevision(), wanted.Instant(m.GetHead().GetLeaseUntil())
		a.u.unpackFrame(m.GetFrame(), &a.set)
		a.set.Withheld = mapSlice(m.GetKeptOff(), unpackWithheld)
	}
	for _, r := range m.GetRoutes() {
		a.set.Routes = append(a.set.Routes, a.u.unpackRoute(r))
	}
}

// finish returns the assembled set, after verifying its number of routes and its digest.
func (a *setAssembler) finish() (*hashedSet, error) {
	switch {
	case a.u.err != nil:
		return nil, a.u.err
	case a.head == nil:
		return nil, fmt.Errorf("%w: the header is missing", errMalformed)
	case a.count != uint64(len(a.set.Routes)):
		return nil, fmt.Errorf("%w: received %d of %d routes", errMalformed, len(a.set.Routes), a.count)
	}
	h := newHashedSet(&a.set)
	return h, h.verifyDigest(a.head.GetDigest())
}

// routesPerRequest is the maximum number of routes in one ReplaceRequest.
const routesPerRequest = 1000

// replaceRequests splits the set into the messages of a Replace call. The first one holds
// everything except the routes.
func (h *hashedSet) replaceRequests() []*speakerv1.ReplaceRequest {
	first := &speakerv1.ReplaceRequest{Head: h.headProto(), Frame: h.packFrame(&h.set), Count: uint64(len(h.set.Routes)), KeptOff: mapSlice(h.set.Withheld, packWithheld)}
	out := []*speakerv1.ReplaceRequest{first}
	for part := range slices.Chunk(h.set.Routes, routesPerRequest) {
		out = append(out, &speakerv1.ReplaceRequest{Routes: mapSlice(part, h.packRoute)})
	}
	return out
}
