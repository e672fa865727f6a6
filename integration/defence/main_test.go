package main

import (
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/integration/defence/judge"
	"github.com/tidegate/tidegate/integration/defence/traffic"
	"github.com/tidegate/tidegate/internal/testing/record/recordtest"
)

// runBenchmark runs the defence command with the given arguments, and returns its decoded results.
func runBenchmark(t *testing.T, args string, moreArgs ...string) (runs []run, err error) {
	t.Helper()
	const paths = "-json -scenarios scenarios -policies ../../cmd/tidegate/defaults/policies.yaml "
	var out strings.Builder
	err = execute(t.Context(), append(strings.Fields(paths+args), moreArgs...), &out)
	if json.Unmarshal([]byte(out.String()), &runs) != nil {
		t.Fatal(err)
	}
	return runs, err
}

// TestShortBenchmark runs the subset of "make defence" that fits into CI. It checks that enough
// scenarios end with the customer online and the attack defended, and compares the recorded
// decisions with testdata/record.
func TestShortBenchmark(t *testing.T) {
	// The flag -set names a directory in scenarios, and -only selects its scenarios by number.
	for _, row := range []struct {
		name, args       string
		online, defended int // minimum counts
	}{
		{"sflow", "-set open -only ^(01|03|07|12|16|17|24) -seconds 200", 5, 5},
		// GRE has recurring flows, so it gets a rate limit.
		{"ipfix", "-set open -only ^(01|03|10) -export ipfix10 -seconds 220", 3, 2},
		{"profile", "-set open -only ^(01|07) -profile sros-7750 -seconds 200", 2, 2},
		{"hard", "-set hard -only ^(05|07|10|13|14|17) -seconds 240", 6, 0},
		{"surges", "-set surges -only ^(01|06|08|09) -seconds 200 -outbound -icmp", 0, 0},
		{"counters", "-set untidy -only ^(03|22) -seconds 240 -counters", 1, 0},
		// The limit comes after 30 seconds, so the customer is not online yet when this run ends.
		{"servers", "-set servers -only ^(03|21|22) -seconds 190 -no-capacity -probes answer", 0, 0},
		{"firewall", "-set firewall -only ^(02|05|22) -seconds 190", 0, 0},
		// These attacks stop, so that the record has the ends of incidents and pages.
		{"endings", "-set endings -seconds 330 -probes answer", 0, 0},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			runs, err := runBenchmark(t, row.args, "-record", dir)
			if s := runs[0].Summary; err != nil || s.Online < row.online || s.Defended < row.defended {
				t.Errorf("%s: %d online, %d defended, error %v; want at least %d and %d, and no error\nscores: %+v",
					row.args, s.Online, s.Defended, err, row.online, row.defended, runs[0].Scores)
			}
			got := filepath.Join(dir, runs[0].recordPath())
			recordtest.Check(t, got, filepath.Join("testdata", "record", row.name))
		})
	}
}

// TestSameSeedSameScores checks that the benchmark is deterministic: two runs with the same seed
// give equal results, and a run with another seed gives different scores.
func TestSameSeedSameScores(t *testing.T) {
	runs, err := runBenchmark(t, "-set open -only ntp -seed 1,1,2 -seconds 160")
	if err != nil || !reflect.DeepEqual(runs[0], runs[1]) || reflect.DeepEqual(runs[0].Scores, runs[2].Scores) {
		t.Errorf("seeds 1, 1 and 2: error %v, runs %+v; want the first two equal, and different scores for the third", err, runs)
	}
}

// TestRecordRefusesToOverwriteARun checks that the flag -record fails if two runs would write their
// decision records to the same directory.
func TestRecordRefusesToOverwriteARun(t *testing.T) {
	args := []string{
		"-set", "open", "-seed", "1,1", "-record", t.TempDir(),
		"-policies", "../../cmd/tidegate/defaults/policies.yaml",
	}
	const want = "two runs to open-sflow-seed-1"
	err := execute(t.Context(), args, io.Discard)
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("execute(%q) = %v, want an error that contains %q", args, err, want)
	}
}

// TestCESNETPeaksGetNoRuleAndInjectedFloodIsDefended replays a small extract in the format of the
// CESNET data set. Its legitimate traffic peaks must get no rule, and the injected control flood
// must be defended. Without policies, the undefended control flood must fail the run.
func TestCESNETPeaksGetNoRuleAndInjectedFloodIsDefended(t *testing.T) {
	const extract = `host,slot,in_mbps,in_pps,out_pps,tcp_percent,peers
1,0,2,300,200,90,20
1,1,150,13000,900,99,22
1,2,400,35000,900,99,25
1,3,1,200,100,50,20
2,0,0,0,0,0,0
2,1,120,11000,500,0,3
`
	dir := t.TempDir()
	path := filepath.Join(dir, "hosts.csv.gz")
	file, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	zipper := gzip.NewWriter(file)
	_, err = io.WriteString(zipper, extract)
	if err := errors.Join(err, zipper.Close(), file.Close()); err != nil {
		t.Fatal(err)
	}
	runs, err := runBenchmark(t, "-seconds 220 -cesnet "+path)
	if err != nil {
		t.Error(err)
	}
	// The peak of each host in the extract becomes a scenario: slot 2 of host 1, and slot 1 of host
	// 2.
	want := map[string]string{traffic.Control: judge.Defended, "host-1-slot-2": judge.LeftAlone, "host-2-slot-1": judge.LeftAlone}
	for _, r := range runs {
		got := map[string]string{}
		for _, score := range r.Scores {
			got[score.Scenario] = score.Verdict
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: verdicts = %v, want %v", r.title(), got, want)
		}
	}
	// Without policies nothing is announced, so the control flood must make the run fail.
	policies := filepath.Join(dir, "policies.yaml")
	if err := os.WriteFile(policies, []byte("{kind: Customer, id: other, official: [203.0.113.0/24]}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := runBenchmark(t, "-seconds 220 -cesnet "+path+" -policies "+policies); !errors.Is(err, errRunFailed) {
		t.Errorf("run without policies: error = %v, want errRunFailed", err)
	}
}
