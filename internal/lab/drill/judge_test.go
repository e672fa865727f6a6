package drill

import (
	"bytes"
	"encoding/json"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

var update = flag.Bool("update", false, "write the golden files again")

// seconds converts a number of seconds to an Offset.
func seconds(s float64) Offset { return Offset(s * float64(time.Second)) }

// constantBuckets returns the buckets of an 8 s run, with the given number of packets in each
// bucket between from and until (in seconds).
func constantBuckets(from, until float64, packets uint32) []uint32 {
	out := make([]uint32, int(seconds(8)/Bucket))
	for i := int(seconds(from) / Bucket); i < int(seconds(until)/Bucket); i++ {
		out[i] = packets
	}
	return out
}

// floodRecord returns the record of a successful run. The attack lasts from 1 s to 6 s, and none of
// it arrives after 2.1 s.
func floodRecord() *Record {
	return &Record{
		Format: RecordFormat, Scenario: "dns-amplification", Title: "Reflected DNS answers on one host",
		Story: "A flood of DNS answers that nobody asked for.", Began: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC),
		Lasted: seconds(8), Where: "a lab of network namespaces", Detector: "the threshold detector", Program: "1.0",
		Attacks: []AttackRecord{{Name: "flood", Vector: "dns_amplification", Targets: []string{"203.0.113.10/32"}, From: seconds(1), Until: seconds(6)}},
		Objectives: []Objective{
			{Measure: Detect, Within: seconds(1.5)},
			{Measure: Answer, Within: seconds(0.15)},
			{Measure: Effect, Within: seconds(2)},
			{Measure: Loss, Of: "office", Most: 0},
			{Measure: Loss, Of: "web", Most: 1},
			{Measure: FalseTriggers},
			{Measure: Started, Least: 1, Most: 1},
			{Measure: Blocked, From: seconds(3), Until: seconds(5)},
			{Measure: Reaction, Of: "office-calls", Want: "withdraw", Within: seconds(3)},
		},
		Events: []Event{
			{At: seconds(2), Kind: Signalled, Who: "threshold", Text: "reports dns_amplification on 203.0.113.10", Targets: []string{"203.0.113.10"}, Code: "mitigated"},
			{At: seconds(2.02), Kind: Decided, Who: "policy reflected", Text: "discard", Mitigation: "M1", Targets: []string{"203.0.113.10/32"}},
			{At: seconds(2.03), Kind: RulesReceived, Who: "edge1", Text: "hears 2 rules of M1", Mitigation: "M1"},
			{At: seconds(2.05), Kind: Installed, Who: "edge1", Text: "has 2 rules of M1 at work", Mitigation: "M1"},
			{At: seconds(4), Kind: FaultInjected, Who: "the drill", Text: "kills the leader, n1"},
			{At: seconds(5), Kind: Called, Who: "customer1", Text: "a caller says that her office is offline", Name: "office-calls"},
			{At: seconds(6.5), Kind: Acted, Who: "operator/alice", Text: "withdraws M1", Name: "office-calls", Code: "withdraw", Played: true},
		},
		Traffic: []Series{
			{Class: "flood", Side: Attack, Sent: constantBuckets(1, 6, 50), Arrived: constantBuckets(1, 2.1, 50)},
			{Class: "office", Side: Link, Asks: true, Sent: constantBuckets(0, 8, 2), Arrived: constantBuckets(0, 8, 2)},
			{Class: "web", Side: Wanted, Asks: true, Sent: constantBuckets(0, 8, 3), Arrived: constantBuckets(0, 8, 3)},
		},
	}
}

// poorDefenceRecord is like floodRecord, but the mitigation is late, there is a false trigger, and
// link traffic is lost.
func poorDefenceRecord() *Record {
	r := floodRecord()
	r.Scenario, r.Title = "mad-detector", "A detector that reports everybody"
	r.Events[1].At = seconds(3.4)
	r.Events[2].At, r.Events[3].At = seconds(3.5), seconds(3.6)
	r.Events = append(r.Events, Event{At: seconds(5), Kind: Decided, Who: "policy reflected", Text: "discard", Mitigation: "M2", Targets: []string{"198.51.100.9/32"}})
	r.Traffic[0].Arrived = constantBuckets(1, 3.7, 50)
	r.Traffic[1].Arrived = constantBuckets(0, 6, 2)
	return r
}

// TestEvaluateRunResultsMatchGoldenFiles checks that EvaluateRun's results for a good, a poor, an
// unmitigated and an aborted run equal the golden files.
func TestEvaluateRunResultsMatchGoldenFiles(t *testing.T) {
	nothing := floodRecord()
	nothing.Events, nothing.Traffic[0].Arrived = nil, nothing.Traffic[0].Sent
	broken := floodRecord()
	broken.Broken = "interrupted"
	for name, r := range map[string]*Record{"well": floodRecord(), "poor": poorDefenceRecord(), "nothing": nothing, "broken": broken} {
		t.Run(name, func(t *testing.T) {
			got, err := json.MarshalIndent(EvaluateRun(r), "", " ")
			if err != nil {
				t.Fatal(err)
			}
			checkGolden(t, "judge-"+name+".json", got)
		})
	}
}

// TestAttackCountsAsStoppedOnlyIfItStaysBlocked checks that an attack counts as stopped only from
// when it stays blocked. A run that never stops it scores at most 50, even if it meets all other
// objectives.
func TestAttackCountsAsStoppedOnlyIfItStaysBlocked(t *testing.T) {
	comesBack := floodRecord()
	// The attack, which began at 1 s, arrives again from 4 s to 4.5 s. The effect time is therefore
	// 3.5 s instead of 1.1 s.
	copy(comesBack.Traffic[0].Arrived[400:450], comesBack.Traffic[0].Sent[400:450])
	never := floodRecord()
	never.Traffic[0].Arrived = never.Traffic[0].Sent
	for _, row := range []struct {
		name   string
		record *Record
		effect string
		most   int // highest allowed score
	}{
		{"stays away", floodRecord(), "1.10 s", 100},
		{"comes back", comesBack, "3.50 s", 100},
		{"never", never, "–", 50},
	} {
		t.Run(row.name, func(t *testing.T) {
			row.record.Objectives = []Objective{
				{Measure: Effect, Within: seconds(2)}, {Measure: Loss, Of: "office"}, {Measure: Loss, Of: "web"}, {Measure: FalseTriggers}, {Measure: Started, Least: 1, Most: 1},
			}
			got := EvaluateRun(row.record)
			if effect := formatOptionalOffset(got.Times[0].Took(Effect)); effect != row.effect {
				t.Errorf("effect time = %s, want %s", effect, row.effect)
			}
			if got.Score > row.most || got.Passed != (row.name == "stays away") {
				t.Errorf("Score = %d, Passed = %t; want at most %d, and Passed only if the attack stays away", got.Score, got.Passed, row.most)
			}
		})
	}
}

func checkGolden(t *testing.T, name string, got []byte) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *update {
		if err := os.WriteFile(path, got, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), string(got)); diff != "" {
		t.Errorf("output differs from the golden file %s (-want +got):\n%s", name, diff)
	}
}

func sampleReport() *Report {
	out := &Report{}
	for _, r := range []*Record{floodRecord(), poorDefenceRecord()} {
		out.Runs = append(out.Runs, Run{Record: r, Result: EvaluateRun(r), Earlier: []PastRun{{Score: 80}, {Score: 40}, {Score: 95}}})
	}
	return out
}

func TestMarkdownReportMatchesGoldenFile(t *testing.T) {
	var b bytes.Buffer
	if err := sampleReport().Markdown(&b); err != nil {
		t.Fatal(err)
	}
	checkGolden(t, "report.md", b.Bytes())
}

// TestHTMLReportIsSelfContainedAndEscaped checks that the HTML report loads no external resources,
// and that it escapes text from the scenario.
func TestHTMLReportIsSelfContainedAndEscaped(t *testing.T) {
	r := sampleReport()
	r.Runs[0].Record.Title = `<script>alert("x")</script>`
	var b bytes.Buffer
	if err := r.HTML(&b); err != nil {
		t.Fatal(err)
	}
	for _, foreign := range []string{"<script", "http://", "https://", "src=", "url(", "@import", "ZgotmplZ"} {
		if strings.Contains(b.String(), foreign) {
			t.Errorf("the page contains %q, want no script, external reference or rejected template value", foreign)
		}
	}
	if n := strings.Count(b.String(), `<svg class="plot"`); n != 6 {
		t.Errorf("got %d plots, want 6 (three for each of two runs)", n)
	}
	if out := os.Getenv("DRILL_PAGE"); out != "" {
		if err := os.WriteFile(out, b.Bytes(), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}
