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
var errBase = errors.New("the change is not one of the set in force")

// hashedSet is a set together with its digest, and with the hashes needed to update that digest
// incrementally. The controller and the speaker both use it. It is immutable once built.
type hashedSet struct {
	set    wanted.Set
	frame  [sha256.Size]byte
	routes sum
	digest []byte
	// unsupported holds the fields that the speaker does not support. They are neither sent nor
	// included in the digest.
	unknown fieldSet
}

// newHashedSet hashes all of w and returns the result.
func newHashedSet(w *wanted.Set) *hashedSet { return hashedSetWithout(w, nil) }

// newHashedSetWithout is like newHashedSet, but omits the fields in unknown, which the speaker does
// not support.
func hashedSetWithout(w *wanted.Set, unknown fieldSet) *hashedSet {
	h := &hashedSet{set: *w, unknown: unknown}
	h.frame = hashOf(h.packFrame(w))
	for _, r := range w.Routes {
		h.routes.add(hashOf(h.packRoute(r)))
	}
	h.seal()
	return h
}

func (h *hashedSet) packFrame(w *wanted.Set) *speakerv1.Frame {
	f := packFrame(w)
	if h.unknown[frameUpstreams] {
		// Such a speaker would reject the whole set because of an Upstream router. Upstream routes
		// can stay, because it refuses them individually by their kind.
		f.Routers = slices.DeleteFunc(f.GetRouters(), func(r *speakerv1.Router) bool { return r.GetCarries() == uint32(wanted.Upstream) })
	}
	return without(f, h.unknown)
}

func (h *hashedSet) packRoute(r *wanted.Route) *speakerv1.Route {
	return without(packRoute(r), h.unknown)
}

func (h *hashedSet) seal() {
	h.digest = digestOf(h.set.Revision, h.set.LeaseUntil, h.frame, h.routes, len(h.set.Routes))
}

func (h *hashedSet) head() *speakerv1.Head {
	return &speakerv1.Head{Revision: h.set.Revision, LeaseUntil: int64(h.set.LeaseUntil), Digest: h.digest}
}

// sameFrame reports whether a and b have the same prefixes, routers, RTBH lengths and upstreams. It
// is fast for prefix lists that share their memory.
func sameFrame(a, b *wanted.Set) bool {
	return wanted.SamePrefixes(a.Protected, b.Protected) && wanted.SamePrefixes(a.Official, b.Official) && slices.Equal(a.Routers, b.Routers) && a.ShortestRTBH == b.ShortestRTBH &&
		wanted.SameServices(a.Upstreams, b.Upstreams)
}

// maxChanges is the maximum number of routes in an incremental change. If more routes differ, the
// whole set is sent.
const maxChanges = 1000

// diffTo returns the hashedSet for w, and the request that changes h into w. The request is nil if
// more than maxChanges routes differ.
func (h *hashedSet) step(w *wanted.Set) (*hashedSet, *speakerv1.ChangeRequest) {
	return h.stepWithin(w, maxChanges)
}

func (h *hashedSet) stepWithin(w *wanted.Set, limit int) (*hashedSet, *speakerv1.ChangeRequest) {
	next := &hashedSet{set: *w, frame: h.frame, routes: h.routes, unknown: h.unknown}
	req := &speakerv1.ChangeRequest{Base: h.digest, KeptOff: each(w.Withheld, packWithheld)}
	if !sameFrame(&h.set, w) {
		req.Frame = h.packFrame(w)
		next.frame = hashOf(req.GetFrame())
	}
	hunks, few := wanted.Diff(h.set.Routes, w.Routes, limit)
	if !few {
		return hashedSetWithout(w, h.unknown), nil
	}
	for _, d := range hunks {
		for _, r := range h.set.Routes[d.Before.From:d.Before.To] {
			next.routes.remove(hashOf(h.packRoute(r)))
		}
		s := &speakerv1.Splice{From: uint64(d.Before.From), To: uint64(d.Before.To), Routes: each(w.Routes[d.After.From:d.After.To], h.packRoute)}
		for _, r := range s.GetRoutes() {
			next.routes.add(hashOf(r))
		}
		req.Splices = append(req.Splices, s)
	}
	next.seal()
	req.Head = next.head()
	return next, req
}

// apply returns the set that results from applying req to h, and verifies its digest. It is the
// receiving counterpart of diffTo. Unchanged routes are shared with h.
func (h *hashedSet) apply(req *speakerv1.ChangeRequest) (*hashedSet, error) {
	if !bytes.Equal(h.digest, req.GetBase()) {
		return nil, errBase
	}
	u := &unpacker{}
	next := &hashedSet{set: h.set, frame: h.frame, routes: h.routes}
	next.set.Revision, next.set.LeaseUntil = req.GetHead().GetRevision(), wanted.Instant(req.GetHead().GetLeaseUntil())
	next.set.Withheld = each(req.GetKeptOff(), withheld)
	if f := req.GetFrame(); f != nil {
		u.frame(f, &next.set)
		next.frame = hashOf(f)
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
				return nil, fmt.Errorf("%w: a splice from %d to %d of %d routes", errWire, from, to, len(before))
			}
			routes = append(routes, before[at:from]...)
			for _, r := range before[from:to] {
				next.routes.remove(hashOf(packRoute(r)))
			}
			for _, r := range s.GetRoutes() {
				next.routes.add(hashOf(r))
				routes = append(routes, u.route(r))
			}
			at = int(to)
		}
		next.set.Routes = append(routes, before[at:]...)
	}
	if u.err != nil {
		return nil, u.err
	}
	next.seal()
	return next, next.check(req.GetHead().GetDigest())
}

// verifyDigest returns an error if the digest computed for h differs from the one that the sender
// supplied.
func (h *hashedSet) check(digest []byte) error {
	if !bytes.Equal(h.digest, digest) {
		return fmt.Errorf("%w: revision %d has digest %x and should have %x", errWire, h.set.Revision, h.digest, digest)
	}
	return nil
}

// setAssembler rebuilds a whole set from a sequence of ReplaceRequest messages.
type assembly struct {
	set   wanted.Set
	u     unpacker
	head  *speakerv1.Head
	count uint64
}

func (a *assembly) add(m *speakerv1.ReplaceRequest) {
	if a.head == nil {
		a.head, a.count = m.GetHead(), m.GetCount()
		a.set.Revision, a.set.LeaseUntil = m.GetHead().GetRevision(), wanted.Instant(m.GetHead().GetLeaseUntil())
		a.u.frame(m.GetFrame(), &a.set)
		a.set.Withheld = each(m.GetKeptOff(), withheld)
	}
	for _, r := range m.GetRoutes() {
		a.set.Routes = append(a.set.Routes, a.u.route(r))
	}
}

// finish returns the assembled set, after verifying its number of routes and its digest.
func (a *assembly) done() (*hashedSet, error) {
	switch {
	case a.u.err != nil:
		return nil, a.u.err
	case a.head == nil:
		return nil, fmt.Errorf("%w: a set without a beginning", errWire)
	case a.count != uint64(len(a.set.Routes)):
		return nil, fmt.Errorf("%w: %d routes came of %d", errWire, len(a.set.Routes), a.count)
	}
	h := newHashedSet(&a.set)
	return h, h.check(a.head.GetDigest())
}

// routesPerRequest is the maximum number of routes in one ReplaceRequest.
const partSize = 1000

// replaceRequests splits the set into the messages of a Replace call. The first one holds
// everything except the routes.
func (h *hashedSet) parts() []*speakerv1.ReplaceRequest {
	first := &speakerv1.ReplaceRequest{Head: h.head(), Frame: h.packFrame(&h.set), Count: uint64(len(h.set.Routes)), KeptOff: each(h.set.Withheld, packWithheld)}
	out := []*speakerv1.ReplaceRequest{first}
	for part := range slices.Chunk(h.set.Routes, partSize) {
		out = append(out, &speakerv1.ReplaceRequest{Routes: each(part, h.packRoute)})
	}
	return out
}
