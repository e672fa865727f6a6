package signature

import (
	"slices"
	"testing"
)

func TestOnlyAChangedConditionIsWidened(t *testing.T) {
	udp := func(ports, lengths spans) box {
		b := box{class: class{protocol: protoUDP, ports: true}}
		b.ranges[destinationPort] = ports
		b.ranges[length] = lengths
		return b
	}
	earlier := udp(spans{{2000, 5000}}, spans{{600, 600}})
	for name, tt := range map[string]struct {
		derived box
		removed field
	}{
		"sampling moves the end of a range": {udp(spans{{2000, 5010}}, spans{{600, 600}}), noField},
		"another length":                    {udp(spans{{2000, 5010}}, spans{{900, 900}}), length},
		"many more ports":                   {udp(spans{{2000, 9000}}, spans{{600, 600}}), destinationPort},
	} {
		r := pruner{box: tt.derived}
		r.widenEvaded(earlier.matches())
		for f, want := range tt.derived.ranges {
			if field(f) == tt.removed {
				want = nil
			}
			if !slices.Equal(r.ranges[f], want) {
				t.Errorf("%s: %v", name, r.matches())
			}
		}
	}
}
