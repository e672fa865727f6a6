package client

import (
	"slices"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Hears reports whether the router of session p receives rules of the given family, "ipv4" or
// "ipv6". That requires an established session that carries the family, on a node that is not
// drained.
func Hears(p *pb.Peer, family string) bool {
	return p.GetState() == "established" && !p.GetOut() && slices.Contains(p.GetFamilies(), family)
}
