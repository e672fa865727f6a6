package flow

import (
	"net/netip"
	"time"
)

// Project returns the key under which a query groups r: a Row in which only the given columns are
// set and the counters are zero.
func (r *Row) Project(by []Column, step time.Duration) (out Row) {
	for _, c := range by {
		switch c {
		case Time:
			out.Time = r.Time.UTC().Truncate(max(step, time.Minute))
		case Source:
			out.Source = r.Source
		case Destination:
			out.Destination = r.Destination
		case DestinationNet:
			out.Destination = Network(r.Destination).Addr()
		case Protocol:
			out.Protocol = r.Protocol
		case SourcePort:
			out.SourcePort = r.SourcePort
		case DestinationPort:
			out.DestinationPort = r.DestinationPort
		case SourceService:
			out.SourcePort = servicePort(r.SourcePort)
		case DestinationService:
			out.DestinationPort = servicePort(r.DestinationPort)
		case TCPFlags:
			out.TCPFlags = r.TCPFlags
		case Exporter:
			out.Exporter = r.Exporter
		case Input:
			out.Input = r.Input
		case Output:
			out.Output = r.Output
		}
	}
	return out
}

// Network returns the /24 (IPv4) or /48 (IPv6) that contains a.
func Network(a netip.Addr) netip.Prefix {
	if a.Is6() {
		return netip.PrefixFrom(a, 48).Masked()
	}
	return netip.PrefixFrom(a, 24).Masked()
}

// servicePort returns p if it is one of ServicePorts, and 0 otherwise.
func servicePort(p uint16) uint16 {
	if IsServicePort(p) {
		return p
	}
	return 0
}
