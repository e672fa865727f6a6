package controller

import (
	"bytes"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/policy/record"
)

// Flags that replay one simulation or run more of them.
const (
	flagSeed  = "world.seed"
	flagSteps = "world.steps"
	flagHours = "world.hours"
	flagFirst = "world.first"
	// flagStories is used by TestPropertyStories.
	flagStories = "world.stories"
)

func TestMain(m *testing.M) {
	flag.Uint64(flagSeed, 0, "run only the simulation with this seed, and log its trace")
	flag.Int(flagSteps, 0, "stop that simulation after this many steps; 0 runs it to the end")
	flag.Int(flagHours, 10_000, "run simulations for this many attack-hours")
	flag.Uint64(flagFirst, storyWorlds+1, "the first seed; those before are run by TestPropertyStories")
	flag.String(flagStories, "", "write the stories that TestPropertyStories compares into this directory")
	os.Exit(m.Run())
}

func flagValue[T any](name string) T {
	v, _ := flag.Lookup(name).Value.(flag.Getter).Get().(T)
	return v
}

// seeded returns the random source for a seed.
func seeded(seed uint64) rand.Source { return rand.NewPCG(seed, 20261124) }

// runWorld runs the simulation of a seed for the given number of steps, or to its end if steps
// is 0. It returns the first violated invariant as an error.
func runWorld(seed uint64, steps int, fault faults) (*world, error) {
	fault.latest = fault.latest || fault.scrubbers || seed > storyWorlds
	w, err := newWorld(seeded(seed), fault)
	if err == nil {
		err = w.run(steps)
	}
	return w, err
}

// story returns the last lines of the simulation's trace.
func (w *world) story(lines int) string {
	return strings.Join(w.trace[max(0, len(w.trace)-lines):], "\n")
}

// replayCommand returns the command that reruns the simulation of a seed up to a step.
func replayCommand(seed uint64, steps int) string {
	return fmt.Sprintf("go test -tags slow ./controller -run '^TestPropertyWorld$' -v -args -%s=%d -%s=%d", flagSeed, seed, flagSteps, steps)
}

// TestSimulationIsDeterministic checks that a seed always produces the same simulation, so that the
// command printed for a violation reproduces it at the same step.
func TestSimulationIsDeterministic(t *testing.T) {
	const seed = 3
	first, err := runWorld(seed, 2500, faults{})
	if err != nil {
		t.Fatal(err)
	}
	second, err := runWorld(seed, 2500, faults{})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(first.trace, second.trace); diff != "" || first.newest().Digest() != second.newest().Digest() {
		t.Errorf("two runs of seed %d differ in their trace or final state (-first +second):\n%s", seed, diff)
	}
	// A replay up to the violating step must fail at exactly that step.
	// The fault removes every expiry from the log, which violates the lifetime invariant.
	fault := func() faults {
		return faults{entry: withoutChanges(isEnd(record.EndExpired)), only: "nothing outlives its lifetime"}
	}
	broke, err := runWorld(seed, 0, fault())
	if !breaks(err, "nothing outlives its lifetime") {
		t.Fatalf("simulation without expiries = %v, want a violation of the lifetime invariant", err)
	}
	again, sameErr := runWorld(seed, broke.steps, fault())
	if sameErr == nil || sameErr.Error() != err.Error() || again.steps != broke.steps {
		t.Errorf("first run failed at step %d with %v, replay at step %d with %v; want the same", broke.steps, err, again.steps, sameErr)
	}
	if before, err := runWorld(seed, broke.steps-1, fault()); err != nil {
		t.Errorf("a replay that stops one step earlier failed at step %d with %v, want no error", before.steps, err)
	}
	if cmd := replayCommand(seed, broke.steps); !strings.Contains(cmd, fmt.Sprintf("-world.seed=%d -world.steps=%d", seed, broke.steps)) {
		t.Errorf("replay command = %q, want it to name seed %d and step %d", cmd, seed, broke.steps)
	}
}

// fuzzSource is a random source that a fuzzer controls. Each value uses two bytes of data, and only
// the generator once data is exhausted.
type fuzzSource struct {
	data []byte
	rest *rand.PCG
}

// Uint64 implements rand.Source.
func (o *fuzzSource) Uint64() uint64 {
	v := o.rest.Uint64()
	if len(o.data) < 2 {
		return v
	}
	v = v>>16 | uint64(o.data[0])<<56 | uint64(o.data[1])<<48
	o.data = o.data[2:]
	return v
}

// FuzzWorld checks the invariants in a simulation whose random choices come from the fuzzer.
func FuzzWorld(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte("a tide gate lets the river out and shuts when the sea surges in"))
	f.Add(bytes.Repeat([]byte{0xff, 0x00, 0x80}, 300))
	f.Fuzz(func(t *testing.T, data []byte) {
		w, err := newWorld(&fuzzSource{data: data, rest: rand.NewPCG(1, 20261124)}, faults{})
		if err == nil {
			err = w.run(400)
		}
		if err != nil {
			t.Fatalf("step %d: %v\n%s", w.steps, err, w.story(30))
		}
	})
}
