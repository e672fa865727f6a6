package controller

import (
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
)

// sparedBaselines answers every baseline check that s calls for with record.BaselineSpared.
func sparedBaselines(s *policy.State) []record.BaselineCheck {
	checks := decide.WantedBaselineChecks(s)
	for _, check := range checks {
		for i, asked := range check.Customers {
			c, _ := s.Customer(asked.Customer)
			check.Customers[i] = record.Coverage{Customer: c.ID, Prefixes: c.Official, Baseline: record.BaselineSpared}
		}
	}
	return checks
}
