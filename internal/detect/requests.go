package detect

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// mayHaveUnrequestedResponses reports whether the customer receives many DNS responses or SYN-ACKs,
// and its outbound samples could show that it has not requested them.
func (a *analysis) mayHaveUnrequestedResponses() bool {
	if !a.customer.seesBothDirections() {
		return false
	}
	const udp = 17
	const synAck = uint8(flowspec.SYN | flowspec.ACK)
	var responses []*sample
	for i := range a.current.Samples {
		x := &a.current.Samples[i]
		if x.TCPFlags&synAck == synAck || (x.Protocol == udp && signature.IsAmplifierPort(x.SrcPort)) {
			responses = append(responses, x)
		}
	}
	return rateOf(responses, a.current.Seconds).Reaches(a.customer.threshold.Times(campaignMemberShare))
}

// withoutForgedRequests removes from the outbound samples the requests to other customers that do
// not explain the current traffic, because most responses from their port come from elsewhere. The
// requests of a reflection attack carry the victim's address, and are sampled like the victim's own
// if some of the reflectors belong to customers.
func (a *analysis) withoutForgedRequests(outbound sampleWindow) sampleWindow {
	isCustomer := func(address netip.Addr) bool {
		_, known := a.network.allocations.Lookup(address)
		return known
	}
	isRequestToCustomer := func(s sample) bool { return !s.isResponsive() && isCustomer(s.destination()) }
	if !slices.ContainsFunc(outbound.Samples, isRequestToCustomer) {
		return outbound
	}
	type port struct {
		protocol uint8
		number   uint16
	}
	all := map[port]float32{}
	fromCustomers := map[port]float32{}
	for i := range a.current.Samples {
		s := &a.current.Samples[i]
		all[port{s.Protocol, s.SrcPort}] += s.Weight
		if isCustomer(s.source()) {
			fromCustomers[port{s.Protocol, s.SrcPort}] += s.Weight
		}
	}
	outbound.Samples = slices.DeleteFunc(outbound.Samples, func(s sample) bool {
		server := port{s.Protocol, s.DstPort}
		return isRequestToCustomer(s) && 2*fromCustomers[server] < all[server]
	})
	return outbound
}
