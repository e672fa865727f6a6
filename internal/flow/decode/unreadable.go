package decode

import "time"

const (
	// Unreadable samples are reported only if their number reaches minUnreadable and their share
	// reaches minUnreadableShare, because every link carries a few non-IP frames.
	minUnreadable, minUnreadableShare = 20, 0.1
	// samplesPerDamagedDatagram is the number of samples that a damaged datagram is assumed to have
	// lost.
	samplesPerDamagedDatagram = 5
)

// These texts explain why samples yield no flow. They appear in Status.UnreadableCause and in the
// log.
const (
	causeNoHeader    = "they have no packet header; export raw headers"
	causeOtherHeader = "their headers are not Ethernet, MPLS or IP"
	causeShortHeader = "their headers end before the IP addresses; set the header size to 128 bytes"
	causeOtherFrame  = "their frames carry no plain IP, as with PPPoE, MACsec or pseudowires; sample other interfaces"
	causeNoAddresses = "their records have no source and destination address; add both to the template"
)

// unreadableCause returns the reason why a sampled header has no IP addresses. It returns "" for
// link-layer control frames such as ARP, which are expected.
func unreadableCause(protocol uint32, header []byte) string {
	const (
		etherType = 12 // offset of the EtherType field
		tag       = 4  // length of a VLAN tag
		// Values up to longestLLC are frame lengths instead of EtherTypes, as in IS-IS and spanning
		// tree.
		longestLLC = 1500
	)
	switch protocol {
	case etherFrame:
	case ipv4Frame, ipv6Frame:
		return causeShortHeader
	case mplsFrame:
		return causeOtherFrame
	default:
		return causeOtherHeader
	}
	for at := etherType; at+2 <= len(header); at += tag {
		kind := be16(header[at:])
		if kind <= longestLLC {
			return ""
		}
		switch kind {
		case 0x8100, 0x88a8, 0x9100: // VLAN
		case 0x0806, 0x8809, 0x8902, 0x88cc, 0x88f7, 0x8870: // ARP, LACP, CFM, LLDP, PTP, jumbo LLC
			return ""
		case 0x0800, 0x86dd: // IP
			return causeShortHeader
		default:
			return causeOtherFrame
		}
	}
	return causeShortHeader
}

// recordUnreadable counts samples that yielded no flow, and logs a warning at most once an hour if
// there are many. It does nothing if cause is empty or the datagram is stale.
func (d *Decoder) recordUnreadable(e *exporter, samples int, cause string) {
	if cause == "" || d.in.Stale {
		return
	}
	a := &e.stats
	a.current.unreadable += samples
	a.cause = cause
	if a.unreadableFraction() > 0 && d.now.Sub(a.warned) > time.Hour {
		a.warned = d.now
		d.log.Warn("many samples of an exporter cannot be read, so attacks in them are not detected", "exporter", e.address, "cause", cause)
	}
}

// unreadableFraction returns the fraction of the recent samples that yielded no flow, or 0 if they
// are too few to report.
func (a *exporterStats) unreadableFraction() float64 {
	samples := a.current.unreadable + a.previous.unreadable
	share := float64(samples) / float64(samples+a.current.flows+a.previous.flows)
	if samples < minUnreadable || share < minUnreadableShare {
		return 0
	}
	return share
}
