package decode

// slot identifies where a record stores the value of an IPFIX information element. Elements with
// the same meaning share a slot.
type slot uint8

const (
	slotIgnored slot = iota

	// These slots hold numbers, which are stored in record.values.
	slotProtocol
	slotSourcePort
	slotDestinationPort
	slotTCPFlags
	slotICMP // 256*type + code
	slotICMPType
	slotICMPCode
	slotClass // class of service
	slotVLAN
	slotInput
	slotOutput
	slotPhysicalInput
	slotPhysicalOutput
	slotDirection
	slotForwarding
	slotFragmentFlags
	slotFragmentOffset
	slotEndReason
	slotFrameLength
	slotSourceAS

	slotBytes
	slotPackets
	slotFrameBytes // bytes including the link layer
	slotTotalBytes
	slotTotalPackets
	slotPostBytes
	slotPostPackets
	slotInitiatorBytes
	slotInitiatorPackets
	slotResponderBytes
	slotResponderPackets
	slotReverseBytes
	slotReversePackets
	slotReverseTotalBytes
	slotReverseTotalPackets
	slotReverseTCPFlags
	slotReverseICMP

	slotSampler
	slotRate
	slotAlgorithm
	slotInterval
	slotSpace
	slotSize
	slotPopulation
	slotProbability
	slotFlowAlgorithm
	slotFlowInterval
	slotFlowSpacing
	slotTemplate
	slotLineCard
	slotDomain
	slotActiveTimeout
	slotInactiveTimeout

	numNumericSlots

	slotSource
	slotDestination
	slotTime
	slotFrame
	slotIPHeader
	slotName
	slotDescription
)

// slotSet is a bitmask of slots.
type slotSet uint64

func (s slotSet) has(one slot) bool { return s&(1<<one) != 0 }

// The IDs of the information elements for timestamps and durations (RFC 5102 section 5.9).
const (
	flowEndSysUpTime           = 21
	flowStartSysUpTime         = 22
	flowStartSeconds           = 150
	flowEndSeconds             = 151
	flowStartMilliseconds      = 152
	flowEndMilliseconds        = 153
	flowStartMicroseconds      = 154
	flowEndMicroseconds        = 155
	flowStartNanoseconds       = 156
	flowEndNanoseconds         = 157
	flowStartDeltaMicroseconds = 158
	flowEndDeltaMicroseconds   = 159
	flowDurationMilliseconds   = 161
	flowDurationMicroseconds   = 162
)

// elementSlots maps the IDs of the supported information elements in IANA's IPFIX registry to their
// slots. NetFlow v9 uses the same IDs.
//
//nolint:gochecknoglobals // a constant table
var elementSlots = map[uint16]slot{
	1:   slotBytes,           // octetDeltaCount
	2:   slotPackets,         // packetDeltaCount
	4:   slotProtocol,        // protocolIdentifier
	5:   slotClass,           // ipClassOfService
	6:   slotTCPFlags,        // tcpControlBits
	7:   slotSourcePort,      // sourceTransportPort
	8:   slotSource,          // sourceIPv4Address
	10:  slotInput,           // ingressInterface
	11:  slotDestinationPort, // destinationTransportPort
	12:  slotDestination,     // destinationIPv4Address
	14:  slotOutput,          // egressInterface
	16:  slotSourceAS,        // bgpSourceAsNumber
	23:  slotPostBytes,       // postOctetDeltaCount
	24:  slotPostPackets,     // postPacketDeltaCount
	27:  slotSource,          // sourceIPv6Address
	28:  slotDestination,     // destinationIPv6Address
	32:  slotICMP,            // icmpTypeCodeIPv4
	34:  slotRate,            // samplingInterval
	36:  slotActiveTimeout,   // flowActiveTimeout
	37:  slotInactiveTimeout, // flowIdleTimeout
	48:  slotSampler,         // samplerId
	50:  slotRate,            // samplerRandomInterval
	58:  slotVLAN,            // vlanId
	61:  slotDirection,       // flowDirection
	82:  slotName,            // interfaceName
	83:  slotDescription,     // interfaceDescription
	85:  slotTotalBytes,      // octetTotalCount
	86:  slotTotalPackets,    // packetTotalCount
	88:  slotFragmentOffset,  // fragmentOffset
	89:  slotForwarding,      // forwardingStatus
	136: slotEndReason,       // flowEndReason
	139: slotICMP,            // icmpTypeCodeIPv6
	141: slotLineCard,        // lineCardId
	145: slotTemplate,        // templateId
	149: slotDomain,          // observationDomainId
	176: slotICMPType,        // icmpTypeIPv4
	177: slotICMPCode,        // icmpCodeIPv4
	178: slotICMPType,        // icmpTypeIPv6
	179: slotICMPCode,        // icmpCodeIPv6
	180: slotSourcePort,      // udpSourcePort
	181: slotDestinationPort, // udpDestinationPort
	182: slotSourcePort,      // tcpSourcePort
	183: slotDestinationPort, // tcpDestinationPort
	197: slotFragmentFlags,   // fragmentFlags

	231: slotInitiatorBytes,   // initiatorOctets
	232: slotResponderBytes,   // responderOctets
	243: slotVLAN,             // dot1qVlanId
	252: slotPhysicalInput,    // ingressPhysicalInterface
	253: slotPhysicalOutput,   // egressPhysicalInterface
	298: slotInitiatorPackets, // initiatorPackets
	299: slotResponderPackets, // responderPackets
	302: slotSampler,          // selectorId
	304: slotAlgorithm,        // selectorAlgorithm
	305: slotInterval,         // samplingPacketInterval
	306: slotSpace,            // samplingPacketSpace
	307: slotInterval,         // samplingTimeInterval
	308: slotSpace,            // samplingTimeSpace
	309: slotSize,             // samplingSize
	310: slotPopulation,       // samplingPopulation
	311: slotProbability,      // samplingProbability
	312: slotFrameLength,      // dataLinkFrameSize
	313: slotIPHeader,         // ipHeaderPacketSection
	315: slotFrame,            // dataLinkFrameSection
	352: slotFrameBytes,       // layer2OctetDeltaCount
	390: slotFlowAlgorithm,    // flowSelectorAlgorithm
	396: slotFlowInterval,     // samplingFlowInterval
	397: slotFlowSpacing,      // samplingFlowSpacing
}

// reverseEnterprise is the enterprise number of the elements for the reverse direction of a biflow
// (RFC 5103 section 6.1).
const reverseEnterprise = 29305

// slotOf returns the slot of an information element, or slotIgnored if it is not supported. The
// enterprise number is 0 for IANA's elements.
func slotOf(enterprise uint32, element uint16) slot {
	s := elementSlots[element]
	isUptime := element == flowEndSysUpTime || element == flowStartSysUpTime
	isTime := isUptime || (element >= flowStartSeconds && element <= flowDurationMicroseconds)
	switch {
	case enterprise == 0 && isTime:
		return slotTime
	case enterprise == 0:
		return s
	case enterprise != reverseEnterprise:
		return slotIgnored
	}
	switch s {
	case slotBytes:
		return slotReverseBytes
	case slotPackets:
		return slotReversePackets
	case slotTotalBytes:
		return slotReverseTotalBytes
	case slotTotalPackets:
		return slotReverseTotalPackets
	case slotTCPFlags:
		return slotReverseTCPFlags
	case slotICMP:
		return slotReverseICMP
	default:
		return slotIgnored
	}
}

// scopeSlot returns the slot for a scope field of NetFlow v9. The scope types 1 to 5 are not
// information element IDs (RFC 3954 section 6.1).
func scopeSlot(scope uint16) slot {
	switch scope {
	case 1, 4: // system, cache
		return slotIgnored
	case 2:
		return slotInput
	case 3:
		return slotLineCard
	case 5:
		return slotTemplate
	default:
		return slotOf(0, scope)
	}
}
