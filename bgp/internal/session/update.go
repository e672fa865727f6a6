package session

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"sync"

	gobgp "github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Update advertises or withdraws a path.
type Update struct {
	*Path
	Withdraw bool
	NextHop  netip.Addr // of a unicast route
}

// encoder has GoBGP make the UPDATEs of one session (RFC 4271 section 4.3, RFC 4760).
type encoder struct {
	path    []gobgp.PathAttributeInterface // what depends on the session: AS_PATH, and AS4_PATH or LOCAL_PREF
	form    pathForm                       // of path
	markers []gobgp.Family                 // that get an End-of-RIB
	cache   *UpdateCache
}

// pathForm is all that path depends on, among the sessions of one speaker.
type pathForm struct{ internal, fourOctetAS bool }

// newEncoder is that of a session whose router has offered that.
func newEncoder(own *Config, o offer) encoder {
	r := &own.Router
	const sequence, localPref = gobgp.BGP_ASPATH_ATTR_TYPE_SEQ, 100
	asPath := func(segments ...gobgp.AsPathParamInterface) gobgp.PathAttributeInterface {
		return gobgp.NewPathAttributeAsPath(segments)
	}
	e := encoder{form: pathForm{r.ASN == own.ASN, o.fourOctetAS}, cache: own.Cache}
	switch whole := gobgp.NewAs4PathParam(sequence, []uint32{uint32(own.ASN)}); {
	case e.form.internal:
		e.path = append(e.path, asPath(), gobgp.NewPathAttributeLocalPref(localPref))
	case e.form.fourOctetAS:
		e.path = append(e.path, asPath(whole))
	case own.ASN <= math.MaxUint16:
		e.path = append(e.path, asPath(gobgp.NewAsPathParam(sequence, []uint16{uint16(own.ASN)})))
	default: // RFC 6793 section 4.2.2
		e.path = append(e.path, asPath(gobgp.NewAsPathParam(sequence, []uint16{gobgp.AS_TRANS})), gobgp.NewPathAttributeAs4Path([]*gobgp.As4PathParam{whole}))
	}
	if own.RestartTime > 0 && o.gracefulRestart {
		for _, f := range o.shared(r) {
			e.markers = append(e.markers, familyOf(r.Carries, f))
		}
	}
	return e
}

// endOfRIB returns the markers upon which a router drops what it has kept of an earlier session and has not heard again (RFC 4724
// section 4.2); none without graceful restart.
func (e *encoder) endOfRIB() (messages []byte, err error) {
	for _, f := range e.markers {
		if messages, err = appendMessage(messages, gobgp.NewEndOfRib(f)); err != nil {
			return nil, err
		}
	}
	return messages, nil
}

// sharing is equal for routes that can share an UPDATE.
type sharing struct {
	family  flowspec.Family
	med     uint32
	actions Actions
	alone   *Path // an Upstream route, which has tags of its own
	nextHop netip.Addr
}

func (c Update) sharing() sharing {
	s := sharing{family: c.family}
	if c.Withdraw {
		return s
	}
	s.med = c.med
	s.actions = c.actions
	s.nextHop = c.NextHop
	if c.kind == wanted.Upstream {
		s.alone = c.Path
	}
	return s
}

// encode returns the UPDATEs of changes. Announcements that follow each other share UPDATEs where they can, and so do withdrawals; none
// passes one of the other kind.
func (e *encoder) encode(changes []Update) (messages []byte, err error) {
	if cached, found := e.cache.get(e.form, changes); found {
		return cached, nil
	}
	var groups [][]Update
	groupOf := make(map[sharing]int)
	for i, c := range changes {
		if i > 0 && c.Withdraw != changes[i-1].Withdraw {
			clear(groupOf)
		}
		s := c.sharing()
		g, found := groupOf[s]
		if !found {
			g = len(groups)
			groupOf[s] = g
			groups = append(groups, nil)
		}
		groups[g] = append(groups[g], c)
	}
	for _, g := range groups {
		if messages, err = e.appendGroup(messages, g); err != nil {
			return nil, err
		}
	}
	e.cache.put(e.form, changes, messages)
	return messages, nil
}

// framing is the most that an UPDATE takes beside its routes and the attributes that they share: the header, two lengths, and
// MP_REACH_NLRI with an IPv6 next hop.
const framing = gobgp.BGP_HEADER_LENGTH + 2 + 2 + 4 + 5 + 16

// appendGroup appends the UPDATEs of changes that can share one. None is an extended message (RFC 8654), though GoBGP always offers
// them: FRR ends the session at about 4,095 octets of FlowSpec NLRI.
func (e *encoder) appendGroup(messages []byte, group []Update) ([]byte, error) {
	first := group[0]
	var attrs []gobgp.PathAttributeInterface
	if !first.Withdraw {
		attrs = slices.Concat(first.attrs, e.path)
	}
	room := gobgp.BGP_MAX_MESSAGE_LENGTH - framing
	for _, a := range attrs {
		room -= a.Len()
	}
	for len(group) > 0 {
		var routes []gobgp.PathNLRI
		for left := room; len(group) > 0; group = group[1:] {
			route := nlri{group[0].Path}
			if left -= route.Len(); left < 0 && len(routes) > 0 {
				break
			}
			routes = append(routes, gobgp.PathNLRI{NLRI: route})
		}
		m, err := first.update(attrs, routes)
		if err == nil {
			messages, err = appendMessage(messages, m)
		}
		if err != nil {
			return nil, fmt.Errorf("cannot encode NLRI %x: %w", first.nlri, err)
		}
	}
	return messages, nil
}

// update is the UPDATE that does with routes what c does with its own.
func (c Update) update(attrs []gobgp.PathAttributeInterface, routes []gobgp.PathNLRI) (*gobgp.BGPMessage, error) {
	with := func(a gobgp.PathAttributeInterface) []gobgp.PathAttributeInterface { // in order of type (RFC 4271 section 5)
		all := append(slices.Clip(attrs), a)
		slices.SortFunc(all, func(a, b gobgp.PathAttributeInterface) int { return cmp.Compare(a.GetType(), b.GetType()) })
		return all
	}
	switch f := familyOf(c.kind, c.family); {
	case f == gobgp.RF_IPv4_UC && c.Withdraw:
		return gobgp.NewBGPUpdateMessage(routes, nil, nil), nil
	case f == gobgp.RF_IPv4_UC:
		nextHop, err := gobgp.NewPathAttributeNextHop(c.NextHop)
		if err != nil {
			return nil, err
		}
		return gobgp.NewBGPUpdateMessage(nil, with(nextHop), routes), nil
	case c.Withdraw:
		unreach, err := gobgp.NewPathAttributeMpUnreachNLRI(f, routes)
		if err != nil {
			return nil, err
		}
		return gobgp.NewBGPUpdateMessage(nil, with(unreach), nil), nil
	default: // a rule has no next hop (RFC 8955 section 4)
		reach, err := gobgp.NewPathAttributeMpReachNLRI(f, routes, c.NextHop)
		if err != nil {
			return nil, err
		}
		return gobgp.NewBGPUpdateMessage(nil, with(reach), nil), nil
	}
}

func appendMessage(messages []byte, m *gobgp.BGPMessage) ([]byte, error) {
	b, err := m.Serialize()
	return append(messages, b...), err
}

// nlri passes the octets that the guard has judged through GoBGP as they are. GoBGP's own FlowSpec type writes IPv6 offsets by an old draft.
type nlri struct{ *Path }

var _ gobgp.NLRI = nlri{}

// appendLength appends the length field: one octet below 240, else two with the upper four bits set (RFC 8955 section 4.1).
func (n nlri) appendLength(b []byte) []byte {
	switch size := len(n.nlri); {
	case n.kind != wanted.FlowSpec: // its first octet is the length
		return b
	case size < 240:
		return append(b, byte(size))
	default:
		return append(b, 0xf0|byte(size>>8), byte(size))
	}
}

// Serialize returns the NLRI with its length field.
func (n nlri) Serialize(...*gobgp.MarshallingOption) ([]byte, error) {
	return append(n.appendLength(make([]byte, 0, 2+len(n.nlri))), n.nlri...), nil
}

// Len is the length of the NLRI with its length field.
func (n nlri) Len(...*gobgp.MarshallingOption) int {
	var length [2]byte
	return len(n.appendLength(length[:0])) + len(n.nlri)
}

// String is part of gobgp.NLRI.
func (n nlri) String() string { return hex.EncodeToString(n.nlri) }

// MarshalJSON is part of gobgp.NLRI.
func (n nlri) MarshalJSON() ([]byte, error) { return fmt.Appendf(nil, "%q", n.String()), nil }

// Flat is part of gobgp.NLRI.
func (n nlri) Flat() map[string]string { return nil }

// familyOf is GoBGP's number for the routes of a kind and family.
func familyOf(kind wanted.Kind, f flowspec.Family) gobgp.Family {
	switch {
	case kind != wanted.FlowSpec && f == flowspec.IPv4:
		return gobgp.RF_IPv4_UC
	case kind != wanted.FlowSpec:
		return gobgp.RF_IPv6_UC
	case f == flowspec.IPv4:
		return gobgp.RF_FS_IPv4_UC
	default:
		return gobgp.RF_FS_IPv6_UC
	}
}

const (
	// cachedWrites is how many writes an updateCache holds.
	cachedWrites = 16
	// cachedChanges is how many changes such a write has at most. Longer ones are parts of a table, which goes to one router at a time.
	cachedChanges = 256
)

// UpdateCache holds the UPDATEs of the last writes of a speaker. Most routers are told the same changes at the same moment, and these are
// then encoded once. The zero value is empty; nil holds nothing.
type UpdateCache struct {
	mu     sync.Mutex // guards what follows
	writes [cachedWrites]cachedWrite
	next   int // the place of the oldest
}

// cachedWrite is some changes, and their UPDATEs for the sessions of one form. It is not changed.
type cachedWrite struct {
	form     pathForm
	changes  []Update
	messages []byte
}

// get returns the UPDATEs of just these changes, in this order. The caller does not change them.
func (u *UpdateCache) get(form pathForm, changes []Update) (messages []byte, found bool) {
	if u == nil {
		return nil, false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	for i := range u.writes {
		if w := &u.writes[i]; w.form == form && slices.Equal(w.changes, changes) {
			return w.messages, true
		}
	}
	return nil, false
}

// put keeps the UPDATEs of changes in place of the oldest write.
func (u *UpdateCache) put(form pathForm, changes []Update, messages []byte) {
	if u == nil || len(changes) > cachedChanges {
		return
	}
	w := cachedWrite{form, slices.Clone(changes), messages}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.writes[u.next] = w
	u.next = (u.next + 1) % cachedWrites
}
