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

// Update is the announcement or withdrawal of one Path.
type Update struct {
	*Path
	Withdraw bool
	NextHop  netip.Addr // used only for unicast routes
}

// encoder builds the UPDATE messages of one session with GoBGP's packet types (RFC 4271 section
// 4.3, RFC 4760).
type encoder struct {
	// sessionAttrs holds the path attributes that depend on the session: AS_PATH, and possibly
	// AS4_PATH or LOCAL_PREF.
	sessionAttrs []gobgp.PathAttributeInterface
	form         sessionForm // determines sessionAttrs
	// endOfRIBFamilies lists the families for which End-of-RIB is sent. It is empty without
	// graceful restart.
	endOfRIBFamilies []gobgp.Family
	cache            *UpdateCache
}

// sessionForm holds the properties that determine a session's own path attributes. Sessions of one
// speaker with the same form produce identical UPDATEs.
type sessionForm struct{ internal, fourOctetAS bool }

// newEncoder returns the encoder for a session with a router that advertised the capabilities o.
func newEncoder(cfg *Config, o peerCapabilities) encoder {
	r := &cfg.Router
	const sequence, localPref = gobgp.BGP_ASPATH_ATTR_TYPE_SEQ, 100
	asPath := func(segments ...gobgp.AsPathParamInterface) gobgp.PathAttributeInterface {
		return gobgp.NewPathAttributeAsPath(segments)
	}
	e := encoder{form: sessionForm{r.ASN == cfg.ASN, o.fourOctetAS}, cache: cfg.Cache}
	switch whole := gobgp.NewAs4PathParam(sequence, []uint32{uint32(cfg.ASN)}); {
	case e.form.internal:
		e.sessionAttrs = append(e.sessionAttrs, asPath(), gobgp.NewPathAttributeLocalPref(localPref))
	case e.form.fourOctetAS:
		e.sessionAttrs = append(e.sessionAttrs, asPath(whole))
	case cfg.ASN <= math.MaxUint16:
		e.sessionAttrs = append(e.sessionAttrs, asPath(gobgp.NewAsPathParam(sequence, []uint16{uint16(cfg.ASN)})))
	default:
		// A four-octet ASN needs AS_TRANS and AS4_PATH for this router (RFC 6793 section 4.2.2).
		e.sessionAttrs = append(e.sessionAttrs, asPath(gobgp.NewAsPathParam(sequence, []uint16{gobgp.AS_TRANS})), gobgp.NewPathAttributeAs4Path([]*gobgp.As4PathParam{whole}))
	}
	if cfg.RestartTime > 0 && o.gracefulRestart {
		for _, f := range o.negotiatedFamilies(r) {
			e.endOfRIBFamilies = append(e.endOfRIBFamilies, gobgpFamily(r.Carries, f))
		}
	}
	return e
}

// endOfRIB returns the encoded End-of-RIB markers, at which a router drops the routes that it
// retained from an earlier session and has not received again (RFC 4724 section 4.2). It returns no
// messages without graceful restart.
func (e *encoder) endOfRIB() (messages []byte, err error) {
	for _, f := range e.endOfRIBFamilies {
		if messages, err = appendMessage(messages, gobgp.NewEndOfRib(f)); err != nil {
			return nil, err
		}
	}
	return messages, nil
}

// packingKey is equal for routes that can be packed into the same UPDATE.
type packingKey struct {
	family  flowspec.Family
	med     uint32
	actions Actions
	// upstreamPath is set for an Upstream route, which has its own tags and therefore gets its own
	// UPDATE.
	upstreamPath *Path
	nextHop      netip.Addr
}

func (c Update) packingKey() packingKey {
	s := packingKey{family: c.family}
	if c.Withdraw {
		return s
	}
	s.med = c.med
	s.actions = c.actions
	s.nextHop = c.NextHop
	if c.kind == wanted.Upstream {
		s.upstreamPath = c.Path
	}
	return s
}

// encode returns the UPDATE messages for changes. It packs consecutive announcements into shared
// UPDATEs where possible, and likewise consecutive withdrawals. It never reorders an announcement
// relative to a withdrawal.
func (e *encoder) encode(changes []Update) (messages []byte, err error) {
	if cached, found := e.cache.get(e.form, changes); found {
		return cached, nil
	}
	var groups [][]Update
	groupOf := make(map[packingKey]int)
	for i, c := range changes {
		if i > 0 && c.Withdraw != changes[i-1].Withdraw {
			clear(groupOf)
		}
		s := c.packingKey()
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

// maxUpdateOverhead is the maximum size of an UPDATE without its NLRI and shared path attributes:
// the header, two length fields, and MP_REACH_NLRI with an IPv6 next hop.
const maxUpdateOverhead = gobgp.BGP_HEADER_LENGTH + 2 + 2 + 4 + 5 + 16

// appendGroup appends the UPDATEs for a group of changes with the same packingKey, using as many
// messages as needed. It does not use extended messages (RFC 8654), although GoBGP always offers
// them, because FRR ends the session at about 4,095 octets of FlowSpec NLRI.
func (e *encoder) appendGroup(messages []byte, group []Update) ([]byte, error) {
	first := group[0]
	var attrs []gobgp.PathAttributeInterface
	if !first.Withdraw {
		attrs = slices.Concat(first.attrs, e.sessionAttrs)
	}
	room := gobgp.BGP_MAX_MESSAGE_LENGTH - maxUpdateOverhead
	for _, a := range attrs {
		room -= a.Len()
	}
	for len(group) > 0 {
		var routes []gobgp.PathNLRI
		for left := room; len(group) > 0; group = group[1:] {
			route := rawNLRI{group[0].Path}
			left -= route.Len()
			if left < 0 && len(routes) > 0 {
				break
			}
			routes = append(routes, gobgp.PathNLRI{NLRI: route})
		}
		m, err := first.buildMessage(attrs, routes)
		if err == nil {
			messages, err = appendMessage(messages, m)
		}
		if err != nil {
			return nil, fmt.Errorf("cannot encode NLRI %x: %w", first.nlri, err)
		}
	}
	return messages, nil
}

// buildMessage returns an UPDATE that announces the given routes, or withdraws them if c.Withdraw
// is set. The address family and the next hop are also taken from c.
func (c Update) buildMessage(attrs []gobgp.PathAttributeInterface, routes []gobgp.PathNLRI) (*gobgp.BGPMessage, error) {
	// Attributes are sorted by type code (RFC 4271 section 5).
	with := func(a gobgp.PathAttributeInterface) []gobgp.PathAttributeInterface {
		all := append(slices.Clip(attrs), a)
		slices.SortFunc(all, func(a, b gobgp.PathAttributeInterface) int { return cmp.Compare(a.GetType(), b.GetType()) })
		return all
	}
	switch f := gobgpFamily(c.kind, c.family); {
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
	default: // NextHop is unset for a FlowSpec rule, which has no next hop (RFC 8955 section 4).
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

// rawNLRI is a gobgp.NLRI that serialises exactly the bytes that the guard has checked. GoBGP's own
// FlowSpec type encodes IPv6 offsets according to an old draft.
type rawNLRI struct{ *Path }

var _ gobgp.NLRI = rawNLRI{}

// appendLength appends the length field of a FlowSpec NLRI: one octet for lengths below 240, and
// otherwise two octets with the upper four bits set (RFC 8955 section 4.1). It appends nothing for
// a unicast route.
func (n rawNLRI) appendLength(b []byte) []byte {
	switch size := len(n.nlri); {
	case n.kind != wanted.FlowSpec: // A unicast NLRI already starts with its length.
		return b
	case size < 240:
		return append(b, byte(size))
	default:
		return append(b, 0xf0|byte(size>>8), byte(size))
	}
}

// Serialize returns the NLRI with its length field.
func (n rawNLRI) Serialize(...*gobgp.MarshallingOption) ([]byte, error) {
	return append(n.appendLength(make([]byte, 0, 2+len(n.nlri))), n.nlri...), nil
}

// Len returns the length of the NLRI, including its length field.
func (n rawNLRI) Len(...*gobgp.MarshallingOption) int {
	var length [2]byte
	return len(n.appendLength(length[:0])) + len(n.nlri)
}

// String implements gobgp.NLRI.
func (n rawNLRI) String() string { return hex.EncodeToString(n.nlri) }

// MarshalJSON implements gobgp.NLRI.
func (n rawNLRI) MarshalJSON() ([]byte, error) { return fmt.Appendf(nil, "%q", n.String()), nil }

// Flat implements gobgp.NLRI.
func (n rawNLRI) Flat() map[string]string { return nil }

// gobgpFamily returns GoBGP's AFI/SAFI value for routes of the given kind and address family.
func gobgpFamily(kind wanted.Kind, f flowspec.Family) gobgp.Family {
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
	// updateCacheSize is the number of writes that an UpdateCache holds.
	updateCacheSize = 16
	// maxCachedChanges is the maximum number of updates in a write that is cached. Longer writes
	// are parts of a full table, which is sent to one router at a time.
	maxCachedChanges = 256
)

// UpdateCache holds the encoded UPDATEs of a speaker's most recent writes. Most routers receive the
// same changes at the same time, so the cache lets them be encoded once. The zero value is an empty
// cache, and a nil cache stores nothing.
type UpdateCache struct {
	mu     sync.Mutex // guards the fields below
	writes [updateCacheSize]cachedWrite
	next   int // index of the oldest write
}

// cachedWrite holds a list of updates and their encoded messages, which are valid for all sessions
// with the same sessionForm. It is immutable.
type cachedWrite struct {
	form     sessionForm
	changes  []Update
	messages []byte
}

// get returns the cached messages for exactly these changes, in this order, and for the given form.
// The caller must not modify the result.
func (u *UpdateCache) get(form sessionForm, changes []Update) (messages []byte, found bool) {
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

// put stores the messages for changes, replacing the oldest write. It ignores writes with more than
// maxCachedChanges updates.
func (u *UpdateCache) put(form sessionForm, changes []Update, messages []byte) {
	if u == nil || len(changes) > maxCachedChanges {
		return
	}
	w := cachedWrite{form, slices.Clone(changes), messages}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.writes[u.next] = w
	u.next = (u.next + 1) % updateCacheSize
}
