package node

import (
	"path/filepath"
	"regexp"

	"github.com/tidegate/tidegate/internal/config/strict"
)

// SalvageConfig returns the readable parts of a config file that ReadConfig rejects, with defaults
// for the rest. CLI commands use it to reach a node that is still running although its config file
// has become invalid. The result must not be used to start a node.
func SalvageConfig(file string) (cfg Config, ok bool) {
	data, err := readFileLimited(file)
	if err != nil || len(data) > maxConfigSize {
		return Config{}, false
	}
	dir, err := filepath.Abs(filepath.Dir(file))
	if err != nil {
		return Config{}, false
	}
	r := strict.NewReader(file)
	top, ok := r.ParseRootSection(data)
	if !ok {
		r = strict.NewReader(file)
		top, ok = r.ParseRootSection(validYAMLSections(data))
	}
	if !ok {
		return Config{}, false
	}
	return decodeConfig(r, top, dir), true
}

// validYAMLSections returns the top-level sections of a YAML file that have no syntax error.
func validYAMLSections(data []byte) (valid []byte) {
	section := regexp.MustCompile(`(?m)^\w.*(?:\n[^\w\n].*|\n$)*`)
	for _, one := range section.FindAll(data, -1) {
		if _, ok := strict.NewReader("").ParseRootSection(one); ok {
			valid = append(valid, one...)
			valid = append(valid, '\n')
		}
	}
	return valid
}
