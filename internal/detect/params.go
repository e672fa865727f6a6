package detect

import "time"

// This file holds the package's tuning parameters. The comment after each value gives its unit and
// its source: Derived values follow from a calculation, a protocol or another parameter, Laboratory
// values from a measurement with real traffic, and Assumed values from judgement alone.

// These parameters apply to exporters and to the arrival of their flows.
const (
	// typicalActiveTimeout is how long an exporter usually keeps a running flow in its cache.
	typicalActiveTimeout = 60 // seconds; Assumed
	// inactiveTimeout is the longest time between two packets of one flow record. A record of
	// unknown duration is spread over this time for each packet, so that a guess cannot prove an
	// overload.
	inactiveTimeout = 15 // seconds; Assumed
	// maxActiveTimeout is the longest time that a flow record is expected to span. It is the
	// default active timeout of IOS XR and SR OS.
	maxActiveTimeout = 1800 // seconds; Derived
	// exporterSilence is how long an exporter must send nothing to count as silent.
	exporterSilence = (typicalActiveTimeout + 10) * time.Second // duration; Derived
	// backlogPause is the silence after which an exporter's next flows may have been delayed for
	// the whole silence.
	backlogPause = 2 * time.Second // duration; Assumed
	// steadyAfter is how long an exporter must have been sending before its usual pause is known.
	steadyAfter = 10 // seconds; Assumed
	// pauseMemory is how long a pause length remains the usual one without recurring.
	pauseMemory = 600 // seconds; Assumed
	// lateFactor is the silence after which an exporter's flows count as late. One missed tick
	// exceeds it.
	lateFactor = 1.5 // times the usual pause; Assumed
	// gapFactor is the silence, apart from one tick, after which an exporter has a gap.
	gapFactor = 2 // times the usual pause; Assumed
	// longestGap is the silence after which an exporter counts as retired. The traffic from the
	// remaining exporters is then learned as normal.
	longestGap = 3600 // seconds; Assumed
	// probationFactor is how long an exporter must deliver flows after a gap before learning waits
	// for it again, up to baselineTime. Its gaps therefore cost at most about a tenth of the
	// learning time.
	probationFactor = 10 // times the gap; Assumed
	// shortestTick is the least time that a tick is taken to cover, because rates are divided by
	// it.
	shortestTick = 0.01 // seconds; Assumed
	// longestTick is the time between two ticks above which the collector counts as stalled.
	longestTick = 10 // seconds; Assumed
	// stallCatchUpTime is how long analyses pause after a stall, while the collector reads the
	// queued flows.
	stallCatchUpTime = 4 // seconds; Assumed
	// samplesPerHost is the number of samples per destination that are kept without downsampling,
	// unless the inbox is over half full. An analysis needs no more.
	samplesPerHost = 1000 // samples per tick; Assumed
)

// These parameters apply to the meters.
const (
	// recentTime is the time constant of a meter's recent rate.
	recentTime = 3 // seconds; Assumed
	// usualTime is the time constant of a meter's usual rate, and of a transit circuit's calm load.
	usualTime = 600 // seconds; Assumed
	// excessFactor is the packet rate above which a meter, a traffic class or a host has excess
	// traffic.
	excessFactor = 1.5 // times the usual rate; Assumed
	// excessErrors is the margin by which a meter must exceed excessFactor, so that sampling noise
	// is not excess.
	excessErrors = 3 // standard errors; Assumed
	// outboundTime is the time constant of the outbound rate. It is short, so that the evidence
	// expires soon after the exporter of that direction fails.
	outboundTime = 30 // seconds; Assumed
	// outboundShare is the outbound rate from which an absence of requests counts as evidence. TCP
	// alone sends more than this, so a lower rate means that the outbound direction is only partly
	// sampled.
	outboundShare = 0.1 // share of the normal inbound packets; Assumed
	// outboundSamples is the number of outbound samples needed before that rate is trusted.
	outboundSamples = 100 // samples; Assumed
)

// These parameters apply to exceptions.
const (
	// exceptionWindow is the period over which the traffic that an exception covers is measured.
	exceptionWindow = 10 // seconds; Assumed
	// exceptionSuspension is how long an exception that exceeded a limit stays suspended without
	// rules on its targets. It bridges the pauses of a flood.
	exceptionSuspension = 90 // seconds; Assumed
	// countedPacketShare is the part of an exception's traffic whose sources count toward
	// MaxSources, largest sources first. The remaining packets may be scans.
	countedPacketShare = 0.9 // share of the packets; Assumed
)

// These parameters open and close anomalies.
const (
	// defaultMinRate is the default threshold for the excess bit rate. Hosts tolerate less.
	defaultMinRate = 100e6 // bits per second; Assumed
	// defaultMinPackets is the default threshold for the excess packet rate. Hosts tolerate less.
	defaultMinPackets = 20e3 // packets per second; Assumed
	// maxThresholdShare caps the default thresholds on a small line.
	maxThresholdShare = 0.5 // share of the stated capacity; Assumed
	// triggerShare is the excess at which the meters open an anomaly. It is below 1 because the
	// meters lag. The analysis compares the samples with the full threshold.
	triggerShare = 0.5 // share of the threshold; Assumed
	// minUnmatchedUtilization is the load that no rule matches from which a full line triggers an
	// analysis. A rate limit fills the line on purpose.
	minUnmatchedUtilization = 0.5 // times the capacity; Assumed
	// anomalyEndAfter is how long an anomaly without attacks lasts after its last trigger.
	anomalyEndAfter = 10 // seconds; Assumed
	// leastPerTick is what every anomaly may store in a tick, however many anomalies there are.
	leastPerTick = 8 // samples; Assumed
	// outboundDivisor makes an anomaly store a quarter as many outbound samples as inbound ones.
	outboundDivisor = 4 // divisor; Assumed
	// mostPerTick is the most that an anomaly stores in a tick. It limits the cost of one analysis.
	mostPerTick = 600 // samples; Assumed
)

// These parameters apply to campaigns and transit circuits.
const (
	// minCampaignCustomers is the number of customers that must receive unwanted traffic at the
	// same time for their samples to be pooled.
	minCampaignCustomers = 4 // customers; Assumed
	// campaignBits is the unwanted excess to all customers that starts a campaign.
	campaignBits = 500e6 // bits per second; Assumed
	// campaignPackets is like campaignBits. It is above the rate of an Internet-wide scan.
	campaignPackets = 500e3 // packets per second; Assumed
	// campaignMemberShare is the excess from which a customer is a member of a campaign, or a
	// victim on a transit circuit.
	campaignMemberShare = 0.1 // share of the threshold; Assumed
	// campaignHold is how long a campaign and its signatures outlast its excess traffic. The rules
	// for the first victims reduce the measured excess.
	campaignHold = 60 // seconds; Assumed
	// campaignDeriveInterval is the time between two derivations from pooled samples.
	campaignDeriveInterval = 2 // seconds; Assumed
	// maxPooledCustomers limits the number of customers whose samples are pooled for one
	// derivation.
	maxPooledCustomers = 256 // customers; Assumed
	// maxTransitAge is how long the load of a transit circuit stays valid if the cluster provides
	// no newer one.
	maxTransitAge = 30 // seconds; Assumed
	// maxTransitShare is the load up to which rate limits may fill a transit circuit. Even with
	// their tolerance, it stays below the 90 % at which the circuit counts as full and a blackhole
	// would follow.
	maxTransitShare = 0.85 // share of the circuit; Derived
	// assumedTransitUse is the most that the normal traffic is assumed to use, if the circuit has
	// never been measured without congestion.
	assumedTransitUse = 0.5 // share of the circuit; Assumed
)

// These parameters schedule analyses and select their samples.
const (
	// shortWindow is the window that reacts quickly.
	shortWindow = 3 // seconds; Assumed
	// mediumWindow is the window in which a drop is sought if shortWindow shows none.
	mediumWindow = 10 // seconds; Assumed
	// longWindow is the window that finds weak vectors, and works with sparse sampling.
	longWindow = 30 // seconds; Assumed
	// longestWindow is the window for a small line with sparse sampling, where it takes minutes
	// until the samples prove an overload.
	longestWindow = 300 // seconds; Assumed
	// windowSamples is the size to which a window is downsampled for analysis.
	windowSamples = 2000 // samples; Assumed
	// enoughSamples is the size that makes a window long enough. That many samples give a lower
	// confidence bound of 85 % of a load, and show whether TCP flows recur.
	enoughSamples = 1200 // samples; Derived
	// rateSamples replaces enoughSamples if only a rate is needed.
	rateSamples = enoughSamples / 4 // samples; Assumed
	// leastPerZone is enough of a baseline to keep the main services of each zone of a large
	// prefix.
	leastPerZone = 32 // samples; Assumed
	// frequentAnalysisTime is how long a customer is analyzed at every tick after its excess
	// traffic has begun or grown, or its probes have become lost or late.
	frequentAnalysisTime = 8 // seconds; Assumed
	// analysisInterval is the time between analyses of excess traffic after frequentAnalysisTime.
	analysisInterval = 4 // seconds; Assumed
	// surveyInterval is the time between surveys. A survey is an analysis that uses a long window
	// even if a short one has enough samples, and that also examines excess traffic that seems
	// harmless.
	surveyInterval = 8 // seconds; Assumed
	// surveyMemory is how long excess traffic that a survey found harmless is not examined again.
	surveyMemory = 60 // seconds; Assumed
	// significantGrowth is how far excess traffic must grow to count as rising, and to be analyzed
	// at every tick again.
	significantGrowth = 1.25 // factor; Assumed
	// troubledLimitTime is how long lost or late probes under a rate limit cause an analysis at
	// every tick.
	troubledLimitTime = 90 // seconds; Assumed
	// maxAnalyses limits the number of analyses. In real time, analysisBudget usually ends them
	// first.
	maxAnalyses = 500 // customers per tick; Assumed
	// analysisBudget is the time after which a tick starts no further analysis.
	analysisBudget = 700 * time.Millisecond // duration; Assumed
	// mostHarm caps the excess that makes an analysis urgent. Above a tenfold overload, nearly all
	// traffic is lost anyway.
	mostHarm = 10 // times the capacity; Assumed
	// leastHarm is the excess that is assumed for routine analyses, which get their turn as their
	// waiting time grows.
	leastHarm = 0.01 // times the capacity; Assumed
	// harmfulPacketFactor is the excess packet rate that is as urgent as a full line.
	harmfulPacketFactor = 100 // times the threshold; Assumed
)

// These parameters apply to the assessment of a line.
const (
	// significantErrors is how far the reference traffic must drop or change for the difference to
	// count. That happens by chance in fewer than one of 2,000 checks.
	significantErrors = 3.5 // standard errors; Derived
	// probableErrors is the difference that is too large to be dismissed, although it is not
	// proven.
	probableErrors = significantErrors / 2 // standard errors; Assumed
	// minExpectedSamples is the number of samples that must be expected for their absence to be
	// noticeable.
	minExpectedSamples = 20 // samples; Assumed
	// grownServiceFactor is the rate above which a service contains new traffic, and no longer
	// shows a drop.
	grownServiceFactor = 2 // times the reference; Assumed
	// minReferenceSamples is the size below which the reference traffic is supplemented from the
	// baseline.
	minReferenceSamples = enoughSamples / 2 // samples; Assumed
	// minReferenceTime is the shortest period of a zone's reference traffic. Samples are dated only
	// to about a second.
	minReferenceTime = 2 * shortWindow // seconds; Assumed
	// maxReferenceAge is the age at which reference traffic is too old for a comparison.
	maxReferenceAge = 600 // seconds; Assumed
	// referenceRenewalAge is the age at which reference traffic is renewed during an attack.
	referenceRenewalAge = maxReferenceAge / 2 // seconds; Assumed
	// comparableSpan is the span up to which a flow record counts toward a trend, even if all
	// records of the reference traffic are shorter.
	comparableSpan = 8 // seconds; Assumed
	// dropConfirmationTime is how long a drop must persist, because delayed flow records and the
	// last seconds of a download also look like one.
	dropConfirmationTime = 2 // seconds; Assumed
	// limitRecoveryTime is the additional time that senders get to recover under a rate limit,
	// which keeps the line nearly full.
	limitRecoveryTime = 8 // seconds; Assumed
	// debounceGap is how long a drop or doubtful traffic may be absent and still count as
	// persisting.
	debounceGap = 10 // seconds; Assumed
	// probeWindow is the longest period whose probes are assessed together.
	probeWindow = 10 // seconds; Assumed
	// latestProbeWindow is the period whose probes show congestion that has just begun.
	latestProbeWindow = 2 // seconds; Assumed
	// maxTroubleLead is how long probes may have been lost or late before the excess traffic began,
	// if that traffic is to be the cause.
	maxTroubleLead = 10 // seconds; Assumed
	// drainTime is how long a rule takes to reach the routers and the line's queue takes to drain.
	drainTime = 1 // seconds; Assumed
	// lastingTime is how long evidence must cover to show more than a burst.
	lastingTime = 8 // seconds; Assumed
	// pendingHealthTime is how long an anomaly waits for enough samples before its baseline traffic
	// counts as unmeasured.
	pendingHealthTime = 16 // seconds; Assumed
	// minCarriedTime is how long a line without a baseline must carry a load to prove its capacity.
	minCarriedTime = 10 // seconds; Assumed
	// steadyLoadTicks is the length of the periods in each of which a steady load must be present.
	steadyLoadTicks = 5 // ticks; Assumed
	// steadyLoadShare is the least that a steady load reaches in each of those periods, so that a
	// burst does not count.
	steadyLoadShare = 0.8 // share of the mean load; Assumed
	// longestBurst is the longest time for which a load counts as a harmless burst. A burst of two
	// seconds touches three ticks.
	longestBurst = 3.5 // seconds; Derived
	// longRecordShare is the part of a surge above which long flow records show that it has lasted.
	longRecordShare = 0.5 // share of the excess; Assumed
	// surgeLevelShare is the height from which a surge counts toward the duration of the load.
	surgeLevelShare = 0.5 // share of the highest surge; Assumed
	// surgeMemory is how long a surge is remembered, so that the pulses of a pulse-wave attack add
	// up.
	surgeMemory = 90 // seconds; Assumed
)

// These parameters find the victims.
const (
	// minClassShare is the excess in one traffic class whose victims are sought. A flood of mixed
	// packet sizes is split among several classes.
	minClassShare = 0.25 // share of the threshold; Assumed
	// maxHosts is the largest number of hosts that an attack targets individually. An attack on
	// more hosts is treated as carpet bombing, and targets prefixes.
	maxHosts = 16 // hosts; Assumed
	// minHostSamples is what a host must receive to count as a victim.
	minHostSamples = 5 // samples; Assumed
	// minHostShare is what a host must receive to count as a victim.
	minHostShare = 1.0 / 64 // share of the excess; Assumed
	// minMatchedShare is what the rules must match for their targets to be narrowed.
	minMatchedShare = minHostShare / 4 // share of the excess; Assumed
	// minCarpetHosts is the number of hosts that must receive traffic for the excess to count as
	// carpet bombing.
	minCarpetHosts = 6 // hosts; Assumed
	// dominantShare is the size from which a part counts as most of the whole. For example,
	// individual victims explain the excess if they receive this share of it.
	dominantShare = 0.8 // share of the whole; Assumed
	// negligibleShare is the part of a carpet-bombing attack below which individual hosts and links
	// do not count as victims.
	negligibleShare = 0.2 // share of the attack; Assumed
	// strayShare is the part of a carpet-bombing attack that may lie outside its target prefix.
	strayShare = 0.02 // share of the samples; Assumed
	// minAllocationShare is the part of a carpet-bombing attack from which an allocation is a
	// target.
	minAllocationShare = strayShare / 4 // share of the samples; Assumed
	// minScatteredZones is the number of zones with victims from which all victims are first
	// examined together, because no single zone may have enough excess.
	minScatteredZones = 4 // zones; Assumed
	// maxGroups limits the number of per-zone victim groups that one analysis examines. The other
	// groups follow once these have rules.
	maxGroups = 16 // groups; Assumed
	// sameAttackShare is the rate from which matching traffic toward another victim counts as part
	// of an attack.
	sameAttackShare = 0.25 // share of the attack's rate; Assumed
	// partialWindowShare is what a window must show of an expected rate, because it may cover only
	// half of the traffic.
	partialWindowShare = 0.5 // share of a rate; Assumed
	// minMoveInterval is how long an attack's targets must have been unchanged for a new victim to
	// count as a move of the attack.
	minMoveInterval = 4 // seconds; Assumed
	// roamingMoves is the number of moves from which any attack gets rules for the blocks around
	// its victims.
	roamingMoves = 2 // moves; Assumed
	// blockIPv4 is the widest IPv4 destination that the default safeguards permit.
	blockIPv4 = 20 // prefix length; Derived
	// blockIPv6 is the widest IPv6 destination that the default safeguards permit.
	blockIPv6 = 40 // prefix length; Derived
	// roamingBlocks is the number of an allocation's blocks that an attack must hit to be assumed
	// to roam over the whole prefix that contains them.
	roamingBlocks = 3 // blocks; Assumed
)

// These parameters apply to the derivation and the verification of rules.
const (
	// minBaselineShare is the period that a baseline must cover to show a customer's services. A
	// third of the samples are still pending when the learning time ends.
	minBaselineShare = 0.25 // share of the learning time; Assumed
	// maxSharedServices limits the shared services in one derivation. Only a carpet-bombing attack
	// on hundreds of zones has more.
	maxSharedServices = 1000 // services; Assumed
	// plannedVictims is the number of simultaneous attacks for which a router's table should have
	// room. Its share of the table limits an attack's signature.Router.EntryBudget.
	plannedVictims = 64 // attacks; Assumed
	// freeEntriesDivisor limits an attack's entry budget to one eighth of a router's free table
	// entries.
	freeEntriesDivisor = 8 // divisor; Assumed
	// minorExporterDivisor excludes the exporters that see less than a tenth as much of an attack
	// as the busiest one. Their silence is no evidence about the attack.
	minorExporterDivisor = 10 // divisor; Assumed
	// redundantLimitShare is the use up to which a rate limit ends when discards take over its
	// flood.
	redundantLimitShare = 0.5 // share of the limit; Assumed
	// discardAnalysisInterval is the time between derivations for a running attack without a rate
	// limit.
	discardAnalysisInterval = 20 // seconds; Assumed
	// limitAnalysisInterval is the time between derivations for an attack with a rate limit.
	limitAnalysisInterval = 10 // seconds; Assumed
	// newLimitAnalysisInterval replaces limitAnalysisInterval during newLimitTime, because more
	// samples may show a better rule.
	newLimitAnalysisInterval = 4 // seconds; Assumed
	// newLimitTime is how long a rate limit counts as new.
	newLimitTime = 16 // seconds; Assumed
	// rampAnalysisInterval is the time between derivations while an attack exceeds its reported
	// rate by reportedGrowth.
	rampAnalysisInterval = 3 // seconds; Assumed
	// limitFollowTime is how long a rate limit is still adjusted during a pause, because other load
	// may end later than the flood.
	limitFollowTime = 90 // seconds; Assumed
	// verificationInterval is the time between checks of the effect of an attack's rules.
	verificationInterval = 10 // seconds; Assumed
	// earlyVerificationInterval replaces verificationInterval while routers may still be installing
	// the rules.
	earlyVerificationInterval = 4 // seconds; Assumed
)

// These parameters decide whether the samples still show an attack, and when it is reported.
const (
	// runningShare is the matched rate from which the samples show an attack that is discarded.
	runningShare = 0.25 // share of the threshold; Assumed
	// legitimateMargin is added to that rate for the legitimate traffic that the rules match.
	legitimateMargin = 3 // times the legitimate rate; Assumed
	// usedLimitShare is the matched rate from which the samples show an attack that is limited. If
	// routers sample after the filter, a flood shows only as a fully used limit.
	usedLimitShare = 0.7 // share of the limit; Assumed
	// visibleLimitFactor is the matched rate that exceeds what a limit passes, and thereby shows
	// that routers sample before the filter.
	visibleLimitFactor = 2 // times usedLimitShare; Derived
	// harmfulFreeShare is the rate from which traffic that may be legitimate still needs its
	// discards.
	harmfulFreeShare = 0.75 // share of the free capacity; Assumed
	// harmfulPeakShare caps that rate, because the bottleneck may be a shared circuit.
	harmfulPeakShare = 0.5 // share of the peak rate; Assumed
	// reportedGrowth is the growth of an attack that is analyzed and reported early.
	reportedGrowth = 1.5 // factor; Assumed
	// doubtfulReportDelay is how long traffic must stay doubtful before it is reported. Every flood
	// is doubtful until its samples prove the overload.
	doubtfulReportDelay = 8 // seconds; Assumed
	// operatorDelay is the age from which a signal may ask for an operator. Until then, more
	// samples may make that unnecessary.
	operatorDelay = 16 // seconds; Assumed
)

// These parameters apply to learning.
const (
	// defaultLearn is how long an allocation is monitored by default before its excess traffic
	// opens anomalies.
	defaultLearn = 90 * time.Second // duration; Assumed
	// baselineTime is the period that a full baseline represents. It covers day and night.
	baselineTime = 24 * 3600 // seconds; Assumed
	// baselineSlack is how far a baseline may exceed baselineTime before it is rewritten.
	baselineSlack = 600 // seconds; Assumed
	// pendingTime is the longest time that samples stay in each of a zone's pending windows, unless
	// memory is short.
	pendingTime = 15 // seconds; Assumed
	// pendingTimeDivisor shortens pendingTime to a sixth of a short learning time.
	pendingTimeDivisor = 6 // divisor; Assumed
	// lastingSurgeTime is how long a surge must last to be learned while it continues.
	lastingSurgeTime = 600 // seconds; Assumed
	// excessEndAfter is the time without excess after which a zone's surge has ended.
	excessEndAfter = 10 // seconds; Assumed
	// overloadMemory is how long learning is suspended for a customer after its line was found to
	// be overloaded.
	overloadMemory = 20 // seconds; Assumed
	// overloadErrors is how far a load must exceed the capacity and its margin to suspend learning.
	// That needs less proof than a rule.
	overloadErrors = 2 // standard errors; Assumed
	// minPerZone is the lower bound of Detector.samplesPerZone, the size limit of a zone's
	// baseline, which varies with the free memory.
	minPerZone = 16 // samples; Assumed
	// maxPerZone is the upper bound of Detector.samplesPerZone.
	maxPerZone = 6000 // samples; Assumed
	// pendingSizeDivisor makes a downsampled pending window a quarter of the size of a full
	// baseline.
	pendingSizeDivisor = 4 // divisor; Assumed
	// evictionDivisor removes the quietest eighth of the zones when the zone limit has been
	// reached.
	evictionDivisor = 8 // divisor; Assumed
	// roomDivisor makes a rewrite leave an eighth of a baseline free, so that many more windows can
	// be appended.
	roomDivisor = 8 // divisor; Assumed
	// oversampling is how many more samples a window keeps when it enters a full baseline than
	// would survive there.
	oversampling = 2 // factor; Assumed
	// leastWindowDivisor makes such a window keep at least 1/32 of the baseline's limit, which is
	// enough to show a new service.
	leastWindowDivisor = 32 // divisor; Assumed
	// fadedWeightDivisor removes the samples that have faded to a thousandth of their weight. They
	// are about a week old.
	fadedWeightDivisor = 1000 // divisor; Derived
)

// These parameters apply to the exchange with the cluster and with other collectors.
const (
	// pollInterval is how often the inventory is fetched.
	pollInterval = 15 * time.Second // duration; Assumed
	// emptyPollInterval replaces pollInterval after an error, and while there are no customers.
	emptyPollInterval = 2 * time.Second // duration; Assumed
	// transitPollInterval is how often the loads of the transit circuits are fetched, if there are
	// any circuits.
	transitPollInterval = 2 * time.Second // duration; Assumed
	// callTimeout limits a call to the cluster.
	callTimeout = 10 * time.Second // duration; Assumed
	// inventoryTimeout limits a call that fetches the inventory.
	inventoryTimeout = 3 * callTimeout // duration; Assumed
	// maxBatch limits the size of one call.
	maxBatch = 100 // signals; Assumed
	// minRetryDelay is the shortest wait before a signal is sent again.
	minRetryDelay = time.Second / 2 // duration; Assumed
	// maxRetryDelay is the longest wait before a signal is sent again.
	maxRetryDelay = 10 * time.Second // duration; Assumed
	// expirySkew is how far the cluster's clock may be ahead of the detector's. It prevents an
	// exception that has expired in the cluster from being mistaken for one that an operator
	// removed.
	expirySkew = time.Minute // duration; Assumed
	// deferralTime is how long a deferral lasts unless it is renewed. It covers a restart of the
	// former shard, or a few lost responses.
	deferralTime = 20 * time.Second // duration; Assumed
	// mergeMargin is how much longer another shard must have monitored a customer for its baselines
	// to be merged. It prevents rounding errors from causing a merge.
	mergeMargin = 0.5 // seconds; Assumed
	// pageSamples limits one call of Services to about a tenth of a second.
	pageSamples = 100_000 // samples; Assumed
	// pageServices limits the result of one call of Services to about 300 kB.
	pageServices = 4000 // services; Assumed
	// maxWaitingZones limits the shared zones that are queued for the next tick. It allows several
	// pages from each collector.
	maxWaitingZones = 1 << 16 // zones; Assumed
	// sharingRoundTime is the time after which a repeated description of a zone shows that its
	// collector has sent all of its zones once. It exceeds the 30 s for which the nodes may repeat
	// one page.
	sharingRoundTime = 40 * time.Second // duration; Derived
)

// These parameters apply to the process and its status.
const (
	// saveInterval is how often the state is saved.
	saveInterval = 5 * time.Minute // duration; Assumed
	// firstSaveDelay is how long after the learning time the state is first saved.
	firstSaveDelay = 20 * time.Second // duration; Assumed
	// publishInterval is how often the customers' statuses and baselines are published to other
	// goroutines.
	publishInterval = 5 * time.Second // duration; Assumed
	// unseenAfter is how long a customer must have no samples to count as Unseen. At a sampling
	// rate of 1:10,000, one sample per hour is about three packets a second.
	unseenAfter = time.Hour // duration; Assumed
	// warningInterval is the shortest time between two warnings about an exporter's ignored flows.
	warningInterval = 10 * time.Minute // duration; Assumed
	// busyTicks is the period over which Detector.busyShare is averaged.
	busyTicks = 10 // ticks; Assumed
	// customersPerJob is what a worker processes at a time. Fewer are not worth waking another
	// processor.
	customersPerJob = 32 // customers; Assumed
	// samplesPerJob is like customersPerJob.
	samplesPerJob = 4096 // samples; Assumed
)
