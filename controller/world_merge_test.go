package controller

import (
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
)

// sparedBaselines answers every baseline check that s calls for with policy.BaselineSpared.
func sparedBaselines(s *policy.State) []policy.BaselineCheck {
	checks := decide.WantedBaselineChecks(s)
	for _, check := range checks {
		for i, asked := range check.Customers {
			c, _ := s.Customer(asked.Customer)
			check.Customers[i] = policy.Coverage{Customer: c.ID, Prefixes: c.Official, Baseline: policy.BaselineSpared}
		}
	}
	return checks
}
