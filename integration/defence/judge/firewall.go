package judge

// A customer's stateful firewall admits a limited number of new flows per second, in both
// directions together. It drops the others indiscriminately, and does not affect established flows.

// admittedShares returns, for each customer, the fraction of the current second's new flows that
// its firewall admits. The argument holds the fractions of the traffic that fit through the lines.
func (m *Meter) admittedShares(fits []float64) []float64 {
	newFlows := make([]float64, len(fits))
	for i, l := range m.loads {
		if stream := m.owners[i]; stream.FlowSeconds() == 0 {
			newFlows[stream.customer] += l.offered.Packets * l.passes * fits[stream.customer]
		}
	}
	admitted := make([]float64, len(fits))
	for customer, flows := range newFlows {
		admitted[customer] = 1 / max(1, flows/m.scenario.FirewallFlows)
	}
	return admitted
}

// opensFlowWithEachPacket reports whether each of the stream's packets needs a new session in the
// firewall when it arrives.
func (s *meteredStream) opensFlowWithEachPacket() bool {
	return s.FlowSeconds() == 0 && !s.AnswersOwnHandshakes()
}

// replaceFlows replaces the stream's flows that end in this second with new ones, of which the
// firewall admits the given fraction. The others never send any traffic.
func (s *meteredStream) replaceFlows(admitted float64) {
	if !s.opensFlowWithEachPacket() {
		s.opened += (admitted - s.opened) / max(s.FlowSeconds(), 1)
	}
}
