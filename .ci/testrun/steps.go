package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

// integration holds the black-box tests, which need the built binary and, most of them, root.
const integration = "github.com/tidegate/tidegate/integration"

// faults is the part of them that breaks processes, networks and disks under a cluster at work: a step of its own.
const faults = integration + "/faults"

// drills plays every scenario in a lab of namespaces: a step of its own as well, with the tests of what it is judged by.
const drills = integration + "/lab/drill"

// faketime is in integration, but its tests need the race detector, and neither the binary nor root.
const faketime = integration + "/faketime"

// isPure reports whether a package starts no goroutine, as integration/imports_test.go demands of these.
func isPure(pkg string) bool {
	return slices.ContainsFunc([]string{"policy", "bgp/flowspec", "bgp/profile", "bgp/render", "bgp/wanted"}, func(pure string) bool {
		return inside(pkg, "github.com/tidegate/tidegate/"+pure)
	})
}

// self is this program: ./... does not reach it, because of the dot in .ci.
const self = "./.ci/testrun"

// supply checks licences and known vulnerabilities; the same holds for it.
const supply = "./.ci/supply"

// A step is one line of the report: a command, or tests.
type step struct {
	name string
	// run does the work. Tests go into the tally; the error says what no test could say.
	run func(r *runner, ctx context.Context, t *tally) error
	// beside is a step that runs at the same time with the lowest priority: this one often waits for routers and timers.
	beside *step
}

// outcome is what became of a step.
type outcome struct {
	name    string
	tests   []result
	err     error
	note    string // why a step had nothing to do
	elapsed time.Duration
}

// nothingError ends a step that had good reason to do nothing; its text is the reason.
type nothingError string

func (e nothingError) Error() string { return string(e) }

// runner knows the surroundings that the steps depend on.
type runner struct {
	out      io.Writer
	fuzztime time.Duration
	binary   string   // absolute path of the built tidegate, which integration tests start
	quick    bool     // tests run with -short, and without the slow ones
	slow     []string // names of those
	root, ci bool
	yields   bool // everybody else gets the processors first
}

// plan returns the steps of a target. "test" is the usual suite: every kind of test, with fewer cases (testing.Short) and
// without the tests that are marked slow; fuzz targets run their seeds. "all" runs everything.
// A test belongs to exactly one step of "all":
//   - TestProperty… runs millions of cases and goes without the race detector;
//   - integration/faults breaks a cluster of real processes;
//   - integration/lab/drill plays the scenarios;
//   - everything else in integration/, except faketime, runs against the built binary;
//   - every other test, example and fuzz seed runs once, under the race detector. In "test" those of pure packages go without
//     it, in the step of the properties.
func (r *runner) plan(target string) ([]step, error) {
	race := step{name: "race", run: (*runner).race}
	property := step{name: "property", run: (*runner).property}
	fuzz := step{name: "fuzz", run: (*runner).fuzz}
	interop := step{name: "interop", run: (*runner).interop}
	faults := step{name: "faults", run: (*runner).faults}
	drills := step{name: "drills", run: (*runner).drills}
	lint := step{name: "lint", run: command("make", "--no-print-directory", "--keep-going", "--jobs=2", "--output-sync=target", "lint")}
	before := []step{
		{name: "setup", run: (*runner).setup},
		{name: "tools", run: command("make", "--no-print-directory", "tools")},
		{name: "build", run: command("make", "--no-print-directory", "build")},
	}
	switch target {
	case "test":
		r.quick = true
		race.beside, interop.beside = &lint, &property
		return append(before, race, interop, faults, drills), nil
	case "all":
		before = append(before, step{name: "axe", run: command("make", "--no-print-directory", "axe")},
			step{name: "clickhouse", run: command("make", "--no-print-directory", "clickhouse")})
		return append(before, lint, race, property, fuzz, interop, faults, drills), nil
	case "unit":
		return []step{{name: "unit", run: (*runner).unit}}, nil
	case "race":
		return []step{race}, nil
	case "property":
		return []step{property}, nil
	case "fuzz":
		return []step{fuzz}, nil
	case "interop":
		return []step{interop}, nil
	case "faults":
		return []step{faults}, nil
	case "drills":
		return []step{drills}, nil
	default:
		return nil, fmt.Errorf("cannot run %q: want test, all, unit, race, property, fuzz, interop, faults or drills", target)
	}
}

// buffer keeps the output of a step until its end. The go command's errors and the tally write to it at once.
type buffer struct {
	mu   sync.Mutex // guards text
	text strings.Builder
}

func (b *buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

// steps runs s and what runs beside it, whose output follows as a whole.
func (r *runner) steps(ctx context.Context, s step) []outcome {
	if s.beside == nil {
		return []outcome{r.step(ctx, s)}
	}
	var out buffer
	other := *r
	other.out, other.yields = &out, true
	ended := make(chan outcome)
	go func() { ended <- other.step(ctx, *s.beside) }()
	both := []outcome{r.step(ctx, s), <-ended}
	fmt.Fprint(r.out, out.text.String())
	return both
}

// step runs s, timed.
func (r *runner) step(ctx context.Context, s step) outcome {
	fmt.Fprintf(r.out, "\n== %s\n", s.name)
	t := newTally(s.name, r.out)
	start := time.Now()
	err := s.run(r, ctx, t)
	o := outcome{name: s.name, err: err, elapsed: time.Since(start)}
	var nothing nothingError
	if errors.As(err, &nothing) {
		o.err, o.note = nil, nothing.Error()
		fmt.Fprintf(r.out, "nothing done: %s\n", o.note)
	}
	o.tests = t.results()
	return o
}

// setup installs the routers. Without root it is left to the tests to say what they miss;
// in CI that would end in skips, which fail, so it is an error at once.
func (r *runner) setup(ctx context.Context, t *tally) error {
	if r.root {
		return command(".ci/setup")(r, ctx, t)
	}
	if r.ci {
		return errors.New("cannot install the routers: not root, and CI=true allows no skip")
	}
	return nothingError("not root, so no routers were installed (sudo make setup does it) " +
		"and the tests that need namespaces skip")
}

// command returns a step that succeeds when the command does.
func command(name string, args ...string) func(*runner, context.Context, *tally) error {
	return func(r *runner, ctx context.Context, _ *tally) error {
		cmd := r.child(ctx, name, args...)
		cmd.Stdout, cmd.Stderr = r.out, r.out
		err := cmd.Run()
		bury(ctx, cmd)
		if err != nil {
			return fmt.Errorf("cannot complete %q: %w", strings.Join(cmd.Args, " "), err)
		}
		return nil
	}
}

func (r *runner) unit(ctx context.Context, t *tally) error {
	pkgs, err := packages(ctx, unitTests)
	if err != nil {
		return err
	}
	return r.test(ctx, t, pkgs, "-timeout=10m", r.skip("^TestProperty"))
}

func (r *runner) race(ctx context.Context, t *tally) error {
	pkgs, err := packages(ctx, unitTests)
	if err != nil {
		return err
	}
	if r.quick {
		pkgs = slices.DeleteFunc(pkgs, isPure)
	}
	return r.test(ctx, t, pkgs, "-race", "-timeout=10m", r.skip("^TestProperty"))
}

func (r *runner) property(ctx context.Context, t *tally) error {
	pkgs, err := packages(ctx, properties)
	if err != nil {
		return err
	}
	if r.quick {
		pure, err := packages(ctx, func(pkg goPackage, functions []string) bool {
			return isPure(pkg.ImportPath) && unitTests(pkg, functions)
		})
		if err != nil {
			return err
		}
		if err := r.test(ctx, t, pure, "-timeout=10m", r.skip()); err != nil {
			return err
		}
		pkgs = slices.DeleteFunc(pkgs, isPure)
	}
	return r.test(ctx, t, pkgs, "-timeout=25m", "-run=^TestProperty", r.skip())
}

// fuzzAtOnce is how many targets are fuzzed at a time: one is built while another runs. They share the processors.
const fuzzAtOnce = 2

// fuzz gives every target its time. One go command fuzzes one target of one package.
func (r *runner) fuzz(ctx context.Context, t *tally) error {
	targets, err := fuzzTargets(ctx)
	if err != nil {
		return err
	}
	if len(targets) == 0 {
		return errors.New("no fuzz target found: every codec and parser has one, so the search is broken")
	}
	errs := make([]error, len(targets))
	var mu sync.Mutex // guards t and r.out
	var g errgroup.Group
	g.SetLimit(fuzzAtOnce)
	for i, target := range targets {
		g.Go(func() error {
			var out buffer // whole, not mixed with that of another target
			one := runner{out: &out, fuzztime: r.fuzztime, binary: r.binary, root: r.root, ci: r.ci}
			results, err := one.fuzzOne(ctx, t.step, target)
			errs[i] = err
			mu.Lock()
			defer mu.Unlock()
			t.done = append(t.done, results...)
			fmt.Fprint(r.out, out.text.String())
			return nil // the other targets run on
		})
	}
	return errors.Join(append(errs, g.Wait())...)
}

// fuzzAttempts bounds the repetitions that deadlineRace causes.
const fuzzAttempts = 3

// fuzzOne fuzzes one target, again if the go command tripped over its own clock.
func (r *runner) fuzzOne(ctx context.Context, step string, target fuzzTarget) ([]result, error) {
	for attempt := 1; ; attempt++ {
		one := newTally(step, r.out)
		one.verbose = true
		// An input that finds something new is made smaller, for up to a minute by default: with long seeds, such as a
		// router's table, all of fuzztime would go into the first one.
		err := r.test(ctx, one, []string{target.pkg}, "-timeout=10m", "-run=^$",
			"-fuzz=^"+target.name+"$", "-fuzztime="+r.fuzztime.String(), "-fuzzminimizetime=100x",
			"-parallel="+strconv.Itoa(max(1, runtime.GOMAXPROCS(0)/fuzzAtOnce)))
		if err == nil && attempt < fuzzAttempts && deadlineRace(one.results()) {
			fmt.Fprintf(r.out, "%s again: no input failed, the end of -fuzztime did (go.dev/issue/75804)\n", target.name)
			continue
		}
		return one.results(), err
	}
}

// deadlineRace recognises the failure that go before 1.27 reports now and then when
// -fuzztime is over: the deadline as an error, and no failing input.
func deadlineRace(rs []result) bool {
	found := false
	for _, r := range rs {
		if r.action != failed {
			continue
		}
		if reason(r.output) != "context deadline exceeded" || found {
			return false
		}
		found = true
	}
	return found
}

// interop runs the integration tests one package at a time: they own loopback addresses,
// namespaces and daemons.
func (r *runner) interop(ctx context.Context, t *tally) error {
	t.verbose = true
	pkgs, err := packages(ctx, interopTests)
	if err != nil {
		return err
	}
	limit := "-timeout=15m"
	if !r.quick { // 100 leaders are killed, one after the other; the largest package takes half an hour
		limit = "-timeout=50m"
	}
	return r.test(ctx, t, pkgs, "-count=1", "-p=1", limit, r.skip())
}

// faults breaks what can break, for some minutes, and prints the scoreboard.
func (r *runner) faults(ctx context.Context, t *tally) error {
	t.verbose = true
	text := filepath.Join(filepath.Dir(r.binary), "faults.txt")
	if err := handOver("FAULTS_SCORE", text, text); err != nil {
		return err
	}
	if err := r.test(ctx, t, []string{faults}, "-count=1", "-timeout=20m", r.skip()); err != nil {
		return err
	}
	r.show(text, "")
	return nil
}

// drills plays every scenario with real packets, and prints the figures that are promised.
func (r *runner) drills(ctx context.Context, t *tally) error {
	t.verbose = true
	kept := filepath.Join(filepath.Dir(r.binary), "drills")
	text := filepath.Join(kept, "figures.txt")
	if err := handOver("TIDEGATE_DRILLS", kept, text); err != nil {
		return err
	}
	if err := r.test(ctx, t, []string{drills}, "-count=1", "-timeout=15m", r.skip()); err != nil {
		return err
	}
	r.show(text, fmt.Sprintf("(reports: %s)\n", kept))
	return nil
}

// handOver tells a test by a variable where to write, and removes what an earlier run wrote there.
func handOver(variable, value, text string) error {
	if err := os.Setenv(variable, value); err != nil {
		return fmt.Errorf("cannot say where the figures go: %w", err)
	}
	if err := os.Remove(text); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("cannot remove older figures: %w", err)
	}
	return nil
}

// show prints what a test wrote. Where nothing was, the tests that were skipped or failed say why.
func (r *runner) show(path, after string) {
	if text, err := os.ReadFile(path); err == nil {
		fmt.Fprintf(r.out, "%s%s", text, after)
	}
}

// skip is the flag that leaves out the slow tests of a quick run, and what matches one of the patterns.
func (r *runner) skip(patterns ...string) string {
	for _, name := range r.slow {
		patterns = append(patterns, "^"+name+"$")
	}
	return "-skip=" + strings.Join(patterns, "|")
}

// test runs `go test -json` and feeds the tally. A failed test is not an error here, it is
// a count; an error is a failure that no test accounts for.
func (r *runner) test(ctx context.Context, t *tally, pkgs []string, args ...string) error {
	if len(pkgs) == 0 {
		return errors.New("no package has such tests, so the search for them is broken")
	}
	if r.quick {
		args = append(args, "-short", "-vet=off") // lint vets all code
	}
	cmd := r.child(ctx, "go", slices.Concat([]string{"test", "-json"}, args, pkgs)...)
	cmd.Stderr = r.out
	cmd.Env = append(os.Environ(), "TIDEGATE_BIN="+r.binary)
	if slices.Contains(args, "-race") {
		cmd.Env = append(cmd.Env, "CGO_ENABLED=1") // the Makefile turns it off for all else
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return fmt.Errorf("cannot read from go test: %w", err)
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("cannot start go test: %w", err)
	}
	before := t.counts()
	readErr := t.read(stdout)
	waitErr := cmd.Wait()
	bury(ctx, cmd)
	t.finish()
	after := t.counts()
	switch {
	case readErr != nil:
		return fmt.Errorf("cannot read the output of go test: %w", readErr)
	case waitErr != nil && after.failed == before.failed:
		return fmt.Errorf("go test failed outside of any test: %w", waitErr)
	case after == before:
		return fmt.Errorf("no test ran in %s: the pattern matches nothing", strings.Join(pkgs, " "))
	default:
		return nil
	}
}

// child prepares a process in a process group of its own. Cancelling interrupts the whole
// group: a go command that is stopped alone leaves the test binary running.
func (r *runner) child(ctx context.Context, name string, args ...string) *exec.Cmd {
	if r.yields {
		name, args = "nice", slices.Concat([]string{"-n", "19", name}, args)
	}
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) }
	cmd.WaitDelay = 20 * time.Second
	return cmd
}

// bury kills what a cancelled command left in its group. It is called after Wait.
func bury(ctx context.Context, cmd *exec.Cmd) {
	if ctx.Err() != nil && cmd.Process != nil {
		// That nobody is left is the usual answer.
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
	}
}
