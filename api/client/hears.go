package client

import (
	"slices"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Hears reports whether the router of a session hears rules of a family, "ipv4" or "ipv6": the session is established and
// carries that family, and its node does not stay out.
func Hears(p *pb.Peer, family string) bool {
	return p.GetState() == "established" && !p.GetOut() && slices.Contains(p.GetFamilies(), family)
}
