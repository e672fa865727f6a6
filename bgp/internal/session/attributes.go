package session

import (
	"slices"

	gobgp "github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Attributes builds the path attributes of routes once, for all routers. The attributes can be
// shared because GoBGP does not modify them.
type Attributes struct {
	origin           gobgp.PathAttributeInterface
	noExport         gobgp.PathAttributeInterface // NO_EXPORT (RFC 1997)
	blackhole        gobgp.PathAttributeInterface // BLACKHOLE and NO_EXPORT (RFC 7999 section 3.2)
	ownCommunity     *gobgp.LargeCommunity        // tidegate's own large community
	ownCommunityAttr gobgp.PathAttributeInterface // attribute with only ownCommunity
	// extendedCache lets rules with the same actions share their extended community attributes.
	extendedCache map[Actions][]gobgp.PathAttributeInterface
}

// maxCachedActions is the number of entries at which Attributes.extendedCache is cleared.
const maxCachedActions = 1024

// NewAttributes returns an Attributes for a speaker in the autonomous system asn.
func NewAttributes(asn flowspec.ASN) *Attributes {
	own := largeCommunity(community.Tidegate(uint32(asn)))
	return &Attributes{
		origin:           gobgp.NewPathAttributeOrigin(gobgp.BGP_ORIGIN_ATTR_TYPE_IGP),
		noExport:         gobgp.NewPathAttributeCommunities([]uint32{uint32(gobgp.COMMUNITY_NO_EXPORT)}),
		blackhole:        gobgp.NewPathAttributeCommunities([]uint32{uint32(gobgp.COMMUNITY_BLACKHOLE), uint32(gobgp.COMMUNITY_NO_EXPORT)}),
		ownCommunity:     own,
		ownCommunityAttr: gobgp.NewPathAttributeLargeCommunities([]*gobgp.LargeCommunity{own}),
		extendedCache:    make(map[Actions][]gobgp.PathAttributeInterface),
	}
}

// Actions holds the encoded extended communities of a FlowSpec rule: the values of path attribute
// 16 (RFC 4360) and path attribute 25 (RFC 5701).
type Actions struct{ Extended, IPv6Extended string }

// Path is an encoded route with the attributes that are the same for all routers. It is immutable.
type Path struct {
	kind    wanted.Kind
	family  flowspec.Family
	med     uint32
	nlri    []byte
	actions Actions
	attrs   []gobgp.PathAttributeInterface
}

// Key returns the key of the FlowSpec rule that p carries.
func (p *Path) Key() flowspec.Key { return flowspec.Key(append([]byte{byte(p.family)}, p.nlri...)) }

// Path returns the Path for r, given its encoded NLRI, actions and upstream tags. For a FlowSpec
// rule, nlri must not include the length field.
func (c *Attributes) Path(r *wanted.Route, nlri []byte, actions Actions, tags []community.Community) *Path {
	attrs := []gobgp.PathAttributeInterface{c.origin, gobgp.NewPathAttributeMultiExitDisc(r.MED)}
	switch r.Kind {
	case wanted.RTBH:
		attrs = append(attrs, c.ownCommunityAttr, c.blackhole)
	case wanted.Upstream:
		attrs = append(attrs, c.upstreamCommunityAttrs(tags)...)
	default:
		scope := c.noExport
		if r.IsTest() { // NO_EXPORT alone would let a test rule propagate over iBGP.
			scope = gobgp.NewPathAttributeCommunities([]uint32{uint32(gobgp.COMMUNITY_NO_EXPORT), uint32(gobgp.COMMUNITY_NO_ADVERTISE)})
		}
		attrs = append(append(attrs, c.ownCommunityAttr, scope), c.extendedCommunityAttrs(actions)...)
	}
	return &Path{r.Kind, r.Rule.Match.Family, r.MED, nlri, actions, attrs}
}

// upstreamCommunityAttrs returns the community attributes of an Upstream route with the given tags.
// They do not include BLACKHOLE, because routers would act on that community themselves.
func (c *Attributes) upstreamCommunityAttrs(tags []community.Community) []gobgp.PathAttributeInterface {
	standard, large := []uint32{uint32(gobgp.COMMUNITY_NO_EXPORT)}, []*gobgp.LargeCommunity{c.ownCommunity}
	for _, t := range tags {
		if t.Form == community.Large {
			large = append(large, largeCommunity(t))
		} else {
			standard = append(standard, t.ASN<<16|t.Local[0])
		}
	}
	return []gobgp.PathAttributeInterface{gobgp.NewPathAttributeLargeCommunities(large), gobgp.NewPathAttributeCommunities(standard)}
}

func largeCommunity(c community.Community) *gobgp.LargeCommunity {
	return &gobgp.LargeCommunity{ASN: c.ASN, LocalData1: c.Local[0], LocalData2: c.Local[1]}
}

// extendedCommunityAttrs returns the zero, one or two path attributes that carry the extended
// communities in e. It uses GoBGP's types for unknown communities, which preserve the bytes from
// package flowspec. GoBGP's specific types encode some actions differently.
func (c *Attributes) extendedCommunityAttrs(e Actions) []gobgp.PathAttributeInterface {
	if a, ok := c.extendedCache[e]; ok {
		return a
	}
	var eight, twenty []gobgp.ExtendedCommunityInterface
	for b := range slices.Chunk([]byte(e.Extended), 8) {
		eight = append(eight, &gobgp.UnknownExtended{Type: gobgp.ExtendedCommunityAttrType(b[0]), Value: b[1:]})
	}
	for b := range slices.Chunk([]byte(e.IPv6Extended), 20) {
		twenty = append(twenty, &gobgp.UnknownIP6Extended{Type: gobgp.ExtendedCommunityAttrType(b[0]), Value: b[1:]})
	}
	var a []gobgp.PathAttributeInterface
	if len(eight) > 0 {
		a = append(a, gobgp.NewPathAttributeExtendedCommunities(eight))
	}
	if len(twenty) > 0 {
		a = append(a, gobgp.NewPathAttributeIP6ExtendedCommunities(twenty))
	}
	if len(c.extendedCache) >= maxCachedActions {
		clear(c.extendedCache)
	}
	c.extendedCache[e] = a
	return a
}

// MaxTags is the number of large communities that fit into an UPDATE together with one route,
// rounded down.
const MaxTags = 300
