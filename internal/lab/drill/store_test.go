package drill

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// TestStoreSavesRecordsAndDropsEmptySessions checks that a saved record is read back unchanged and
// scored again, together with the scores of the scenario's earlier runs. An abandoned session
// without records leaves nothing behind.
func TestStoreSavesRecordsAndDropsEmptySessions(t *testing.T) {
	s := Store{Dir: filepath.Join(t.TempDir(), "drills")}
	day := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	var last string
	for i, r := range []*Record{poorDefenceRecord(), floodRecord(), floodRecord()} {
		r.Scenario, r.Began = "dns-amplification", day.Add(time.Duration(i)*time.Hour)
		// Sessions that begin in the same second get distinct names.
		dir, abandon, err := s.CreateSession(day)
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Save(dir, r); err != nil {
			t.Fatal(err)
		}
		abandon() // This has no effect once a record is saved.
		last = dir
	}
	got, err := s.Report(last)
	if err != nil {
		t.Fatal(err)
	}
	want := floodRecord()
	want.Began = day.Add(2 * time.Hour)
	if diff := cmp.Diff(want, got.Runs[0].Record); diff != "" {
		t.Errorf("record read back from the store (-want +got):\n%s", diff)
	}
	// The first run was the poor one. The scores are listed from the oldest run to the latest.
	if scores := got.Runs[0].scores(); !cmp.Equal(scores, []int{30, 100, 100}) {
		t.Errorf("scores() = %v, want [30 100 100]", scores)
	}
	page, err := s.Write(last, got)
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(page); err != nil || info.Size() < 5000 {
		t.Errorf("Stat(%s) = %v, %v; want a report of at least 5000 bytes", page, info, err)
	}
	// A session without a completed run is not listed.
	empty, abandon, err := s.CreateSession(day.Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	if all, err := s.Sessions(); err != nil || len(all) != 3 {
		t.Errorf("Sessions() = %v, %v; want 3 sessions", all, err)
	}
	abandon()
	if _, err := os.Stat(empty); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Stat(abandoned empty session) error = %v, want ErrNotExist", err)
	}
	if _, err := os.Stat(last); err != nil {
		t.Errorf("Stat(session with a record) error = %v, want nil", err)
	}
	if _, err := s.Report("20260102T000000Z"); err == nil {
		t.Error("Report(unknown session) succeeded, want an error")
	}
	// Abandoning the only session also removes the directory that was created for it.
	s.Dir = filepath.Join(t.TempDir(), "new")
	if _, abandon, err = s.CreateSession(day); err != nil {
		t.Fatal(err)
	}
	abandon()
	if _, err := os.Stat(s.Dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Stat(directory of an abandoned first session) error = %v, want ErrNotExist", err)
	}
}

// TestReportStatisticsAggregateAllRuns checks that the report's quantiles cover the attacks of all
// runs, and that attack packets that arrive after the leader was killed are counted.
func TestReportStatisticsAggregateAllRuns(t *testing.T) {
	r := &Report{}
	for i := range 10 {
		one := floodRecord()
		one.Detector = FastNetMon.description()
		// Keep the events up to the fault at 4 s.
		one.Events = one.Events[:5]
		one.Events[4].Name = "kill leader"
		if i == 9 { // One run in ten is slower, and leaks after the leader is killed.
			// The flood, which began at 1 s, arrives until 3.5 s. One more packet arrives at 4.5 s.
			one.Traffic[0].Arrived = constantBuckets(1, 3.5, 50)
			one.Traffic[0].Arrived[450] = 1
		}
		r.Runs = append(r.Runs, Run{Record: one, Result: EvaluateRun(one)})
	}
	want := []Figure{
		{Name: "time from the first packet at the edge until less than 1 % reaches the customer, with FastNetMon, p50", Got: "1.10 s", Over: 10, Target: "2.00 s", Met: true},
		{Name: "time from the first packet at the edge until less than 1 % reaches the customer, with FastNetMon, p99", Got: "2.50 s", Over: 10, Target: "4.00 s", Met: true},
		{Name: "time from the detector's signal until less than 1 % reaches the customer, without faults, p50", Got: "100 ms", Over: 10, Target: "150 ms", Met: true},
		{Name: "packets lost to and from link addresses", Got: "0 of 16000", Over: 10, Target: "0", Met: true},
		{Name: "attack packets at the customer in the 5.00 s after the leader was killed", Got: "1 of 100000", Over: 10, Target: "0"},
	}
	if diff := cmp.Diff(want, r.Figures()); diff != "" {
		t.Errorf("Figures() (-want +got):\n%s", diff)
	}
	if got := r.Steadiness(); len(got) != 1 || got[0].Runs != 10 {
		t.Errorf("Steadiness() = %v, want one scenario with 10 runs", got)
	}
}

// TestRemoveStaleTempDirs checks that the temporary directory of a drill whose process has ended is
// removed, and that of a running drill is kept.
func TestRemoveStaleTempDirs(t *testing.T) {
	in := t.TempDir()
	ended := exec.Command("true")
	if err := ended.Run(); err != nil {
		t.Fatal(err)
	}
	dead, alive := filepath.Join(in, fmt.Sprintf("%s%d-1", tempDirPrefix, ended.Process.Pid)), filepath.Join(in, fmt.Sprintf("%s%d-1", tempDirPrefix, os.Getpid()))
	if err := errors.Join(os.Mkdir(dead, 0o700), os.Mkdir(alive, 0o700)); err != nil {
		t.Fatal(err)
	}
	removeStaleTempDirs(in)
	if _, err := os.Stat(dead); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Stat(directory of an ended process) error = %v, want ErrNotExist", err)
	}
	if _, err := os.Stat(alive); err != nil {
		t.Errorf("Stat(directory of a running process) error = %v, want nil", err)
	}
}
