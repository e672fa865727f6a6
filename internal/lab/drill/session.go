package drill

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/lab/topology"
)

// Session is one invocation of `tidegate drill run`. It runs scenarios in a lab and saves their
// records in a Store.
type Session struct {
	Config
	Store     Store
	Scenarios []*Scenario
	// Repeat is the number of times that all scenarios are run. A value of 0 means once.
	Repeat int
	Screen *Screen
}

// Run runs the scenarios one after another, and returns the report and the path of its HTML page.
// It closes the lab before it returns. If ctx is cancelled, the records of completed scenarios are
// kept.
func (s *Session) Run(ctx context.Context, t *topology.Topology) (*Report, string, error) {
	if err := s.checkRequirements(t); err != nil {
		return nil, "", err
	}
	s.OnEvent, s.OnProgress = s.Screen.printEvent, s.Screen.printProgress
	// Create the directory first, so that an unwritable store is noticed before any scenario runs.
	dir, abandon, err := s.Store.CreateSession(time.Now())
	if err != nil {
		return nil, "", err
	}
	defer abandon()
	// Each round gets a new lab, because a cluster remembers its decisions for an hour.
	for round := range max(s.Repeat, 1) {
		began := time.Now()
		if t.Deployed() {
			s.Screen.PrintLine("Using the deployed lab %s: %d nodes.", t.Name, len(t.Nodes))
		} else {
			s.Screen.PrintLine("Starting the lab: %d nodes, three of which form the cluster.", len(t.Nodes))
		}
		testbed, err := Open(ctx, t, s.Config)
		if err != nil {
			return nil, "", err
		}
		s.Screen.PrintLine("The lab is ready after %s.", Offset(time.Since(began)))
		if s.People {
			s.Screen.PrintLine("%s", testbed.ConnectionInstructions())
		}
		err = s.runScenarios(ctx, dir, testbed, round*len(s.Scenarios))
		// The lab must be removed even if the user has interrupted the drill.
		if cerr := testbed.Close(); cerr != nil {
			err = errors.Join(err, fmt.Errorf("cannot remove the lab: %w", cerr))
		}
		if err != nil {
			if kept, _ := s.Store.readRecords(filepath.Base(dir)); len(kept) > 0 {
				s.Screen.PrintLine("\nThe completed runs are saved (%d); for their report, run: tidegate drill report --dir %s", len(kept), s.Store.Dir)
			}
			return nil, "", err
		}
	}
	r, page, err := s.Store.writeSessionReport(dir)
	if err == nil {
		s.Screen.PrintSummary(r)
	}
	return r, page, err
}

// checkRequirements returns an error if the host lacks something that the lab or a scenario needs,
// or if a scenario cannot run in a deployed lab.
func (s *Session) checkRequirements(t *topology.Topology) error {
	if err := topology.CheckRequirements(); err != nil {
		return err
	}
	needed := map[string]string{}
	if t.Deployed() {
		if err := checkRunnableInDeployedLab(t, s.Scenarios, s.Repeat); err != nil {
			return err
		}
	} else {
		needed["bird"] = "bird2" // The witness node runs BIRD.
	}
	if slices.ContainsFunc(s.Scenarios, func(x *Scenario) bool { return x.Detector == FastNetMon }) {
		needed["fastnetmon"] = "fastnetmon"
	}
	if slices.ContainsFunc(s.Scenarios, func(x *Scenario) bool { return x.Transit != nil }) {
		needed["tc"] = "iproute2"
	}
	if slices.ContainsFunc(s.Scenarios, (*Scenario).samplesTransit) {
		needed["nft"] = "nftables"
	}
	var missing []string
	for _, program := range slices.Sorted(maps.Keys(needed)) {
		if _, err := exec.LookPath(program); err != nil {
			missing = append(missing, fmt.Sprintf("the program %s (Debian package %s)", program, needed[program]))
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("cannot run the drill on this host: it needs %s", strings.Join(missing, ", "))
	}
	return nil
}

// runScenarios runs each scenario once and saves its record in dir. The argument before is the
// number of runs in earlier rounds.
func (s *Session) runScenarios(ctx context.Context, dir string, testbed *Testbed, before int) error {
	for n, x := range s.Scenarios {
		s.Screen.printScenarioStart(before+n+1, max(s.Repeat, 1)*len(s.Scenarios), x, fmt.Sprintf("%s, attacks reported by %s", x.Lasts, x.Detector.description()))
		r, err := testbed.RunScenario(ctx, x)
		if r != nil {
			s.Screen.printResult(Run{Record: r, Result: EvaluateRun(r)})
			err = errors.Join(err, s.Store.Save(dir, r))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// PreviewScenarios is like Run, but only previews the scenarios' signals on a running cluster. See PreviewOnCluster.
func (s *Session) PreviewScenarios(ctx context.Context, c *client.Client, where, source string, targets Targets) (*Report, string, error) {
	dir, abandon, err := s.Store.CreateSession(time.Now())
	if err != nil {
		return nil, "", err
	}
	defer abandon()
	for n, x := range s.Scenarios {
		if len(x.Steps) == 0 && len(s.Scenarios) > 1 {
			// The scenario has only legitimate traffic, so there is no signal to preview.
			continue
		}
		s.Screen.printScenarioStart(n+1, len(s.Scenarios), x, "preview only")
		r, err := PreviewOnCluster(ctx, c, where, source, x, targets, s.Screen.printEvent)
		if err != nil {
			return nil, "", err
		}
		r.Program = s.Version
		s.Screen.printResult(Run{Record: r, Result: EvaluateRun(r)})
		if err := s.Store.Save(dir, r); err != nil {
			return nil, "", err
		}
	}
	return s.Store.writeSessionReport(dir)
}

// writeSessionReport builds and writes the report of the session in dir. It returns the report and
// the path of its HTML page.
func (s Store) writeSessionReport(dir string) (*Report, string, error) {
	r, err := s.Report(dir)
	if err != nil {
		return nil, "", err
	}
	page, err := s.Write(dir, r)
	return r, page, err
}
