package flowspec

import (
	"fmt"
	"slices"
	"strconv"
)

// The path attributes that carry rules and withdrawals (RFC 4760 sections 3 and 4).
const (
	AttrMPReachNLRI   uint8 = 14
	AttrMPUnreachNLRI uint8 = 15
)

// Handling is an error-handling approach for a malformed UPDATE message (RFC 7606 section 2). The
// values are ordered from the mildest to the strongest.
type Handling uint8

// The ways to handle a malformed UPDATE.
const (
	// AttributeDiscard ignores the attribute; the rest of the UPDATE is used.
	AttributeDiscard Handling = iota + 1
	// TreatAsWithdraw withdraws the rules that the UPDATE announces.
	TreatAsWithdraw
	// DisableFamily deletes all rules of the family and ignores the family for the rest of the
	// session. This is "AFI/SAFI disable", the minimum that RFC 4760 section 7 requires. Most
	// routers reset the session instead, which that section allows.
	DisableFamily
	// SessionReset ends the session with a NOTIFICATION.
	SessionReset
)

// String returns the name of the approach in RFC 7606 section 2.
func (h Handling) String() string {
	switch h {
	case AttributeDiscard:
		return "attribute discard"
	case TreatAsWithdraw:
		return "treat-as-withdraw"
	case DisableFamily:
		return "AFI/SAFI disable"
	case SessionReset:
		return "session reset"
	}
	return "handling " + strconv.Itoa(int(h))
}

// A MalformedError describes a malformed part of an UPDATE message, and the handling that RFC 7606
// requires for it.
type MalformedError struct {
	Handling  Handling
	Attribute uint8 // path attribute type; 0 if unknown
	// Family is the family to disable if Handling is DisableFamily, and 0 otherwise.
	Family Family
	// Err is the cause. It may wrap one of this package's Err values.
	Err error
}

// Error returns a message such as "cannot use attribute 16: 9 octets, ...: treat-as-withdraw".
func (e *MalformedError) Error() string {
	return fmt.Sprintf("cannot use attribute %d: %v: %s", e.Attribute, e.Err, e.Handling)
}

// Unwrap returns the cause, e.Err.
func (e *MalformedError) Unwrap() error { return e.Err }

func newMalformedError(h Handling, attribute uint8, err error) *MalformedError {
	return &MalformedError{Handling: h, Attribute: attribute, Err: err}
}

func newDisableFamilyError(f Family, attribute uint8, err error) *MalformedError {
	return &MalformedError{Handling: DisableFamily, Attribute: attribute, Family: f, Err: err}
}

// DecodeNLRIs decodes the sequence of NLRI in an MP_REACH_NLRI or MP_UNREACH_NLRI attribute. One
// malformed NLRI invalidates all of them, because the start of the next one is unknown. The error
// is then a *MalformedError with the handling DisableFamily.
func DecodeNLRIs(f Family, b []byte) ([]Match, error) {
	out, err := decodeNLRIs(f, AttrMPReachNLRI, b)
	if err != nil {
		return nil, err
	}
	return out, nil
}

func decodeNLRIs(f Family, attribute uint8, b []byte) ([]Match, *MalformedError) {
	var out []Match
	for len(b) > 0 {
		m, n, err := DecodeNLRI(f, b)
		if err != nil {
			return nil, newDisableFamilyError(f, attribute, err)
		}
		out = append(out, m)
		b = b[n:]
	}
	return out, nil
}

// AppendCommunities appends the communities of the actions that belong in attribute, which is
// AttrExtendedCommunities or AttrIPv6ExtendedCommunities. If it appends nothing, the caller must
// not send the attribute. If AppendCommunity fails, it returns that error and dst unchanged.
func AppendCommunities(dst []byte, attribute uint8, actions []Action) ([]byte, error) {
	out := dst
	for _, a := range actions {
		if a.Attribute() != attribute {
			continue
		}
		var err error
		if out, err = AppendCommunity(out, a); err != nil {
			return dst, err
		}
	}
	return out, nil
}

// DecodeCommunities returns the actions in the value of an AttrExtendedCommunities or
// AttrIPv6ExtendedCommunities attribute, in wire order. It skips other communities. It returns a
// *MalformedError with the handling TreatAsWithdraw if the length is 0 or not a multiple of 8 or 20
// octets (RFC 7606 sections 7.14 and 7.15), or if an action cannot be decoded (RFC 8955 section
// 10).
func DecodeCommunities(attribute uint8, value []byte) ([]Action, error) {
	out, err := decodeCommunities(attribute, value)
	if err != nil {
		return nil, err
	}
	return out, nil
}

func decodeCommunities(attribute uint8, value []byte) ([]Action, *MalformedError) {
	size := 8
	decode := func(b []byte) (Action, bool, error) { return DecodeCommunity([8]byte(b)) }
	switch attribute {
	case AttrExtendedCommunities:
	case AttrIPv6ExtendedCommunities:
		size = 20
		decode = func(b []byte) (Action, bool, error) { return DecodeCommunity6([20]byte(b)) }
	default:
		return nil, newMalformedError(TreatAsWithdraw, attribute, fmt.Errorf("this attribute type carries no actions: %w", ErrAction))
	}
	if len(value) == 0 || len(value)%size != 0 {
		return nil, newMalformedError(TreatAsWithdraw, attribute, fmt.Errorf("length of %d octets is not a positive multiple of %d: %w",
			len(value), size, ErrTruncated))
	}
	var out []Action
	for b := range slices.Chunk(value, size) {
		a, ok, err := decode(b)
		if err != nil {
			return nil, newMalformedError(TreatAsWithdraw, attribute, err)
		}
		if ok {
			out = append(out, a)
		}
	}
	return out, nil
}
