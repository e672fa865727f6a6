package remote

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/wanted"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

// TestOlderSpeaker: a speaker gets a whole set, and each change of it, without the fields that it does not understand. Otherwise the
// digest that it reckons would be another one, and it would refuse every set until it is started anew.
func TestOlderSpeaker(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 8))
	set := filled[wanted.Set](t, r)
	unknown := fieldSet{"Router.multihop": true, "Action.dscp": true, "RouteTarget.local": true}
	here := newHashedSetWithout(&set, unknown)
	var a setAssembler
	for _, p := range here.replaceRequests() {
		a.add(wire(t, p, &speakerv1.ReplaceRequest{}))
	}
	there, err := a.finish()
	if err != nil {
		t.Fatalf("assembling the full set: %v", err)
	}
	if diff := cmp.Diff([]string{"Action.dscp", "RouteTarget.local", "Router.multihop"}, here.unsupportedFieldsInUse()); diff != "" {
		t.Errorf("unsupportedFieldsInUse() (-want +got):\n%s", diff)
	}
	next := set
	next.Revision++
	next.Routers = filled[wanted.Set](t, r).Routers
	next.Routes = next.Routes[:len(next.Routes)-1]
	here, change := here.diffTo(&next)
	if there, err = there.apply(wire(t, change, &speakerv1.ChangeRequest{})); err != nil {
		t.Fatalf("applying a change: %v", err)
	}
	// What a speaker understands that has no place for these fields.
	want, u := next, &unpacker{}
	u.unpackFrame(stripFields(packFrame(&next), unknown), &want)
	want.Routes = mapSlice(next.Routes, func(r *wanted.Route) *wanted.Route { return u.unpackRoute(stripFields(packRoute(r), unknown)) })
	if diff := cmp.Diff(want, there.set, comparing()...); diff != "" || !bytes.Equal(there.digest, here.digest) {
		t.Errorf("speaker's digest = %x, want %x; set (-want +got):\n%s", there.digest, here.digest, diff)
	}
}

// TestSpeakerWithoutUpstreams: a speaker that knows no upstreams would refuse a whole set with a router for them, and so every mitigation.
// It gets the set without that router, and the node's status says so.
func TestSpeakerWithoutUpstreams(t *testing.T) {
	set := wanted.Set{
		Revision: 1, Routers: []wanted.Router{{Name: "edge1", Carries: wanted.FlowSpec}, {Name: "edge1-upstream", Carries: wanted.Upstream}},
		Upstreams: []wanted.Service{{Name: "transit-a", Tag: community.Community{Form: community.Standard, ASN: 64500, Local: [2]uint32{1}}, Routers: []string{"edge1-upstream"}}},
	}
	for _, tt := range []struct {
		name        string
		unknown     fieldSet
		wantRouters int
		wantWaiting []string
	}{
		{"of this version", nil, 2, nil},
		{"older", unsupportedFields(nil), 1, []string{"routers with carries: upstream"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			here := newHashedSetWithout(&set, tt.unknown)
			var a setAssembler
			for _, p := range here.replaceRequests() {
				a.add(wire(t, p, &speakerv1.ReplaceRequest{}))
			}
			there, err := a.finish()
			if err != nil {
				t.Fatal(err)
			}
			if got := len(there.set.Routers); got != tt.wantRouters {
				t.Errorf("speaker's set has %d routers, want %d", got, tt.wantRouters)
			}
			if diff := cmp.Diff(tt.wantWaiting, here.unsupportedFieldsInUse()); diff != "" {
				t.Errorf("unsupportedFieldsInUse() (-want +got):\n%s", diff)
			}
		})
	}
}

// TestUnderstands: a speaker that says nothing understands the first fields, one of this version all.
func TestUnderstands(t *testing.T) {
	if unknown := unsupportedFields(supportedExtensionFields()); len(unknown) > 0 {
		t.Errorf("unsupportedFields(supportedExtensionFields()) = %v, want none", unknown)
	}
	if diff := cmp.Diff(extensionFields(), unsupportedFields(nil)); diff != "" {
		t.Errorf("unsupportedFields(nil) (-want +got):\n%s", diff)
	}
}
