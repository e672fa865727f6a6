package main

// This file holds the tables of the traffic model. A number is an assumption unless its comment
// names a source. Rates are in bit/s at the IP layer, sizes are in bytes, and times are in seconds
// since Monday 00:00.

const (
	mega = 1e6
	giga = 1e9
	hour = 3600
	day  = 24 * hour

	// IP protocols.
	tcp = 6
	udp = 17
	esp = 50

	// TCP flags.
	fin = 1
	syn = 2
	psh = 8
	ack = 16

	framing  = 38 * 8     // bits that Ethernet adds to a packet
	hostRate = 940 * mega // Gigabit Ethernet
	// quicShare is the share of downloads that use QUIC. In CESNET-TimeSeries24, 22 % and 24 % of
	// the traffic of hosts 103 and 10256 is not TCP.
	quicShare = 0.23
	// smallFlowShare is the share of bytes in flows below 1 MB, as measured at the AGH campus.
	smallFlowShare = 0.082
	meanDownload   = 15.3 * mega // mean of customer.randomFlowSize
)

//nolint:gochecknoglobals // constant tables
var (
	// workDay and homeDay hold the traffic in each hour of a weekday (local time), in percent of
	// the busiest hour. They come from the first three weeks of hosts 103 and 10256 in
	// CESNET-TimeSeries24.
	workDay = [24]float64{10, 7, 5, 7, 13, 35, 72, 100, 100, 100, 95, 95, 83, 91, 70, 57, 40, 40, 35, 35, 33, 29, 23, 16}
	homeDay = [24]float64{5, 5, 3, 8, 12, 25, 33, 62, 36, 45, 49, 64, 47, 76, 95, 79, 76, 86, 100, 94, 85, 56, 28, 12}

	// flowsAbove holds the percentages of flows at the AGH campus that are larger than 1 MB, 10 MB,
	// 100 MB, 1 GB and 10 GB. The last value is extrapolated.
	flowsAbove = []float64{0.395, 0.0835, 0.0124, 0.0003, 0.000007}

	// These are the packet mixes of the applications. Each class has a share of the packets, a
	// range of IP lengths, and TCP flags.
	segments     = newPacketMix(packetClass{.85, 1500, 1500, ack}, packetClass{.1, 1500, 1500, ack | psh}, packetClass{.05, 100, 1499, ack | psh})
	quic         = newPacketMix(packetClass{.94, 1278, 1278, 0}, packetClass{.06, 55, 1277, 0})
	tunnel       = newPacketMix(packetClass{.9, 1452, 1452, 0}, packetClass{.1, 108, 1451, 0})
	acks         = newPacketMix(packetClass{.97, 52, 52, ack}, packetClass{.03, 64, 200, ack | psh})
	media        = newPacketMix(packetClass{.75, 850, 1230, 0}, packetClass{.25, 90, 300, 0})
	webPages     = newPacketMix(packetClass{.3, 1500, 1500, ack}, packetClass{.27, 80, 1000, ack | psh}, packetClass{.35, 52, 52, ack}, packetClass{.04, 60, 60, syn | ack}, packetClass{.04, 52, 52, fin | ack})
	webRequests  = newPacketMix(packetClass{.8, 52, 52, ack}, packetClass{.12, 100, 900, ack | psh}, packetClass{.02, 1500, 1500, ack}, packetClass{.03, 60, 60, syn}, packetClass{.03, 52, 52, fin | ack})
	dnsResponses = newPacketMix(packetClass{.85, 80, 300, 0}, packetClass{.15, 301, 1260, 0})
	scans        = newPacketMix(packetClass{.6, 40, 44, syn}, packetClass{.4, 52, 60, syn})
)

// customerKind holds the model parameters for one type of customer, such as schools.
type customerKind struct {
	name       string
	countPer50 int       // customers of this kind among 50
	capacities []float64 // possible line capacities in Mbit/s
	// peakUtilisation is the median share of the line that browsing uses in the busiest hour.
	peakUtilisation float64
	// natShare is the share of customers that use a single NAT address. For half of them, it is
	// their link address.
	natShare float64
	profile  *[24]float64
}

//nolint:gochecknoglobals // a constant table
var customerKinds = []customerKind{
	{"school", 20, []float64{100, 200, 300, 500, 1000}, .10, .9, &workDay},
	{"office", 17, []float64{100, 100, 200, 500, 1000}, .06, .6, &workDay},
	{"dorm", 5, []float64{500, 1000, 1000, 2000}, .15, .4, &homeDay},
	{"hosting", 4, []float64{1000}, .005, 0, &homeDay},
	{"campus", 2, []float64{2000, 5000, 10000}, .08, 0, &workDay},
	{"lab", 2, []float64{10000}, .01, 0, &workDay},
}

// packetClass is a share of the packets in a packetMix that have the same TCP flags and the same
// range of IP lengths.
type packetClass struct {
	share     float64
	low, high int
	flags     uint8
}

// packetMix is the distribution of an application's packet lengths and TCP flags.
type packetMix struct {
	classes []packetClass
	// meanBits is the mean size of an IP packet in bits, and wireFactor is the number of bits on
	// the wire for each bit of IP.
	meanBits, wireFactor float64
}

func newPacketMix(parts ...packetClass) *packetMix {
	s := &packetMix{classes: parts}
	for _, p := range parts {
		s.meanBits += p.share * float64(p.low+p.high) * 4
	}
	s.wireFactor = 1 + framing/s.meanBits
	return s
}
