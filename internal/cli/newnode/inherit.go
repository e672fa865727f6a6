package newnode

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// InheritDetection copies the settings of this machine's collector into the spec, for use on the
// new nodes. Exporters that are already in the spec replace the collector's --from option. It
// returns the steps that the operator must perform manually.
func (p *ClusterSpec) InheritDetection() (cautions []string, err error) {
	file := filepath.Join(p.Dir, FlowsFile)
	data, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the collector's settings: %w", err)
	}
	options := parseOptionsLine(string(data))
	// These flags differ between machines, so they are not inherited. FlowsOptions generates those
	// that a new node needs.
	local := []string{"--detect", "--listen", "--answer", "--answer-tls", "--server", "--tls-dir", "--data", "--name"}
	named := len(p.Exporters) > 0
	for _, option := range options {
		flag, value, _ := strings.Cut(strings.Replace(option, "=", " ", 1), " ")
		switch {
		case flag == "--from" && !named:
			for text := range strings.SplitSeq(strings.Trim(value, `'"`), ",") {
				exporter, err := spelling.Prefix(text)
				if err != nil {
					return nil, fmt.Errorf("cannot read --from in %q: %w; specify the routers with --exporter", file, err)
				}
				p.Exporters = append(p.Exporters, exporter)
			}
		case flag == "--from" || slices.Contains(local, flag):
		case flag == "--detect-config":
			cautions = append(cautions, "Copy "+value+" to the same path on each new machine: its collector does not start without it.")
			p.FlowsExtra = append(p.FlowsExtra, option)
		default:
			p.FlowsExtra = append(p.FlowsExtra, option)
		}
	}
	detects := slices.Contains(options, "--detect") || slices.Contains(options, "--detect=true")
	if !named && (!detects || len(p.Exporters) == 0) {
		p.Exporters = nil
		return []string{"The new nodes get no collector: " + file + " lacks --detect or --from. Set one up with --exporter."}, nil
	}
	return append(cautions, "Add the new nodes to --server in "+file+", and restart its collector."), nil
}

// parseOptionsLine returns the flags of the last OPTIONS line in the given file contents. Each
// element holds one flag together with its value.
func parseOptionsLine(file string) []string {
	var line string
	for l := range strings.Lines(strings.ReplaceAll(file, "\\\n", " ")) {
		if value, ok := strings.CutPrefix(strings.TrimSpace(l), "OPTIONS="); ok {
			line = value
		}
	}
	if unquoted, err := strconv.Unquote(line); err == nil {
		line = unquoted
	} else {
		line = strings.Trim(line, `'"`)
	}
	var options []string
	for word := range strings.FieldsSeq(line) {
		if strings.HasPrefix(word, "-") || len(options) == 0 {
			options = append(options, word)
		} else {
			options[len(options)-1] += " " + word
		}
	}
	return options
}
