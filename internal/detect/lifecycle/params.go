package lifecycle

// This file holds the package's tuning parameters. The comment after each value gives its unit and
// its source: Derived values follow from a calculation, a protocol or another parameter, Laboratory
// values from a measurement with real traffic, and Assumed values from judgement alone.

// These parameters apply to a running signal.
const (
	// ReportInterval is the time between two reports of an unchanged signal. A shorter interval
	// keeps the cluster's figures fresher and renews mitigations more often, but costs more calls.
	ReportInterval = 10 // seconds; Assumed
	// staleAfter is the time without attack traffic from which a report only renews a mitigation,
	// so that outdated figures cannot start one.
	staleAfter = 10 // seconds; Assumed
	// SettleTime is the time that routers and senders get to react to a rule before its effect is
	// evaluated. A shorter time blames a rule for the harm that preceded it, and a longer one
	// leaves a bad rule in place for longer.
	SettleTime = 8 // seconds; Assumed
	// FilterDelay is how long routers may take to install a rule. With a shorter delay, samples
	// from a slow router would seem to show that the rule misses its attack or does not hide it.
	FilterDelay = 30 // seconds; Assumed
	// visibleAfter is the time after which a discard's traffic can only have been sampled despite
	// the filter. It allows for a typical active timeout.
	visibleAfter = FilterDelay + 60 // seconds; Derived
	// MinCooldown is the shortest time between two changes of a signal's rules that are not urgent.
	// It is short, because the first rules rest on few samples and often need correcting.
	MinCooldown = 4 // seconds; Assumed
	// maxCooldown is the time to which that cooldown grows with the signal's age. A longer cooldown
	// causes fewer BGP updates, but a rate limit then follows the free capacity more slowly.
	maxCooldown = 90 // seconds; Assumed
)

// These parameters end a signal.
const (
	// EndAfter is how long a signal lasts after its traffic has stopped. It bridges the pauses of a
	// pulse-wave attack. Longer pauses are left to the policy's hold-down time.
	EndAfter = 90 // seconds; Assumed
	// HiddenEndAfter replaces EndAfter if the rules may hide the attack from sampling. Some routers
	// sample only the packets that they forward.
	HiddenEndAfter = 30 * 60 // seconds; Assumed
	// CostlyEndAfter replaces EndAfter for discards that also hit legitimate traffic, because
	// without a flood they only do harm. A wide signature, which could hit any new service, ends
	// after the same time.
	CostlyEndAfter = 10 // seconds; Assumed
	// CostlyHiddenEndAfter replaces HiddenEndAfter for discards that also hit legitimate traffic.
	// Ending them is the only way to see whether the flood continues, and keeping them does harm.
	// A wide signature becomes a rate limit after the same time.
	CostlyHiddenEndAfter = 45 // seconds; Assumed
	// ListedEndAfter is how long a signal without rules lasts after the last analysis that found
	// its traffic. It spans several analyses, so that one that misses the traffic does not end the
	// signal.
	ListedEndAfter = 30 // seconds; Assumed
	// silentEndAfter is how long a signal lasts at most while an exporter that saw the attack is
	// silent. It is long because the attack may continue unseen, but a retired exporter must not
	// keep rules in place forever.
	silentEndAfter = 6 * 3600 // seconds; Assumed
	// supersededEndAfter is how long a superseded signal waits for the cluster to accept its
	// replacement. The wait keeps the victim protected, but must end because the cluster may never
	// accept the new rules.
	supersededEndAfter = 90 // seconds; Assumed
)
