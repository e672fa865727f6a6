package traffic

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"
)

// maxScenarios limits the size of a set, because each scenario's prefixes are distinguished by a
// single octet.
const maxScenarios = 254

// table is a generic TOML table, which can be merged with others before it is decoded into a
// struct.
type table map[string]any

// decodeInto decodes t into the struct that the argument points to. It returns an error for keys
// that the struct does not have.
func (t table) decodeInto(out any) error {
	data, err := json.Marshal(t)
	if err != nil {
		return err
	}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.DisallowUnknownFields()
	return decoder.Decode(out)
}

func parseTOML(text []byte, out any) error {
	var keys table
	if err := toml.Unmarshal(text, &keys); err != nil {
		return err
	}
	return keys.decodeInto(out)
}

func parseFile(path string, out any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := parseTOML(text, out); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// Load reads the scenarios of the set in directory whose names match the regular expression. A
// scenario's traffic does not depend on which other scenarios are selected.
func Load(directory string, names *regexp.Regexp, options Options) ([]*Scenario, error) {
	var set struct {
		Like string
		// Victims is the directory of victims.toml, relative to the set.
		Victims     string
		AttackShare float64 `json:"attack_share"`
	}
	err := parseFile(filepath.Join(directory, "set.toml"), &set)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	directory = filepath.Join(directory, set.Like)
	var victims map[string]victimSpec
	if err := parseFile(filepath.Join(directory, set.Victims, "victims.toml"), &victims); err != nil {
		return nil, err
	}
	paths, err := filepath.Glob(filepath.Join(directory, "[0-9]*.toml"))
	if err != nil {
		return nil, err
	}
	random := Seeded(options.Seed, filepath.Base(directory))
	numbers := rand.New(&random).Perm(maxScenarios)
	if len(paths) > len(numbers) {
		return nil, fmt.Errorf("%s has more than %d scenarios", directory, len(numbers))
	}
	var scenarios []*Scenario
	for i, path := range paths {
		name := strings.TrimSuffix(filepath.Base(path), ".toml")
		if !names.MatchString(name) {
			continue
		}
		scenario, err := loadScenario(path, name, victims, numbers[i]+1, options)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		for _, stream := range scenario.Streams() {
			if stream.Kind == Attack {
				stream.pps *= cmp.Or(set.AttackShare, 1)
			}
		}
		scenarios = append(scenarios, scenario)
	}
	return scenarios, nil
}

func loadScenario(path, name string, victims map[string]victimSpec, number int, options Options) (*Scenario, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var raw scenarioSpec
	if err := parseTOML(text, &raw); err != nil {
		return nil, err
	}
	var vary map[string]distribution
	if err := raw.Vary.decodeInto(&vary); err != nil {
		return nil, err
	}
	expanded := os.Expand(string(text), func(variable string) string {
		if vary[variable] == nil {
			return "$" + variable
		}
		random := Seeded(options.Seed, name, variable)
		return strconv.Itoa(vary[variable].draw(&random))
	})
	var spec scenarioSpec
	if err := parseTOML([]byte(expanded), &spec); err != nil {
		return nil, err
	}
	victim, known := victims[spec.Victim]
	if !known {
		return nil, fmt.Errorf("victims.toml has no %q", spec.Victim)
	}
	return newScenario(name, spec, victim, number, options)
}
