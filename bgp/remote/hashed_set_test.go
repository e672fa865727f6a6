package remote

import (
	"bytes"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

// fill sets every field of v, at any depth, to a random non-zero value. A round trip then reveals
// any field that the codec omits, including fields that are added later.
func fill(t testing.TB, v reflect.Value, r *rand.Rand) {
	t.Helper()
	switch v.Interface().(type) {
	case netip.Addr:
		v.Set(reflect.ValueOf(netip.AddrFrom4([4]byte{192, 0, 2, byte(1 + r.IntN(200))})))
		return
	case netip.Prefix:
		var b [16]byte
		b[0], b[1], b[15] = 0x20, 0x01, byte(r.Uint32())
		v.Set(reflect.ValueOf(netip.PrefixFrom(netip.AddrFrom16(b), 1+r.IntN(128))))
		return
	case community.Community: // encoded as text, so it must be a valid community
		v.Set(reflect.ValueOf(community.Community{Form: community.Large, ASN: r.Uint32(), Local: [2]uint32{r.Uint32(), r.Uint32()}}))
		return
	case time.Time:
		v.Set(reflect.ValueOf(time.Unix(1+r.Int64N(1e9), 1).UTC()))
		return
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString(string(rune('a'+r.IntN(26))) + "\x7f")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(1 + r.Int64N(1<<40))
	case reflect.Uint8:
		v.SetUint(1 + r.Uint64N(255))
	case reflect.Uint16:
		v.SetUint(1 + r.Uint64N(65535))
	case reflect.Uint32, reflect.Uint64:
		v.SetUint(1 + r.Uint64N(1<<32-1))
	case reflect.Float32:
		v.SetFloat(float64(float32(1 + r.Float32())))
	case reflect.Slice:
		s := reflect.MakeSlice(v.Type(), 1+r.IntN(3), 3)
		for i := range s.Len() {
			fill(t, s.Index(i), r)
		}
		v.Set(s)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(t, v.Elem(), r)
	case reflect.Struct:
		for _, field := range v.Fields() {
			fill(t, field, r)
		}
	default:
		t.Fatalf("cannot generate a test value of type %s", v.Type())
	}
}

func filled[T any](t testing.TB, r *rand.Rand) T {
	var out T
	fill(t, reflect.ValueOf(&out).Elem(), r)
	if w, ok := any(&out).(*wanted.Set); ok {
		w.IncompleteUntil = 0 // local to the speaker and never encoded
	}
	return out
}

func cmpOptions() []cmp.Option {
	return []cmp.Option{cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{}), cmpopts.EquateEmpty()}
}

// marshalRoundTrip marshals in, unmarshals the bytes into out, and returns out.
func marshalRoundTrip[M proto.Message](t testing.TB, in M, out M) M {
	t.Helper()
	b, err := proto.Marshal(in)
	if err != nil {
		t.Fatal(err)
	}
	if err := proto.Unmarshal(b, out); err != nil {
		t.Fatal(err)
	}
	return out
}

// TestSetRoundTrip checks that every field of a set survives encoding and decoding.
func TestSetRoundTrip(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		want := filled[wanted.Set](t, r)
		var a setAssembler
		for _, p := range newHashedSet(&want).replaceRequests() {
			a.addMessage(marshalRoundTrip(t, p, &speakerv1.ReplaceRequest{}))
		}
		got, err := a.finish()
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got.set, cmpOptions()...); diff != "" {
			t.Fatalf("set after encoding and decoding (-want +got):\n%s", diff)
		}
	}
}

// TestStatusRoundTrip checks that every field of a status and of a drain request survives encoding
// and decoding.
func TestStatusRoundTrip(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for range 50 {
		want := filled[wanted.Status](t, r)
		b, err := packStatus(&want)
		if err != nil {
			t.Fatal(err)
		}
		got, err := unpackStatus(b)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got, cmpOptions()...); diff != "" {
			t.Fatalf("status after encoding and decoding (-want +got):\n%s", diff)
		}
	}
	if _, err := unpackStatus([]byte("nonsense")); err == nil {
		t.Error("unpackStatus(\"nonsense\") succeeded, want an error")
	}
	want := filled[wanted.Out](t, r)
	b, err := packDrainRequest(&want)
	if err != nil {
		t.Fatal(err)
	}
	got, err := unpackDrainRequest(b)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(&want, got); diff != "" {
		t.Errorf("drain request (-want +got):\n%s", diff)
	}
	if o, err := unpackDrainRequest(nil); o != nil || err != nil {
		t.Errorf("unpackDrainRequest(nil) = %v, %v; want nil, nil", o, err)
	}
}

// hostRoute returns a discard route for the i-th host in 10.0.0.0/8. The keys sort in the order of
// i.
func hostRoute(i int, med uint32) *wanted.Route {
	p := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)}), 32)
	m := flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Destination(p)}}
	return &wanted.Route{Kind: wanted.FlowSpec, Rule: flowspec.Rule{Match: m, Actions: []flowspec.Action{flowspec.Discard()}}, Key: m.Key(), MED: med, NotAfter: 1, Groups: []string{"edge"}}
}

// TestPropertyAppliedChangesEqualFullSet checks that after each of many random changes the receiver
// has the same set and digest as a full transfer would give, and that it reuses the unchanged
// routes.
func TestPropertyAppliedChangesEqualFullSet(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	set := wanted.Set{Revision: 1, Routers: []wanted.Router{{Name: "r"}}}
	// The sender's copy of the set is here, and the receiver's is there.
	here := newHashedSet(&set)
	there := newHashedSet(&set)
	for step := range 500 {
		next := set
		next.Revision, next.LeaseUntil = set.Revision+uint64(r.IntN(2)), wanted.Instant(step)
		next.Routes = slices.Clone(set.Routes)
		for range r.IntN(6) {
			i := r.IntN(40)
			at, found := slices.BinarySearchFunc(next.Routes, hostRoute(i, 0), func(a, b *wanted.Route) int { return strings.Compare(string(a.Key), string(b.Key)) })
			switch {
			case found && r.IntN(2) == 0:
				next.Routes = slices.Delete(next.Routes, at, at+1)
			case found:
				next.Routes[at] = hostRoute(i, r.Uint32())
			default:
				next.Routes = slices.Insert(next.Routes, at, hostRoute(i, r.Uint32()))
			}
		}
		if r.IntN(5) == 0 {
			next.Upstreams = []wanted.Service{{Name: "transit-a", Tag: community.Community{Form: community.Standard, ASN: 64500, Local: [2]uint32{uint32(step)}}}}
		}
		if r.IntN(5) == 0 {
			next.Protected = []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{192, 0, 2, byte(step)}), 32)}
		}
		if step%7 == 0 {
			next.Unassigned = []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 19, byte(step), 0}), 24)}
		}
		after, req := here.diffTo(&next)
		if req == nil {
			t.Fatalf("step %d: diffTo returned no request, want one for a small change", step)
		}
		got, err := there.applyChange(marshalRoundTrip(t, req, &speakerv1.ChangeRequest{}))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(next, got.set, cmpOptions()...); diff != "" {
			t.Fatalf("step %d: receiver's set after the change (-want +got):\n%s", step, diff)
		}
		if whole := newHashedSet(&next); !bytes.Equal(whole.digest, after.digest) || !bytes.Equal(whole.digest, got.digest) {
			t.Fatalf("step %d: sender's digest = %x, receiver's digest = %x, want both to be %x", step, after.digest, got.digest, whole.digest)
		}
		shared := 0
		for _, a := range there.set.Routes {
			if slices.Contains(got.set.Routes, a) {
				shared++
			}
		}
		if same := countSharedRoutes(set.Routes, next.Routes); shared != same {
			t.Fatalf("step %d: %d routes are shared, want %d", step, shared, same)
		}
		here, there, set = after, got, next
	}
}

func countSharedRoutes(a, b []*wanted.Route) int {
	n := 0
	for _, r := range a {
		if slices.Contains(b, r) {
			n++
		}
	}
	return n
}

// TestInvalidChangeOrIncompleteSetIsRejected checks that applyChange rejects a change that has the
// wrong base or was altered, that diffTo does not produce oversized changes, and that a full set
// with a missing part is rejected.
func TestInvalidChangeOrIncompleteSetIsRejected(t *testing.T) {
	set := wanted.Set{Revision: 1, Routes: []*wanted.Route{hostRoute(1, 1), hostRoute(2, 1), hostRoute(3, 1)}}
	base := newHashedSet(&set)
	next := set
	next.Revision, next.Routes = 2, []*wanted.Route{set.Routes[0], hostRoute(2, 7), set.Routes[2]}
	// change returns the request that replaces the second route, after f has altered it.
	change := func(f func(*speakerv1.ChangeRequest)) *speakerv1.ChangeRequest {
		_, req := base.diffTo(&next)
		f(req)
		return req
	}
	for _, c := range []struct {
		name string
		req  *speakerv1.ChangeRequest
		want error
	}{
		{"unmodified", change(func(*speakerv1.ChangeRequest) {}), nil},
		{"wrong base", change(func(r *speakerv1.ChangeRequest) { r.Base = []byte("x") }), errBaseMismatch},
		{"another route", change(func(r *speakerv1.ChangeRequest) { r.Splices[0].Routes[0].Med++ }), errMalformed},
		{"another place", change(func(r *speakerv1.ChangeRequest) { r.Splices[0].From, r.Splices[0].To = 0, 1 }), errMalformed},
		{"beyond the end", change(func(r *speakerv1.ChangeRequest) { r.Splices[0].To = 4 }), errMalformed},
		{"backwards", change(func(r *speakerv1.ChangeRequest) { r.Splices[0].From, r.Splices[0].To = 2, 1 }), errMalformed},
		{"twice", change(func(r *speakerv1.ChangeRequest) { r.Splices = append(r.Splices, r.Splices[0]) }), errMalformed},
		{"another revision", change(func(r *speakerv1.ChangeRequest) { r.Head.Revision = 3 }), errMalformed},
		{"another lease", change(func(r *speakerv1.ChangeRequest) { r.Head.LeaseUntil = 3 }), errMalformed},
		{"another frame", change(func(r *speakerv1.ChangeRequest) { r.Frame = &speakerv1.Frame{ShortestIpv4: 7} }), errMalformed},
		{"invalid tag", change(func(r *speakerv1.ChangeRequest) {
			r.Frame = &speakerv1.Frame{Upstreams: []*speakerv1.Upstream{{Name: "transit-a", Tag: "64500"}}}
		}), errMalformed},
		{"invalid family", change(func(r *speakerv1.ChangeRequest) { r.Splices[0].Routes[0].Family = 300 }), errMalformed},
		{"invalid prefix", change(func(r *speakerv1.ChangeRequest) { r.Splices[0].Routes[0].Components[0].Prefix = []byte{1} }), errMalformed},
	} {
		t.Run(c.name, func(t *testing.T) {
			if _, err := base.applyChange(c.req); !errors.Is(err, c.want) {
				t.Errorf("applyChange = %v, want %v", err, c.want)
			}
		})
	}
	// A change with more than maxChanges routes must be sent as a full set instead.
	var many wanted.Set
	for i := range maxChanges + 1 {
		many.Routes = append(many.Routes, hostRoute(i, 1))
	}
	if _, req := base.diffTo(&many); req != nil {
		t.Error("diffTo(more than maxChanges new routes) returned a request, want nil")
	}
	// The full set lacks its last message, its first message, or all of them.
	for _, cut := range []func([]*speakerv1.ReplaceRequest) []*speakerv1.ReplaceRequest{
		func(p []*speakerv1.ReplaceRequest) []*speakerv1.ReplaceRequest { return p[:len(p)-1] },
		func(p []*speakerv1.ReplaceRequest) []*speakerv1.ReplaceRequest { return p[1:] },
		func([]*speakerv1.ReplaceRequest) []*speakerv1.ReplaceRequest { return nil },
	} {
		var a setAssembler
		for _, p := range cut(newHashedSet(&many).replaceRequests()) {
			a.addMessage(p)
		}
		if _, err := a.finish(); !errors.Is(err, errMalformed) {
			t.Errorf("finish() with a missing part = %v, want errMalformed", err)
		}
	}
}

// BenchmarkHashedSetDiffTo measures how long it takes to build the change request for one route
// added to 10,000.
func BenchmarkHashedSetDiffTo(b *testing.B) {
	var set wanted.Set
	for i := range 10_000 {
		set.Routes = append(set.Routes, hostRoute(i, 1))
	}
	h := newHashedSet(&set)
	next := set
	next.Revision = 2
	next.Routes = append(slices.Clone(set.Routes), hostRoute(10_000, 1))
	for b.Loop() {
		if _, req := h.diffTo(&next); req == nil {
			b.Fatal("diffTo returned no request, want one")
		}
	}
}

// TestStatusFromOlderSpeakerIsDecoded checks that the status of an older speaker can still be
// decoded, because a speaker keeps running while its controller is upgraded or downgraded. gob
// matches fields by their Go names, so the names and types in wanted.Status must not change, but
// fields may be added anywhere. Both files were written by commit c57adb1d.
func TestStatusFromOlderSpeakerIsDecoded(t *testing.T) {
	sent, err := os.ReadFile("testdata/status-c57adb1d.gob")
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile("testdata/status-c57adb1d.json")
	if err != nil {
		t.Fatal(err)
	}
	var want wanted.Status
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&want); err != nil {
		t.Fatalf("decoding the old status as JSON: %v; want wanted.Status to keep every field that older speakers send", err)
	}
	want.Sessions[0].Router.Password = "text" // JSON omits this field.
	got, err := unpackStatus(sent)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got, cmpOptions()...); diff != "" {
		t.Errorf("status (-want +got):\n%s", diff)
	}
}
