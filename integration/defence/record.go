package main

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
)

// recordPath returns the directory of the run's decision record, relative to the directory of the
// flag -record. The path is built from the run's flags and not from its title, because the title
// may be reworded.
func (r *run) recordPath() string {
	flags := cmp.Or(r.target.args, r.Set)
	words := fmt.Sprintf("%s %s %s seed %d", flags, r.Export, r.Profile, r.Seed)
	name := strings.Join(regexp.MustCompile(`[[:alnum:]][[:alnum:].]*`).FindAllString(words, -1), "-")
	return filepath.Join(r.target.name, name)
}

// checkRecordPaths returns an error if one run would overwrite the record of another.
func checkRecordPaths(runs []*run) error {
	taken := map[string]bool{}
	for _, r := range runs {
		path := r.recordPath()
		if taken[path] {
			return fmt.Errorf("-record cannot write two runs to %s", path)
		}
		taken[path] = true
	}
	return nil
}
