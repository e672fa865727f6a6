package detect

import "time"

// This file holds the package's tuning parameters. The comment after each value gives its unit and
// its source: Derived values follow from a calculation, a protocol or another parameter, Laboratory
// values from a measurement with real traffic, and Assumed values from judgement alone.

// These parameters apply to exporters and to the arrival of their flows.
const (
	// typicalActiveTimeout is how long an exporter usually keeps a running flow in its cache. A
	// higher value tolerates slower exporters, but buffers samples longer and notices a silent
	// exporter later.
	typicalActiveTimeout = 60 // seconds; Assumed
	// inactiveTimeout is the longest time between two packets of one flow record. A record of
	// unknown duration is spread over this time for each packet, so that a guessed duration cannot
	// prove an overload.
	inactiveTimeout = 15 // seconds; Assumed
	// maxActiveTimeout is the longest time that a flow record is expected to span. It is the
	// default active timeout of IOS XR and SR OS.
	maxActiveTimeout = 1800 // seconds; Derived
	// exporterSilence is how long an exporter must send nothing to count as silent. A working
	// exporter may send nothing for a whole active timeout.
	exporterSilence = (typicalActiveTimeout + 10) * time.Second // duration; Derived
	// backlogPause is the silence after which an exporter's next flows may have been delayed for
	// the whole silence. Those flows are spread over the silence, so that they do not look like a
	// flood.
	backlogPause = 2 * time.Second // duration; Assumed
	// steadyAfter is how long an exporter must have been sending before its usual pause is known.
	// Until then, its first regular pauses would be mistaken for gaps.
	steadyAfter = 10 // seconds; Assumed
	// pauseMemory is how long a pause length remains the usual one without recurring. A longer
	// memory tolerates rare pauses, but overlooks gaps of that length for longer.
	pauseMemory = 600 // seconds; Assumed
	// recurringPauseDivisor makes a pause of more than half of the usual one count as its
	// recurrence, because regular pauses vary in length.
	recurringPauseDivisor = 2 // divisor; Assumed
	// lateFactor is the silence after which an exporter's flows count as late. An exporter that
	// normally sends in every tick exceeds it by missing one, which would otherwise look like a
	// drop in traffic.
	lateFactor = 1.5 // times the usual pause; Assumed
	// gapFactor is the silence, plus gapSlack, after which an exporter has a gap. A lower value
	// stops learning at mere jitter, and a higher one learns missing flows as a lower rate.
	gapFactor = 2 // times the usual pause; Assumed
	// gapSlack is added to that silence, because pauses are measured only in whole ticks.
	gapSlack = 1 // seconds; Assumed
	// longestGap is the silence after which an exporter counts as retired, so that it cannot hold
	// up learning forever. The traffic from the remaining exporters is then learned as normal.
	longestGap = 3600 // seconds; Assumed
	// probationFactor is how long an exporter must deliver flows after a gap before learning waits
	// for it again, up to baselineTime. Its gaps therefore cost at most about a tenth of the
	// learning time.
	probationFactor = 10 // times the gap; Assumed
	// shortestTick is the least time that a tick is taken to cover, because rates are divided by
	// it.
	shortestTick = 0.01 // seconds; Assumed
	// longestTick is the time between two ticks above which the collector counts as stalled. A
	// stall discards the anomalies' samples, so a tick that is merely slow must stay below it.
	longestTick = 10 // seconds; Assumed
	// stallCatchUpTime is how long analyses pause after a stall, while the collector reads the
	// queued flows. A shorter pause may mistake those flows for a flood, and a longer one delays
	// detection.
	stallCatchUpTime = 4 // seconds; Assumed
	// samplesPerHost is the number of samples per destination that are kept without downsampling,
	// unless the inbox is over half full. An analysis needs no more.
	samplesPerHost = 1000 // samples per tick; Assumed
)

// These parameters apply to the meters.
const (
	// recentTime is the time constant of a meter's recent rate. A shorter time shows a flood
	// sooner, but averages fewer samples and is therefore noisier.
	recentTime = 3 // seconds; Assumed
	// usualTime is the time constant of a meter's usual rate, and of a transit circuit's calm load.
	// A shorter time follows the daily cycle more closely, but lets a slowly growing flood become
	// the usual rate.
	usualTime = 600 // seconds; Assumed
	// excessFactor is the packet rate above which a meter, a traffic class or a host has excess
	// traffic. A lower value finds weaker floods, but also analyzes ordinary variation.
	excessFactor = 1.5 // times the usual rate; Assumed
	// excessErrors is the margin by which a meter must exceed excessFactor, so that sampling noise
	// is not excess.
	excessErrors = 3 // standard errors; Assumed
	// minExcessPackets is added to that margin, so that the decaying remainder of an old rate is
	// not excess in a class that is normally idle.
	minExcessPackets = 1 // packets per second; Assumed
	// negligiblePackets is the recent rate below which a meter is flushed to zero, because
	// arithmetic on subnormal numbers is slow.
	negligiblePackets = 1e-6 // packets per second; Assumed
	// outboundTime is the time constant of the outbound rate. It is short, so that the evidence
	// expires soon after the exporter of that direction fails.
	outboundTime = 30 // seconds; Assumed
	// outboundShare is the outbound rate from which an absence of requests counts as evidence. TCP
	// alone sends more than this, so a lower rate means that the outbound direction is only partly
	// sampled.
	outboundShare = 0.1 // share of the normal inbound packets; Assumed
	// outboundSamples is the number of outbound samples needed before the outbound rate is trusted,
	// so that a few stray samples do not pass for a sampled direction.
	outboundSamples = 100 // samples; Assumed
)

// These parameters apply to exceptions.
const (
	// exceptionWindow is the period over which the traffic that an exception covers is measured. A
	// longer period tolerates bursts, but exempts a flood for longer.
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
	// defaultMinRate is the default threshold for the excess bit rate. Hosts are assumed to
	// withstand any lower rate.
	defaultMinRate = 100e6 // bits per second; Assumed
	// defaultMinPackets is the default threshold for the excess packet rate. Hosts are assumed to
	// withstand any lower rate.
	defaultMinPackets = 20e3 // packets per second; Assumed
	// maxThresholdShare caps the default thresholds, because a flood below them could otherwise
	// fill a small line.
	maxThresholdShare = 0.5 // share of the stated capacity; Assumed
	// triggerShare is the excess at which the meters open an anomaly. It is below 1 because the
	// meters lag. The analysis compares the samples with the full threshold.
	triggerShare = 0.5 // share of the threshold; Assumed
	// minUnmatchedUtilization is the load that must pass unmatched by any rule for a full line to
	// trigger an analysis. Without it, a rate limit, which fills the line on purpose, would trigger
	// one at every tick.
	minUnmatchedUtilization = 0.5 // times the capacity; Assumed
	// anomalyEndAfter is how long an anomaly without attacks lasts after its last trigger. A longer
	// time keeps the samples across a lull, but holds their memory for longer.
	anomalyEndAfter = 10 // seconds; Assumed
	// leastPerTick is the number of samples that every anomaly may store in a tick, so that it can
	// still be analyzed when many anomalies share the memory.
	leastPerTick = 8 // samples; Assumed
	// outboundDivisor makes an anomaly store a quarter as many outbound samples as inbound ones.
	// That saves memory for the inbound samples, from which rules are derived.
	outboundDivisor = 4 // divisor; Assumed
	// mostPerTick is the most that an anomaly stores in a tick. It limits the cost of one analysis.
	mostPerTick = 600 // samples; Assumed
)

// These parameters apply to early analyses, which run between two ticks.
const (
	// triggerVolumeTime gives the volume that makes the meters trigger within one tick. An early
	// analysis needs as much, so that it reports no burst that the ticks would ignore.
	triggerVolumeTime = triggerShare * (recentTime + 1) // seconds at the threshold; Derived
	// maxEarlyAnalyses limits the time that early analyses take from the ticks. The other victims
	// of a mass attack wait for the next tick, which analyzes them in parallel.
	maxEarlyAnalyses = 16 // customers per tick; Assumed
	// maxSuspectNetworks limits the memory for counting suspect samples. Floods on further networks
	// wait for the next tick.
	maxSuspectNetworks = 1 << 14 // networks; Assumed
)

// These parameters apply to campaigns and transit circuits.
const (
	// minCampaignCustomers is the number of customers that must receive unwanted traffic at the
	// same time for their samples to be pooled. With fewer, unrelated attacks would more often pass
	// for a campaign.
	minCampaignCustomers = 4 // customers; Assumed
	// campaignBits is the unwanted excess to all customers together that starts a campaign. It is
	// well above defaultMinRate, because a campaign lowers the threshold for all of its members.
	campaignBits = 500e6 // bits per second; Assumed
	// campaignPackets is like campaignBits. It is above the rate of an Internet-wide scan.
	campaignPackets = 500e3 // packets per second; Assumed
	// campaignMemberShare is the excess from which a customer is a member of a campaign, or a
	// victim on a transit circuit. It is far below 1, because such attacks do harm by their sum.
	campaignMemberShare = 0.1 // share of the threshold; Assumed
	// campaignHold is how long a campaign and its signatures outlast its excess traffic. The rules
	// for the first victims reduce the measured excess, which would otherwise end the campaign
	// before the others have rules.
	campaignHold = 60 // seconds; Assumed
	// campaignDeriveInterval is the time between two derivations from pooled samples. A shorter
	// time finds a new vector sooner, but leaves less of each tick for analyses.
	campaignDeriveInterval = 2 // seconds; Assumed
	// maxPooledCustomers limits the number of customers whose samples are pooled, and thereby the
	// cost of one derivation.
	maxPooledCustomers = 256 // customers; Assumed
	// maxTransitAge is how long the load of a transit circuit stays valid if the cluster provides
	// no newer one. It bridges failed calls, but keeps a circuit from counting as full forever.
	maxTransitAge = 30 // seconds; Assumed
	// maxTransitShare is the load up to which rate limits may fill a transit circuit. Even with
	// their tolerance, it stays below the 90 % at which the circuit counts as full and a blackhole
	// would follow.
	maxTransitShare = 0.85 // share of the circuit; Derived
	// assumedTransitUse is the most that the normal traffic is assumed to use, if the circuit has
	// never been measured without congestion. The customers' total load may overstate that use,
	// because some of it arrives over other circuits.
	assumedTransitUse = 0.5 // share of the circuit; Assumed
)

// These parameters schedule analyses and select their samples.
const (
	// shortWindow is the shortest window for analysis. A shorter one would react sooner, but have
	// fewer samples.
	shortWindow = 3 // seconds; Assumed
	// mediumWindow is the window in which a drop in the reference traffic is sought if shortWindow
	// shows none. It has more samples than shortWindow, and shows a drop sooner than longWindow.
	mediumWindow = 10 // seconds; Assumed
	// longWindow is the window that finds weak vectors, and works with sparse sampling.
	longWindow = 30 // seconds; Assumed
	// longestWindow is the window for a small line with sparse sampling, where it takes minutes
	// until the samples prove an overload.
	longestWindow = 300 // seconds; Assumed
	// windowSamples is the size to which a window is downsampled for analysis. More samples show
	// weaker vectors, but make each derivation slower. Traffic that rules discard can add to that
	// size; see downsampleForAnalysis.
	windowSamples = 2000 // samples; Assumed
	// enoughSamples is the size that makes a window long enough. That many samples give a lower
	// confidence bound of 85 % of a load, and show whether TCP flows recur.
	enoughSamples = 1200 // samples; Derived
	// rateSamples replaces enoughSamples if only a rate is needed, because a shorter window follows
	// that rate more closely.
	rateSamples = enoughSamples / 4 // samples; Assumed
	// leastPerZone is the least number of baseline samples that each zone of a large prefix
	// contributes to a derivation, so that its main services are still spared.
	leastPerZone = 32 // samples; Assumed
	// frequentAnalysisTime is how long a customer is analyzed at every tick after its excess
	// traffic has begun or grown, or its probes have become lost or late. In that time, each tick
	// may bring the samples that prove an attack.
	frequentAnalysisTime = 8 // seconds; Assumed
	// analysisInterval is the time between analyses of excess traffic after frequentAnalysisTime. A
	// longer interval saves CPU time on lasting surges, but delays a rule by as much.
	analysisInterval = 4 // seconds; Assumed
	// surveyInterval is the time between surveys. A survey is an analysis that uses a long window
	// even if a short one has enough samples, and that also examines excess traffic that seems
	// harmless. Surveys are expensive, but weak vectors wait for the next one.
	surveyInterval = 8 // seconds; Assumed
	// surveyMemory is how long excess traffic that a survey found harmless is not examined again.
	// That saves derivations, but a flood of the same size that replaces the traffic may wait as
	// long.
	surveyMemory = 60 // seconds; Assumed
	// significantGrowth is how far excess traffic must grow to count as rising, and to be analyzed
	// at every tick again. With a lower value, sampling noise would count as growth.
	significantGrowth = 1.25 // factor; Assumed
	// troubledLimitTime is how long lost or late probes under a rate limit cause an analysis at
	// every tick. That corrects the limit quickly, but loss that no limit ends must not cost CPU
	// time forever.
	troubledLimitTime = 90 // seconds; Assumed
	// maxAnalyses limits the number of analyses, and thereby the work of a tick in simulated time.
	// In real time, analysisBudget usually ends them first.
	maxAnalyses = 500 // customers per tick; Assumed
	// analysisBudget is the time after which a tick starts no further analysis. It leaves the rest
	// of the second for reporting and learning.
	analysisBudget = 700 * time.Millisecond // duration; Assumed
	// mostHarm caps the excess that makes an analysis urgent. Above a tenfold overload, nearly all
	// traffic is lost anyway.
	mostHarm = 10 // times the capacity; Assumed
	// leastHarm is the excess that is assumed for routine analyses, which get their turn as their
	// waiting time grows.
	leastHarm = 0.01 // times the capacity; Assumed
	// harmfulPacketFactor is the excess packet rate that is as urgent as a full line. It gives
	// priority to floods of small packets, whose bit rate understates their harm.
	harmfulPacketFactor = 100 // times the threshold; Assumed
)

// These parameters apply to the assessment of a line.
const (
	// significantErrors is how far the reference traffic must drop or change for the difference to
	// count. That happens by chance in fewer than one of 2,000 checks.
	significantErrors = 3.5 // standard errors; Derived
	// probableErrors is the difference that is too large to be dismissed, although it is not
	// proven. It keeps traffic that may have dropped from counting as healthy.
	probableErrors = significantErrors / 2 // standard errors; Assumed
	// minExpectedSamples is the number of samples that must be expected for their absence to be
	// noticeable. With fewer, sampling noise hides a collapse; with more, small customers stay
	// unmeasured.
	minExpectedSamples = 20 // samples; Assumed
	// grownServiceFactor is the rate above which a service contains new traffic, and no longer
	// shows a drop.
	grownServiceFactor = 2 // times the reference; Assumed
	// minReferenceSamples is the size below which the reference traffic is supplemented from the
	// baseline. Older samples reduce the sampling error, but reflect the time of day less well.
	minReferenceSamples = enoughSamples / 2 // samples; Assumed
	// minReferenceTime is the shortest period of a zone's reference traffic. Samples are dated only
	// to about a second, so the rate of a shorter period is unreliable.
	minReferenceTime = 2 * shortWindow // seconds; Assumed
	// maxReferenceAge is the age at which reference traffic is too old for a comparison, because
	// normal traffic may have declined by itself since then.
	maxReferenceAge = 600 // seconds; Assumed
	// referenceRenewalAge is the age at which reference traffic is renewed during an attack. It
	// leaves time to wait for a steady period before maxReferenceAge.
	referenceRenewalAge = maxReferenceAge / 2 // seconds; Assumed
	// comparableSpan is the span up to which a flow record counts toward a trend, even if all
	// records of the reference traffic are shorter. Longer records would show a drop too late.
	comparableSpan = 8 // seconds; Assumed
	// dropConfirmationTime is how long a drop must persist, because delayed flow records and the
	// last seconds of a download also look like one.
	dropConfirmationTime = 2 // seconds; Assumed
	// starvationTime is how long new traffic must starve the reference traffic before it is limited
	// whoever sends it. Throughput tests are shorter, and a longer time prolongs the outage.
	starvationTime = 30 // seconds; Assumed
	// minDownloadSamples is the number of sampled packets from which a flow counts as a download.
	// A short connection is rarely sampled more than once.
	minDownloadSamples = 4 // packets; Assumed
	// generalDropShare is the rate below which the services other than the largest one confirm its
	// starvation. They have few samples, so it is well below congestion.FallenShare.
	generalDropShare = 0.6 // share of the reference; Assumed
	// limitRecoveryTime is the additional time that senders get to recover under a rate limit,
	// which keeps the line nearly full.
	limitRecoveryTime = 8 // seconds; Assumed
	// debounceGap is how long a drop or doubtful traffic may be absent and still count as
	// persisting, so that one analysis that misses it does not restart the wait.
	debounceGap = 10 // seconds; Assumed
	// probeWindow is the longest period whose probes are assessed together. A longer period proves
	// a lower loss, but shows a change later.
	probeWindow = 10 // seconds; Assumed
	// latestProbeWindow is the period whose probes show congestion that has just begun. In
	// probeWindow, the earlier replies would dilute it.
	latestProbeWindow = 2 // seconds; Assumed
	// maxTroubleLead is how long probes may have been lost or late before the excess traffic began,
	// if that traffic is to be the cause. It allows for the meters, which lag behind the probes.
	maxTroubleLead = 10 // seconds; Assumed
	// drainTime is how long a rule takes to reach the routers and the line's queue takes to drain.
	// Probes from that time would blame the new rule for the old congestion.
	drainTime = 1 // seconds; Assumed
	// lastingTime is how long evidence must cover to show more than a burst. A longer time spares
	// more bursts of legitimate traffic, but delays the rules against floods that resemble it.
	lastingTime = 8 // seconds; Assumed
	// pendingHealthTime is how long an anomaly waits for enough samples before its baseline traffic
	// counts as unmeasured. A longer wait measures more customers, but delays the decisions for the
	// others.
	pendingHealthTime = 16 // seconds; Assumed
	// minCarriedTime is how long a line without a baseline must carry a load to prove its capacity,
	// so that a burst proves nothing.
	minCarriedTime = 10 // seconds; Assumed
	// steadyLoadTicks is the length of the periods in each of which a steady load must be present.
	// Shorter periods reveal shorter pauses, but have more sampling noise.
	steadyLoadTicks = 5 // ticks; Assumed
	// steadyLoadShare is the least that a steady load reaches in each of those periods, so that a
	// burst does not count.
	steadyLoadShare = 0.8 // share of the mean load; Assumed
	// longestBurst is the longest time for which a load counts as a harmless burst. A burst of two
	// seconds touches three ticks.
	longestBurst = 3.5 // seconds; Derived
	// longRecordShare is the part of a surge that must be in long flow records for the surge to
	// count as lasting. Such records arrive in one tick, and would otherwise look like a burst.
	longRecordShare = 0.5 // share of the excess; Assumed
	// surgeLevelShare is the height from which a surge counts toward the duration of the load, so
	// that slight earlier surges do not make a burst look long.
	surgeLevelShare = 0.5 // share of the highest surge; Assumed
	// surgeMemory is how long a surge is remembered, so that the pulses of a pulse-wave attack add
	// up.
	surgeMemory = 90 // seconds; Assumed
	// toleratedOverstatedReadings is the number of consecutive readings in which the flows may
	// exceed a port's counters before the sampling rate counts as wrong. A single reading may lag
	// behind the flows.
	toleratedOverstatedReadings = 1 // readings; Assumed
)

// These parameters find the victims.
const (
	// minClassShare is the excess in one traffic class from which its victims are sought. It is
	// below 1, because a flood of mixed packet sizes is split among several classes.
	minClassShare = 0.25 // share of the threshold; Assumed
	// maxHosts is the largest number of hosts that an attack targets individually, because each
	// host needs its own rules in the routers' tables. An attack on more hosts is treated as carpet
	// bombing, and targets prefixes.
	maxHosts = 16 // hosts; Assumed
	// minHostSamples is the number of samples that a host must receive to count as a victim. Fewer
	// could hit any host by chance.
	minHostSamples = 5 // samples; Assumed
	// minHostShare is the part of the excess that a host must receive to count as a victim, so that
	// bystanders of a large flood get no rules.
	minHostShare = 1.0 / 64 // share of the excess; Assumed
	// minMatchedShare is the part of the excess that the rules must match for their targets to be
	// narrowed. Less traffic does not show reliably where the attack goes.
	minMatchedShare = minHostShare / 4 // share of the excess; Assumed
	// minCarpetHosts is the number of hosts that must receive traffic for the excess to count as
	// carpet bombing. Rules for a prefix are not worth their risk to bystanders if there are fewer.
	minCarpetHosts = 6 // hosts; Assumed
	// dominantShare is the size from which a part counts as most of the whole. For example,
	// individual victims explain the excess if they receive this share of it. The remainder allows
	// for sampling noise and unrelated traffic.
	dominantShare = 0.8 // share of the whole; Assumed
	// negligibleShare is the part of a carpet-bombing attack below which individual hosts and links
	// do not count as victims, because any address in the prefix receives some of it.
	negligibleShare = 0.2 // share of the attack; Assumed
	// strayShare is the part of a carpet-bombing attack that may lie outside its target prefix, so
	// that a few unrelated samples do not widen the prefix.
	strayShare = 0.02 // share of the samples; Assumed
	// minAllocationShare is the part of a carpet-bombing attack from which an allocation is a
	// target. It is low, so that a small prefix beside large ones is covered, but it excludes stray
	// samples.
	minAllocationShare = strayShare / 4 // share of the samples; Assumed
	// minScatteredZones is the number of zones with victims from which all victims are first
	// examined together, because no single zone may have enough excess.
	minScatteredZones = 4 // zones; Assumed
	// maxGroups limits the number of per-zone victim groups that one analysis examines, because
	// each costs a derivation. The other groups follow once these have rules.
	maxGroups = 16 // groups; Assumed
	// sameAttackShare is the rate from which matching traffic toward another victim counts as part
	// of an attack. A lower value follows a spreading attack sooner, but extends its rules to more
	// bystanders.
	sameAttackShare = 0.25 // share of the attack's rate; Assumed
	// partialWindowShare is the part of an expected rate that a window must show, because the
	// traffic may have run for only half of the window.
	partialWindowShare = 0.5 // share of a rate; Assumed
	// minMoveInterval is how long an attack's targets must have been unchanged for a new victim to
	// count as a move of the attack. Victims that are found sooner may have been attacked from the
	// start.
	minMoveInterval = 4 // seconds; Assumed
	// roamingMoves is the number of moves from which any attack gets rules for the blocks around
	// its victims. Wider rules anticipate the next move, but affect more hosts.
	roamingMoves = 2 // moves; Assumed
	// outrunningTime is how long the rules must hold after a change of the attack has caused an
	// outage, before its page ends. It is twice the usual active timeout of an exporter.
	outrunningTime = 120 // seconds; Assumed
	// blockIPv4 is the size of those blocks in IPv4. It is the widest destination that the default
	// safeguards permit.
	blockIPv4 = 20 // prefix length; Derived
	// blockIPv6 is the size of those blocks in IPv6. It is the widest destination that the default
	// safeguards permit.
	blockIPv6 = 40 // prefix length; Derived
	// roamingBlocks is the number of an allocation's blocks that an attack must hit to be assumed
	// to roam over the whole prefix that contains them. A lower value gets ahead of the attack
	// sooner, but affects more hosts.
	roamingBlocks = 3 // blocks; Assumed
)

// These parameters apply to the derivation and the verification of rules.
const (
	// minBaselineShare is the period that a baseline must cover to show a customer's services. It
	// is well below 1, because a third of the samples are still pending when the learning time
	// ends.
	minBaselineShare = 0.25 // share of the learning time; Assumed
	// maxSharedServices limits the shared services in one derivation, and thereby its cost. Only a
	// carpet-bombing attack on hundreds of zones has more.
	maxSharedServices = 1000 // services; Assumed
	// plannedVictims is the number of simultaneous attacks for which a router's table should have
	// room. An attack's signature.Router.EntryBudget is at most the table's size divided by this
	// number, so that the first attacks do not fill the table.
	plannedVictims = 64 // attacks; Assumed
	// freeEntriesDivisor limits an attack's entry budget to one eighth of a router's free table
	// entries, so that budgets shrink as the table fills.
	freeEntriesDivisor = 8 // divisor; Assumed
	// minorExporterDivisor excludes the exporters that see less than a tenth as much of an attack
	// as the busiest one. Their silence is no evidence about the attack.
	minorExporterDivisor = 10 // divisor; Assumed
	// redundantLimitShare is the use up to which a rate limit ends when discards take over its
	// flood. A limit that is used more still holds back traffic that the discards miss.
	redundantLimitShare = 0.5 // share of the limit; Assumed
	// discardAnalysisInterval is the time between derivations for a running attack without a rate
	// limit. It can be long, because traffic that the discards miss triggers an analysis by itself.
	discardAnalysisInterval = 20 // seconds; Assumed
	// limitAnalysisInterval is the time between derivations for an attack with a rate limit. It is
	// shorter than discardAnalysisInterval, because a limit must follow the free capacity.
	limitAnalysisInterval = 10 // seconds; Assumed
	// newLimitAnalysisInterval replaces limitAnalysisInterval during newLimitTime, because more
	// samples may show a better rule.
	newLimitAnalysisInterval = 4 // seconds; Assumed
	// newLimitTime is how long a rate limit counts as new. A longer time gives more chances of
	// finding a better rule early, but costs more derivations.
	newLimitTime = 16 // seconds; Assumed
	// rampAnalysisInterval is the time between derivations while an attack exceeds its reported
	// rate by reportedGrowth. It is short, so that the cluster soon learns the true rate.
	rampAnalysisInterval = 3 // seconds; Assumed
	// limitFollowTime is how long a rate limit is still adjusted during a pause, because other load
	// may end later than the flood.
	limitFollowTime = 90 // seconds; Assumed
	// verificationInterval is the time between checks of the effect of an attack's rules. Each
	// check costs an analysis, but a harmful discard stays until the next one.
	verificationInterval = 10 // seconds; Assumed
	// earlyVerificationInterval replaces verificationInterval while routers may still be installing
	// the rules, because their harm may begin at any moment then.
	earlyVerificationInterval = 4 // seconds; Assumed
)

// These parameters decide whether the samples still show an attack, and when it is reported.
const (
	// runningShare is the matched rate from which the samples show an attack that is discarded. It
	// is well below the threshold, so that an attack near the threshold does not end and restart.
	runningShare = 0.25 // share of the threshold; Assumed
	// legitimateMargin raises that rate by a multiple of the legitimate traffic that the rules
	// match, so that this traffic alone does not keep an attack running.
	legitimateMargin = 3 // times the legitimate rate; Assumed
	// usedLimitShare is the matched rate from which the samples show an attack that is limited. If
	// routers sample after the filter, a flood shows only as a fully used limit.
	usedLimitShare = 0.7 // share of the limit; Assumed
	// visibleLimitFactor is the matched rate that exceeds what a limit passes, and thereby shows
	// that routers sample before the filter.
	visibleLimitFactor = 2 // times usedLimitShare; Derived
	// harmfulFreeShare is the rate from which traffic that may be legitimate still needs its
	// discards. It is below 1, so that the rules do not end while the traffic would nearly fill the
	// line.
	harmfulFreeShare = 0.75 // share of the free capacity; Assumed
	// harmfulPeakShare caps that rate, because the bottleneck may be a shared circuit.
	harmfulPeakShare = 0.5 // share of the peak rate; Assumed
	// reportedGrowth is the growth of an attack that is analyzed and reported early. A lower value
	// keeps the reported rate more accurate, but also reacts to sampling noise.
	reportedGrowth = 1.5 // factor; Assumed
	// doubtfulReportDelay is how long traffic must stay doubtful before it is reported. Every flood
	// is doubtful until its samples prove the overload.
	doubtfulReportDelay = 8 // seconds; Assumed
	// operatorDelay is the age from which a signal may ask for an operator. Until then, more
	// samples may make that unnecessary.
	operatorDelay = 16 // seconds; Assumed
)

// These parameters divide address space into zones.
const (
	// zoneIPv4 is the size of an IPv4 zone. Smaller zones make a flood stand out more, but each
	// needs its own meters and baseline.
	zoneIPv4 = 24 // prefix length; Assumed
	// zoneIPv6 is the usual size of an IPv6 zone, which is that of one site.
	zoneIPv6 = 48 // prefix length; Assumed
	// zoneSplitBits widens the zones of a large IPv6 allocation so that it has 256 of them, because
	// a scan could otherwise create a zone for each /48.
	zoneSplitBits = 8 // bits; Assumed
	// widestZoneIPv6 limits that widening, because a wider zone mixes the services of more sites.
	widestZoneIPv6 = 40 // prefix length; Assumed
)

// These parameters divide the memory budget, Config.Memory.
const (
	// memoryParts is the denominator of sampleMemoryParts. The share is a fraction, so that the
	// calculation needs only integers.
	memoryParts = 8 // divisor; Assumed
	// sampleMemoryParts is the memory for baselines and pending samples, called the sample budget.
	// It is the largest share, because more samples show rarer services.
	sampleMemoryParts = 5 // of memoryParts; Assumed
	// zoneMemoryDivisor gives a quarter of the memory to the zones themselves. A larger share
	// monitors more zones, but leaves fewer samples for each.
	zoneMemoryDivisor = 4 // divisor; Assumed
	// inboxSizeDivisor limits the inbox to a quarter of the sample budget. A larger inbox measures
	// floods more precisely, but needs memory in addition to the baselines.
	inboxSizeDivisor = 4 // divisor; Assumed
	// anomalySamplesDivisor limits the samples that all anomalies store during typicalActiveTimeout
	// to a quarter of the sample budget. More samples prove attacks sooner, but need memory in
	// addition to the baselines.
	anomalySamplesDivisor = 4 // divisor; Assumed
	// perZoneGrowthDivisor raises Detector.samplesPerZone by a sixteenth in each tick, so that
	// baselines gradually use memory that has become free.
	perZoneGrowthDivisor = 16 // divisor; Assumed
	// perZoneShrinkDivisor lowers Detector.samplesPerZone by an eighth at a time until the
	// baselines fit. Smaller steps waste less memory, but each step visits every zone.
	perZoneShrinkDivisor = 8 // divisor; Assumed
	// spareCapacityDivisor gives a baseline's new slice up to half as much capacity again as it
	// needs. More capacity saves copies, but counts toward the sample budget.
	spareCapacityDivisor = 2 // divisor; Assumed
	// bufferSlackFactor is the capacity up to which a sample buffer is reused. It allows for append
	// doubling the capacity, and for a varying number of samples.
	bufferSlackFactor = 6 // times the length; Assumed
	// bufferSlack is added to that capacity, so that a quiet zone keeps its small buffer through
	// ticks without samples.
	bufferSlack = 4 // samples; Assumed
)

// These parameters apply to learning.
const (
	// defaultLearn is how long an allocation is monitored by default before its excess traffic
	// opens anomalies. A longer time learns more services, but leaves new addresses with less
	// protection for longer.
	defaultLearn = 90 * time.Second // duration; Assumed
	// baselineTime is the period that a full baseline represents. It covers day and night.
	baselineTime = 24 * 3600 // seconds; Assumed
	// baselineSlack is how far a baseline may exceed baselineTime before it is rewritten. Without
	// it, every merge into a full baseline would copy all of its samples.
	baselineSlack = 600 // seconds; Assumed
	// pendingTime is the longest time that samples stay in each of a zone's pending windows, unless
	// memory is short. A longer time keeps the start of a slowly detected attack out of the
	// baseline, but delays the learning of new services.
	pendingTime = 15 // seconds; Assumed
	// pendingTimeDivisor shortens pendingTime to a sixth of a short learning time, so that most
	// samples have reached the baseline when that time ends.
	pendingTimeDivisor = 6 // divisor; Assumed
	// pendingJitterDivisor lengthens pendingTime at random by up to a half while memory is short.
	// More jitter spreads the rewrites of baselines over more ticks, but delays learning.
	pendingJitterDivisor = 2 // divisor; Assumed
	// largeBaselineDivisor applies that jitter only to baselines of at least half their size limit,
	// because the copies of smaller ones need little memory.
	largeBaselineDivisor = 2 // divisor; Assumed
	// floodedLineLoss is the loss from which a line without a baseline counts as flooded. It is
	// twice the probe loss that 32 parallel TCP streams cause at most.
	floodedLineLoss = 0.3 // share of the packets; Derived
	// heavyLineLoss replaces floodedLineLoss for a port's discards, and for probes that show no
	// queue. Real transfers and flash crowds made a port discard up to 42 %.
	heavyLineLoss = 0.5 // share of the packets; Laboratory
	// lastingSurgeTime is how long a surge must last to be learned while it continues. A shorter
	// time accepts real growth sooner, but makes it easier to train the baseline with a flood.
	lastingSurgeTime = 600 // seconds; Assumed
	// excessEndAfter is the time without excess after which a zone's surge has ended. It keeps a
	// brief lull from releasing the surge's samples into the baseline.
	excessEndAfter = 10 // seconds; Assumed
	// overloadMemory is how long learning is suspended for a customer after its line was found to
	// be overloaded. It bridges the time until the next analysis.
	overloadMemory = 20 // seconds; Assumed
	// overloadErrors is how far a load must exceed the capacity and its margin to suspend learning.
	// That needs less proof than a rule.
	overloadErrors = 2 // standard errors; Assumed
	// minPerZone is the lower bound of Detector.samplesPerZone, the size limit of a zone's
	// baseline, which varies with the free memory. It leaves each zone a few samples of its main
	// services.
	minPerZone = 16 // samples; Assumed
	// maxPerZone is the upper bound of Detector.samplesPerZone. More samples show rarer services,
	// but make each derivation slower.
	maxPerZone = 6000 // samples; Assumed
	// pendingSizeDivisor makes a downsampled pending window a quarter of the size of a full
	// baseline. A larger window shows rarer services, but needs more memory.
	pendingSizeDivisor = 4 // divisor; Assumed
	// pendingLimitDivisor lets a pending window grow to half the size of a full baseline before it
	// is downsampled again. Both windows together then need about as much memory as the baseline.
	pendingLimitDivisor = 2 // divisor; Assumed
	// evictionDivisor removes the quietest eighth of the zones when the zone limit has been
	// reached. Removing more loses more baselines, and removing fewer repeats the search sooner.
	evictionDivisor = 8 // divisor; Assumed
	// evictionRecentDivisor makes a tenth of a zone's recent rate count toward its traffic in that
	// choice. A zone that has just become busy is kept, but a scan does not displace zones with
	// steady traffic.
	evictionRecentDivisor = 10 // divisor; Assumed
	// roomDivisor makes a rewrite leave an eighth of a baseline free, so that many more windows can
	// be appended.
	roomDivisor = 8 // divisor; Assumed
	// fullBaselineRooms is the free space up to which a baseline counts as full. It exceeds 1, so
	// that a baseline that has just been rewritten still counts as full.
	fullBaselineRooms = 2 // times the room after a rewrite; Assumed
	// oversampling is the size of a window that enters a full baseline, as a multiple of the number
	// of its samples that would survive there. More samples show a new service better, but cause
	// the next rewrite sooner.
	oversampling = 2 // factor; Assumed
	// leastWindowDivisor makes a window that enters a full baseline keep at least 1/32 of the
	// baseline's limit, which is enough to show a new service.
	leastWindowDivisor = 32 // divisor; Assumed
	// fadedWeightDivisor removes the samples that have faded to a thousandth of their weight, so
	// that a service that has ended is forgotten. They are about a week old.
	fadedWeightDivisor = 1000 // divisor; Derived
)

// These parameters apply to the exchange with the cluster and with other collectors.
const (
	// pollInterval is how often the inventory is fetched. A shorter interval applies changes
	// sooner, but each call makes the cluster send all customers.
	pollInterval = 15 * time.Second // duration; Assumed
	// emptyPollInterval replaces pollInterval after an error, and while there are no customers. It
	// is short, because a detector without an inventory detects nothing.
	emptyPollInterval = 2 * time.Second // duration; Assumed
	// transitPollInterval is how often the loads of the transit circuits are fetched, if there are
	// any circuits. It is short, because the victims on a full circuit are sought only after its
	// load has arrived.
	transitPollInterval = 2 * time.Second // duration; Assumed
	// callTimeout limits a call to the cluster. A longer timeout tolerates a slow cluster, but a
	// call that hangs holds up all other signals for as long.
	callTimeout = 10 * time.Second // duration; Assumed
	// inventoryTimeout limits a call that fetches the inventory. It exceeds callTimeout, because
	// the response lists all customers.
	inventoryTimeout = 3 * callTimeout // duration; Assumed
	// maxBatch limits the size of one call. Larger batches need fewer calls, but must still finish
	// within callTimeout, and are repeated whole if they fail.
	maxBatch = 100 // signals; Assumed
	// minRetryDelay is the shortest wait before a signal is sent again, so that a verdict without a
	// delay does not cause a busy loop.
	minRetryDelay = time.Second / 2 // duration; Assumed
	// maxRetryDelay is the longest wait before a signal is sent again, so that a long delay in a
	// verdict does not hold back the signal's later updates.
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
	// pageSamples limits one call of Services to about a tenth of a second, so that describing many
	// zones does not occupy a processor for long.
	pageSamples = 100_000 // samples; Assumed
	// pageServices limits the result of one call of Services to about 300 kB, so that a page fits
	// easily into one message.
	pageServices = 4000 // services; Assumed
	// maxWaitingZones limits the shared zones that are queued for the next tick, and thereby their
	// memory. It allows several pages from each collector.
	maxWaitingZones = 1 << 16 // zones; Assumed
	// sharingRoundTime is the time after which a repeated description of a zone shows that its
	// collector has sent all of its zones once. It exceeds the 30 s for which the nodes may repeat
	// one page.
	sharingRoundTime = 40 * time.Second // duration; Derived
)

// These parameters apply to the process and its status.
const (
	// saveInterval is how often the state is saved. A shorter interval loses less in a crash, but
	// each save writes all baselines.
	saveInterval = 5 * time.Minute // duration; Assumed
	// firstSaveDelay is how long after the learning time the state is first saved. The margin lets
	// learning finish first, because unfinished learning restarts after a restore.
	firstSaveDelay = 20 * time.Second // duration; Assumed
	// publishInterval is how often the customers' statuses and baselines are published to other
	// goroutines. Publishing visits every zone, so it is not done at every tick.
	publishInterval = 5 * time.Second // duration; Assumed
	// unseenAfter is how long a customer must have no samples to count as Unseen. At a sampling
	// rate of 1:10,000, one sample per hour is about three packets a second.
	unseenAfter = time.Hour // duration; Assumed
	// warningInterval is the shortest time between two warnings about an exporter's ignored flows,
	// so that a misconfigured exporter does not flood the log.
	warningInterval = 10 * time.Minute // duration; Assumed
	// busyTicks is the period over which Detector.busyShare is averaged, so that one slow tick does
	// not look like an overloaded collector.
	busyTicks = 10 // ticks; Assumed
	// customersPerJob is the number of customers that a worker processes at a time. Fewer are not
	// worth waking another processor.
	customersPerJob = 32 // customers; Assumed
	// samplesPerJob is the number of samples that a worker processes at a time. Fewer are not worth
	// waking another processor.
	samplesPerJob = 4096 // samples; Assumed
)

// These parameters apply to discards whose flood has stopped.
const (
	// maxWatchedSamples is the number of samples that are searched for legitimate flows at a time.
	// They show that up to some hundred flows recur, such as those of a large conference.
	maxWatchedSamples = 256 // samples; Assumed
	// longestHoldDown is how long the discards of an ended signal are watched. It is the hold-down
	// time of the default policies after three pulses or more.
	longestHoldDown = 40 * 60 // seconds; Derived
	// maxHeldSignals is the number of ended signals that are watched for one customer. It bounds the
	// time that each of the customer's samples takes.
	maxHeldSignals = 2 * maxGroups // signals; Assumed
)
