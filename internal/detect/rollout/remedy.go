package rollout

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// mergeRulesAdvice recommends merge_rules for the upstreams that accept FlowSpec.
func mergeRulesAdvice(s *policy.State) []*pb.Advice {
	var names []string
	for u := range s.Upstreams() {
		if len(u.FlowSpec) > 0 && !u.MergeRules {
			names = append(names, u.Name)
		}
	}
	return collectorhealth.NewAdvice("no_merge_rules", names,
		"Upstreams that get one rule per victim: %s. A flood on many customers, or one that keeps moving, can exceed their quota. "+
			"Apply their documents again, without merge_rules: false.")
}

// unprotectedCircuitAdvice lists the transit circuits that tidegate cannot free by itself.
func unprotectedCircuitAdvice(s *policy.State) []*pb.Advice {
	var unmeasured, unfiltered []string
	described := false
	for u := range s.Upstreams() {
		if u.Scrubs() {
			continue // A scrubbing centre is no transit circuit.
		}
		described = true
		switch {
		case u.Capacity == 0:
			unmeasured = append(unmeasured, u.Name)
		case len(u.FlowSpec) == 0:
			unfiltered = append(unfiltered, u.Name)
		}
	}
	if !described {
		return []*pb.Advice{{Kind: "no_upstream", Text: "Transit circuits: none is monitored. Write an Upstream document for each."}}
	}
	return slices.Concat(
		collectorhealth.NewAdvice("circuit_without_capacity", unmeasured, "Circuits that never count as full: %s. Add capacity to their documents."),
		collectorhealth.NewAdvice("circuit_without_flowspec", unfiltered,
			"Circuits whose provider does not accept FlowSpec: %s. A blackhole can only cut off individual addresses. "+
				"If such a circuit is full, send the provider the output of tidegate upstream request."),
	)
}

// unmitigatedRangeAdvice lists the address ranges toward which tidegate announces no rule.
func unmitigatedRangeAdvice(s *policy.State) []*pb.Advice {
	var protected, unassigned []netip.Prefix
	for doc := range s.Documents(inventory.KindProtectedBlock) {
		if block, ok := doc.(*inventory.ProtectedBlock); ok {
			protected = append(protected, block.Prefixes...)
		}
	}
	for c := range s.Customers() {
		for _, link := range c.Links {
			protected = append(protected, link.Prefix)
		}
	}
	for network := range s.Networks() {
		if !network.MitigateUnassigned {
			unassigned = append(unassigned, space.Intersect(s.Unassigned(), space.Fewest(network.Aggregates))...)
		}
	}
	out := slices.Concat(
		collectorhealth.NewAdvice("protected_space", prefixTexts(protected),
			"Links and protected blocks, which never get a rule: %s. Agree on a standing filter with each provider: tidegate links filter --provider."),
		collectorhealth.NewAdvice("unassigned_space", prefixTexts(unassigned),
			"Unassigned space, which gets no rule without mitigate_unassigned: %s. A flood on it needs tidegate upstream request."),
	)
	if len(s.Aggregates()) == 0 {
		out = append(out, &pb.Advice{Kind: "no_network", Text: "Unassigned space is not monitored. List your aggregates in a Network document."})
	}
	return out
}

func prefixTexts(prefixes []netip.Prefix) []string {
	var texts []string
	for _, p := range space.Fewest(prefixes) {
		texts = append(texts, p.String())
	}
	return texts
}
