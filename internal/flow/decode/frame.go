package decode

import "github.com/tidegate/tidegate/internal/flow/capture"

// What a sampled header begins with (sFlow v5, header_protocol).
const (
	etherFrame = 1
	ipv4Frame  = 11
	ipv6Frame  = 12
	mplsFrame  = 13
)

// readFrame fills in a flow from the beginning of a packet. Length is that of the whole frame, for packets that do not tell theirs. It
// reports whether both addresses are there; ports and flags may be cut off.
func readFrame(f *Flow, protocol uint32, b []byte, length uint32) bool {
	r := capture.Record{Data: b, Length: max(length, uint32(len(b)))}
	switch protocol {
	case etherFrame:
		r.Link = capture.LinkEthernet
	case mplsFrame:
		r.Link = capture.LinkMPLS
	case ipv4Frame, ipv6Frame:
		r.Link = capture.LinkRaw
	default:
		return false
	}
	p, seen := r.Packet()
	if seen == capture.NotIP {
		return false
	}
	f.Source = p.Src
	f.Destination = p.Dst
	f.Protocol = p.Protocol
	f.Bytes = uint64(p.Length)
	f.SourcePort, f.DestinationPort = capture.FlowPorts(&p)
	f.TCPFlags = uint8(p.TCPFlags)
	f.Fragment = p.Fragment
	f.FragmentKnown = true
	f.Unknown = capture.Unknown(&p)
	return true
}
