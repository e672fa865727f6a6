package demo

import (
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect"
	"github.com/tidegate/tidegate/internal/flow/decode"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func ruleSet(t *testing.T, texts ...string) flowspec.RuleSet {
	t.Helper()
	var rules []flowspec.Rule
	for _, text := range texts {
		r, err := flowspec.ParseRule(text)
		if err != nil {
			t.Fatal(err)
		}
		rules = append(rules, r)
	}
	set, err := flowspec.NewRuleSet(rules)
	if err != nil {
		t.Fatal(err)
	}
	return set
}

// TestCheckEffectRejectsLeakyOrHarmfulRules checks that the demo's checkEffect fails for rules that
// let attack traffic through or affect legitimate traffic, and when there is no traffic.
func TestCheckEffectRejectsLeakyOrHarmfulRules(t *testing.T) {
	const (
		large     = "dst " + resolver + " proto udp sport 53 len 1000-1500"
		fragments = "dst " + resolver + " proto udp frag any:is-fragment => discard"
	)
	// The fields stopped and kept are the expected shares of the attack that is discarded, and of
	// the worst affected service that passes untouched.
	for _, tt := range []struct {
		name          string
		rules         []string
		stopped, kept float64
	}{
		{"no rules", nil, 0, 1},
		{"a signature", []string{large + " => discard", fragments}, 1, 1},
		{"fragments leak", []string{large + " => discard"}, 0.83, 1},
		{"a rate limit does not count as stopping", []string{large + " => rate 10Mbps", fragments}, 0.17, 1},
		{"a port filter", []string{"dst " + resolver + " proto udp sport 53 => discard", fragments}, 1, 0},
		{"a rule on the link", []string{large + " => discard", fragments, "dst " + natAddress + " proto tcp => rate 1Mbps"}, 1, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			e, err := newExporter(io.Discard, 1)
			if err != nil {
				t.Fatal(err)
			}
			e.addServices(dnsAmplification())
			e.exportSamples(measureTime, ruleSet(t, tt.rules...))
			if stopped, kept := e.currentMeasurement().stoppedAndKeptShares(); !(math.Abs(stopped-tt.stopped) < 0.03) || kept != tt.kept {
				t.Errorf("the rules stopped %.2f of the attack and kept %.2f of the worst-hit service, want %.2f and %.2f", stopped, kept, tt.stopped, tt.kept)
			}
			d := &demo{screen: &screen{w: io.Discard}}
			if err := d.checkEffect(e.currentMeasurement(), "The rules"); (err == nil) != (tt.stopped == 1 && tt.kept == 1) {
				t.Errorf("checkEffect() = %v, want success: %t", err, tt.stopped == 1 && tt.kept == 1)
			}
			e.resetMeasurement()
			if d.checkEffect(e.currentMeasurement(), "The rules") == nil {
				t.Error("checkEffect() without traffic = nil, want an error")
			}
		})
	}
}

// TestFalseAlarmCheckFailsIfLegitimateNTPIsAffected checks that checkFalseAlarmCorrected fails if
// the legitimate NTP survey is reported as an attack again, if a rule affects it, or if it has no
// traffic.
func TestFalseAlarmCheckFailsIfLegitimateNTPIsAffected(t *testing.T) {
	// The field seconds is how long the survey runs after the correction, again is a renewed report
	// of it, and holds is whether the check must pass.
	for _, tt := range []struct {
		name    string
		seconds time.Duration
		rules   []string
		again   *pb.Attack
		holds   bool
	}{
		{"it passes", time.Second, nil, nil, true},
		{"no traffic", 0, nil, nil, false},
		{"reported again", time.Second, nil, &pb.Attack{}, false},
		{"limited", time.Second, []string{"dst " + surveyHost + " proto udp len 400-410 => rate 1Mbps"}, nil, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			e, err := newExporter(io.Discard, 1)
			if err != nil {
				t.Fatal(err)
			}
			d := &demo{screen: &screen{w: io.Discard}, exporter: e}
			e.addServices(ntpSurvey())
			e.exportSamples(time.Second, ruleSet(t, "dst "+surveyHost+" => discard"))
			d.corrected.counted = d.surveyCounts()
			e.exportSamples(tt.seconds, ruleSet(t, tt.rules...))
			if err := d.checkFalseAlarmCorrected(tt.again); (err == nil) != tt.holds {
				t.Errorf("checkFalseAlarmCorrected() = %v, want success: %t", err, tt.holds)
			}
		})
	}
}

// TestBreakdownCheckNeedsPacketSizeAbsentFromBaseline checks that the demo accepts the attack's
// traffic breakdown only if the most frequent source port is udp/53 and the most frequent packet
// size is absent from the baseline.
func TestBreakdownCheckNeedsPacketSizeAbsentFromBaseline(t *testing.T) {
	composition := func(port string, usualSize *float64) []*pb.Breakdown {
		return []*pb.Breakdown{
			{Dimension: "source_port", Parts: []*pb.TrafficPart{{Value: port, UsualShare: new(1.0)}}},
			{Dimension: "packet_size", Parts: []*pb.TrafficPart{{UsualShare: usualSize}}},
		}
	}
	d := &demo{screen: &screen{w: io.Discard}}
	if err := d.checkComposition(composition("udp/53", new(0.0))); err != nil {
		t.Error(err)
	}
	for name, wrong := range map[string][]*pb.Breakdown{
		"none": nil, "another port": composition("udp/123", new(0.0)), "no baseline": composition("udp/53", nil), "a usual size": composition("udp/53", new(0.5)),
	} {
		if d.checkComposition(wrong) == nil {
			t.Errorf("%s: checkComposition() = nil, want an error", name)
		}
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

// TestDemoAttackYieldsStableAndAccurateSignature feeds the demo's simulated traffic to the flow
// decoder and the detector, in irregular amounts as on a busy machine. The first attack signature
// that the detector derives must stop the attack and keep the legitimate traffic, and must not
// change afterwards.
func TestDemoAttackYieldsStableAndAccurateSignature(t *testing.T) {
	for seed := range uint64(3) {
		log, now := slog.New(slog.DiscardHandler), time.Unix(1e9, 0)
		detector := detect.New(detect.Config{Settings: detect.Settings{Learn: learnTime}, Memory: 64 << 20, Seed: seed}, log)
		detector.SetCustomers([]detect.Customer{{ID: "uni-a", Capacity: 1e9, Prefixes: []netip.Prefix{netip.MustParsePrefix(university), netip.MustParsePrefix("203.0.113.4/30")}}})
		decoder := decode.New(decode.Config{Exporters: 1}, log, func(f *decode.Flow) { detector.Add(now, f) })
		e, err := newExporter(writerFunc(func(b []byte) (int, error) {
			_, err := decoder.Decode(netip.MustParseAddr("127.0.0.1"), now, b)
			if err != nil {
				t.Fatal(err)
			}
			return len(b), nil
		}), seed)
		if err != nil {
			t.Fatal(err)
		}
		var first []string
		for second := range 30 {
			if second == int(learnTime.Seconds()) {
				e.addServices(dnsAmplification())
			}
			e.exportSamples(time.Duration((0.1+1.5*e.random.Float64())*float64(time.Second)), ruleSet(t, first...))
			now = now.Add(time.Second)
			for _, r := range detector.Tick(now) {
				var rules []string
				for _, m := range r.Result.Matches() {
					rules = append(rules, fmt.Sprintf("dst %s %s => discard", r.Targets[0], strings.TrimPrefix(m.String(), "ipv4 ")))
				}
				if first == nil {
					first = rules
					e.resetMeasurement()
				}
				if len(r.Targets) != 1 || fmt.Sprint(rules) != fmt.Sprint(first) {
					t.Errorf("seed %d, second %d: got rules %v for targets %v, want one target and the first rules %v", seed, second, rules, r.Targets, first)
				}
			}
		}
		if stopped, kept := e.currentMeasurement().stoppedAndKeptShares(); !(stopped >= requiredShare && kept >= requiredShare) {
			t.Errorf("seed %d: %v stopped %.3f of the attack and kept %.3f of the legitimate traffic, want at least %v of each", seed, first, stopped, kept, requiredShare)
		}
	}
}
