package signature

// This file holds the tuning parameters of the package, grouped by stage. Protocol numbers,
// enumerations, tables and plain majorities stand beside the code that uses them.
//
// Each parameter states its unit and one of these sources:
//   - Derived: the value follows from the calculation that its comment gives.
//   - Laboratory: the value was measured with real traffic.
//   - Assumed: the value is a judgement. Its comment explains the purpose, but no calculation or
//     measurement is known to require this exact value.
//
// A parameter that is named a divisor stands for the share 1/n. Multiplying by that share instead
// could round differently, and so change decisions.

// Samples and confidence bounds. All stages use these parameters.
const (
	// minSamples is the number of sampled excess packets that are needed to classify the traffic.
	// With that many, its rate is known to about 30 %.
	// Unit: sampled packets. Source: Derived.
	minSamples = 40

	// minPartSamples is the number of samples that a part of the excess traffic needs in order to
	// be evaluated by itself. A match cannot be derived from fewer.
	// Unit: sampled packets. Source: Assumed.
	minPartSamples = minSamples / 2

	// boundStandardErrors is the margin of a lower confidence bound. The overload test runs every
	// second, and a line may be full all day: 5.6 standard errors (p = 1e-8) allow one false alarm
	// in 1,000 such days.
	// Unit: standard errors. Source: Derived.
	boundStandardErrors = 5.6

	// dominantShare is the share of some traffic above which a property is taken to hold for all of
	// it, so that a few unrelated packets do not change its classification.
	// Unit: share of the packets. Source: Assumed.
	dominantShare = 0.8

	// maxUnknownShare is the largest share of the excess traffic in which a header field may be
	// unknown if rules are to test that field. The samples cannot show whether such rules would
	// match that share.
	// Unit: share of the excess. Source: Assumed.
	maxUnknownShare = 0.04

	// negligibleSlackShare is the largest share of the packets whose lengths may be inexact without
	// consequence. Above it, length conditions are widened to allow for link-layer overhead that
	// the exporter may count.
	// Unit: share of the packets. Source: Assumed.
	negligibleSlackShare = 0.04

	// evidenceRounding is a tolerance for comparing summed sample weights with a whole number. It
	// is subtracted from that number, because the weights of a sample's copies need not add up
	// exactly.
	// Unit: samples. Source: Assumed.
	evidenceRounding = 0.5
)

// Baseline: removal of bursts and of unwanted traffic.
const (
	// steadyShare is the share of the baseline's duration over which traffic must be spread to
	// count as a service rather than a burst. Otherwise an attacker could get attack traffic
	// learned as a service by sending a few short bursts.
	// Unit: share of the baseline's duration. Source: Assumed.
	steadyShare = 1.0 / 3

	// steadyAmplifierShare is the share of the baseline's duration over which the same sources must
	// keep sending from an amplifier's port to count as a service, such as devices that are polled
	// by SNMP.
	// Unit: share of the baseline's duration. Source: Assumed.
	steadyAmplifierShare = 0.5

	// maxBurstSeconds is the duration after which traffic counts as a service, even if it has
	// occurred only once. In a long baseline it caps the durations that steadyShare and
	// steadyAmplifierShare require.
	// Unit: seconds. Source: Assumed.
	maxBurstSeconds = 600

	// minBurstSamples is the number of samples needed to recognize a burst. Ten samples of steady
	// traffic fall into a third of the time only once in 2,000 cases.
	// Unit: samples. Source: Derived.
	minBurstSamples = 10

	// stillRunningSeconds is how close to the end of the baseline traffic must have been seen to
	// count as ongoing. Only traffic that has ended is a burst.
	// Unit: seconds. Source: Assumed.
	stillRunningSeconds = 5

	// presenceSlots is the number of time slots into which the baseline is divided, to measure how
	// long each service was present.
	// Unit: slots. Source: Assumed.
	presenceSlots = 30

	// maxSlotSeconds is the maximum length of the time slots into which the baseline is divided. It
	// keeps one short burst in a long baseline from counting as a long presence.
	// Unit: seconds. Source: Assumed.
	maxSlotSeconds = 60

	// minSamplesPerSlot is the number of samples per occupied time slot that traffic needs before
	// its empty slots mark it as a burst. Sparser traffic leaves most slots empty even if it is
	// steady.
	// Unit: samples per occupied slot. Source: Assumed.
	minSamplesPerSlot = 3
)

// Baseline: division into services.
const (
	// minServiceFlows is the number of flows that must share a user port for it to count as a
	// service port rather than a client's port.
	// Unit: flows. Source: Assumed.
	minServiceFlows = 3

	// systemPortBonus is added to the score of a system port, so that one flow is enough to make it
	// a service port.
	// Unit: flows. Source: Assumed.
	systemPortBonus = minServiceFlows

	// minOwnPortFlows is the number of flows from which a user port is a service of its own. Ports
	// with fewer flows are grouped into blocks.
	// Unit: flows. Source: Assumed.
	minOwnPortFlows = 20

	// portBlockSize is the number of adjacent, rarely used ports that are grouped into one service,
	// because services such as RTP use many adjacent ports. It must be a power of two.
	// Unit: ports. Source: Assumed.
	portBlockSize = 256

	// minServiceSamples is the number of samples that are needed to prove that a service exists.
	// One or two packets may be a scan or backscatter.
	// Unit: samples. Source: Assumed.
	minServiceSamples = 3

	// maxRecordCopies bounds the number of samples into which a multi-packet record is split, and
	// so the size of the baseline.
	// Unit: samples. Source: Assumed.
	maxRecordCopies = 4

	// donorShareDivisor determines when a service's single-packet records are representative, so
	// that their lengths are used for its multi-packet records. They must carry at least the
	// service's packet rate divided by this number.
	// Unit: divisor. Source: Assumed.
	donorShareDivisor = 3

	// minDonorSamples is the number of single-packet records that are representative of a service
	// even if they carry little of its traffic, provided that their mean length is similar to the
	// service's.
	// Unit: samples. Source: Assumed.
	minDonorSamples = 10

	// maxDonorLengthDeviation is the deviation below which the mean length of a service's
	// single-packet records counts as similar to the mean length of all its packets.
	// Unit: natural logarithm of a ratio. Source: Assumed.
	maxDonorLengthDeviation = 0.4

	// maxModelSamples is the number of samples to which a service is downsampled for estimates. It
	// bounds the CPU time of an estimate.
	// Unit: samples per service. Source: Assumed.
	maxModelSamples = 500

	// knownNetworkBitsIPv4 is the IPv4 prefix length by which the baseline remembers source
	// networks. New traffic from a known network is likely to be legitimate.
	// Unit: bits. Source: Assumed.
	knownNetworkBitsIPv4 = 22

	// knownNetworkBitsIPv6 is the IPv6 prefix length by which the baseline remembers source
	// networks.
	// Unit: bits. Source: Assumed.
	knownNetworkBitsIPv6 = 48
)

// Baseline: smoothing, which keeps a rule from fitting between the samples of a service.
const (
	// smoothedServiceSamples is the number of samples up to which smoothing enlarges one service by
	// copying its samples, so that small services get the most copies.
	// Unit: samples. Source: Assumed.
	smoothedServiceSamples = 400

	// smoothedBaselineSamples is the number of samples up to which smoothing enlarges the whole
	// baseline. It bounds the CPU time of a search.
	// Unit: samples. Source: Assumed.
	smoothedBaselineSamples = 16000

	// maxSmoothingCopies is the maximum number of copies that smoothing makes of one sample. It
	// matters for services that have very few samples.
	// Unit: copies per sample. Source: Assumed.
	maxSmoothingCopies = 12

	// minRecurringValueSamples is the number of times that a port or length must be observed to
	// count as characteristic of a service. Smoothing does not vary such a value.
	// Unit: observations. Source: Assumed.
	minRecurringValueSamples = 3

	// minKernelValues is the number of distinct values of a header field that are needed to
	// estimate their spread and the gaps between them.
	// Unit: distinct values. Source: Assumed.
	minKernelValues = 8

	// kernelWidthGaps is the largest distance by which smoothing shifts a rare port or length. It
	// lets the copies of neighbouring values overlap.
	// Unit: median gaps between sampled values. Source: Assumed.
	kernelWidthGaps = 6

	// maxShiftDivisor keeps smoothed copies near their sample: a port or length is shifted by at
	// most its value divided by this number.
	// Unit: divisor. Source: Assumed.
	maxShiftDivisor = 2

	// sparseWidthDivisor applies if a service has too few distinct lengths to estimate the gaps
	// between them. Smoothing then shifts a length by at most the median length divided by this
	// number.
	// Unit: divisor. Source: Assumed.
	sparseWidthDivisor = 2

	// scatterTailDivisor excludes outliers when the spread of a service's ports is measured: one in
	// this many distinct ports is ignored at each end.
	// Unit: divisor. Source: Assumed.
	scatterTailDivisor = 8

	// minClientPortSpread is the spread above which ports count as the ephemeral ports of clients,
	// which are chosen anew for each connection.
	// Unit: ports. Source: Assumed.
	minClientPortSpread = 20000

	// highEphemeralPort is the lowest port that a service's clients are assumed to use if no lower
	// one was sampled. Many systems choose their ephemeral ports from this port upward.
	// Unit: port number. Source: Assumed.
	highEphemeralPort = 32768

	// minHighEphemeralPorts is the number of sampled client ports that are needed to conclude that
	// clients use only ports from highEphemeralPort upward. Fewer ports may all be high by chance.
	// Unit: distinct ports. Source: Assumed.
	minHighEphemeralPorts = 5
)

// Baseline: assumed services and the services of other collectors.
const (
	// minBaselineSamples is the number of samples that a baseline needs to show which services a
	// target runs. With fewer, common services are assumed.
	// Unit: samples. Source: Assumed.
	minBaselineSamples = 50

	// wellSampledCount is the number of samples from which a service's handshakes count as
	// observed, and need not be assumed.
	// Unit: samples. Source: Assumed.
	wellSampledCount = 20

	// assumedServiceSamples is the number of synthetic samples that model most assumed services,
	// and the minimum for a service that another collector has reported. It gives the search enough
	// evidence to spare these services.
	// Unit: synthetic samples. Source: Assumed.
	assumedServiceSamples = 20

	// assumedDNSSamples is the number of synthetic samples that model an assumed DNS service. Their
	// lengths grow with their index, so this number also determines the longest message.
	// Unit: synthetic samples. Source: Assumed.
	assumedDNSSamples = 100

	// minOpenPortSYNs is the number of current SYNs from which a port of a quiet target is assumed
	// to offer a service, because attackers aim SYN floods at open ports.
	// Unit: samples. Source: Assumed.
	minOpenPortSYNs = 10

	// maxDescribedServices is the maximum number of services that DescribeServices returns. A /24
	// seldom has half as many.
	// Unit: services. Source: Assumed.
	maxDescribedServices = 64

	// sharedSampleBudget is the number of samples that a derivation divides among the services of
	// other collectors. It is about the size of a baseline.
	// Unit: synthetic samples. Source: Assumed.
	sharedSampleBudget = 6000

	// maxSamplesPerSharedService is the maximum number of synthetic samples for one service that
	// another collector has reported. With that many, no useful range of ports or lengths fits
	// between the samples.
	// Unit: synthetic samples. Source: Assumed.
	maxSamplesPerSharedService = 400
)

// Baseline: the loss that a service tolerates.
const (
	// maxServiceLoss is the largest share of any one service that all signatures together may
	// match, including the sampling error. The service must keep working.
	// Unit: share of a service's traffic. Source: Assumed.
	maxServiceLoss = 0.05

	// serviceLossStandardErrors is the margin for sampling error that is added to a service's loss
	// before it is compared with maxServiceLoss.
	// Unit: standard errors. Source: Assumed.
	serviceLossStandardErrors = 2

	// minLossEvidence is the smallest sample count that is used to compute the sampling error of a
	// service's loss. The error of one or two samples would rule out matching even a single length
	// in a service with many packet sizes.
	// Unit: samples. Source: Assumed.
	minLossEvidence = 4

	// maxChanceHitShare is the largest share of a service that one baseline sample may represent
	// for a rule that matches only this sample to be harmless. Among many small services, any rule
	// hits some sample by chance.
	// Unit: share of a service's packets. Source: Assumed.
	maxChanceHitShare = 1.0 / 8

	// maxHostLoss is the share of one host's traffic for a service from which a rule counts as
	// harming that host. It keeps a large host from masking the loss of a small one.
	// Unit: share of a service's samples on one host. Source: Assumed.
	maxHostLoss = 0.25

	// minHostLossSamples is the number of a host's samples that a rule must match to count as
	// harming that host, because fewer may be matched by chance.
	// Unit: samples. Source: Assumed.
	minHostLossSamples = 4

	// maxConnectionLoss is the largest share of a service's connections that discard rules may
	// break. A discard breaks each connection that depends on one matched packet.
	// Unit: share of a service's connections. Source: Assumed.
	maxConnectionLoss = 0.05

	// modeledConnections is the number of connections that represent a service. It is enough to
	// detect a loss of a few percent.
	// Unit: synthetic connections. Source: Assumed.
	modeledConnections = 60

	// minBreakingSamples is the number of a service's samples that a rule must discard to count as
	// breaking connections. Any rule hits one or two by chance.
	// Unit: samples. Source: Assumed.
	minBreakingSamples = 3
)

// Excess: the comparison of the current traffic with the baseline.
const (
	// sizeClassWidth is the largest width of a packet size class. A new class begins at each
	// multiple of this length and at each power of two, so large packets are also separated by
	// length.
	// Unit: octets. Source: Assumed.
	sizeClassWidth = 384

	// growthStandardErrors is the margin by which growth must exceed its threshold, so that
	// sampling noise is not excess.
	// Unit: standard errors. Source: Assumed.
	growthStandardErrors = 3

	// sizeClassGrowth is the growth factor above which one packet size class of a growing service
	// counts as excess traffic rather than ordinary fluctuation.
	// Unit: multiple of the baseline. Source: Assumed.
	sizeClassGrowth = 1.5

	// serviceSurgeGrowth is the growth factor above which a whole service counts as having surged.
	// Its packet size classes then need no margin for sampling noise.
	// Unit: multiple of the baseline. Source: Assumed.
	serviceSurgeGrowth = 4

	// surgedSizeClassGrowth is the growth factor above which a packet size class counts as excess
	// traffic if its whole service has surged.
	// Unit: multiple of the baseline. Source: Assumed.
	surgedSizeClassGrowth = 3

	// maxUnclassifiedShare applies if fewer than minSamples sampled packets are excess. If they are
	// at most this share of the traffic, it counts as within its usual range. Otherwise the result
	// is TooFewSamples.
	// Unit: share of the sampled packets. Source: Assumed.
	maxUnclassifiedShare = 0.25
)

// Unwanted traffic.
const (
	// defaultThresholdBits is the bit rate of DefaultThreshold. Any host is assumed to handle that
	// much.
	// Unit: bits per second. Source: Assumed.
	defaultThresholdBits = 100e6

	// defaultThresholdPackets is the packet rate of DefaultThreshold. Any host is assumed to handle
	// that much.
	// Unit: packets per second. Source: Assumed.
	defaultThresholdPackets = 20e3

	// minUnwantedShare is the share of the excess from which traffic that is never legitimate in
	// volume gets a rule even below Input.Threshold, because it is then more than a minor part of a
	// surge.
	// Unit: share of the excess. Source: Assumed.
	minUnwantedShare = 0.2

	// manyReflectors is an upper bound of the number of servers from which a client receives bulk
	// responses.
	// Unit: sources. Source: Assumed.
	manyReflectors = 20

	// minAmplifierPortSamples is the number of packets from an amplifier's port that show that it
	// is part of the attack. A single sample may come from a client that happens to use the port.
	// Unit: sampled packets. Source: Assumed.
	minAmplifierPortSamples = 3

	// minOversizeDNSShare is the share of oversized DNS responses above which all excess DNS
	// responses count as amplification. A resolver receives hardly any oversized responses.
	// Unit: share of the excess DNS responses. Source: Assumed.
	minOversizeDNSShare = 0.1

	// maxPingLength is an upper bound of the IP length of echo requests from monitoring systems and
	// Internet surveys, which send a few dozen octets.
	// Unit: octets. Source: Assumed.
	maxPingLength = 512

	// minFirstFragmentLength is the IP length from which a packet may be a first fragment if
	// fragment bits are not exported, because first fragments fill the MTU.
	// Unit: octets. Source: Assumed.
	minFirstFragmentLength = 1400
)

// Traits: the senders and the behavior of the excess.
const (
	// senderNetworkBitsIPv4 is the IPv4 prefix length by which source networks are counted. It
	// approximates an operator's allocation.
	// Unit: bits. Source: Assumed.
	senderNetworkBitsIPv4 = 16

	// senderNetworkBitsIPv6 is the IPv6 prefix length by which source networks are counted.
	// Unit: bits. Source: Assumed.
	senderNetworkBitsIPv6 = 32

	// manyNetworks is an upper bound of the number of networks from which a CDN or a set of
	// partners sends.
	// Unit: source networks. Source: Assumed.
	manyNetworks = 100

	// smallNetworksShare is the share of the packets that must come from networks that each send
	// little for the traffic to count as distributed. A few heavy networks must not make such
	// traffic look like a transfer.
	// Unit: share of the packets. Source: Assumed.
	smallNetworksShare = 2.0 / 3

	// MaxTransferSources is an upper bound of the effective number of senders in a transfer.
	// Unit: sources. Source: Assumed.
	MaxTransferSources = 20

	// maxServerSources is the number of senders up to which traffic from few networks may come from
	// servers even if it is not TCP, as streams and tunnels do.
	// Unit: sampled sources. Source: Assumed.
	maxServerSources = 100

	// manyFlows is the effective number of flows above which traffic counts as Flowless, because
	// samples of the same flow then hardly recur.
	// Unit: 5-tuples. Source: Assumed.
	manyFlows = 20000

	// manyConnections replaces manyFlows for established TCP and at high packet rates, because a
	// flash crowd or a batch farm has tens of thousands of connections.
	// Unit: 5-tuples. Source: Assumed.
	manyConnections = 200000

	// minFlowPacketRate is the rate below which a flow is too slow to be a conversation.
	// Unit: packets per second. Source: Assumed.
	minFlowPacketRate = 5

	// unseenPairs is added to the observed number of sample pairs that share a flow, source or
	// network. It keeps a handful of samples without such pairs from being mistaken for diverse
	// traffic.
	// Unit: pairs of samples. Source: Assumed.
	unseenPairs = 2

	// minTraitSamples is the number of other samples that must remain if non-initial fragments are
	// to be ignored when the senders are classified. Fewer would not characterize the senders.
	// Unit: samples. Source: Assumed.
	minTraitSamples = 20

	// maxTransactionLength is the mean packet length below which traffic may be queries or their
	// responses, whose flows do not recur although they are legitimate.
	// Unit: octets. Source: Assumed.
	maxTransactionLength = 300

	// bulkLength is the mean packet length above which traffic may be a data transfer.
	// Unit: octets. Source: Assumed.
	bulkLength = 600

	// FullDatagram is the mean packet length from which UDP traffic may be a transfer with its own
	// congestion control, such as BitTorrent.
	// Unit: octets. Source: Assumed.
	FullDatagram = 1200

	// minReplyRatio is the ratio of outbound to inbound packets above which inbound traffic counts
	// as requested. Bulk TCP stays above it even with delayed and aggregated acknowledgements.
	// Unit: outbound packets per inbound packet. Source: Assumed.
	minReplyRatio = 0.03

	// unrequestedDivisor divides minReplyRatio to give the ratio below which traffic counts as not
	// requested. Ratios in between are inconclusive.
	// Unit: divisor. Source: Assumed.
	unrequestedDivisor = 3

	// minExpectedReplies is the number of sampled replies that must be expected before their
	// absence is conclusive. If three are expected, none is seen by chance once in 20 times; if ten
	// are expected, once in 20,000.
	// Unit: outbound samples. Source: Derived.
	minExpectedReplies = 10

	// heavySourceDivisor selects the sources for which acknowledgements are checked: each must send
	// more than the excess divided by this number. This excludes the normal clients of the same
	// service.
	// Unit: divisor. Source: Assumed.
	heavySourceDivisor = 100
)

// Search: fitting a candidate to the excess.
const (
	// nearlyAll is the share of the excess traffic that must agree on a TCP flag for a condition on
	// that flag to be added without further evidence.
	// Unit: share of the excess. Source: Assumed.
	nearlyAll = 0.99

	// minUserPortShare is the share of a flood with random ports that must use user ports (1024 and
	// above) for its rule to be restricted to those ports. That spares unsampled services on system
	// ports.
	// Unit: share of the excess. Source: Assumed.
	minUserPortShare = 0.97

	// minFittedShare is the share of the excess traffic that the values chosen for a header field
	// must cover. A narrower condition would miss too much of the flood.
	// Unit: share of the excess. Source: Assumed.
	minFittedShare = 0.95

	// minNarrowingFactor is the factor by which a condition must reduce the number of matched
	// values of a header field to be worth adding.
	// Unit: factor. Source: Assumed.
	minNarrowingFactor = 2

	// minPortRangeFlows is the number of flows that are needed to fit a range of ports. With only a
	// few flows, the next flow will use other ports.
	// Unit: flows. Source: Assumed.
	minPortRangeFlows = 20

	// minLengthSamples is the number of exact packet lengths that are needed to determine a flood's
	// range of lengths. The mean lengths of multi-packet records understate that range.
	// Unit: single-packet samples. Source: Assumed.
	minLengthSamples = 40

	// uniformLengthShare is the share of a flood's records that must have the same mean length for
	// its packets to be assumed to have exactly that length.
	// Unit: share of the excess. Source: Assumed.
	uniformLengthShare = 0.9

	// minUniformLengthSamples is the number of records that are needed to conclude that a flood's
	// packets all have the same length, because fewer may agree by chance.
	// Unit: samples. Source: Assumed.
	minUniformLengthSamples = 3

	// maxRecordObservations bounds the weight of one multi-packet record in a histogram, because
	// its packets are not independent.
	// Unit: observations. Source: Assumed.
	maxRecordObservations = 40

	// minSingleValueSamples is the number of times that a value of a header field must be observed
	// for a condition to match it individually. A value that was seen only once or twice is
	// probably part of a range.
	// Unit: observations. Source: Assumed.
	minSingleValueSamples = 3

	// minPeakShare is the share of the excess traffic from which one value of a header field counts
	// as a peak, and is worth its own FlowSpec operator.
	// Unit: share of the excess. Source: Assumed.
	minPeakShare = 0.02

	// minPeaksCoverage is the share of the excess traffic that the most frequent values of a header
	// field must cover for a condition to list these values instead of ranges.
	// Unit: share of the excess. Source: Assumed.
	minPeaksCoverage = 0.98

	// fitWidthPenalty is the score penalty for a range that spans all values of a header field.
	// Narrower ranges are penalized in proportion, so the search prefers them.
	// Unit: share of the excess. Source: Assumed.
	fitWidthPenalty = 0.05

	// lengthDomain is the number of packet lengths that counts as the full range when
	// fitWidthPenalty is applied. Few packets exceed the Ethernet MTU.
	// Unit: values. Source: Assumed.
	lengthDomain = 1500

	// icmpDomain is the number of ICMP types or codes that counts as the full range when
	// fitWidthPenalty is applied. It is small because they are identifiers, so a range of them has
	// little meaning.
	// Unit: values. Source: Assumed.
	icmpDomain = 8

	// fitRangePenalty is the fixed score penalty for each range in a condition. It makes the search
	// prefer few ranges.
	// Unit: share of the excess. Source: Assumed.
	fitRangePenalty = 0.004

	// fitRangeObservations raises fitRangePenalty by the share of this many observations, so that
	// chance gaps between few samples do not split a range.
	// Unit: observations. Source: Assumed.
	fitRangeObservations = 3

	// maxFitRangePenalty is the upper limit of the total score penalty for each range, so that a
	// range can still be fitted to very few samples.
	// Unit: share of the excess. Source: Assumed.
	maxFitRangePenalty = 0.2

	// rangePaddingGaps is the padding that is added on each side of a range of ports or lengths,
	// because the sampled extremes fall short of the true limits.
	// Unit: mean gaps between independent samples. Source: Assumed.
	rangePaddingGaps = 5

	// minPaddingObservations is the smallest sample count that is used to compute the mean gap
	// between a range's samples. It bounds the padding of the range.
	// Unit: observations. Source: Assumed.
	minPaddingObservations = 2

	// maxValuesWithoutRanges is the number of values that a condition may have if a router cannot
	// match ranges, because each value may then need its own rule.
	// Unit: values. Source: Assumed.
	maxValuesWithoutRanges = 4
)

// Search: cuts, which exclude legitimate traffic from a candidate.
const (
	// maxCuts is the maximum number of cuts in one search. A cut is a condition that excludes
	// legitimate traffic from a candidate match.
	// Unit: cuts. Source: Assumed.
	maxCuts = 10

	// targetServiceLoss is the loss of a service below which the search stops narrowing a
	// candidate. It is lower than maxServiceLoss to leave room for other signatures.
	// Unit: share of a service's traffic. Source: Assumed.
	targetServiceLoss = maxServiceLoss / 5

	// selectiveCutShare is the threshold for a selective search. If one narrowing step keeps less
	// than this share of the excess traffic, the stricter bound maxSelectiveServiceLoss applies.
	// Unit: share of the excess. Source: Assumed.
	selectiveCutShare = 0.9

	// maxSelectiveServiceLoss is the tolerated loss of a service if the search has given up a
	// notable part of the excess (see selectiveCutShare). It is stricter than maxServiceLoss,
	// because choosing the values with the fewest baseline samples understates the true loss.
	// Unit: share of a service's traffic. Source: Assumed.
	maxSelectiveServiceLoss = maxServiceLoss / 4

	// minWideningGain is the factor by which dropping a condition must increase the matched excess
	// traffic for the search to try it. A later condition may have made an earlier one unnecessary.
	// Unit: multiple of the matched excess. Source: Assumed.
	minWideningGain = 1.01

	// lowCutPrice is the share of the excess traffic that a new condition may leave unmatched in
	// exchange for sparing all legitimate traffic. This price is tried first, to find conditions
	// that give up almost no excess.
	// Unit: share of the excess. Source: Assumed.
	lowCutPrice = 0.04

	// mediumCutPrice replaces lowCutPrice if no condition is found at that price and the candidate
	// still harms a service.
	// Unit: share of the excess. Source: Assumed.
	mediumCutPrice = 0.25

	// highCutPrice replaces mediumCutPrice as the last resort. It weighs excess and legitimate
	// traffic equally.
	// Unit: share of the excess. Source: Assumed.
	highCutPrice = 1

	// cutRangeDivisor makes conditions that exclude legitimate traffic prefer few ranges. The score
	// penalty for each range is the current price, such as lowCutPrice, divided by this number.
	// Unit: divisor. Source: Assumed.
	cutRangeDivisor = 50

	// sourceRulePenalty is the penalty for each source prefix, because each needs its own rule.
	// Unit: share of the excess. Source: Assumed.
	sourceRulePenalty = 0.002

	// maxCutFlags is the number of TCP flags that one narrowing step may add to a candidate. It
	// bounds the combinations that are tried.
	// Unit: TCP flags. Source: Assumed.
	maxCutFlags = 3

	// minCutLogLikelihood is the threshold from which a condition that excludes legitimate traffic
	// is statistically significant. It corresponds to a p of about 0.00002, which allows for the
	// many conditions that are tried.
	// Unit: log-likelihood ratio, which is half of the G statistic. Source: Derived.
	minCutLogLikelihood = 9

	// servicePortWeight is the weight of a baseline sample on its service's own port. One sample is
	// enough to prove that port.
	// Unit: observations per sample. Source: Assumed.
	servicePortWeight = 20

	// sparePortReach is the number of ports to spare on each side of a sparsely sampled service,
	// because services use blocks of adjacent ports.
	// Unit: ports. Source: Assumed.
	sparePortReach = 64

	// minPortBlockShare is the share of the baseline samples that a block of adjacent ports must
	// hold to count as a sparsely sampled service. Client ports are spread over the whole range, so
	// no block of them has a large share.
	// Unit: share of the exposed baseline samples. Source: Assumed.
	minPortBlockShare = 1.0 / 3

	// maxSparePortCost is the largest share of the excess traffic that may be left unmatched to
	// spare the ports around a sparsely sampled service. It is small because the evidence for that
	// service is weak.
	// Unit: share of the excess. Source: Assumed.
	maxSparePortCost = 0.03
)

// Search: source prefixes.
const (
	// minSourceCutShare is the share of the excess traffic that the heaviest source networks must
	// send for a signature to be restricted to them. Otherwise too much of the flood would pass.
	// Below this share, a proposal discards those networks only if that clearly beats a rate limit.
	// Unit: share of the excess. Source: Assumed.
	minSourceCutShare = 0.8

	// minHeavySourceSamples is the number of packets that distinguish a source network from
	// randomly spoofed addresses.
	// Unit: sampled packets. Source: Assumed.
	minHeavySourceSamples = 4

	// minHeavySourceShare is the share of a flood that a source network must send to be worth its
	// own rule.
	// Unit: share of a flood. Source: Assumed.
	minHeavySourceShare = 0.003

	// minShrinkSamples is the number of sampled packets that are needed to replace a prefix that
	// has several sources with a longer one. Fewer could fall into one half of the prefix by
	// chance.
	// Unit: sampled packets. Source: Assumed.
	minShrinkSamples = 8

	// minShrunkShare is the share of a source network's excess traffic that a longer prefix must
	// contain to replace that network in a rule, so that it misses almost none of the flood.
	// Unit: share of a network's excess. Source: Assumed.
	minShrunkShare = 0.97

	// minKnownSourceSamples is the number of baseline samples from which a network is not named in
	// a rule, because an attacker can spoof legitimate sources.
	// Unit: samples. Source: Assumed.
	minKnownSourceSamples = 3

	// minKnownNetworkSamples is the number of baseline samples from which a network may be exempt
	// from a rate limit. One sample does not show that the network recurs.
	// Unit: samples. Source: Assumed.
	minKnownNetworkSamples = 2

	// minKnownNetworkShare is the share of the baseline samples that a source network needs in
	// order to be exempt from a rate limit. It excludes networks in which widely scattered clients
	// coincide by chance.
	// Unit: share of the baseline samples. Source: Assumed.
	minKnownNetworkShare = 0.02

	// minRecurringNetworkShare is the share of the baseline samples that all recurring source
	// networks together must exceed for them to be exempt from a rate limit. Otherwise the clients
	// are spread too widely.
	// Unit: share of the baseline samples. Source: Assumed.
	minRecurringNetworkShare = 1.0 / 3

	// maxSharedClientShare is the largest share of a service's clients that may lie in the flood's
	// source networks if rules are to match these networks. Beyond it, the rules could spare the
	// sampled clients by chance and still block others.
	// Unit: share of a service's client samples. Source: Assumed.
	maxSharedClientShare = 0.2
)

// Pruning: the removal of needless conditions.
const (
	// negligibleServiceLoss is the additional loss of a service that is accepted in order to drop a
	// condition on a cleared TCP flag, because not every router is known to support such
	// conditions.
	// Unit: share of a service's traffic. Source: Assumed.
	negligibleServiceLoss = maxServiceLoss / 10

	// minRoundingStep is the finest alignment to which a range is widened to save table entries. It
	// must be a power of two.
	// Unit: values. Source: Assumed.
	minRoundingStep = 8

	// maxRoundingStep is the coarsest alignment to which a range is widened to save table entries.
	// A coarser one would extend a range of user ports to the system ports.
	// Unit: values. Source: Assumed.
	maxRoundingStep = 1024

	// typicalPacketsPerPort is the number of packets that model unsampled traffic to one port, to
	// show which conditions spare it.
	// Unit: synthetic samples. Source: Assumed.
	typicalPacketsPerPort = 40

	// maxTypicalICMPLength is the IP length of the longest ICMP packet in the model of typical
	// unsampled traffic. Ordinary ICMP packets are short.
	// Unit: octets. Source: Assumed.
	maxTypicalICMPLength = 128
)

// Partition: the choice of signatures.
const (
	// MaxSignatures is the maximum number of signatures in a Result. It bounds the rules that one
	// attack needs.
	// Unit: signatures. Source: Assumed.
	MaxSignatures = 8

	// abandonedVectorSeconds is the time without samples after which a vector counts as abandoned.
	// It is longer than the pauses of most pulse waves, and shorter than a rotation every 12 s.
	// Unit: seconds. Source: Assumed.
	abandonedVectorSeconds = 10

	// maxCandidateSearches bounds the work of one pass over the excess, in which not every search
	// yields a signature.
	// Unit: searches. Source: Assumed.
	maxCandidateSearches = 2 * MaxSignatures

	// noticeableShare is the share of the excess traffic from which a candidate match is worth a
	// rule.
	// Unit: share of the excess. Source: Assumed.
	noticeableShare = 0.015

	// noticeableUtilization is the load above which a candidate is worth a rule even if a far
	// larger flood makes its share small.
	// Unit: share of the line's capacity. Source: Assumed.
	noticeableUtilization = 0.1

	// fringeShare is the share of the excess below which new traffic may be just a minor part of a
	// legitimate surge that the baseline has not seen.
	// Unit: share of the excess. Source: Assumed.
	fringeShare = 0.2

	// minPooledSamples is the number of a target's sampled packets that must match the signature of
	// an attack on many customers for the target to adopt it. Few are enough, because the signature
	// is already known.
	// Unit: sampled packets. Source: Assumed.
	minPooledSamples = 6

	// minDeclaredShare is the share of the matched traffic in a customer's declared services above
	// which the signature of an attack on many customers is not adopted. An attack on other
	// customers does not justify dropping those services.
	// Unit: share of the matched excess. Source: Assumed.
	minDeclaredShare = 0.2

	// sameGain is the difference in matched excess traffic below which two sets of signatures
	// differ only by sampling noise.
	// Unit: share of the excess. Source: Assumed.
	sameGain = 0.005

	// renewGain is the additional share of the excess traffic that newly derived signatures must
	// match to replace the previous ones, if those need no additions. It keeps the rules stable.
	// Unit: share of the excess. Source: Assumed.
	renewGain = 0.03

	// maxWidenedShare is the largest share of the excess that signatures derived from scratch may
	// discard although it is only doubtful under the previous signatures. A derivation from scratch
	// overstates the overload, because it ignores those signatures.
	// Unit: share of the excess. Source: Assumed.
	maxWidenedShare = 0.03

	// sameMatchShare is the share of a new signature's traffic that an old signature must match to
	// be used instead of the new one, which avoids a change of rules.
	// Unit: share of a new signature's traffic. Source: Assumed.
	sameMatchShare = 0.995

	// supersededShare is the share of an old signature's traffic that the new signatures must match
	// for the old one to be dropped. Otherwise it is kept, because attackers return to earlier
	// vectors.
	// Unit: share of an old signature's traffic. Source: Assumed.
	supersededShare = 0.9
)

// Harm. Package congestion defines the thresholds for the load of a line.
const (
	// majorLoadShare is the share of a line's load from which traffic counts as a cause of an
	// overload, whatever else the line carries.
	// Unit: share of the load. Source: Assumed.
	majorLoadShare = 1.0 / 3

	// minBurdenUtilization is the share of a line's capacity from which traffic below
	// majorLoadShare still counts as a cause of an overload, unless the line is full without it. A
	// rule against less traffic could not end the overload.
	// Unit: share of the capacity. Source: Assumed.
	minBurdenUtilization = 0.1

	// hostileLoadFactor is the multiple of a customer's normal load above which spoofed traffic
	// needs no proof of an overload, provided that a rule can separate it from the baseline.
	// Unit: multiple of the normal load. Source: Assumed.
	hostileLoadFactor = 2

	// AssumedPacketCapacity is the rate of packets without recurring flows that a customer is
	// assumed to handle if it states no packet capacity. Each such packet may open a session, and
	// large firewalls open a few hundred thousand sessions per second.
	// Unit: packets per second. Source: Assumed.
	AssumedPacketCapacity = 500e3

	// usualHeadroom is the multiple of its normal load that a customer is assumed to handle at
	// least. It raises the assumed capacity for a large customer.
	// Unit: multiple of the normal load. Source: Assumed.
	usualHeadroom = 4

	// fullPacketLength is the IP length of the full-sized packets of a transfer. It converts a bit
	// rate to a packet rate.
	// Unit: octets. Source: Assumed.
	fullPacketLength = 1400

	// victimShare is the share of the largest customer's excess traffic from which another customer
	// on a full transit circuit also counts as a victim, rather than a bystander.
	// Unit: share of the largest customer's excess. Source: Assumed.
	victimShare = 0.25

	// minTransitExcessShare is the share of a transit circuit's capacity that the excess traffic of
	// all victims must reach to explain the circuit's overload.
	// Unit: share of a transit circuit's capacity. Source: Assumed.
	minTransitExcessShare = 0.1

	// minTransitRiseShare is the share of the increase in a transit circuit's load that the excess
	// traffic of all victims must reach. Otherwise the increase has mostly other causes.
	// Unit: share of the increase in a transit circuit's load. Source: Assumed.
	minTransitRiseShare = 0.5
)

// Relief: the choice of rate limits and source rules.
const (
	// MaxProposalMatches is the maximum number of matches in a Proposal. It bounds the rules that
	// name source prefixes.
	// Unit: matches. Source: Assumed.
	MaxProposalMatches = 128

	// floodShare is the share of the load from which a packet class may be rate-limited. Smaller
	// classes are not worth a rule.
	// Unit: share of the load. Source: Assumed.
	floodShare = 0.1

	// maxLimitedClasses bounds the number of classes that are rate-limited, and so the options that
	// are compared.
	// Unit: packet classes. Source: Assumed.
	maxLimitedClasses = 3

	// maxNarrowings bounds the number of narrower candidates that are tried for each class.
	// Unit: candidates. Source: Assumed.
	maxNarrowings = 4

	// maxKeptLimits is the number of matches up to which a rate limit also keeps the matches of
	// attack vectors that have paused. Each match takes an equal part of the rate.
	// Unit: matches. Source: Assumed.
	maxKeptLimits = 8

	// minLengthRangeShare is the share of a flood's bits that a range of packet lengths must carry
	// to be rate-limited while the baseline is being learned. Minor ranges are likely to hold the
	// legitimate services.
	// Unit: share of a flood's bits. Source: Assumed.
	minLengthRangeShare = 0.1

	// minHeavyNetworksShare is the share of a flood that the heaviest source networks must send for
	// rules on source prefixes to be worth trying.
	// Unit: share of a flood. Source: Assumed.
	minHeavyNetworksShare = 1.0 / 3

	// minSourceRuleShare is the share of a flood that rules on source prefixes must still match,
	// after known and protected networks are left out, to be worth comparing with other options.
	// Unit: share of a flood. Source: Assumed.
	minSourceRuleShare = 0.1

	// minCrowdHosts is the number of hosts from which a limit on a possible flash crowd names no
	// sources, because later clients will have other addresses.
	// Unit: sources. Source: Assumed.
	minCrowdHosts = 8

	// maxServicePortSpan is an upper bound of the number of adjacent ports on which a service
	// listens. GridFTP uses 1,001.
	// Unit: ports. Source: Assumed.
	maxServicePortSpan = 4096

	// minFixedPortShare is the share of the excess traffic on a single port from which a port field
	// counts as fixed. Ephemeral ports never reach it, because clients choose them at random.
	// Unit: share of the excess. Source: Assumed.
	minFixedPortShare = 1.0 / 3

	// minCostlyGain is the additional share of the legitimate traffic that rules must deliver to be
	// justified if they also drop some legitimate traffic.
	// Unit: share of the legitimate traffic. Source: Assumed.
	minCostlyGain = 0.15

	// minRelativeCostlyGain expresses minCostlyGain relative to the traffic that is delivered
	// without rules. The smaller of the two requirements applies, because a small gain matters if
	// little is delivered.
	// Unit: multiple of the share that is delivered without rules. Source: Assumed.
	minRelativeCostlyGain = 0.5

	// minChangeGain is the margin by which a relief option must beat having no rule, a simpler
	// option, or the active one. It keeps the rules simple and stable.
	// Unit: share of the legitimate traffic. Source: Assumed.
	minChangeGain = 0.03

	// discardPenalty is subtracted from an option's score, in proportion to the mean share of each
	// service that it discards. A rate limit does no harm after the flood has ended, whereas a
	// discard does until it is withdrawn.
	// Unit: share of the legitimate traffic. Source: Assumed.
	discardPenalty = 0.25

	// harmTolerance is the share by which an option may deliver less than the worse of a plain rate
	// limit and no rule. A better total must not sacrifice one service.
	// Unit: share of a service's traffic. Source: Assumed.
	harmTolerance = 0.03

	// maxUnprovenServiceLoss is the largest share of a service that a rate limit may hit if only an
	// assumed or guessed capacity is exceeded. The limit might then be the only source of harm.
	// Unit: share of a service's traffic. Source: Assumed.
	maxUnprovenServiceLoss = 0.15
)

// Relief: the rate of a limit.
const (
	// targetUtilization is the load that a rate limit aims at. The remainder absorbs fluctuations
	// of the baseline traffic.
	// Unit: share of the capacity. Source: Assumed.
	targetUtilization = 0.95

	// minLimitShare is the share of the line's capacity that a rate limit passes even if other
	// traffic fills the line, so that the limit does not become a discard.
	// Unit: share of the capacity. Source: Assumed.
	minLimitShare = 0.02

	// maxReservedShare is the largest share of the free capacity that is reserved for excess
	// traffic toward other victims that has no rate limit. It keeps that traffic from starving a
	// service under this attack's limit.
	// Unit: share of the free capacity. Source: Assumed.
	maxReservedShare = 0.5

	// loadNoiseStandardErrors is the margin by which other traffic must exceed its usual rate to
	// lower a limit. Otherwise the limit would follow the sampling noise.
	// Unit: standard errors. Source: Assumed.
	loadNoiseStandardErrors = 3

	// LimitTolerance is the deviation from the ideal rate that a rate limit may have before it is
	// replaced. It keeps the rules stable.
	// Unit: share of the limit. Source: Assumed.
	LimitTolerance = 0.1

	// maxShares is the maximum number of destinations for which a signal can specify individual
	// shares of a rate limit. More destinations share the limit in proportion to their sizes.
	// Unit: destinations. Source: Assumed.
	maxShares = 64

	// minDestinationShare is the minimum part of a rate limit that each destination gets, for
	// traffic that was not sampled.
	// Unit: multiple of an equal share. Source: Assumed.
	minDestinationShare = 0.02

	// shareTolerance is the deviation that a destination's share of a rate limit may have from its
	// ideal value before the shares are replaced. It keeps the rules stable.
	// Unit: share of the limit. Source: Assumed.
	shareTolerance = 0.1

	// starvedShareFactor is the factor by which a destination's ideal share of a rate limit must
	// exceed its active share for the shares to be replaced even within shareTolerance.
	// Unit: multiple of the active share. Source: Assumed.
	starvedShareFactor = 2

	// starvedShareMargin is added to the threshold that starvedShareFactor defines, so that changes
	// in tiny shares do not replace the rules.
	// Unit: share of the limit. Source: Assumed.
	starvedShareMargin = 0.02
)

// The values of Result.Confidence. Policies use them to decide how cautiously to act.
const (
	// ConfidenceUnwanted applies if the traffic is of a kind that is never legitimate in volume.
	// Unit: confidence from 0 to 1. Source: Assumed.
	ConfidenceUnwanted = 0.95

	// ConfidenceOverload applies if the traffic overloads the customer, and the matches spare every
	// known service.
	// Unit: confidence from 0 to 1. Source: Assumed.
	ConfidenceOverload = 0.85

	// ConfidenceRelief applies if the traffic overloads the customer, and any rule may drop
	// legitimate traffic.
	// Unit: confidence from 0 to 1. Source: Assumed.
	ConfidenceRelief = 0.7

	// ConfidenceNoHistory replaces ConfidenceRelief while the baseline is still being learned.
	// Unit: confidence from 0 to 1. Source: Assumed.
	ConfidenceNoHistory = 0.6

	// ConfidenceDoubtful applies if the traffic is new, but no harm is proven.
	// Unit: confidence from 0 to 1. Source: Assumed.
	ConfidenceDoubtful = 0.3
)

// The result and its explanation.
const (
	// minStoppedSamples is the number of excess packets that the signatures must match for the
	// result to be Separable. With fewer, they match almost no current traffic.
	// Unit: sampled packets. Source: Assumed.
	minStoppedSamples = 6

	// unwantedConfidenceShare is the share of unwanted traffic above which ConfidenceUnwanted
	// applies. It allows for samples that lack a field.
	// Unit: share of the matched excess. Source: Assumed.
	unwantedConfidenceShare = nearlyAll - maxUnknownShare

	// minDeliveredShare is the share of the baseline traffic that the rules must deliver for the
	// attack to need no operator. Below it TCP hardly works, because it backs off by far more than
	// the share that is dropped.
	// Unit: share of the baseline traffic. Source: Assumed.
	minDeliveredShare = 0.75

	// maxNamedVectors is the number of vectors that an explanation names, which keeps it to one
	// line.
	// Unit: vectors. Source: Assumed.
	maxNamedVectors = 4

	// minorPartDivisor determines which attack vectors an explanation names. It omits a remainder
	// that is at most the excess divided by this number.
	// Unit: divisor. Source: Assumed.
	minorPartDivisor = 10

	// fullCoverage is the matched share of the excess traffic below which the explanation tells
	// operators how much the rules match.
	// Unit: share of the excess. Source: Assumed.
	fullCoverage = 0.9
)

// Estimates of the effect of rules.
const (
	// estimateStandardErrors is the margin for sampling noise around an estimated share.
	// Unit: standard errors. Source: Assumed.
	estimateStandardErrors = 2

	// maxShareError is the largest sampling error with which an estimated share of traffic still
	// counts as known.
	// Unit: share of the traffic. Source: Assumed.
	maxShareError = 0.1

	// atLimitShare is the fraction of a rate limit above which the limit counts as reached. If
	// samples are taken after the filter, traffic that exceeds a limit appears no larger than that
	// limit.
	// Unit: share of one router's limit. Source: Assumed.
	atLimitShare = 0.7

	// overrunPassShare is the share of the offered traffic that a policer passes, below which it is
	// clearly overloaded, beyond what sampling noise can explain.
	// Unit: share of the offered traffic. Source: Assumed.
	overrunPassShare = 0.6

	// minBeforeFilterSamples is the number of sampled packets that are needed to conclude that
	// sampling takes place before the filter. Only packets that the rules should drop count.
	// Unit: sampled packets. Source: Assumed.
	minBeforeFilterSamples = 20

	// maxFlowsPerTransfer is an upper bound of the number of flows in a download or an upload. One
	// that begins during an attack must not count as attack traffic that escapes the rules.
	// Unit: flows. Source: Assumed.
	maxFlowsPerTransfer = 20

	// maxAcknowledgementLength is the length of the longest TCP segment without data: an IPv6
	// header (RFC 8200) and a TCP header with the most options (RFC 9293).
	// Unit: octets. Source: Derived.
	maxAcknowledgementLength = 40 + 60

	// maxAcknowledgementRate is the highest rate of acknowledgements that is attributed to uploads.
	// It covers an upload of 1 Gbit/s in which every segment is acknowledged. A higher rate may be
	// a flood that overloads a firewall without filling the line.
	// Unit: packets per second. Source: Assumed.
	maxAcknowledgementRate = 100e3

	// minPassedVectorShare is the share of an attack that must pass the rules for the vector of the
	// passing traffic to be reported.
	// Unit: share of the attack. Source: Assumed.
	minPassedVectorShare = 0.01

	// minExtraConnectionLoss is the margin by which a service's share of broken connections must
	// exceed its share of dropped packets for the former to be used as its loss.
	// Unit: share of a service's connections. Source: Assumed.
	minExtraConnectionLoss = 0.05

	// widespreadHandshakeLoss is the share of failing new connections above which they are reported
	// as a whole, because naming a single port would understate the loss.
	// Unit: share of all new connections. Source: Assumed.
	widespreadHandshakeLoss = 0.75
)

// These parameters apply to the rate of new flows, which loads the customer's firewall.
const (
	// flowSurgeFactor is the rate from which new flows count as a surge. A firewall is sized for
	// the busy hour with some reserve. A lower value reports ordinary peaks, and a higher one
	// overlooks floods on busy customers.
	// Unit: times the usual rate. Source: Assumed.
	flowSurgeFactor = 4
	// safeFlowShare is the rate of new flows that a rate limit passes if the firewall's capacity is
	// not stated. Any customer is assumed to handle the threshold, and the rest of it is left for
	// the usual flows.
	// Unit: share of the packet threshold. Source: Assumed.
	safeFlowShare = 0.5
	// maxNewHosts is the number of idle addresses that may come into use at once, as a pool of
	// servers or of NAT addresses does. A flood across a /24 reaches many more.
	// Unit: addresses. Source: Assumed.
	maxNewHosts = 64
	// maxResolvers is an upper bound of the effective number of sources of real DNS queries. A few
	// thousand large resolvers send most of them. A higher value needs more samples than an analysis
	// has to recognize spoofed queries.
	// Unit: sources. Source: Assumed.
	maxResolvers = 150000
)

// These parameters tell an imitation of a transfer from a real one.
const (
	// minPushedShare is the share of segments with the PSH flag below which TCP traffic is not a
	// real transfer. Linux set the flag in 2 % to 9 % of the segments of CUBIC and BBR streams on a
	// full line, and sets it in one of 44 with the largest offloaded segments.
	// Unit: share of the packets. Source: Laboratory.
	minPushedShare = 0.002
	// minPushSamples is the number of samples needed to conclude that the PSH flag is missing. The
	// samples of a real transfer then lack it in about one of 1,000 windows.
	// Unit: samples. Source: Derived.
	minPushSamples = 300
	// minPushSampleOctets is the length of minPushSamples full segments. A sender may set the flag
	// only once in each offloaded segment of 64 KiB, so shorter segments need more samples for the
	// same certainty.
	// Unit: sampled octets. Source: Derived.
	minPushSampleOctets = minPushSamples * 1500
	// maxTunnelSources is the effective number of sources below which traffic has a single sender.
	// It allows a tenth of the packets to come from elsewhere, as growth of the baseline does.
	// Unit: sources. Source: Derived.
	maxTunnelSources = 1.25
)
