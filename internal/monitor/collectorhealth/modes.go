package collectorhealth

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These are the values of the field local_mode of pb.Collector, which reports the collector's own
// mode setting.
const (
	AlwaysObserves    = "observe"
	ObservesUntilLive = "until-live"
	FollowsCluster    = "cluster"
)

const (
	// maxNamesInText is the number of names that are listed in a message, chosen to fit on one
	// terminal line.
	maxNamesInText = 5
	// maxNames limits the names attached to one piece of advice, which keeps the status small in a
	// network with many customers.
	maxNames = 1000
)

// NewAdvice returns a slice with one piece of advice about the given names, or nil if there are
// none. The argument text is a format string. Its first operand is an abbreviated list of the
// names, and args supplies the remaining ones.
func NewAdvice(kind string, names []string, text string, args ...any) []*pb.Advice {
	if len(names) == 0 {
		return nil
	}
	args = append([]any{format.ListAtMost(names, maxNamesInText)}, args...)
	return []*pb.Advice{{Kind: kind, Text: fmt.Sprintf(text, args...), Names: names[:min(len(names), maxNames)]}}
}

// LiveCustomersText returns the number of live customers, whose attacks are mitigated and not just observed,
// as text such as "5 of 41 live". It returns an empty string if the summary counts no customers.
func LiveCustomersText(s *pb.DetectionSummary) string {
	if s.GetCustomers() == 0 {
		return ""
	}
	return fmt.Sprintf("%d of %d live", s.GetCustomersLive(), s.GetCustomers())
}

// effectiveModes holds the result of combining the cluster's detection modes with each collector's
// local settings: the customers that are live, and warnings about conflicting settings.
type effectiveModes struct {
	live     map[inventory.CustomerID]bool
	warnings []*pb.Advice
	// lacksPolicy is true if some customers would be live as soon as there is a policy.
	lacksPolicy bool
}

// computeModes determines which customers are live, which means that their attacks are mitigated
// and not just observed. It reads the cluster's modes from the replicated state, so a change is
// visible before the collectors have fetched it.
func (j *evaluation) computeModes() effectiveModes {
	m := effectiveModes{live: map[inventory.CustomerID]bool{}}
	if j.state == nil || len(j.collectors) == 0 {
		return m
	}
	collectors := slices.DeleteFunc(slices.Clone(j.collectors), j.isCollectorReplaced)
	for _, c := range collectors {
		live, overridden := j.customerModesAt(c)
		for _, id := range live {
			m.live[id] = true
		}
		m.warnings = append(m.warnings, overrideAdvice(c.Collector, overridden)...)
	}
	var detectors []string
	for _, c := range j.collectors {
		detectors = append(detectors, c.GetDetector())
	}
	documents := slices.Collect(j.state.Documents(inventory.KindDetector))
	m.warnings = slices.Concat(m.warnings, j.modeMismatchAdvice(collectors), UnusedSettingsAdvice(documents, slices.Compact(detectors)))
	if len(m.live) > 0 && !j.state.HasPolicies() {
		clear(m.live)
		m.lacksPolicy = true
		const text = "There is no policy, so no attack gets a rule. Each attack shows what the defaults would do. Apply the output of tidegate policy defaults."
		m.warnings = append(m.warnings, &pb.Advice{Kind: "no_policy", Text: text})
	}
	return m
}

// customerModesAt returns the customers for which c requests mitigations, and the customers that
// are set to mitigate but that c's local settings keep in observe mode.
func (j *evaluation) customerModesAt(c *evaluatedCollector) (live []inventory.CustomerID, overridden []string) {
	network := j.state.DetectorMode(c.GetDetector())
	shard := ShardOf(c.Collector)
	forces := forcedObserveFunc(c.Collector, c.customers)
	for customer := range j.state.Customers() {
		mode := cmp.Or(j.state.CustomerMode(customer), network)
		waits := mode == "" && c.GetLocalMode() == ObservesUntilLive
		switch {
		case mode == inventory.DetectionObserve || waits || !shard.Has(string(customer.ID), customer.Circuit.Name):
		case !forces(string(customer.ID)):
			live = append(live, customer.ID)
		case mode == inventory.DetectionMitigate:
			overridden = append(overridden, string(customer.ID))
		}
	}
	return live, overridden
}

func alwaysObserves(c *pb.Collector) bool {
	return c.GetLocalMode() == AlwaysObserves
}

// isCollectorReplaced reports whether c is down and a collector that is not down watches all of c's
// customers. Until then, the last reported settings of c still count toward the customers' modes.
func (j *evaluation) isCollectorReplaced(c *evaluatedCollector) bool {
	return c.GetState() == down && slices.ContainsFunc(j.collectors, func(other *evaluatedCollector) bool {
		return other.GetState() != down && other.watchesAllOf(c)
	})
}

// forcedObserveFunc returns a function that reports whether the local settings of c keep a customer
// in observe mode.
func forcedObserveFunc(c *pb.Collector, views []*pb.CustomerDetection) func(customer string) bool {
	byDefault := alwaysObserves(c)
	exceptions := map[string]bool{}
	for _, view := range views {
		if view.GetObserveForced() != byDefault {
			exceptions[view.GetCustomer()] = true
		}
	}
	return func(customer string) bool { return byDefault != exceptions[customer] }
}

// OverrideWarnings returns a warning for each collector whose local settings would keep any of the
// given customers in observe mode.
func (r *Registry) OverrideWarnings(customers []string) (out []*pb.Advice) {
	for _, c := range r.sortedCollectors() {
		forces := forcedObserveFunc(c, c.GetCustomers())
		forced := slices.DeleteFunc(slices.Clone(customers), func(id string) bool { return !forces(id) })
		out = append(out, overrideAdvice(c, forced)...)
	}
	return out
}

func overrideAdvice(c *pb.Collector, customers []string) []*pb.Advice {
	return NewAdvice("mode_overridden", customers, "Mode mitigate has no effect for %s on collector %s, whose own settings override it. "+
		"Add --until-live to its --observe flag, or remove observe from its --detect-config file, and restart it.", c.GetName())
}

// modeMismatchAdvice returns a warning about collectors that mitigate for all customers while other
// collectors of the same detector observe until a customer goes live.
func (j *evaluation) modeMismatchAdvice(collectors []*evaluatedCollector) []*pb.Advice {
	var names []string
	for _, c := range collectors {
		waits := func(other *evaluatedCollector) bool {
			return other.GetDetector() == c.GetDetector() && other.GetLocalMode() == ObservesUntilLive
		}
		mitigatesAll := c.GetLocalMode() == FollowsCluster && j.state.DetectorMode(c.GetDetector()) == ""
		if mitigatesAll && slices.ContainsFunc(collectors, waits) {
			names = append(names, c.GetName())
		}
	}
	return NewAdvice("modes_differ", names, "Unlike the other collectors, %s runs without --observe and mitigates. "+
		"Set one mode for all with tidegate detector observe --all, or tidegate detector live --all.")
}

// Detectors returns the sorted detector names from the certificates of the known collectors.
func (r *Registry) Detectors() (names []string) {
	for _, c := range r.sortedCollectors() {
		names = append(names, c.GetDetector())
	}
	return slices.Compact(names)
}

// UnusedSettingsAdvice returns a warning about the documents whose detection settings apply to no
// collector. The argument detectors lists the detectors that have collectors.
func UnusedSettingsAdvice(documents []inventory.Document, detectors []string) []*pb.Advice {
	var unused []string
	for _, d := range documents {
		settings := inventory.DetectionOf(d)
		reaches := len(detectors) > 0
		if d.Ref().Kind == inventory.KindDetector {
			reaches = slices.Contains(detectors, d.Ref().Name)
		}
		if !settings.IsZero() && !reaches {
			unused = append(unused, d.Ref().String())
		}
	}
	fix := "A Detector document must have the name that is in the collectors' certificate: " + format.ListAtMost(detectors, maxNamesInText) + "."
	if len(detectors) == 0 {
		fix = "No collector has reported yet; collectors from tidegate init use the Detector document named flows."
	}
	return NewAdvice("unused_settings", unused, "The detection settings of %s apply to no collector. %s Other detectors follow only the mode.", fix)
}
