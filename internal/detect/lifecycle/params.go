package lifecycle

// This file holds the package's tuning parameters. The comment after each value gives its unit and
// its source: Derived values follow from a calculation, a protocol or another parameter, Laboratory
// values from a measurement with real traffic, and Assumed values from judgement alone.

// These parameters apply to a running signal.
const (
	// ReportInterval is the time between two reports of an unchanged signal.
	ReportInterval = 10 // seconds; Assumed
	// staleAfter is the time without attack traffic from which a report only renews a mitigation.
	staleAfter = 10 // seconds; Assumed
	// SettleTime is the time that routers and senders get to react to a rule before its effect is
	// evaluated.
	SettleTime = 8 // seconds; Assumed
	// FilterDelay is how long routers may take to install a rule.
	FilterDelay = 30 // seconds; Assumed
	// visibleAfter is the time after which a discard's traffic can only have been sampled despite
	// the filter. It allows for a typical active timeout.
	visibleAfter = FilterDelay + 60 // seconds; Derived
	// MinCooldown is the shortest time between two changes of a signal's rules that are not urgent.
	MinCooldown = 4 // seconds; Assumed
	// maxCooldown is the time to which that cooldown grows with the signal's age.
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
	// costlyEndAfter replaces EndAfter for discards that also hit legitimate traffic, because
	// without a flood they only do harm.
	costlyEndAfter = 10 // seconds; Assumed
	// costlyHiddenEndAfter replaces HiddenEndAfter for discards that also hit legitimate traffic.
	costlyHiddenEndAfter = 45 // seconds; Assumed
	// ListedEndAfter is how long a signal without rules lasts after the last analysis that found
	// its traffic.
	ListedEndAfter = 30 // seconds; Assumed
	// silentEndAfter is how long a signal lasts at most while an exporter that saw the attack is
	// silent.
	silentEndAfter = 6 * 3600 // seconds; Assumed
	// supersededEndAfter is how long a superseded signal waits for the cluster to accept its
	// replacement.
	supersededEndAfter = 90 // seconds; Assumed
)
