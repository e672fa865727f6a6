package remote

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

// errMalformed is wrapped by the errors for received or stored data that tidegate would not have
// produced.
var errMalformed = errors.New("malformed rule set data")

// unpacker converts protobuf messages into Go values, and records the first error that it
// encounters.
type unpacker struct{ err error }

func (u *unpacker) fail(format string, args ...any) {
	if u.err == nil {
		u.err = fmt.Errorf("%w: %s", errMalformed, fmt.Sprintf(format, args...))
	}
}

// narrowUint converts v to the smaller type T. If v does not fit, it records an error for the named
// field in u.
func narrowUint[T ~uint8 | ~uint16](u *unpacker, field string, v uint32) T {
	out := T(v)
	if uint32(out) != v {
		u.fail("%s %d is out of range", field, v)
	}
	return out
}

func packAddr(a netip.Addr) []byte {
	if !a.IsValid() {
		return nil
	}
	b, _ := a.MarshalBinary() // MarshalBinary never fails.
	return b
}

func (u *unpacker) unpackAddr(field string, b []byte) netip.Addr {
	var a netip.Addr
	if err := a.UnmarshalBinary(b); err != nil {
		u.fail("%s: %v", field, err)
	}
	return a
}

func packPrefix(p netip.Prefix) []byte {
	if p == (netip.Prefix{}) {
		return nil
	}
	b, _ := p.MarshalBinary() // MarshalBinary never fails.
	return b
}

func (u *unpacker) unpackPrefix(field string, b []byte) netip.Prefix {
	var p netip.Prefix
	if len(b) == 0 {
		return p
	}
	if err := p.UnmarshalBinary(b); err != nil {
		u.fail("%s: %v", field, err)
	}
	return p
}

// mapSlice returns the results of applying f to each element of in, or nil if in is empty.
func mapSlice[A, B any](in []A, f func(A) B) []B {
	if len(in) == 0 {
		return nil
	}
	out := make([]B, len(in))
	for i := range in {
		out[i] = f(in[i])
	}
	return out
}

// packFrame returns the protobuf Frame of w, which holds the parts of a Set that rarely change: the
// prefixes, routers, RTBH lengths and upstreams.
func packFrame(w *wanted.Set) *speakerv1.Frame {
	return &speakerv1.Frame{
		Protected: mapSlice(w.Protected, packPrefix), Official: mapSlice(w.Official, packPrefix), Routers: mapSlice(w.Routers, packRouter),
		ShortestIpv4: uint32(w.ShortestRTBH.IPv4), ShortestIpv6: uint32(w.ShortestRTBH.IPv6), Upstreams: mapSlice(w.Upstreams, packService),
		Unassigned: mapSlice(w.Unassigned, packPrefix),
	}
}

// unpackFrame sets the prefixes, routers, upstreams and RTBH lengths of w from f.
func (u *unpacker) unpackFrame(f *speakerv1.Frame, w *wanted.Set) {
	prefix := func(b []byte) netip.Prefix { return u.unpackPrefix("prefix", b) }
	w.Protected, w.Official = mapSlice(f.GetProtected(), prefix), mapSlice(f.GetOfficial(), prefix)
	w.Unassigned = mapSlice(f.GetUnassigned(), prefix)
	w.Routers, w.Upstreams = mapSlice(f.GetRouters(), u.unpackRouter), mapSlice(f.GetUpstreams(), u.unpackService)
	w.ShortestRTBH = wanted.Lengths{
		IPv4: narrowUint[uint8](u, "shortest RTBH prefix length", f.GetShortestIpv4()), IPv6: narrowUint[uint8](u, "shortest RTBH prefix length", f.GetShortestIpv6()),
	}
}

func packService(s wanted.Service) *speakerv1.Upstream {
	return &speakerv1.Upstream{Name: s.Name, Tag: s.Tag.String(), Routers: s.Routers, Diverts: mapSlice(s.Diverts, packPrefix)}
}

func (u *unpacker) unpackService(s *speakerv1.Upstream) wanted.Service {
	tag, err := community.Parse(s.GetTag())
	if err != nil {
		u.fail("tag of upstream %q: %v", s.GetName(), err)
	}
	diverts := mapSlice(s.GetDiverts(), func(b []byte) netip.Prefix { return u.unpackPrefix("prefix", b) })
	return wanted.Service{Name: s.GetName(), Tag: tag, Routers: s.GetRouters(), Diverts: diverts}
}

func packRouter(r wanted.Router) *speakerv1.Router {
	return &speakerv1.Router{
		Name: r.Name, Address: packAddr(r.Address), Port: uint32(r.Port), Asn: uint32(r.ASN), Group: r.Group,
		Carries: uint32(r.Carries), Ipv4: r.IPv4, Ipv6: r.IPv6, DiscardIpv4: packAddr(r.DiscardIPv4), DiscardIpv6: packAddr(r.DiscardIPv6),
		MaxRoutes: int64(r.MaxRoutes), RulesPerSecond: int64(r.RulesPerSecond), Password: r.Password,
		TtlSecurity: r.TTLSecurity, Multihop: uint32(r.Multihop), Unusable: r.Unusable, HoldTime: int64(r.HoldTime),
	}
}

func (u *unpacker) unpackRouter(r *speakerv1.Router) wanted.Router {
	return wanted.Router{
		Name: r.GetName(), Address: u.unpackAddr("router", r.GetAddress()), Port: narrowUint[uint16](u, "port", r.GetPort()),
		ASN: flowspec.ASN(r.GetAsn()), Group: r.GetGroup(), Carries: narrowUint[wanted.Kind](u, "kind", r.GetCarries()),
		IPv4: r.GetIpv4(), IPv6: r.GetIpv6(),
		DiscardIPv4: u.unpackAddr("discard next hop", r.GetDiscardIpv4()), DiscardIPv6: u.unpackAddr("discard next hop", r.GetDiscardIpv6()),
		MaxRoutes: int(r.GetMaxRoutes()), RulesPerSecond: int(r.GetRulesPerSecond()), Password: r.GetPassword(),
		TTLSecurity: r.GetTtlSecurity(), Multihop: narrowUint[uint8](u, "multihop", r.GetMultihop()), Unusable: r.GetUnusable(),
		HoldTime: time.Duration(r.GetHoldTime()),
	}
}

func packWithheld(k wanted.Withheld) *speakerv1.KeptOff {
	return &speakerv1.KeptOff{Router: k.Router, Key: []byte(k.Key), Code: string(k.Code), Why: k.Why}
}

func unpackWithheld(k *speakerv1.KeptOff) wanted.Withheld {
	return wanted.Withheld{Router: k.GetRouter(), Key: flowspec.Key(k.GetKey()), Code: wanted.RefusalCode(k.GetCode()), Why: k.GetWhy()}
}

func packRoute(r *wanted.Route) *speakerv1.Route {
	return &speakerv1.Route{
		Kind: uint32(r.Kind), Family: uint32(r.Rule.Match.Family), Components: mapSlice(r.Rule.Match.Components, packComponent),
		Actions: mapSlice(r.Rule.Actions, packAction), Key: []byte(r.Key), Med: r.MED, NotAfter: int64(r.NotAfter),
		Groups: r.Groups, Urgency: r.Urgency, Upstreams: r.Upstreams,
	}
}

func (u *unpacker) unpackRoute(r *speakerv1.Route) *wanted.Route {
	return &wanted.Route{
		Kind: narrowUint[wanted.Kind](u, "kind", r.GetKind()),
		Rule: flowspec.Rule{
			Match:   flowspec.Match{Family: narrowUint[flowspec.Family](u, "family", r.GetFamily()), Components: mapSlice(r.GetComponents(), u.unpackComponent)},
			Actions: mapSlice(r.GetActions(), u.unpackAction),
		},
		Key: flowspec.Key(r.GetKey()), MED: r.GetMed(), NotAfter: wanted.Instant(r.GetNotAfter()), Groups: r.GetGroups(), Urgency: r.GetUrgency(),
		Upstreams: r.GetUpstreams(),
	}
}

func packComponent(c flowspec.Component) *speakerv1.Component {
	return &speakerv1.Component{
		Type: uint32(c.Type), Prefix: packPrefix(c.Prefix), Offset: uint32(c.Offset),
		Ops: mapSlice(c.Ops, func(o flowspec.Op) *speakerv1.Op { return &speakerv1.Op{Flags: uint32(o.Flags), Value: o.Value} }),
	}
}

func (u *unpacker) unpackComponent(c *speakerv1.Component) flowspec.Component {
	return flowspec.Component{
		Type: narrowUint[flowspec.ComponentType](u, "component", c.GetType()), Prefix: u.unpackPrefix("prefix", c.GetPrefix()),
		Offset: narrowUint[uint8](u, "offset", c.GetOffset()),
		Ops: mapSlice(c.GetOps(), func(o *speakerv1.Op) flowspec.Op {
			return flowspec.Op{Flags: narrowUint[flowspec.OpFlags](u, "operator", o.GetFlags()), Value: o.GetValue()}
		}),
	}
}

func packAction(a flowspec.Action) *speakerv1.Action {
	out := &speakerv1.Action{
		Type: uint32(a.Type), Asn: uint32(a.ASN), Rate: a.Rate, Continue: a.Continue, Sample: a.Sample, Dscp: uint32(a.DSCP),
		Address: packAddr(a.Address), Copy: a.Copy,
	}
	if t := a.Target; t != (flowspec.RouteTarget{}) {
		out.Target = &speakerv1.RouteTarget{Form: uint32(t.Form), Asn: uint32(t.ASN), Address: packAddr(t.Address), Local: t.Local}
	}
	return out
}

func (u *unpacker) unpackAction(a *speakerv1.Action) flowspec.Action {
	if r := float64(a.GetRate()); math.IsNaN(r) {
		// NaN is not equal to itself, so the rule would never compare as unchanged.
		u.fail("a rate is not a number")
	}
	out := flowspec.Action{
		Type: narrowUint[flowspec.ActionType](u, "action", a.GetType()), ASN: flowspec.ASN(a.GetAsn()), Rate: a.GetRate(),
		Continue: a.GetContinue(), Sample: a.GetSample(), DSCP: narrowUint[uint8](u, "DSCP", a.GetDscp()),
		Address: u.unpackAddr("redirect", a.GetAddress()), Copy: a.GetCopy(),
	}
	if t := a.GetTarget(); t != nil {
		out.Target = flowspec.RouteTarget{
			Form: narrowUint[flowspec.RTForm](u, "route target", t.GetForm()), ASN: flowspec.ASN(t.GetAsn()),
			Address: u.unpackAddr("route target", t.GetAddress()), Local: t.GetLocal(),
		}
	}
	return out
}

// A digest identifies the content of a whole set. The hashes of the routes are summed, so that the
// digest can be updated from the changes alone. It detects bugs and corruption in files or in
// transit. It need not resist forgery, because any process that can use the socket can send
// arbitrary sets anyway.

// hashSum is the sum of the hashes of routes. It does not depend on their order, and a hash can be
// subtracted again.
type hashSum [4]uint64

func (s *hashSum) add(h [sha256.Size]byte) {
	for i := range s {
		s[i] += binary.BigEndian.Uint64(h[8*i:])
	}
}

func (s *hashSum) remove(h [sha256.Size]byte) {
	for i := range s {
		s[i] -= binary.BigEndian.Uint64(h[8*i:])
	}
}

// hashMessage returns the SHA-256 hash of the deterministic encoding of m, or zero if m cannot be
// marshalled.
func hashMessage(m proto.Message) [sha256.Size]byte {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		// The message has a string that is not UTF-8, so sending it fails as well.
		return [sha256.Size]byte{}
	}
	return sha256.Sum256(b)
}

// computeDigest returns the digest of a set, given its revision, lease, frame hash, sum of route
// hashes and number of routes.
func computeDigest(revision uint64, leaseUntil wanted.Instant, frame [sha256.Size]byte, routes hashSum, count int) []byte {
	b := binary.BigEndian.AppendUint64(nil, revision)
	b = binary.BigEndian.AppendUint64(b, uint64(leaseUntil))
	b = binary.BigEndian.AppendUint64(b, uint64(count))
	b = append(b, frame[:]...)
	for _, v := range routes {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	d := sha256.Sum256(b)
	return d[:]
}

func packPart(p wanted.Part) *speakerv1.Part {
	return &speakerv1.Part{After: []byte(p.After), Until: []byte(p.Until), Most: uint64(p.Most), Router: p.Router, Keys: mapSlice(p.Keys, func(k flowspec.Key) []byte { return []byte(k) })}
}

// unpackPart is the inverse of packPart.
func unpackPart(p *speakerv1.Part) wanted.Part {
	return wanted.Part{
		After: flowspec.Key(p.GetAfter()), Until: flowspec.Key(p.GetUntil()), Most: int(min(p.GetMost(), math.MaxInt)), Router: p.GetRouter(),
		Keys: mapSlice(p.GetKeys(), func(k []byte) flowspec.Key { return flowspec.Key(k) }),
	}
}

// packStatus encodes a Status with gob, for another process on the same machine that may run a
// different version. gob transmits the Go field names, so the fields of Status must not be renamed.
// New fields may be added anywhere; an older speaker leaves them zero.
func packStatus(st *wanted.Status) ([]byte, error) {
	var b bytes.Buffer
	if err := gob.NewEncoder(&b).Encode(st); err != nil {
		return nil, fmt.Errorf("cannot encode status: %w", err)
	}
	return b.Bytes(), nil
}

func unpackStatus(b []byte) (wanted.Status, error) {
	var st wanted.Status
	if err := gob.NewDecoder(bytes.NewReader(b)).Decode(&st); err != nil {
		return wanted.Status{}, fmt.Errorf("cannot decode status: %w", err)
	}
	return st, nil
}

// packDrainRequest encodes a drain request with gob. It returns no bytes if o is nil, which
// unpackDrainRequest decodes as nil.
func packDrainRequest(o *wanted.Out) ([]byte, error) {
	if o == nil {
		return nil, nil
	}
	var b bytes.Buffer
	if err := gob.NewEncoder(&b).Encode(o); err != nil {
		return nil, fmt.Errorf("cannot encode the drain request: %w", err)
	}
	return b.Bytes(), nil
}

func unpackDrainRequest(b []byte) (*wanted.Out, error) {
	if len(b) == 0 {
		return nil, nil
	}
	var o wanted.Out
	if err := gob.NewDecoder(bytes.NewReader(b)).Decode(&o); err != nil {
		return nil, fmt.Errorf("cannot decode the drain request: %w", err)
	}
	return &o, nil
}
