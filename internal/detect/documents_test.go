package detect

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/lab/sim"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestPrecedenceOfDocumentAndFileSettings checks which mode, threshold and trusted sources apply if
// both the config file and the cluster's documents set them.
func TestPrecedenceOfDocumentAndFileSettings(t *testing.T) {
	type document = pb.DetectionSettings
	type outcome struct {
		observe, trusts bool
		minRate         float64
	}
	const ownRate = "customers: [{id: office, min_rate: 3Gbps}]"
	// Each row holds the config file, the settings in the network's document and in the customer's
	// own, and the outcome: observe mode, whether 198.51.100.1 is trusted, and the threshold in
	// bits per second.
	for name, tt := range map[string]struct {
		file         string
		network, own *document
		want         outcome
	}{
		"defaults":                      {"{}", nil, nil, outcome{false, false, 100e6}},
		"the network observes":          {"observe: false", &document{Mode: "observe"}, nil, outcome{true, false, 100e6}},
		"the customer's mode wins":      {"{}", &document{Mode: "observe"}, &document{Mode: "mitigate"}, outcome{false, false, 100e6}},
		"the file observes":             {"observe: true", &document{Mode: "mitigate"}, &document{Mode: "mitigate"}, outcome{true, false, 100e6}},
		"the document's threshold wins": {"min_rate: 1Gbps", &document{MinRate: "2Gbps"}, nil, outcome{false, false, 2e9}},
		"the customer's threshold wins": {ownRate, &document{MinRate: "2Gbps"}, nil, outcome{false, false, 3e9}},
		"the customer's document wins":  {ownRate, nil, &document{MinRate: "4Gbps"}, outcome{false, false, 4e9}},
		"trusted sources add up": {
			"trusted: [192.0.2.0/24]", &document{Trusted: []string{"198.51.100.0/24"}}, &document{Trusted: []string{"203.0.113.0/24"}},
			outcome{false, true, 100e6},
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newSimulation(t, tt.file)
			inventory := officeInventory()
			inventory.Detection = tt.network
			inventory.GetTargets()[0].Detection = tt.own
			w.SetInventory(inventory)
			s := w.customerStates[0]
			if got := (outcome{s.observe, s.trusts(netip.MustParseAddr("198.51.100.1")), s.threshold.Bits}); got != tt.want {
				t.Errorf("effective settings of the customer = %+v, want %+v", got, tt.want)
			}
		})
	}
}

// TestModeChangeDuringAttackShowsInNextReport checks that a change to or from observe mode shows in
// the next report of a running attack, and in the status.
func TestModeChangeDuringAttackShowsInNextReport(t *testing.T) {
	w := learnedSimulation(t, "{}")
	w.play(5, host, sim.ReflectionFlood())
	for _, mode := range []string{"observe", "mitigate"} {
		inventory := officeInventory()
		inventory.Detection = &pb.DetectionSettings{Mode: mode}
		w.SetInventory(inventory)
		r := wantDefended(t, w.play(1, host, sim.ReflectionFlood()), host, sim.ReflectionFlood())
		if want := mode == "observe"; r.Observe != want || w.Status().Observe != want {
			t.Errorf("mode %s: Observe = %t in the report and %t in the status, want %t", mode, r.Observe, w.Status().Observe, want)
		}
	}
}

// TestSettingsRefuseWideTrustAndAmbiguousRates checks that the config file refuses what the
// cluster's documents refuse.
func TestSettingsRefuseWideTrustAndAmbiguousRates(t *testing.T) {
	for config, want := range map[string]string{
		"trusted: [0.0.0.0/0]":                     "shorter than /8",
		"customers: [{id: a, trusted: ['::/0']}]":  "shorter than /8",
		"min_rate: 10 GB":                          "ambiguous",
		"min_rate: 8000":                           "ambiguous",
		"customers: [{id: a, min_packets: 1.500}]": "ambiguous",
	} {
		if _, err := ParseSettings("detect.yaml", []byte(config)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseSettings(%q) = %v, want an error with %q", config, err, want)
		}
	}
}

// TestObserveUntilLiveMakesObserveModeTheDefault checks that, after ObserveUntilLive, a customer is
// in observe mode unless its document selects the mode "mitigate".
func TestObserveUntilLiveMakesObserveModeTheDefault(t *testing.T) {
	w := newSimulation(t, "{}")
	w.settings.ObserveUntilLive()
	for _, mode := range []string{"", "mitigate", "observe"} {
		inventory := officeInventory()
		inventory.GetTargets()[0].Detection = &pb.DetectionSettings{Mode: mode}
		w.SetInventory(inventory)
		if s := w.customerStates[0]; s.observe != (mode != "mitigate") || s.observeForced {
			t.Errorf("mode %q: observe = %t, observeForced = %t; want %t, false", mode, s.observe, s.observeForced, mode != "mitigate")
		}
	}
}
