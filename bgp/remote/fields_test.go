package remote

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/wanted"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

// TestOlderSpeakerGetsSetWithoutUnknownFields checks that full sets and changes omit the fields
// that the speaker does not support. Otherwise it would compute a different digest, and reject
// every set until it is restarted.
func TestOlderSpeakerGetsSetWithoutUnknownFields(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 8))
	// Every field of the set is non-zero. In this file, here is the controller's copy of a set and
	// there is the speaker's.
	set := filled[wanted.Set](t, r)
	unknown := fieldSet{"Router.multihop": true, "Action.dscp": true, "RouteTarget.local": true}
	here := newHashedSetWithout(&set, unknown)
	var a setAssembler
	for _, p := range here.replaceRequests() {
		a.addMessage(marshalRoundTrip(t, p, &speakerv1.ReplaceRequest{}))
	}
	there, err := a.finish()
	if err != nil {
		t.Fatalf("assembling the full set: %v", err)
	}
	if diff := cmp.Diff([]string{"Action.dscp", "RouteTarget.local", "Router.multihop"}, here.unsupportedFieldsInUse()); diff != "" {
		t.Errorf("unsupportedFieldsInUse() (-want +got):\n%s", diff)
	}
	// A later change with new routers and one route less must omit the same fields.
	next := set
	next.Revision++
	next.Routers = filled[wanted.Set](t, r).Routers
	next.Routes = next.Routes[:len(next.Routes)-1]
	here, change := here.diffTo(&next)
	if there, err = there.applyChange(marshalRoundTrip(t, change, &speakerv1.ChangeRequest{})); err != nil {
		t.Fatalf("applying a change: %v", err)
	}
	// The expected set is the one that a speaker without these fields would decode.
	want, u := next, &unpacker{}
	u.unpackFrame(stripFields(packFrame(&next), unknown), &want)
	want.Routes = mapSlice(next.Routes, func(r *wanted.Route) *wanted.Route { return u.unpackRoute(stripFields(packRoute(r), unknown)) })
	if diff := cmp.Diff(want, there.set, cmpOptions()...); diff != "" || !bytes.Equal(there.digest, here.digest) {
		t.Errorf("speaker's digest = %x, want %x; set (-want +got):\n%s", there.digest, here.digest, diff)
	}
}

// TestUnsupportedFieldsDependOnSpeakerVersion checks that a speaker of this version supports all
// extension fields, and that a speaker that lists no fields supports none of them.
func TestUnsupportedFieldsDependOnSpeakerVersion(t *testing.T) {
	if unknown := unsupportedFields(supportedExtensionFields()); len(unknown) > 0 {
		t.Errorf("unsupportedFields(supportedExtensionFields()) = %v, want none", unknown)
	}
	if diff := cmp.Diff(nonBaselineFields(), unsupportedFields(nil)); diff != "" {
		t.Errorf("unsupportedFields(nil) (-want +got):\n%s", diff)
	}
}
