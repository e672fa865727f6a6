package drill

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// Store is a directory with one subdirectory per drill session. Each subdirectory holds the
// session's records and its report as HTML, Markdown and JSON.
type Store struct{ Dir string }

// sessionTimeLayout is the time layout for the names of session directories and records. The names
// sort chronologically.
const sessionTimeLayout = "20060102T150405Z"

// recordSuffix is the file name suffix that distinguishes records from reports.
const recordSuffix = ".record.json"

// CreateSession creates the directory of a new session and returns its path. The returned function abandon
// removes the directories that CreateSession created, unless a record has been saved.
func (s Store) CreateSession(now time.Time) (session string, abandon func(), err error) {
	_, err = os.Stat(s.Dir)
	isNew := errors.Is(err, os.ErrNotExist)
	if err := os.MkdirAll(s.Dir, 0o750); err != nil {
		return "", nil, fmt.Errorf("cannot create the drill's directory: %w", err)
	}
	for {
		name := filepath.Join(s.Dir, now.UTC().Format(sessionTimeLayout))
		err := os.Mkdir(name, 0o750)
		if errors.Is(err, os.ErrExist) {
			now = now.Add(time.Second)
			continue
		}
		if err != nil {
			return "", nil, fmt.Errorf("cannot create the drill's directory: %w", err)
		}
		// Remove fails on a directory that is not empty, so saved records are kept.
		return name, func() {
			if os.Remove(name) == nil && isNew {
				_ = os.Remove(s.Dir)
			}
		}, nil
	}
}

// Save writes a record into the directory of a session. A session may hold several records of the
// same scenario.
func (s Store) Save(session string, r *Record) error {
	text, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("cannot save the record of %s: %w", r.Scenario, err)
	}
	name := filepath.Join(session, fmt.Sprintf("%s-%s%s", r.Began.UTC().Format(sessionTimeLayout), r.Scenario, recordSuffix))
	if err := os.WriteFile(name, text, 0o640); err != nil {
		return fmt.Errorf("cannot save the record of %s: %w", r.Scenario, err)
	}
	return nil
}

// Sessions returns the names of the sessions that have at least one record, oldest first.
func (s Store) Sessions() ([]string, error) {
	entries, err := os.ReadDir(s.Dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot list the drills: %w", err)
	}
	var out []string
	for _, e := range entries {
		if _, err := time.Parse(sessionTimeLayout, e.Name()); err != nil || !e.IsDir() {
			continue
		}
		if records, err := filepath.Glob(filepath.Join(s.Dir, e.Name(), "*"+recordSuffix)); err == nil && len(records) > 0 {
			out = append(out, e.Name())
		}
	}
	return out, nil
}

// Report reads and evaluates the records of a session. Each run includes the results of earlier
// runs of the same scenario.
func (s Store) Report(session string) (*Report, error) {
	sessions, err := s.Sessions()
	if err != nil {
		return nil, err
	}
	name := filepath.Base(session)
	if !slices.Contains(sessions, name) {
		return nil, fmt.Errorf("cannot build a report for %q: there is no such drill in %s; the drills are %s", name, s.Dir, strings.Join(sessions, ", "))
	}
	out := &Report{}
	past := map[string][]PastRun{}
	for _, each := range sessions {
		records, err := s.readRecords(each)
		if err != nil {
			return nil, err
		}
		for _, r := range records {
			run := Run{Record: r, Result: EvaluateRun(r), Earlier: slices.Clone(past[r.Scenario])}
			past[r.Scenario] = append(past[r.Scenario], PastRun{Began: r.Began, Score: run.Result.Score, Passed: run.Result.Passed, Effect: run.Slowest()})
			if each == name {
				out.Runs = append(out.Runs, run)
			}
		}
		if each == name {
			break
		}
	}
	return out, nil
}

func (s Store) readRecords(session string) ([]*Record, error) {
	files, err := filepath.Glob(filepath.Join(s.Dir, session, "*"+recordSuffix))
	if err != nil {
		return nil, fmt.Errorf("cannot list the records: %w", err)
	}
	var out []*Record
	for _, f := range files {
		text, err := os.ReadFile(f)
		if err != nil {
			return nil, fmt.Errorf("cannot read a record: %w", err)
		}
		r := &Record{}
		if err := json.Unmarshal(text, r); err != nil {
			return nil, fmt.Errorf("cannot read record %q: %w; remove it, or its session", f, err)
		}
		if r.Format != RecordFormat {
			return nil, fmt.Errorf("cannot read record %q: it has format %d, but this version supports %d", f, r.Format, RecordFormat)
		}
		if slices.ContainsFunc(r.Traffic, func(s Series) bool { return len(s.Sent) != len(s.Arrived) }) {
			return nil, fmt.Errorf("cannot read record %q: it is incomplete; remove it, or its session", f)
		}
		out = append(out, r)
	}
	return out, nil
}

// Write writes the report as HTML, Markdown and JSON into the session's directory, together with
// the evidence for third-party routers. It returns the path of the HTML page.
func (s Store) Write(session string, r *Report) (string, error) {
	dir := filepath.Join(s.Dir, filepath.Base(session))
	for name, write := range map[string]func(io.Writer) error{"report.html": r.HTML, "report.md": r.Markdown, "report.json": r.JSON} {
		f, err := os.Create(filepath.Join(dir, name))
		if err != nil {
			return "", fmt.Errorf("cannot write the report: %w", err)
		}
		if err := errors.Join(write(f), f.Close()); err != nil {
			return "", err
		}
	}
	return filepath.Join(dir, "report.html"), writeEvidence(dir, r)
}
