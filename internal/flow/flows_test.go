package flow_test

import (
	"slices"
	"testing"

	"github.com/tidegate/tidegate/internal/flow"
)

// TestServicePortsAreSortedAndRecognized checks that ServicePorts is in ascending order, and that
// IsServicePort accepts each of its ports but neither port 0 nor an ephemeral port.
func TestServicePortsAreSortedAndRecognized(t *testing.T) {
	ports := flow.ServicePorts()
	if !slices.IsSorted(ports) {
		t.Errorf("ServicePorts() = %v, want ascending order", ports)
	}
	for _, p := range ports {
		if !flow.IsServicePort(p) {
			t.Errorf("IsServicePort(%d) = false, want true", p)
		}
	}
	if flow.IsServicePort(0) || flow.IsServicePort(40000) {
		t.Errorf("IsServicePort(0) = %t, IsServicePort(40000) = %t; want false for both", flow.IsServicePort(0), flow.IsServicePort(40000))
	}
}
