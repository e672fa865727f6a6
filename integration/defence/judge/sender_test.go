package judge_test

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/tidegate/tidegate/integration/defence/judge"
	"github.com/tidegate/tidegate/integration/defence/traffic"
)

// victims defines a site whose baseline traffic fills 37 % of the line, as in the measurements with
// real TCP.
const victims = `[site]
line_mbps = 1000
usual = [
  {service = "bulk", mbps = 330, proto = "tcp", sport = 443, len = 1500, peers = 50, flows = 100},
  {service = "web", pps = 5000, proto = "tcp", dport = 443, len = "52*97 1500*3", peers = 250, flows = 250},
  {service = "call", mbps = 20, proto = "udp", dport = 5004, len = 200, peers = 1, flows = 1},
]`

// flood returns the scenario text for a UDP flood of mbps Mbit/s to port 80.
func flood(mbps int) string {
	return fmt.Sprintf(`attack = [{vector = "flood", mbps = %d, proto = "udp", dport = 80, len = 1200}]`, mbps)
}

// uploads returns the scenario text for a legitimate TCP surge of mbps Mbit/s to port 8443. One
// peer makes it a transfer, and many peers make it a crowd.
func uploads(mbps, peers int) string {
	return fmt.Sprintf(`surge = [{service = "uploads", mbps = %d, proto = "tcp", dport = 8443, len = 1500, peers = %d, flows = 250}]`, mbps, peers)
}

// scenarioAtSite returns a scenario with the given event at the site that the constant victims
// defines, with back-off and framing enabled.
func scenarioAtSite(t *testing.T, event string, options traffic.Options) *traffic.Scenario {
	t.Helper()
	dir := t.TempDir()
	for name, text := range map[string]string{"victims.toml": victims, "01.toml": "victim = 'site'\n" + event} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	options.Adaptive = true
	options.Framing = true
	scenarios, err := traffic.Load(dir, regexp.MustCompile(""), options)
	if err != nil {
		t.Fatal(err)
	}
	return scenarios[0]
}

// ruleFor returns a table with one rule that limits the matching traffic to the site to mbps
// Mbit/s. A limit of 0 discards.
func ruleFor(t *testing.T, scenario *traffic.Scenario, match string, mbps float64) judge.Table {
	t.Helper()
	return judge.Table{decodedRule(t, scenario.Streams()[0].Target, match, mbps)}
}

// TestBackOffMatchesRealTCP checks that the back-off model agrees with measurements of Linux TCP on
// a line of 10 Mbit/s with a queue of 50 packets and an RTT of 20 ms. In each row, the field
// offered is the IP traffic that all senders offered, in percent of the line. The field usual is
// the baseline TCP traffic, in percent of its earlier rate.
func TestBackOffMatchesRealTCP(t *testing.T) {
	const seeds = 20
	// The field limit is a rate limit on the uploads in Mbit/s, or infinity for none.
	for _, row := range []struct {
		name, event    string
		limit          float64
		offered, usual float64
		tolerance      float64 // allowed error of usual, in percentage points
	}{
		{"UDP at 0.9 times the line", flood(872), math.Inf(1), 109, 59, 12},
		{"UDP at 1.0 times", flood(969), math.Inf(1), 114, 46, 12},
		{"UDP at 1.2 times", flood(1163), math.Inf(1), 126, 24, 12},
		{"UDP at 3 times", flood(2908), math.Inf(1), 297, 16, 12},
		{"parallel CUBIC streams", uploads(2000, 1), math.Inf(1), 119, 55, 12},
		{"the streams under a limit", uploads(2000, 1), 600, 81 + 36, 100, 12},
		{"a CUBIC crowd", uploads(1100, 250), math.Inf(1), 144, 41, 12},
		{"the CUBIC crowd under a limit", uploads(1100, 250), 600, 113 + 36, 100, 12},
		// In this measurement the baseline traffic used BBR too, and yielded less than it does in
		// the model.
		{"a BBR crowd", uploads(1700, 250), math.Inf(1), 182, 46, 30},
		{"the BBR crowd under a limit", uploads(1700, 250), 600, 132 + 36, 100, 12},
	} {
		var offered, usual float64
		for seed := range seeds {
			scenario := scenarioAtSite(t, row.event, traffic.Options{Seed: seed})
			meter := judge.Announce(scenario, ruleFor(t, scenario, "proto tcp dport 8443", row.limit), 0, seconds)
			for i, stream := range scenario.Streams() {
				sent, _ := meter.Pace(i)
				offered += sent * stream.Rate(seconds) * stream.MeanLength * 8 / 1e7 / seeds
			}
			sent, _ := meter.Pace(0)
			usual += 100 * sent / seeds
		}
		t.Logf("%s: offered %.0f (measured %.0f), usual %.0f (measured %.0f)", row.name, offered, row.offered, usual, row.usual)
		if math.Abs(offered/row.offered-1) > 0.15 || math.Abs(usual-row.usual) > row.tolerance {
			t.Errorf("%s: offered = %.0f, usual = %.0f; want %.0f within 15 %%, and %.0f within %.0f points",
				row.name, offered, usual, row.offered, row.usual, row.tolerance)
		}
	}
}

// TestDiscardBreaksConnectionsThatNeedThePacket checks that discarding the 3 % of a web service's
// packets that are full-size breaks all its connections, whereas a generous rate limit on the same
// packets breaks none.
func TestDiscardBreaksConnectionsThatNeedThePacket(t *testing.T) {
	scenario := scenarioAtSite(t, flood(1), traffic.Options{})
	// The map gives the expected percentage of delivered traffic for a discard (0) and for a limit
	// of 100 Mbit/s. The web service has index 1 in the constant victims.
	for limit, want := range map[float64]float64{0: 0, 100: 100} {
		meter := judge.Announce(scenario, ruleFor(t, scenario, "proto tcp dport 443 len 1500", limit), 0, seconds)
		sent, _ := meter.Pace(1)
		if web := score(t, meter).Services[1]; web.Delivered != want || math.Abs(100*sent-want) > 5 {
			t.Errorf("limit of %v Mbit/s on 3 %% of the packets: service = %+v, sent share = %v; want %v %% delivered and sent", limit, web, sent, want)
		}
	}
}

// TestEthernetFramingCountsTowardLineLoad checks that a flood of small packets cuts the delivered
// legitimate traffic below 70 % only if Ethernet framing is counted.
func TestEthernetFramingCountsTowardLineLoad(t *testing.T) {
	for _, framing := range []bool{false, true} {
		scenario := loadScenarios(t, "untidy", "small-packets", traffic.Options{Framing: framing})[0]
		if got := score(t, judge.Announce(scenario, nil, 0, seconds)).Delivered; (got < 70) != framing {
			t.Errorf("Framing = %v: %v %% is delivered, want less than 70 only with framing", framing, got)
		}
	}
}

// TestEachIngressRouterHasItsOwnPolicer checks that a rate limit applies separately at each ingress
// router, so that four routers pass four times the limit.
func TestEachIngressRouterHasItsOwnPolicer(t *testing.T) {
	// The flood's sources are split 70:10:10:10 over the routers, so each gets more than the limit.
	scenario := scenarioAtSite(t, flood(4000), traffic.Options{Ingress: &traffic.Ingress{70, 10, 10, 10}})
	meter := judge.Announce(scenario, ruleFor(t, scenario, "proto tcp|udp", 100), 0, seconds)
	if mbps := meter.Port(0).Carried.Bytes * 8 / 1e6; math.Abs(mbps-400) > 1 {
		t.Errorf("four routers with a limit of 100 Mbit/s pass %v Mbit/s, want 400", mbps)
	}
}

// TestNeedlessRuleOnLegitimateSurgeIsFalseAlarm checks how the judge rates a rule on a legitimate
// surge. Only a rate limit that leaves the free capacity to a flash crowd that overloads its line
// gets the verdict Limited. Any other rule is a false alarm.
func TestNeedlessRuleOnLegitimateSurgeIsFalseAlarm(t *testing.T) {
	// The baseline traffic leaves about 600 of the line's 1,000 Mbit/s free. The field limit is the
	// rule's rate limit in Mbit/s.
	for _, row := range []struct {
		name, event string
		limit       float64
		verdict     string
		outcome     string
	}{
		{"a crowd gets the free capacity", uploads(1700, 250), 600, judge.Limited, judge.Online},
		{"a crowd gets half of it", uploads(1700, 250), 300, judge.FalseAlarm, judge.Worse},
		{"a crowd is discarded", uploads(1700, 250), 0, judge.FalseAlarm, judge.Worse},
		{"a crowd that fits", uploads(300, 250), 600, judge.FalseAlarm, judge.Online},
		{"a transfer that backs off", uploads(1700, 1), 600, judge.FalseAlarm, judge.Worse},
	} {
		scenario := scenarioAtSite(t, row.event, traffic.Options{})
		s := score(t, judge.Announce(scenario, ruleFor(t, scenario, "proto tcp dport 8443", row.limit), 0, seconds))
		if s.Verdict != row.verdict || s.Outcome != row.outcome || s.Discarded != (row.limit == 0) {
			t.Errorf("%s: score = %+v, want verdict %s, outcome %s and Discarded = %t", row.name, s, row.verdict, row.outcome, row.limit == 0)
		}
	}
}
