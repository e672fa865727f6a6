package signature

import (
	"slices"
	"testing"
)

// TestOnlyConditionChangedByAttackerIsDropped checks that a condition is dropped from a candidate
// if its values differ clearly from those of the earlier rule, but not if they differ only by
// sampling noise.
func TestOnlyConditionChangedByAttackerIsDropped(t *testing.T) {
	udp := func(ports, lengths valueRanges) candidateMatch {
		b := candidateMatch{packetClass: packetClass{protocol: protoUDP, ports: true}}
		b.ranges[destinationPort] = ports
		b.ranges[length] = lengths
		return b
	}
	earlier := udp(valueRanges{{2000, 5000}}, valueRanges{{600, 600}})
	// Each row holds the ports and lengths of the new candidate, and the field whose condition must
	// be removed.
	for name, tt := range map[string]struct {
		derived candidateMatch
		removed headerField
	}{
		"sampling moves the end of a range": {udp(valueRanges{{2000, 5010}}, valueRanges{{600, 600}}), noField},
		"another length":                    {udp(valueRanges{{2000, 5010}}, valueRanges{{900, 900}}), length},
		"many more ports":                   {udp(valueRanges{{2000, 9000}}, valueRanges{{600, 600}}), destinationPort},
	} {
		r := pruner{candidateMatch: tt.derived}
		r.dropEvadedCondition(earlier.flowSpecMatches())
		for f, want := range tt.derived.ranges {
			if headerField(f) == tt.removed {
				want = nil
			}
			if !slices.Equal(r.ranges[f], want) {
				t.Errorf("%s: after dropEvadedCondition, field %d has ranges %v, want %v; matches: %v", name, f, r.ranges[f], want, r.flowSpecMatches())
			}
		}
	}
}
