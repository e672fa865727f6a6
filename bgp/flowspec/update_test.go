package flowspec

import (
	"errors"
	"testing"
)

// TestCommunitiesRejectInvalidInput checks that DecodeCommunities rejects an attribute type that
// carries no actions, and that AppendCommunities appends nothing if an action is invalid.
func TestCommunitiesRejectInvalidInput(t *testing.T) {
	// Attribute 8 holds standard communities.
	_, err := DecodeCommunities(8, make([]byte, 8))
	if !errors.Is(err, ErrAction) {
		t.Errorf("DecodeCommunities(attribute 8) = %v, want %v", err, ErrAction)
	}
	dst := []byte{1}
	got, err := AppendCommunities(dst, AttrExtendedCommunities, []Action{Mark(1), Mark(64)})
	if !errors.Is(err, ErrValue) || len(got) != len(dst) {
		t.Errorf("AppendCommunities with DSCP 64 = %x, %v; want dst unchanged and %v", got, err, ErrValue)
	}
}

// FuzzDecodeAttributeValues checks that the decoders of whole attribute values return either valid
// matches and no error, or nothing and the handling that RFC 7606 requires.
func FuzzDecodeAttributeValues(f *testing.F) {
	f.Add([]byte{5, 1, 24, 203, 0, 113, 5, 1, 24, 198, 51, 100}) // two destinations
	f.Add([]byte{5, 1, 24, 203, 0, 113, 5, 1})                   // the second one is truncated
	f.Add([]byte{0x80, 0x06, 0, 0, 0, 0, 0, 0})                  // discard
	f.Add([]byte{0x80, 0x06, 0, 0, 0x7f, 0xc0, 0, 0})            // a rate that is not a number
	f.Fuzz(func(t *testing.T, b []byte) {
		var malformed *MalformedError
		matches, err := DecodeNLRIs(IPv4, b)
		if err != nil && (!errors.As(err, &malformed) || malformed.Handling != DisableFamily || matches != nil) {
			t.Errorf("DecodeNLRIs(%x) = %v, %v; want no matches and the handling %s", b, matches, err, DisableFamily)
		}
		for _, m := range matches {
			if err := m.Validate(); err != nil {
				t.Errorf("DecodeNLRIs(%x) returned an invalid match: %v", b, err)
			}
		}
		actions, err := DecodeCommunities(AttrExtendedCommunities, b)
		if err != nil && (!errors.As(err, &malformed) || malformed.Handling != TreatAsWithdraw || actions != nil) {
			t.Errorf("DecodeCommunities(%x) = %v, %v; want no actions and the handling %s", b, actions, err, TreatAsWithdraw)
		}
	})
}
