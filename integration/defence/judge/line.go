package judge

const (
	// ethernetOverhead is the preamble, header, frame check sequence and inter-frame gap of a packet, in bytes.
	ethernetOverhead = 38
	// shortestPayload is the length to which Ethernet pads an IP packet.
	shortestPayload = 46
)

// Port is what a customer's line was offered in a second, and what it carried. Bytes are those of IP.
type Port struct {
	Offered, Carried Amount
	Loss             float64 // the share that the line or the shared link dropped
}

// Port returns the last second of the line of one of the scenario's customers.
func (m *Meter) Port(customer int) Port { return m.ports[customer] }

// mbps returns the load that one second's traffic puts on a line.
func (m *Meter) mbps(a Amount) float64 {
	bytes := a.Bytes
	if m.scenario.Options.Framing {
		bytes = max(bytes, shortestPayload*a.Packets) + ethernetOverhead*a.Packets
	}
	return bytes * 8 / 1e6
}

// congest returns the share that fits through for each customer, and the load of the fullest link in multiples of its capacity.
// Full links drop blindly: first the shared one, then each line.
func (m *Meter) congest() (fits []float64, fullest float64) {
	mbps := make([]float64, len(m.prefixes))
	total := 0.0
	for i, l := range m.loads {
		passing := m.mbps(l.offered) * l.passes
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
