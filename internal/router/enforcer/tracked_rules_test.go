package enforcer

import (
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
)

// TestRateChangeDoesNotCountDiscardsAgain checks that the packets which a limit has discarded are
// not counted a second time after its rate has changed. The kernel keeps their counter.
func TestRateChangeDoesNotCountDiscardsAgain(t *testing.T) {
	e := &Enforcer{}
	limitTo := func(rate string) *trackedRule {
		rule, err := flowspec.ParseRule("dst 203.0.113.7/32 proto udp => rate " + rate)
		if err != nil {
			t.Fatal(err)
		}
		key := rule.Match.Key()
		e.updateTrackedRules(receiver.Table{}, map[flowspec.Key]restoredRoute{key: {Route: receiver.Route{Rule: rule}}})
		e.rules[key].counterNames = [2]string{"matched", "discarded"}
		return e.rules[key]
	}
	// The same counter reading is recorded before and after the rate changes. The method update
	// reports whether a reading includes new packets.
	reading := Counts{Packets: 7, Bytes: 700}
	limitTo("2Mbps").discarded.update(reading)
	if limitTo("1Mbps").discarded.update(reading) {
		t.Errorf("the reading %+v counts as new after the rate has changed, want it to be known", reading)
	}
}
