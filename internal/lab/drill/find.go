package drill

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/lab/scenarios"
)

// scenarioExtension is the file name extension of the built-in scenarios.
const scenarioExtension = ".yaml"

// BuiltInScenarioNames returns the names of the scenarios that are embedded in the program.
func BuiltInScenarioNames() ([]string, error) {
	files, err := fs.Glob(scenarios.Files, "*"+scenarioExtension)
	if err != nil {
		return nil, fmt.Errorf("cannot list the scenarios: %w", err)
	}
	for i, f := range files {
		files[i] = strings.TrimSuffix(f, scenarioExtension)
	}
	return files, nil
}

// Find loads the named scenarios. Each name is a built-in scenario, "all" for all built-in
// scenarios, or a file that ends in .yaml, .yml or .json. The returned error lists the problems of
// all the scenarios.
func Find(names []string, lab Lab) ([]*Scenario, error) {
	known, err := BuiltInScenarioNames()
	if err != nil {
		return nil, err
	}
	var out []*Scenario
	var errs []error
	for _, name := range names {
		var some []string
		switch {
		case name == "all":
			some = known
		case strict.IsFile(name) || slices.Contains(known, name):
			some = []string{name}
		default:
			errs = append(errs, &client.UsageError{Text: fmt.Sprintf("there is no scenario %q; use %s, all, or a file that ends in .yaml, .yml or .json",
				name, strings.Join(known, ", "))})
		}
		for _, one := range some {
			s, err := loadScenario(one, lab)
			if err != nil {
				errs = append(errs, err)
				continue
			}
			out = append(out, s)
		}
	}
	if err := errors.Join(errs...); err != nil {
		return nil, &client.UsageError{Text: err.Error()}
	}
	return out, nil
}

func loadScenario(name string, lab Lab) (*Scenario, error) {
	if strict.IsFile(name) {
		text, err := os.ReadFile(name)
		if err != nil {
			return nil, fmt.Errorf("cannot read the scenario: %w", err)
		}
		return Read(name, text, lab)
	}
	text, err := fs.ReadFile(scenarios.Files, name+scenarioExtension)
	if err != nil {
		return nil, fmt.Errorf("cannot read the scenario: %w", err)
	}
	return Read(path.Join("internal/lab/scenarios", name+scenarioExtension), text, lab)
}

// List returns a summary of each built-in scenario.
func List(lab Lab) ([]output.Scenario, error) {
	all, err := Find([]string{"all"}, lab)
	if err != nil {
		return nil, err
	}
	out := make([]output.Scenario, 0, len(all))
	for _, s := range all {
		out = append(out, output.Scenario{Name: s.Name, Title: s.Title, Lasts: output.FormatDuration(s.Lasts), Detector: s.Detector.description()})
	}
	return out, nil
}
