// This file must keep recognising the peer states "unknown" and "waiting for a leader". Nodes of
// every version report them in Peer.state, and the message has no other field for them. The writer
// is package api, which this package may not import.

package qualify

import pb "github.com/tidegate/tidegate/proto/tidegate/v1"

const (
	peerStateUnknown  = "unknown"
	peerStateNoLeader = "waiting for a leader"
)

// sessionUnknown reports whether p is a placeholder for a node that did not report its sessions.
func sessionUnknown(p *pb.Peer) bool {
	return p.GetState() == peerStateUnknown || p.GetState() == peerStateNoLeader
}
