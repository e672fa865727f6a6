//go:build slow

package integration_test

import (
	"testing"

	"github.com/tidegate/tidegate/bgp/config/setup"
)

// TestRulesReachClientsOfFRRAndGoBGP runs testThroughReflector with FRR and with gobgpd as the
// route reflector, and with speakers in separate processes.
func TestRulesReachClientsOfFRRAndGoBGP(t *testing.T) {
	for _, f := range []setup.Format{setup.FRR, setup.GoBGP} {
		t.Run(string(f), func(t *testing.T) { testThroughReflector(t, f, "supervised") })
	}
}
