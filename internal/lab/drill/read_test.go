package drill

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// testLab returns a lab with the nodes and links that the scenarios refer to.
func testLab() Lab {
	return Lab{
		Nodes: []string{"n1", "n2", "n3", "edge1", "edge2", "upstream", "attacker", "visitor", "customer1", "customer2", "office", "detector", "witness", "scrubber", "centre"},
		Linked: func(a, b string) bool {
			return slices.Contains([]string{"edge1 customer1", "customer1 edge1", "upstream edge1", "scrubber edge1", "centre edge1"}, a+" "+b)
		},
	}
}

// TestBuiltInScenariosLoadAndCheckLinkTraffic checks that all built-in scenarios load, and that
// each has objectives for the traffic to link addresses unless its line stays saturated. At least
// two scenarios must use FastNetMon.
func TestBuiltInScenariosLoadAndCheckLinkTraffic(t *testing.T) {
	all, err := Find([]string{"all"}, testLab())
	if err != nil {
		t.Fatal(err)
	}
	if len(all) < 14 {
		t.Errorf("got %d built-in scenarios, want at least 14", len(all))
	}
	fastnetmon := 0
	for _, s := range all {
		if s.Detector == FastNetMon {
			fastnetmon++
		}
		for _, class := range []string{"office", "link", "link6"} {
			// These objectives apply even if the file omits them.
			want := Objective{Measure: Loss, Of: class}
			if s.Line != nil { // A full line drops any traffic until a rule takes effect.
				want = Objective{Measure: Arrives, Of: class, Least: 80, Most: 100, From: Offset(s.Lasts - linkCheckSpan), Until: Offset(s.Lasts)}
			}
			if staysFull := s.Line != nil && s.Line.Unfiltered; !staysFull && !slices.Contains(s.Objectives, want) {
				t.Errorf("%s: objectives = %+v, want them to include %+v", s.Name, s.Objectives, want)
			}
		}
	}
	if fastnetmon < 2 {
		t.Errorf("got %d scenarios with FastNetMon, want at least 2", fastnetmon)
	}
}

const validScenario = `title: A flood
lasts: 10s
detector: threshold
timeline:
  - at: 2s
    attack: {name: flood, vector: dns_amplification, to: [203.0.113.10], rate: 4kpps, lasts: 7s}
  - at: 5s
    fault: {cut: edge1 customer1, lasts: 1s}
expect:
  effect: 2s
  loss: {office: 0%}
`

// TestReadErrorsNameLineKeyAndRemedy introduces one mistake at a time into a valid scenario, and
// checks that the error names the line and the key, or explains what to write instead.
func TestReadErrorsNameLineKeyAndRemedy(t *testing.T) {
	if _, err := Read("good.yaml", []byte(validScenario), testLab()); err != nil {
		t.Fatal(err)
	}
	// Each row replaces the text in with the text out in validScenario.
	for _, row := range []struct{ name, in, out, want string }{
		{"key", "lasts: 10s\n", "lasts: 10s\nlaste: 3s\n", `bad.yaml:3: laste: unknown key; did you mean "lasts"?`},
		{"key of an attack", "rate: 4kpps", "rats: 4kpps", `bad.yaml:6: timeline[0].attack.rats: unknown key; did you mean "rate"?`},
		{"node", "{name: flood", "{from: mars, name: flood", `bad.yaml:6: timeline[0].attack.from: there is no node "mars" in the lab; the nodes are n1`},
		{"link", "edge1 customer1", "edge1 customer2", `bad.yaml:8: timeline[1].fault.cut: there is no link between edge1 and customer2`},
		{"one end of a link", "edge1 customer1", "edge1", `1 nodes are given, but 2 are required`},
		{"time without a unit", "at: 2s", "at: 2", `bad.yaml:5: timeline[0].at: "2" has no unit; write 2s for seconds`},
		{"time after the end", "at: 2s", "at: 12s", `12s is not between 0s and 10s`},
		{"attack that outlasts the run", "lasts: 7s", "lasts: 9s", `9s is not between 10ms and 8s`},
		{"attack at the end", "at: 2s", "at: 10s", `7s is too long: the scenario has ended by then`},
		{"rate without a unit", "4kpps", "4000", `bad.yaml:6: timeline[0].attack.rate: "4000" is not a valid rate; write packets per second with their unit, such as 4kpps`},
		{"too many packets", "4kpps", "4Mpps", `at most 20000`},
		{"class", "office: 0%", "ofice: 0%", `bad.yaml:11: expect.loss.ofice: there is no such traffic class; the classes are`},
		{"unknown attack", "effect: 2s", "shut: {attack: flod, from: 3s, until: 4s}", `bad.yaml:10: expect.shut.attack: there is no attack "flod"`},
		{"share", "office: 0%", "office: 0", `"0" is not a percentage; write one such as 0% or 1.5%`},
		{"vector", "dns_amplification", "dns_amplificaton", `write dns_amplification`},
		{"target", "203.0.113.10", "203.0.113.300", `"203.0.113.300" is not an IP prefix`},
		{"two things at once", "fault: {", "call: {}\n    fault: {", `this entry has 2 steps`},
		{"fault", "cut: edge1 customer1", "burn: edge1", `unknown key; valid keys: `},
		{"nothing expected", "expect:\n  effect: 2s\n  loss: {office: 0%}\n", "", `bad.yaml:1: expect: there are no objectives`},
		{"disk of the machine", "cut: edge1 customer1", "fill_disk: edge1", `"edge1" is not allowed here; use one of n1, n2, n3`},
		{"kill of a node that counts packets", "cut: edge1 customer1", "kill: customer1", `"customer1" is not allowed here; use one of n1, n2, n3`},
		{"restart of a killed detector", "cut: edge1 customer1", "kill: detector", `timeline[1].fault.lasts: a killed detector cannot be restarted`},
		{"partition of a node from itself", "cut: edge1 customer1", "partition: n1 n1", `n1 is named twice`},
		{"data link of the leader", "cut: edge1 customer1", "cut: leader edge1", `there is no link between leader and edge1; write "leader mgmt"`},
		{"cut of the drill's own connection", "cut: edge1 customer1", "cut: mgmt witness", `the drill itself connects to the cluster from witness`},
		{"neither true nor false", "rate: 4kpps", "rate: 4kpps, answered: maybe", `"maybe" is neither true nor false`},
		{
			"tried on a call that expects an action", "fault: {cut: edge1 customer1, lasts: 1s}",
			"call: {name: a, who: b, says: c, expect: withdraw, tried: true, on: 203.0.113.10, within: 1s}", `timeline[1].call.tried: applies only to calls that request a wrong action`,
		},
		{"size", "rate: 4kpps", "rate: 4kpps, size: 20", `timeline: attacker cannot send this traffic: flow 1: size 20`},
		{"scenario too short", "lasts: 10s\n", "lasts: 1s\n", `1s is not between 2s and 10m0s`},
		{"recover without transit", "effect: 2s", "recover: 10s", `expect: recover and transit must be used together`},
		{"transit without a provider", "lasts: 10s\n", "lasts: 10s\ntransit: customer1 edge1\n", `bad.yaml:3: transit: needs an Upstream with a capacity`},
		{"transit over no link", "lasts: 10s\n", "lasts: 10s\ntransit: upstream customer1\n", `"upstream customer1" is not a link from a provider to an edge router`},
		{"share without a bound", "effect: 2s", "arrives: [{class: office, from: 3s, until: 4s}]", `write a time later than from, and exactly one bound on the share that arrives, such as least: 99% or most: 0%`},
		{"request without a circuit", "fault: {cut: edge1 customer1, lasts: 1s}", "request: {upstream: transit}", `timeline[1].request.upstream: a request is built from the samples of a limited circuit`},
		{"merged rule without a circuit", "effect: 2s", "merged: {from: 3s, until: 4s}", `expect.merged: is measured only on a limited circuit`},
		{
			"upstream on a call that starts nothing", "fault: {cut: edge1 customer1, lasts: 1s}",
			"call: {name: a, who: b, says: c, expect: withdraw, upstream: centre, on: 203.0.113.10, within: 1s}", `timeline[1].call.upstream: applies only to calls that start a mitigation`,
		},
		{"no detector", "detector: threshold", "detector: eyes", `"eyes" is not a known detector; write one of threshold, fastnetmon, flows, none`},
	} {
		t.Run(row.name, func(t *testing.T) {
			text := strings.Replace(validScenario, row.in, row.out, 1)
			if text == validScenario {
				t.Fatalf("the valid scenario does not contain %q, want the row to modify it", row.in)
			}
			_, err := Read("bad.yaml", []byte(text), testLab())
			if err == nil || !strings.Contains(regexp.MustCompile(`(bad\.yaml:\d+):\d+`).ReplaceAllString(err.Error(), "$1"), row.want) {
				t.Errorf("Read() error = %v\nwant one that contains %s", err, row.want)
			}
		})
	}
}

// TestFindListsScenariosAndLoadsFiles checks that Find lists the known scenarios if a name is
// misspelled, and that it loads a scenario from a file.
func TestFindListsScenariosAndLoadsFiles(t *testing.T) {
	if _, err := Find([]string{"dns-amplificaton"}, testLab()); err == nil || !strings.Contains(err.Error(), "use amplification-families") {
		t.Errorf("Find(misspelled name) error = %v, want a list of the known scenarios", err)
	}
	file := filepath.Join(t.TempDir(), "my-own.yaml")
	if err := os.WriteFile(file, []byte(validScenario), 0o600); err != nil {
		t.Fatal(err)
	}
	got, err := Find([]string{file}, testLab())
	if err != nil || len(got) != 1 || got[0].Name != "my-own" {
		t.Errorf("Find(my-own.yaml) = %v, %v; want one scenario named my-own", got, err)
	}
}

// FuzzRead checks that Read does not panic on any input, and that each scenario it accepts has a
// positive duration, steps and objectives.
func FuzzRead(f *testing.F) {
	f.Add(validScenario)
	f.Fuzz(func(t *testing.T, text string) {
		s, err := Read("fuzz.yaml", []byte(text), testLab())
		if err == nil && (s.Lasts <= 0 || len(s.Steps) == 0 || len(s.Objectives) == 0) {
			t.Errorf("Read() accepted %+v, want a positive duration, steps and objectives", s)
		}
	})
}
