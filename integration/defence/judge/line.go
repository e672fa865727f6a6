package judge

const (
	// ethernetOverhead is the preamble, header, frame check sequence and inter-frame gap of a
	// packet, in bytes.
	ethernetOverhead = 38
	// shortestPayload is the length to which Ethernet pads an IP packet.
	shortestPayload = 46
)

// Port holds the traffic that was offered to a customer's line in one second, and the traffic that
// the line carried. Bytes are counted at the IP layer.
type Port struct {
	Offered, Carried Amount
	// Loss is the fraction of the traffic that the line or the shared link dropped.
	Loss float64
}

// Port returns the traffic in the most recent second on the line of the customer with the given
// index.
func (m *Meter) Port(customer int) Port { return m.ports[customer] }

// lineLoadMbps returns the load that one second's traffic puts on a line.
func (m *Meter) lineLoadMbps(a Amount) float64 {
	bytes := a.Bytes
	if m.scenario.Options.Framing {
		bytes = max(bytes, shortestPayload*a.Packets) + ethernetOverhead*a.Packets
	}
	return bytes * 8 / 1e6
}

// applyLineCapacity applies the link capacities to the current second's traffic and updates
// m.ports. It returns, for each customer, the fraction of the traffic that fits through the links.
// It also returns the utilization of the fullest link. Overloaded links drop packets
// indiscriminately: first the shared link, then each customer's line.
func (m *Meter) applyLineCapacity() (fits []float64, fullest float64) {
	mbps := make([]float64, len(m.prefixes))
	total := 0.0
	for i, l := range m.loads {
		passing := m.lineLoadMbps(l.offered) * l.passes
		mbps[m.owners[i].customer] += passing
		total += passing
	}
	fullest = total / m.scenario.SharedMbps
	shared := 1 / max(1, fullest)
	fits = make([]float64, len(mbps))
	for i := range fits {
		utilization := mbps[i] * shared / m.scenario.LineMbps
		fits[i] = shared / max(1, utilization)
		fullest = max(fullest, utilization)
	}
	clear(m.ports)
	for i, l := range m.loads {
		customer := m.owners[i].customer
		m.ports[customer].Loss = 1 - fits[customer]
		m.ports[customer].Offered.add(l.offered, l.passes*shared)
		m.ports[customer].Carried.add(l.offered, l.passes*fits[customer])
	}
	return fits, fullest
}
