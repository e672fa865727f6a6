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
	// Their rate is then known to about 30 %.
	// Unit: sampled packets. Source: Derived.
	minSamples = 40

	// minPartSamples is the number of samples that a part of the excess, such as a candidate, needs
	// to be evaluated by itself. Fewer are too few to derive a match from.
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

	// maxUnknownShare is the largest share that may lack a field if conditions on that field are to
	// be used. The samples cannot show whether such conditions match the rest.
	// Unit: share of the excess. Source: Assumed.
	maxUnknownShare = 0.04

	// negligibleSlackShare is the share that may have inexact lengths before length conditions are
	// widened to allow for the exporter's overhead.
	// Unit: share of the packets. Source: Assumed.
	negligibleSlackShare = 0.04

	// evidenceRounding is subtracted from a whole number of samples before summed evidence is
	// compared with it, because the evidence of a sample's copies need not add up exactly.
	// Unit: samples. Source: Assumed.
	evidenceRounding = 0.5
)

// Baseline: removal of bursts and of unwanted traffic.
const (
	// steadyShare is the share over which traffic must be spread to count as a service rather than
	// a burst. Otherwise an attacker could plant a service with a few trial bursts.
	// Unit: share of the baseline's duration. Source: Assumed.
	steadyShare = 1.0 / 3

	// steadyAmplifierShare is the share over which the same sources must keep sending from an
	// amplifier's port to count as a service, such as devices that are polled by SNMP.
	// Unit: share of the baseline's duration. Source: Assumed.
	steadyAmplifierShare = 0.5

	// maxBurstSeconds is the duration after which traffic counts as a service, even if it has
	// occurred only once. It bounds the steady shares in a long baseline.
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

	// maxSlotSeconds is the maximum length of a slot. It keeps one short burst in a long baseline
	// from counting as a long presence.
	// Unit: seconds. Source: Assumed.
	maxSlotSeconds = 60

	// minSamplesPerSlot is the density that is needed to recognize a burst by its slots. Sparser
	// steady traffic also leaves most slots empty.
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

	// portBlockSize is the size of such a block, and must be a power of two. Services such as RTP
	// use many adjacent ports.
	// Unit: ports. Source: Assumed.
	portBlockSize = 256

	// minServiceSamples is the number of samples that show a service. One or two packets may be a
	// scan or backscatter.
	// Unit: samples. Source: Assumed.
	minServiceSamples = 3

	// maxRecordCopies bounds the number of samples into which a multi-packet record is split, and
	// so the size of the baseline.
	// Unit: samples. Source: Assumed.
	maxRecordCopies = 4

	// donorShareDivisor divides a service's packet rate to give the rate from which its
	// single-packet records represent it, and may lend their lengths to the other records.
	// Unit: divisor. Source: Assumed.
	donorShareDivisor = 3

	// minDonorSamples is the number of single-packet records that represent a service at a lower
	// rate, provided that their mean length is similar to the service's.
	// Unit: samples. Source: Assumed.
	minDonorSamples = 10

	// maxDonorLengthDeviation is the deviation below which those two mean lengths count as similar.
	// Unit: natural logarithm of a ratio. Source: Assumed.
	maxDonorLengthDeviation = 0.4

	// maxModelSamples is the size to which a service is downsampled for estimates. It bounds their
	// cost.
	// Unit: samples per service. Source: Assumed.
	maxModelSamples = 500

	// knownNetworkBitsIPv4 is the IPv4 prefix length of a network that the baseline knows. New
	// traffic from a known network is likely to be legitimate.
	// Unit: bits. Source: Assumed.
	knownNetworkBitsIPv4 = 22

	// knownNetworkBitsIPv6 is the corresponding IPv6 prefix length.
	// Unit: bits. Source: Assumed.
	knownNetworkBitsIPv6 = 48
)

// Baseline: smoothing, which keeps a rule from fitting between the samples of a service.
const (
	// smoothedServiceSamples is the size up to which smoothing enlarges one service, so that small
	// services get the most copies.
	// Unit: samples. Source: Assumed.
	smoothedServiceSamples = 400

	// smoothedBaselineSamples is the size up to which smoothing enlarges the whole baseline. It
	// bounds the cost of a search.
	// Unit: samples. Source: Assumed.
	smoothedBaselineSamples = 16000

	// maxSmoothingCopies bounds the copies in a service that has very few samples.
	// Unit: copies per sample. Source: Assumed.
	maxSmoothingCopies = 12

	// minRecurringValueSamples is the frequency from which a port or length is characteristic of a
	// service, and is not varied.
	// Unit: observations. Source: Assumed.
	minRecurringValueSamples = 3

	// minKernelValues is the number of values that are needed to estimate their spread and the gaps
	// between them.
	// Unit: distinct values. Source: Assumed.
	minKernelValues = 8

	// kernelWidthGaps is the maximum shift of a rare value. It lets the copies of neighbouring
	// values overlap.
	// Unit: median gaps between sampled values. Source: Assumed.
	kernelWidthGaps = 6

	// maxShiftDivisor divides a value to give its largest permitted shift, which keeps the copies
	// near the sample.
	// Unit: divisor. Source: Assumed.
	maxShiftDivisor = 2

	// sparseWidthDivisor divides the median length to give the maximum shift if there are too few
	// lengths to estimate their gaps.
	// Unit: divisor. Source: Assumed.
	sparseWidthDivisor = 2

	// scatterTailDivisor divides the number of distinct ports to give the number that are ignored
	// at each end when their spread is measured, so that outliers do not count.
	// Unit: divisor. Source: Assumed.
	scatterTailDivisor = 8

	// minClientPortSpread is the spread above which ports count as the ephemeral ports of clients,
	// which are chosen anew for each connection.
	// Unit: ports. Source: Assumed.
	minClientPortSpread = 20000

	// highEphemeralPort is the lowest port that a service's clients are taken to use if no lower
	// one was sampled. Many systems choose their ports from there up.
	// Unit: port number. Source: Assumed.
	highEphemeralPort = 32768

	// minHighEphemeralPorts is the number of sampled ports that are needed for that conclusion,
	// because fewer may all be high by chance.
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

	// assumedServiceSamples is the size of most assumed services, and the minimum size of a service
	// of another collector. It gives the search enough evidence to spare them.
	// Unit: synthetic samples. Source: Assumed.
	assumedServiceSamples = 20

	// assumedDNSSamples is the size of an assumed DNS service. Each sample is longer than the last,
	// so this number also determines the longest message.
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

	// maxSamplesPerSharedService is the maximum size of one service of another collector. With that
	// many samples, no useful range of ports or lengths fits between them.
	// Unit: synthetic samples. Source: Assumed.
	maxSamplesPerSharedService = 400
)

// Baseline: the loss that a service tolerates.
const (
	// maxServiceLoss is the largest share of any one service that all signatures together may
	// match, including the sampling error. The service must keep working.
	// Unit: share of a service's traffic. Source: Assumed.
	maxServiceLoss = 0.05

	// serviceLossStandardErrors is the margin for that sampling error.
	// Unit: standard errors. Source: Assumed.
	serviceLossStandardErrors = 2

	// minLossEvidence is the least number of samples from which that error is computed. The error
	// of one or two samples would rule out matching even a single length in a service with many
	// packet sizes.
	// Unit: samples. Source: Assumed.
	minLossEvidence = 4

	// maxChanceHitShare is the share up to which a hit on a single sample is ignored. Among many
	// small services, any rule hits some sample by chance.
	// Unit: share of a service's packets. Source: Assumed.
	maxChanceHitShare = 1.0 / 8

	// maxHostLoss is the loss from which a rule harms that host. It keeps a large host from masking
	// the loss of a small one.
	// Unit: share of a service's samples on one host. Source: Assumed.
	maxHostLoss = 0.25

	// minHostLossSamples is the number of hits that are needed to show such a loss, because fewer
	// may be chance.
	// Unit: samples. Source: Assumed.
	minHostLossSamples = 4

	// maxConnectionLoss is the largest share that discards may break. A discard breaks each
	// connection that depends on one matched packet.
	// Unit: share of a service's connections. Source: Assumed.
	maxConnectionLoss = 0.05

	// modeledConnections is the number of connections that represent a service. It is enough to
	// detect a loss of a few percent.
	// Unit: synthetic connections. Source: Assumed.
	modeledConnections = 60

	// minBreakingSamples is the number of discarded samples that show that connections break. Any
	// rule hits one or two by chance.
	// Unit: samples. Source: Assumed.
	minBreakingSamples = 3
)

// Excess: the comparison of the current traffic with the baseline.
const (
	// sizeClassWidth is the step at which a new size class begins, in addition to each power of
	// two. It separates the lengths of large packets.
	// Unit: octets. Source: Assumed.
	sizeClassWidth = 384

	// growthStandardErrors is the margin by which growth must exceed its threshold, so that
	// sampling noise is not excess.
	// Unit: standard errors. Source: Assumed.
	growthStandardErrors = 3

	// sizeClassGrowth is the rate above which one size class of a growing service is excess rather
	// than ordinary fluctuation.
	// Unit: multiple of the baseline. Source: Assumed.
	sizeClassGrowth = 1.5

	// serviceSurgeGrowth is the rate above which a whole service has surged. Its size classes then
	// need no margin for sampling noise.
	// Unit: multiple of the baseline. Source: Assumed.
	serviceSurgeGrowth = 4

	// surgedSizeClassGrowth is the rate above which a size class takes part in such a surge.
	// Unit: multiple of the baseline. Source: Assumed.
	surgedSizeClassGrowth = 3

	// maxUnclassifiedShare is the largest share of excess with which traffic is within its usual
	// range. With a larger share but fewer than minSamples, the result is TooFewSamples.
	// Unit: share of the sampled packets. Source: Assumed.
	maxUnclassifiedShare = 0.25
)

// Unwanted traffic.
const (
	// defaultThresholdBits is the bit rate of DefaultThreshold. Any host is assumed to handle that
	// much.
	// Unit: bits per second. Source: Assumed.
	defaultThresholdBits = 100e6

	// defaultThresholdPackets is the packet rate of DefaultThreshold, for the same reason.
	// Unit: packets per second. Source: Assumed.
	defaultThresholdPackets = 20e3

	// minUnwantedShare is the share from which unwanted traffic gets a rule even below the
	// threshold, because it is then more than a minor part of a surge.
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

	// minOversizeDNSShare is the share of oversized responses above which all count as
	// amplification. A resolver receives hardly any.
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

	// senderNetworkBitsIPv6 is the corresponding IPv6 prefix length.
	// Unit: bits. Source: Assumed.
	senderNetworkBitsIPv6 = 32

	// manyNetworks is an upper bound of the number of networks from which a CDN or a set of
	// partners sends.
	// Unit: source networks. Source: Assumed.
	manyNetworks = 100

	// smallNetworksShare is the share from small networks above which traffic counts as
	// distributed. A few heavy networks must not make it look like a transfer.
	// Unit: share of the packets. Source: Assumed.
	smallNetworksShare = 2.0 / 3

	// maxTransferSources is an upper bound of the effective number of senders in a transfer.
	// Unit: sources. Source: Assumed.
	maxTransferSources = 20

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

	// unseenPairs is added to the number of pairs that share a flow, source or network, so that a
	// handful of samples is not mistaken for diverse traffic.
	// Unit: pairs of samples. Source: Assumed.
	unseenPairs = 2

	// minTraitSamples is the number of samples that must remain for non-initial fragments to be
	// left out of the traits. Fewer would not show the senders.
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

	// minReplyRatio is the ratio above which inbound traffic counts as requested. Bulk TCP stays
	// above it even with delayed and aggregated acknowledgements.
	// Unit: outbound packets per inbound packet. Source: Assumed.
	minReplyRatio = 0.03

	// unrequestedDivisor divides minReplyRatio to give the ratio below which traffic counts as not
	// requested. Ratios in between are inconclusive.
	// Unit: divisor. Source: Assumed.
	unrequestedDivisor = 3

	// minExpectedReplies is the number of samples that must be expected for their absence to be
	// conclusive. If three are expected, none is seen by chance once in 20 times; if ten are
	// expected, once in 20,000.
	// Unit: outbound samples. Source: Derived.
	minExpectedReplies = 10

	// heavySourceDivisor divides the excess to give the part that a source must send for its
	// acknowledgements to be checked. This excludes the normal clients of the same service.
	// Unit: divisor. Source: Assumed.
	heavySourceDivisor = 100
)

// Search: fitting a candidate to the excess.
const (
	// nearlyAll is the share that must meet a condition on a TCP flag for the condition to be added
	// at no cost.
	// Unit: share of the excess. Source: Assumed.
	nearlyAll = 0.99

	// minUserPortShare is the share on user ports above which a flood with random ports is
	// restricted to them. That spares unsampled services on system ports.
	// Unit: share of the excess. Source: Assumed.
	minUserPortShare = 0.97

	// minFittedShare is the share that fitted values must cover. A narrower condition would miss
	// too much of the flood.
	// Unit: share of the excess. Source: Assumed.
	minFittedShare = 0.95

	// minNarrowingFactor is the factor by which fitted values must narrow a field's range to be
	// worth a condition.
	// Unit: factor. Source: Assumed.
	minNarrowingFactor = 2

	// minPortRangeFlows is the number of flows that are needed to fit a range of ports. With only a
	// few flows, the next flow will use other ports.
	// Unit: flows. Source: Assumed.
	minPortRangeFlows = 20

	// minLengthSamples is the number of exact lengths that show the range of lengths. The mean
	// lengths of multi-packet records understate it.
	// Unit: single-packet samples. Source: Assumed.
	minLengthSamples = 40

	// uniformLengthShare is the share with the same mean length above which the packets are taken
	// to have exactly that length.
	// Unit: share of the excess. Source: Assumed.
	uniformLengthShare = 0.9

	// minUniformLengthSamples is the number of records that are needed for that conclusion, because
	// fewer may agree by chance.
	// Unit: samples. Source: Assumed.
	minUniformLengthSamples = 3

	// maxRecordObservations bounds the weight of one multi-packet record in a histogram, because
	// its packets are not independent.
	// Unit: observations. Source: Assumed.
	maxRecordObservations = 40

	// minSingleValueSamples is the frequency from which a value may be selected on its own. A value
	// that was seen only once or twice is probably part of a range.
	// Unit: observations. Source: Assumed.
	minSingleValueSamples = 3

	// minPeakShare is the share from which one value counts as a peak, and is worth its own
	// operator.
	// Unit: share of the excess. Source: Assumed.
	minPeakShare = 0.02

	// minPeaksCoverage is the share that all peaks must cover for exact values to be preferred to
	// ranges.
	// Unit: share of the excess. Source: Assumed.
	minPeaksCoverage = 0.98

	// fitWidthPenalty is the penalty for a range that spans a field's whole domain. It makes the
	// fit prefer narrow ranges.
	// Unit: share of the excess. Source: Assumed.
	fitWidthPenalty = 0.05

	// lengthDomain is the domain of the packet length in that penalty. Few packets exceed the
	// Ethernet MTU.
	// Unit: values. Source: Assumed.
	lengthDomain = 1500

	// icmpDomain is the domain of ICMP types and codes in that penalty. It is small because they
	// are identifiers, so a range of them has little meaning.
	// Unit: values. Source: Assumed.
	icmpDomain = 8

	// fitRangePenalty is the fixed penalty for each fitted range. It makes the fit prefer few
	// ranges.
	// Unit: share of the excess. Source: Assumed.
	fitRangePenalty = 0.004

	// fitRangeObservations is the number of observations whose share is added to that penalty, so
	// that chance gaps between few samples do not split a range.
	// Unit: observations. Source: Assumed.
	fitRangeObservations = 3

	// maxFitRangePenalty bounds the resulting penalty, so that a range can still be fitted to very
	// few samples.
	// Unit: share of the excess. Source: Assumed.
	maxFitRangePenalty = 0.2

	// rangePaddingGaps is the padding on each side of a range, because the sampled extremes fall
	// short of the true limits.
	// Unit: mean gaps between independent samples. Source: Assumed.
	rangePaddingGaps = 5

	// minPaddingObservations is the least number of observations from which the mean gap is
	// computed. It bounds the padding.
	// Unit: observations. Source: Assumed.
	minPaddingObservations = 2

	// maxValuesWithoutRanges is the number of values that a condition may have if a router cannot
	// match ranges, because each value may then need its own rule.
	// Unit: values. Source: Assumed.
	maxValuesWithoutRanges = 4
)

// Search: cuts, which exclude legitimate traffic from a candidate.
const (
	// maxCuts bounds the length of one search.
	// Unit: cuts. Source: Assumed.
	maxCuts = 10

	// targetServiceLoss is the loss below which the search makes no further cut. It leaves room for
	// other signatures.
	// Unit: share of a service's traffic. Source: Assumed.
	targetServiceLoss = maxServiceLoss / 5

	// selectiveCutShare is the share that a cut must keep. A cut that keeps less makes the search
	// selective.
	// Unit: share of the excess. Source: Assumed.
	selectiveCutShare = 0.9

	// maxSelectiveServiceLoss is the stricter bound for a selective search. Choosing the values
	// with the fewest baseline samples understates the true loss.
	// Unit: share of a service's traffic. Source: Assumed.
	maxSelectiveServiceLoss = maxServiceLoss / 4

	// minWideningGain is the gain above which the search tries to drop a condition that a later cut
	// may have made unnecessary.
	// Unit: multiple of the matched excess. Source: Assumed.
	minWideningGain = 1.01

	// lowCutPrice is the share that a cut may give up to spare all legitimate traffic. It is tried
	// first, to find cuts that give up almost no excess.
	// Unit: share of the excess. Source: Assumed.
	lowCutPrice = 0.04

	// mediumCutPrice replaces lowCutPrice if that finds no cut and the candidate still harms a
	// service.
	// Unit: share of the excess. Source: Assumed.
	mediumCutPrice = 0.25

	// highCutPrice is the last price that is tried. It weighs both kinds of traffic equally.
	// Unit: share of the excess. Source: Assumed.
	highCutPrice = 1

	// cutRangeDivisor divides the price to give the penalty for each range that a cut keeps. It
	// makes cuts prefer few ranges.
	// Unit: divisor. Source: Assumed.
	cutRangeDivisor = 50

	// sourceRulePenalty is the penalty for each source prefix, because each needs its own rule.
	// Unit: share of the excess. Source: Assumed.
	sourceRulePenalty = 0.002

	// maxCutFlags is the number of flags that one cut may test. It bounds the combinations that are
	// tried.
	// Unit: TCP flags. Source: Assumed.
	maxCutFlags = 3

	// minCutLogLikelihood is the threshold of a significant cut. It corresponds to a p of about
	// 0.00002, which allows for the many conditions that are tried.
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

	// minPortBlockShare is the share from which a block of ports counts as such a service. Client
	// ports are spread over the whole range, so no block of them has a large share.
	// Unit: share of the exposed baseline samples. Source: Assumed.
	minPortBlockShare = 1.0 / 3

	// maxSparePortCost is the largest share that may be given up to spare such a block, because the
	// evidence for the service is weak.
	// Unit: share of the excess. Source: Assumed.
	maxSparePortCost = 0.03
)

// Search: source prefixes.
const (
	// minSourceCutShare is the share that the heaviest networks must send for a signature to name
	// them. Otherwise too much of the flood would pass.
	// Unit: share of the excess. Source: Assumed.
	minSourceCutShare = 0.8

	// minHeavySourceSamples is the number of packets that distinguish a source network from
	// randomly spoofed addresses.
	// Unit: sampled packets. Source: Assumed.
	minHeavySourceSamples = 4

	// minHeavySourceShare is the share that a source must send to be worth its own rule.
	// Unit: share of a flood. Source: Assumed.
	minHeavySourceShare = 0.003

	// minShrinkSamples is the number of packets that are needed to shrink a prefix with several
	// sources. Fewer could fall into one half by chance.
	// Unit: sampled packets. Source: Assumed.
	minShrinkSamples = 8

	// minShrunkShare is the share that a longer prefix must contain to replace the network, so that
	// it misses almost none of the flood.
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

	// minKnownNetworkShare is the share that such a network also needs. It excludes networks in
	// which widely scattered clients coincide by chance.
	// Unit: share of the baseline samples. Source: Assumed.
	minKnownNetworkShare = 0.02

	// minRecurringNetworkShare is the share that all such networks together must exceed. Otherwise
	// the clients are spread too widely to be exempted.
	// Unit: share of the baseline samples. Source: Assumed.
	minRecurringNetworkShare = 1.0 / 3

	// maxSharedClientShare is the largest share that may lie in the flood's networks if rules are
	// to name these. Beyond it, the rules could spare the sampled clients by chance and still block
	// others.
	// Unit: share of a service's client samples. Source: Assumed.
	maxSharedClientShare = 0.2
)

// Pruning: the removal of needless conditions.
const (
	// negligibleServiceLoss is the loss that is accepted to drop a condition on a cleared TCP flag,
	// because not every router is known to match one.
	// Unit: share of a service's traffic. Source: Assumed.
	negligibleServiceLoss = maxServiceLoss / 10

	// minRoundingStep is the finest alignment to which a range is widened to save table entries. It
	// must be a power of two.
	// Unit: values. Source: Assumed.
	minRoundingStep = 8

	// maxRoundingStep is the coarsest such alignment. A coarser one would extend a range of user
	// ports to the system ports.
	// Unit: values. Source: Assumed.
	maxRoundingStep = 1024

	// typicalPacketsPerPort is the number of packets that model unsampled traffic to one port, to
	// show which conditions spare it.
	// Unit: synthetic samples. Source: Assumed.
	typicalPacketsPerPort = 40

	// maxTypicalICMPLength is the IP length of the longest ICMP packet in that model. Ordinary ICMP
	// packets are short.
	// Unit: octets. Source: Assumed.
	maxTypicalICMPLength = 128
)

// Partition: the choice of signatures.
const (
	// MaxSignatures is the maximum number of signatures in a Result. It bounds the rules that one
	// attack needs.
	// Unit: signatures. Source: Assumed.
	MaxSignatures = 8

	// maxCandidateSearches bounds the work of one pass over the excess, in which not every search
	// yields a signature.
	// Unit: searches. Source: Assumed.
	maxCandidateSearches = 2 * MaxSignatures

	// noticeableShare is the share from which a candidate is worth a rule.
	// Unit: share of the excess. Source: Assumed.
	noticeableShare = 0.015

	// noticeableUtilization is the load above which a candidate is worth a rule even if a far
	// larger flood makes its share small.
	// Unit: share of the line's capacity. Source: Assumed.
	noticeableUtilization = 0.1

	// fringeShare is the share below which new traffic may be just a minor part of a legitimate
	// surge that the baseline has not seen.
	// Unit: share of the excess. Source: Assumed.
	fringeShare = 0.2

	// minPooledSamples is the number of packets that show that a target is affected by an attack.
	// Few are enough, because its signature is already known.
	// Unit: sampled packets. Source: Assumed.
	minPooledSamples = 6

	// minDeclaredShare is the share of declared services above which a pooled signature is not
	// adopted. An attack on other customers does not justify dropping them.
	// Unit: share of the matched excess. Source: Assumed.
	minDeclaredShare = 0.2

	// sameGain is the difference in gain below which two sets of signatures differ only by sampling
	// noise.
	// Unit: share of the excess. Source: Assumed.
	sameGain = 0.005

	// renewGain is the extra gain that a derivation from scratch needs if the alternative is to
	// change nothing. It keeps the rules stable.
	// Unit: share of the excess. Source: Assumed.
	renewGain = 0.03

	// maxWidenedShare is the largest share of doubtful traffic that a derivation from scratch may
	// discard. It overstates the overload, because it ignores the previous signatures.
	// Unit: share of the excess. Source: Assumed.
	maxWidenedShare = 0.03

	// sameMatchShare is the share that an old signature must match to be used in its place, which
	// avoids a change of rules.
	// Unit: share of a new signature's traffic. Source: Assumed.
	sameMatchShare = 0.995

	// supersededShare is the share that the new signatures must match for the old one to be
	// dropped. Attackers return to earlier vectors.
	// Unit: share of an old signature's traffic. Source: Assumed.
	supersededShare = 0.9
)

// Harm. Package congestion defines the thresholds for the load of a line.
const (
	// majorLoadShare is the share from which traffic counts as a cause of an overload, whatever
	// else the line carries.
	// Unit: share of the load. Source: Assumed.
	majorLoadShare = 1.0 / 3

	// minBurdenUtilization is the load from which smaller traffic counts as a cause, unless the
	// line is full without it. A rule against less could not end the overload.
	// Unit: share of the capacity. Source: Assumed.
	minBurdenUtilization = 0.1

	// hostileLoadFactor is the rate above which spoofed traffic that a rule can separate needs no
	// proof of an overload.
	// Unit: multiple of the normal load. Source: Assumed.
	hostileLoadFactor = 2

	// AssumedPacketCapacity is the rate of packets without recurring flows that a customer is
	// assumed to handle if it states no packet capacity. Each such packet may open a session, and
	// large firewalls open a few hundred thousand sessions per second.
	// Unit: packets per second. Source: Assumed.
	AssumedPacketCapacity = 500e3

	// usualHeadroom is the load that a customer is assumed to handle at least. It scales an assumed
	// capacity to a large customer.
	// Unit: multiple of the normal load. Source: Assumed.
	usualHeadroom = 4

	// fullPacketLength is the IP length of the full-sized packets of a transfer. It converts a bit
	// rate to a packet rate.
	// Unit: octets. Source: Assumed.
	fullPacketLength = 1400

	// victimShare is the share from which another customer also counts as a victim on a full
	// transit circuit, rather than a bystander.
	// Unit: share of the largest customer's excess. Source: Assumed.
	victimShare = 0.25

	// minTransitExcessShare is the excess that the victims together need to explain its overload.
	// Unit: share of a transit circuit's capacity. Source: Assumed.
	minTransitExcessShare = 0.1

	// minTransitRiseShare is the share that their excess must also reach. Otherwise the increase
	// has mostly other causes.
	// Unit: share of the increase in a transit circuit's load. Source: Assumed.
	minTransitRiseShare = 0.5
)

// Relief: the choice of rate limits and source rules.
const (
	// MaxProposalMatches is the maximum number of matches in a Proposal. It bounds the rules that
	// name source prefixes.
	// Unit: matches. Source: Assumed.
	MaxProposalMatches = 128

	// floodShare is the share from which a class of traffic may be rate-limited. Smaller classes
	// are not worth a rule.
	// Unit: share of the load. Source: Assumed.
	floodShare = 0.1

	// maxLimitedClasses bounds the number of classes that are rate-limited, and so the options that
	// are compared.
	// Unit: packet classes. Source: Assumed.
	maxLimitedClasses = 3

	// maxNarrowings bounds the number of narrower candidates that are tried for each class.
	// Unit: candidates. Source: Assumed.
	maxNarrowings = 4

	// maxKeptLimits is the size up to which a rate limit keeps the matches of paused vectors. Each
	// match takes an equal part of the rate.
	// Unit: matches. Source: Assumed.
	maxKeptLimits = 8

	// minLengthRangeShare is the share that a range of lengths needs to be limited while the
	// baseline is being learned. Minor ranges are likely to hold the services.
	// Unit: share of a flood's bits. Source: Assumed.
	minLengthRangeShare = 0.1

	// minHeavyNetworksShare is the share that the heaviest networks must send for source rules to
	// be worth trying.
	// Unit: share of a flood. Source: Assumed.
	minHeavyNetworksShare = 1.0 / 3

	// minSourceRuleShare is the share that source rules must still exceed to be worth comparing,
	// once known and protected networks are left out.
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

	// minFixedPortShare is the share on one port from which a field does not hold ephemeral ports,
	// because clients choose those at random.
	// Unit: share of the excess. Source: Assumed.
	minFixedPortShare = 1.0 / 3

	// minCostlyGain is the additional share that must be delivered to justify rules that also drop
	// some legitimate traffic.
	// Unit: share of the legitimate traffic. Source: Assumed.
	minCostlyGain = 0.15

	// minRelativeCostlyGain replaces minCostlyGain if it is smaller, because a small gain matters
	// if little is delivered.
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

	// maxUnprovenServiceLoss is the largest share that a rate limit may hit if only an assumed or
	// guessed capacity is exceeded. The limit might then be the only source of harm.
	// Unit: share of a service's traffic. Source: Assumed.
	maxUnprovenServiceLoss = 0.15
)

// Relief: the rate of a limit.
const (
	// targetUtilization is the load that a rate limit aims at. The remainder absorbs fluctuations
	// of the baseline traffic.
	// Unit: share of the capacity. Source: Assumed.
	targetUtilization = 0.95

	// minLimitShare is the share that a rate limit passes even if other traffic fills the line, so
	// that it does not become a discard.
	// Unit: share of the capacity. Source: Assumed.
	minLimitShare = 0.02

	// maxReservedShare bounds the reserve for unlimited excess toward other victims, so that it
	// cannot starve a service under our limit.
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

	// minDestinationShare is the minimum that each destination gets, for traffic that was not
	// sampled.
	// Unit: multiple of an equal share. Source: Assumed.
	minDestinationShare = 0.02

	// shareTolerance is the deviation that a destination's share may have before the shares are
	// replaced. It keeps the rules stable.
	// Unit: share of the limit. Source: Assumed.
	shareTolerance = 0.1

	// starvedShareFactor is the need above which a destination is starved, and gets a new share
	// even within shareTolerance.
	// Unit: multiple of the active share. Source: Assumed.
	starvedShareFactor = 2

	// starvedShareMargin is added to that threshold, so that changes in tiny shares do not replace
	// the rules.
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

	// minDeliveredShare is the delivered share below which an operator is needed. TCP then hardly
	// works, because it backs off by far more than the share that is dropped.
	// Unit: share of the baseline traffic. Source: Assumed.
	minDeliveredShare = 0.75

	// maxNamedVectors is the number of vectors that an explanation names, which keeps it to one
	// line.
	// Unit: vectors. Source: Assumed.
	maxNamedVectors = 4

	// minorPartDivisor divides the excess to give the part that is too small to be named in an
	// explanation.
	// Unit: divisor. Source: Assumed.
	minorPartDivisor = 10

	// fullCoverage is the coverage below which an explanation tells operators how much the rules
	// match.
	// Unit: share of the excess. Source: Assumed.
	fullCoverage = 0.9
)

// Estimates of the effect of rules.
const (
	// estimateStandardErrors is the margin for sampling noise around an estimated share.
	// Unit: standard errors. Source: Assumed.
	estimateStandardErrors = 2

	// maxShareError is the largest error with which a share still counts as known.
	// Unit: share of the traffic. Source: Assumed.
	maxShareError = 0.1

	// atLimitShare is the load above which a rate limit counts as reached. An exceeded limit shows
	// no more than its rate if the samples are taken after the filter.
	// Unit: share of one router's limit. Source: Assumed.
	atLimitShare = 0.7

	// overrunPassShare is the passed share below which a policer is clearly overloaded, beyond what
	// sampling noise can explain.
	// Unit: share of the offered traffic. Source: Assumed.
	overrunPassShare = 0.6

	// minBeforeFilterSamples is the number of packets that the rules drop which show that the
	// samples are taken before the filter.
	// Unit: sampled packets. Source: Assumed.
	minBeforeFilterSamples = 20

	// maxDownloadFlows is an upper bound of the number of flows in a download. A download that
	// begins during an attack must not count as a leak.
	// Unit: flows. Source: Assumed.
	maxDownloadFlows = 20

	// minPassedVectorShare is the passed share from which its vector is worth naming.
	// Unit: share of the attack. Source: Assumed.
	minPassedVectorShare = 0.01

	// minExtraConnectionLoss is the margin by which the broken connections must exceed the dropped
	// packets to be counted in their place.
	// Unit: share of a service's connections. Source: Assumed.
	minExtraConnectionLoss = 0.05

	// widespreadHandshakeLoss is the loss above which new connections are reported as a whole,
	// because naming a single port would understate it.
	// Unit: share of all new connections. Source: Assumed.
	widespreadHandshakeLoss = 0.75
)
