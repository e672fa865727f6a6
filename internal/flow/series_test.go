package flow_test

import (
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/flow"
)

// TestSeriesCountsEachPathOnce checks that traffic that several routers on its path sample is
// counted once, if the observation points that Duplicates returns are left out.
func TestSeriesCountsEachPathOnce(t *testing.T) {
	t.Parallel()
	for name, paths := range map[string][]string{ // each path carries 100 bytes
		"parallel":            {"e1", "e2"},
		"three hops":          {"e1 core pe"},
		"two edges":           {"e1 pe", "e2 pe"},
		"an unsampled edge":   {"e1 pe", "pe"},
		"an unsampled PE":     {"e1 pe", "e2 pe", "e2", "e3 pe"},
		"two edges, two PEs":  {"e1 pe1", "e1 pe2", "e2 pe1", "e2 pe2"},
		"two separate chains": {"e1 pe1", "pe1", "e2 pe2", "e2"},
	} {
		s := flow.NewSeriesDetector()
		for _, path := range paths {
			for at := range strings.FieldsSeq(path) {
				s.Bytes[flow.ObservationPoint{Exporter: at}] += 100
				for also := range strings.FieldsSeq(path) {
					s.Add(flow.ObservationPoint{Exporter: at}, flow.ObservationPoint{Exporter: also}, 1)
				}
			}
		}
		copies, total := s.Duplicates(), uint64(0)
		for at, bytes := range s.Bytes {
			if !copies[at] {
				total += bytes
			}
		}
		if want := 100 * uint64(len(paths)); total != want {
			t.Errorf("%s: got %d bytes without the copies %v, want %d", name, total, copies, want)
		}
	}
}
