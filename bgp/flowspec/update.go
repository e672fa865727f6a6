package flowspec

import (
	"cmp"
	"encoding/binary"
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

// Update holds the FlowSpec content of a BGP UPDATE message.
type Update struct {
	// Announced holds the announced matches. All of Actions apply to each of them.
	Announced []Match
	// Withdrawn holds the withdrawn matches, to which Actions do not apply.
	Withdrawn []Match
	// Actions holds the distinct actions, sorted by type and then by the attribute that carries
	// them. They may interfere (see Rule.Validate).
	Actions []Action
	// EndOfRIB is the family for which the UPDATE is an End-of-RIB marker (RFC 4724 section 2), or
	// 0 if it is not a marker.
	EndOfRIB Family
}

// DecodeUpdate decodes the path attributes of an UPDATE message. If they are malformed, it returns
// a *MalformedError that specifies the handling required of the receiver (RFC 8955 section 10, RFC
// 7606). If there are several errors, it returns the one with the strongest handling (RFC 7606
// section 3 h). The returned Update then contains the changes that the receiver must still apply:
//
//	AttributeDiscard             the whole UPDATE, except for the attribute
//	TreatAsWithdraw              the announced matches, moved to Withdrawn
//	DisableFamily, SessionReset  nothing
//
// It detects these errors:
//   - An NLRI that the RFCs do not allow, including an unknown component type (RFC 8955 section
//     4.2), causes DisableFamily, because treat-as-withdraw requires that all NLRI can be parsed
//     (RFC 7606 section 3 j, RFC 4760 section 7). So does a next hop that is longer than its
//     attribute (RFC 7606 section 7.11). The next hop itself is ignored (RFC 8955 section 4).
//   - An MP_REACH_NLRI or MP_UNREACH_NLRI attribute that is repeated, or too short to contain a
//     family, causes SessionReset (sections 3 g and 7.11).
//   - A communities attribute whose length is 0 or not a multiple of 8 or 20 octets, or an
//     undecodable action such as a NaN rate, causes TreatAsWithdraw (sections 7.14 and 7.15, RFC
//     8955 section 10).
//   - Attribute flags that differ from the RFCs cause TreatAsWithdraw (section 3 c).
//   - An attribute that is longer than the remaining data causes TreatAsWithdraw of the matches
//     decoded so far (section 4).
//   - A repeated communities attribute causes AttributeDiscard of the repetition (section 3 g).
//   - Any of these errors except AttributeDiscard escalates to SessionReset if the UPDATE has no
//     reachable NLRI but has attributes other than MP_UNREACH_NLRI, because the NLRI may not have
//     been located correctly (section 5.2). DecodeUpdate sees only the attributes, so if the
//     UPDATE's own NLRI field is not empty, the caller may use the handling of the wrapped error
//     instead.
//
// An UPDATE is an End-of-RIB marker only if its sole attribute is an MP_UNREACH_NLRI without
// withdrawals (RFC 4724 section 2).
//
// Other attributes, and families other than IPv4 and IPv6 with SAFI 133, are skipped. The caller
// must check for missing attributes (RFC 7606 section 3 d).
func DecodeUpdate(attributes []byte) (Update, error) {
	d := updateDecoder{seen: map[uint8]bool{}}
	for b := attributes; len(b) > 0; {
		flags, kind, value, rest, err := splitAttribute(b)
		d.attributes++
		d.hasOtherAttributes = d.hasOtherAttributes || kind != AttrMPUnreachNLRI
		if err != nil {
			d.recordError(err)
			break
		}
		d.recordError(d.decodeAttribute(flags, kind, value))
		b = rest
	}
	return d.result()
}

// An updateDecoder accumulates the content of an UPDATE message and the error with the strongest
// handling.
type updateDecoder struct {
	update    Update
	seen      map[uint8]bool
	strongest *MalformedError

	attributes int
	// hasOtherAttributes is true if there is an attribute other than MP_UNREACH_NLRI.
	hasOtherAttributes bool
	// hasReachableNLRI is true if an MP_REACH_NLRI of any family contains NLRI, even malformed
	// ones.
	hasReachableNLRI bool
}

// recordError keeps err if its handling is stronger than that of every earlier error. It ignores
// nil.
func (d *updateDecoder) recordError(err *MalformedError) {
	if err != nil && (d.strongest == nil || err.Handling > d.strongest.Handling) {
		d.strongest = err
	}
}

// result returns the decoded Update and the error with the strongest handling, if any. The Update
// contains only the changes that the receiver must still apply under that handling.
func (d *updateDecoder) result() (Update, error) {
	u := d.update
	// The first action of a type takes effect, so the order must not depend on which of the two
	// communities attributes comes first in the message.
	slices.SortStableFunc(u.Actions, func(a, b Action) int {
		return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Attribute(), b.Attribute()))
	})
	if d.attributes > 1 {
		u.EndOfRIB = 0
	}
	if d.strongest == nil {
		return u, nil
	}
	mayEscalate := d.strongest.Handling > AttributeDiscard && d.strongest.Handling < SessionReset
	missingNLRI := d.hasOtherAttributes && !d.hasReachableNLRI
	if mayEscalate && missingNLRI {
		d.strongest = newMalformedError(SessionReset, d.strongest.Attribute, fmt.Errorf("no reachable NLRI, and %w", d.strongest))
	}
	switch d.strongest.Handling {
	case AttributeDiscard:
		return u, d.strongest
	case TreatAsWithdraw:
		return Update{Withdrawn: append(u.Withdrawn, u.Announced...)}, d.strongest
	case DisableFamily, SessionReset:
	}
	return Update{}, d.strongest
}

// extendedLengthFlag is the attribute flag that indicates a two-octet length field (RFC 4271
// section 4.3).
const extendedLengthFlag = 0x10

// splitAttribute returns the flags, type and value of the first path attribute in b, and the bytes
// after it.
func splitAttribute(b []byte) (flags, kind uint8, value, rest []byte, err *MalformedError) {
	header := 3
	if b[0]&extendedLengthFlag != 0 {
		header = 4
	}
	if len(b) < header {
		return 0, 0, nil, nil, newMalformedError(TreatAsWithdraw, 0, fmt.Errorf("header: %w", ErrTruncated))
	}
	n := int(b[2])
	if header == 4 {
		n = int(binary.BigEndian.Uint16(b[2:]))
	}
	if len(b)-header < n {
		return 0, 0, nil, nil, newMalformedError(TreatAsWithdraw, b[1], fmt.Errorf("value has only %d of %d octets: %w", len(b)-header, n, ErrTruncated))
	}
	return b[0], b[1], b[header : header+n], b[header+n:], nil
}

// decodeAttribute decodes one path attribute into d. It returns an error if the attribute is
// repeated or has the wrong flags, and records errors in its value with recordError.
func (d *updateDecoder) decodeAttribute(flags, kind uint8, value []byte) *MalformedError {
	const optional, transitive = 0x80, 0x40
	want := uint8(optional)
	switch kind {
	case AttrMPReachNLRI, AttrMPUnreachNLRI:
	case AttrExtendedCommunities, AttrIPv6ExtendedCommunities:
		want |= transitive
	default:
		return nil
	}
	if d.seen[kind] {
		return newMalformedError(handlingForDuplicateAttribute(kind), kind, fmt.Errorf("duplicate attribute"))
	}
	d.seen[kind] = true
	var wrong *MalformedError
	if flags&(optional|transitive) != want {
		wrong = newMalformedError(TreatAsWithdraw, kind, fmt.Errorf("invalid attribute flags 0x%02x", flags))
	}
	switch kind {
	case AttrMPReachNLRI:
		d.recordError(d.decodeMPReach(value))
	case AttrMPUnreachNLRI:
		d.recordError(d.decodeMPUnreach(value))
	default:
		actions, err := decodeCommunities(kind, value)
		d.recordError(err)
		for _, a := range actions {
			if !slices.Contains(d.update.Actions, a) {
				d.update.Actions = append(d.update.Actions, a)
			}
		}
	}
	return wrong
}

func handlingForDuplicateAttribute(kind uint8) Handling {
	if kind == AttrMPReachNLRI || kind == AttrMPUnreachNLRI {
		return SessionReset
	}
	return AttributeDiscard
}

// familyOfNLRI returns the family of an MP_REACH_NLRI or MP_UNREACH_NLRI attribute, or 0 if the
// attribute is not for IPv4 or IPv6 FlowSpec.
func familyOfNLRI(kind uint8, value []byte) (Family, *MalformedError) {
	if len(value) < 3 {
		return 0, newMalformedError(SessionReset, kind, fmt.Errorf("family: %w", ErrTruncated))
	}
	afi := binary.BigEndian.Uint16(value)
	f := Family(afi)
	knownFamily := uint16(f) == afi && (f == IPv4 || f == IPv6)
	if value[2] == SAFI && knownFamily {
		return f, nil
	}
	return 0, nil
}

// decodeMPReach decodes an MP_REACH_NLRI attribute, which consists of the AFI, the SAFI, the next
// hop with its length, a reserved octet and the NLRI (RFC 4760 section 3).
func (d *updateDecoder) decodeMPReach(value []byte) *MalformedError {
	const fixed = 5
	d.hasReachableNLRI = len(value) > fixed && len(value) > fixed+int(value[3])
	f, err := familyOfNLRI(AttrMPReachNLRI, value)
	if err != nil || f == 0 {
		return err
	}
	if len(value) < fixed || len(value) < fixed+int(value[3]) {
		return newDisableFamilyError(f, AttrMPReachNLRI, fmt.Errorf("next hop: %w", ErrTruncated))
	}
	matches, err := decodeNLRIs(f, AttrMPReachNLRI, value[fixed+int(value[3]):])
	d.update.Announced = matches
	return err
}

// decodeMPUnreach decodes an MP_UNREACH_NLRI attribute, which consists of the AFI, the SAFI and the
// NLRI (RFC 4760 section 4).
func (d *updateDecoder) decodeMPUnreach(value []byte) *MalformedError {
	f, err := familyOfNLRI(AttrMPUnreachNLRI, value)
	if err != nil || f == 0 {
		return err
	}
	matches, err := decodeNLRIs(f, AttrMPUnreachNLRI, value[3:])
	d.update.Withdrawn = matches
	if err == nil && len(matches) == 0 {
		d.update.EndOfRIB = f
	}
	return err
}

// DecodeNLRIs decodes the sequence of NLRI in an MP_REACH_NLRI or MP_UNREACH_NLRI attribute. One
// malformed NLRI invalidates all of them, because the start of the next one is unknown. The error
// is then a *MalformedError with the handling DisableFamily (see DecodeUpdate).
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
