package bgp

import (
	"slices"

	gobgp "github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// attributes makes the path attributes of routes, once for all routers. GoBGP does not change them.
type attributes struct {
	origin    gobgp.PathAttributeInterface
	noExport  gobgp.PathAttributeInterface                           // NO_EXPORT (RFC 1997)
	blackhole gobgp.PathAttributeInterface                           // BLACKHOLE and NO_EXPORT (RFC 7999 section 3.2)
	own       *gobgp.LargeCommunity                                  // tidegate's
	large     gobgp.PathAttributeInterface                           // own alone
	extended  map[extendedCommunities][]gobgp.PathAttributeInterface // of rules with the same actions
}

// mostExtended bounds the actions that are remembered.
const mostExtended = 1024

func newAttributes(cfg *Config) *attributes {
	own := largeCommunity(community.Tidegate(uint32(cfg.ASN)))
	return &attributes{
		origin:    gobgp.NewPathAttributeOrigin(gobgp.BGP_ORIGIN_ATTR_TYPE_IGP),
		noExport:  gobgp.NewPathAttributeCommunities([]uint32{uint32(gobgp.COMMUNITY_NO_EXPORT)}),
		blackhole: gobgp.NewPathAttributeCommunities([]uint32{communityBlackhole, uint32(gobgp.COMMUNITY_NO_EXPORT)}),
		own:       own,
		large:     gobgp.NewPathAttributeLargeCommunities([]*gobgp.LargeCommunity{own}),
		extended:  make(map[extendedCommunities][]gobgp.PathAttributeInterface),
	}
}

// of returns all path attributes of j but those that depend on the router.
func (c *attributes) of(j *judged) []gobgp.PathAttributeInterface {
	attrs := []gobgp.PathAttributeInterface{c.origin, gobgp.NewPathAttributeMultiExitDisc(j.route.MED)}
	switch j.route.Kind {
	case wanted.RTBH:
		return append(attrs, c.large, c.blackhole)
	case wanted.Upstream:
		return append(attrs, c.tagged(j.tags)...)
	default:
		return append(append(attrs, c.large, c.noExport), c.communities(j.actions)...)
	}
}

// tagged are the communities of an Upstream route. BLACKHOLE is not among them: routers act on it by themselves.
func (c *attributes) tagged(tags []community.Community) []gobgp.PathAttributeInterface {
	standard, large := []uint32{uint32(gobgp.COMMUNITY_NO_EXPORT)}, []*gobgp.LargeCommunity{c.own}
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

// communities are the path attributes of the extended communities in e: none, one or two. GoBGP's types for what it does
// not know carry the codec's octets as they are; its own types know other forms than the codec's for some actions.
func (c *attributes) communities(e extendedCommunities) []gobgp.PathAttributeInterface {
	if a, ok := c.extended[e]; ok {
		return a
	}
	var eight, twenty []gobgp.ExtendedCommunityInterface
	for b := range slices.Chunk([]byte(e.eight), 8) {
		eight = append(eight, &gobgp.UnknownExtended{Type: gobgp.ExtendedCommunityAttrType(b[0]), Value: b[1:]})
	}
	for b := range slices.Chunk([]byte(e.twenty), 20) {
		twenty = append(twenty, &gobgp.UnknownIP6Extended{Type: gobgp.ExtendedCommunityAttrType(b[0]), Value: b[1:]})
	}
	var a []gobgp.PathAttributeInterface
	if len(eight) > 0 {
		a = append(a, gobgp.NewPathAttributeExtendedCommunities(eight))
	}
	if len(twenty) > 0 {
		a = append(a, gobgp.NewPathAttributeIP6ExtendedCommunities(twenty))
	}
	if len(c.extended) >= mostExtended {
		clear(c.extended)
	}
	c.extended[e] = a
	return a
}
