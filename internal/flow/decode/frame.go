package decode

import "github.com/tidegate/tidegate/internal/flow/capture"

// The values of header_protocol in sFlow v5, which identify the first layer of a sampled header.
const (
	etherFrame = 1
	ipv4Frame  = 11
	ipv6Frame  = 12
	mplsFrame  = 13
)

// readFrame fills f from the first bytes of a packet, and reports whether they contain both IP
// addresses. The ports and flags may still be truncated. The parameter length is the length of the
// whole frame, which is used if the IP header specifies none.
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
	f.Unknown = capture.MissingFields(&p)
	return true
}
