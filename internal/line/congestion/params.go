package congestion

import "time"

// This file holds the package's tuning parameters. The comment after each value gives its unit and
// its source: Derived values follow from a calculation, a protocol or another parameter, Laboratory
// values from a measurement with real traffic, and Assumed values from judgement alone.

// These parameters classify the load of a line.
const (
	// NearlyFull is the load below which a line is assumed to drop no packets, however much of that
	// load is baseline traffic. It is below 1, because bursts fill the queue before the mean load
	// reaches the capacity.
	NearlyFull = 0.9 // times the capacity; Assumed
	// CrowdMargin is the load above which a line counts as overloaded. It allows for a stated
	// capacity that was rounded.
	CrowdMargin = 1.1 // times the capacity; Assumed
	// TransferMargin is an upper bound of the load that parallel transfers offer to a full line. On
	// Linux, 32 BBR streams reached 1.3.
	TransferMargin = 1.4 // times the capacity; Laboratory
	// UnconfirmedMargin is the load that counts as harmful without a measurement to confirm it.
	// Transfers stay below it even if the stated capacity is only half the true one.
	UnconfirmedMargin = 2.6 // times the capacity; Derived
	// AssumedCapacity is the capacity that is used for a customer without a stated one. A lower
	// value treats harmless load on a fast line as an overload, and a higher one overlooks floods
	// that fill a slow line.
	AssumedCapacity = 1e9 // bits per second; Assumed
	// minBlamedLoadShare is the load below which new traffic is not blamed for a drop in the
	// baseline traffic. Ports may be shaped down to about a tenth of their speed.
	minBlamedLoadShare = 0.08 // share of the stated capacity; Assumed
	// peakRetention is how long a Peak is kept before a lower load may replace it. It spans the
	// weekly traffic cycle; after that, the line may have been downgraded.
	peakRetention = 7 * 24 * time.Hour // duration; Assumed
)

// These parameters classify the baseline traffic.
const (
	// FallenShare is the rate below which baseline traffic counts as Fallen. A flood of 0.9 times
	// the line's capacity reduced Linux TCP to 0.6.
	FallenShare = 0.8 // share of the normal rate; Laboratory
	// CollapsedShare is the rate below which baseline traffic counts as Collapsed. Flash crowds and
	// parallel transfers only reduced it to between 0.41 and 0.55.
	CollapsedShare = 0.4 // share of the normal rate; Laboratory
	// ChokedShare is the rate below which baseline traffic counts as Choked. On a line of 10 Mbit/s
	// with a short queue, 32 BBR streams left 0.46 of the packets.
	ChokedShare = 0.3 // share of the normal rate; Laboratory
	// MinStarvedLoad is the normal load from which its drop alone proves starvation. Less traffic
	// comes from a few users, who may all pause just as a backup begins.
	MinStarvedLoad = 20e6 // bits per second; Assumed
	// LargeSender is the rate from which a single sender is assumed to run a transfer that may end
	// at any time, so that its silence is no sign of congestion. A game update has about 20 such
	// senders.
	LargeSender = 0.03 // share of the baseline traffic; Assumed
)

// These parameters apply to port counters.
const (
	// MaxAge is how long a reading of port counters remains valid: three of the usual polling
	// intervals of 30 s, so that a missed poll does not discard the port's history.
	MaxAge = 90 * time.Second // duration; Derived
	// SamplingTolerance is how far the rate in flow samples may exceed the rate in a port's
	// counters. Traffic that is sampled twice exceeds it.
	SamplingTolerance = 1.5 // factor; Assumed
	// congestedDiscardShare is the loss from which a port counts as congested. Microbursts stay
	// below it.
	congestedDiscardShare = 0.02 // share of the packets; Assumed
	// steadyDiscardMargin is how far a port's discards must exceed those of calm intervals to be
	// attributed to the anomaly. Otherwise a port that always discards would confirm every surge as
	// congestion.
	steadyDiscardMargin = 2 // factor; Assumed
)

// These parameters apply to probes.
const (
	// lossSignificance is the significance level of the tests for probe loss: the risk that a
	// link's steady loss is mistaken for a higher loss in one window. A lower risk needs more lost
	// probes, and therefore more time.
	lossSignificance = 0.01 // probability; Assumed
	// doubtfulLossMargin is the multiple of a link's steady probe loss above which its line does not
	// count as clear. With a lower factor, random losses hide a clear line. With a higher one, slight
	// congestion is missed.
	doubtfulLossMargin = 2 // factor; Assumed
	// minQueuedShare is how many replies must be late to indicate a standing queue. Ordinary bursts
	// let the queue drain between them.
	minQueuedShare = 0.8 // share of the replies; Assumed
	// minQueueReplies is the number of late replies needed to indicate a standing queue. They span
	// about a second, so that a momentary queue does not count.
	minQueueReplies = 4 // replies; Assumed
	// minConclusiveEchoes is the number of echo requests needed to conclude that a line is clear or
	// down. Fewer could all pass a lossy line, or all be lost on it, by chance.
	minConclusiveEchoes = 8 // requests; Assumed
)

// These parameters attribute packet loss to a kind of sender.
const (
	// maxTransferLoss is the loss up to which congestion by a Tunnel is attributed to a legitimate
	// transfer. With 32 parallel Linux TCP streams, 12 % of the probes were lost.
	maxTransferLoss = 0.15 // share of the packets; Laboratory
	// floodLossShare is the loss above which the senders are evidently not backing off. Real
	// transfers and flash crowds made a port discard up to 42 %.
	floodLossShare = 0.5 // share of the packets; Laboratory
)

// These parameters control the capacity search.
const (
	// Step is how far a Search raises the capacity at a time. Larger steps reach the capacity
	// sooner, but one step too many does more harm. With this value, it overloads a line by about a
	// seventh at most.
	Step = 1.15 // factor; Assumed
	// minGuessShare is the least normal load on which a guess of the capacity is based. Without it,
	// a nearly idle line would get a guess, and a rate limit, close to 0.
	minGuessShare = 0.5 // share of the threshold; Assumed
	// minLoweredShare takes the place of minGuessShare once a rate limit has failed. With the
	// default threshold, it lets the search reach lines of about 5 Mbit/s.
	minLoweredShare = 0.05 // share of the threshold; Assumed
	// foundRetryTime is how long a capacity that was found stays before it is raised again, because
	// one step too many congests the line.
	foundRetryTime = 600 // seconds; Assumed
	// crowdRecoveryTime is the additional time that the baseline traffic gets to recover after a
	// flash crowd has been limited. Lowering the limit before then would turn away visitors
	// needlessly.
	crowdRecoveryTime = 8 // seconds; Assumed
	// limitInstallTime is how long a slow router may take to install a rate limit. Until then, weak
	// evidence of congestion does not disprove the stated capacity.
	limitInstallTime = 30 // seconds; Assumed
)
