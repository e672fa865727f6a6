package newnode

import (
	"fmt"
	"os"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/tidegate/tidegate/internal/node"
)

// SetProbes turns the probes of the local node on or off in its config file.
func (p *ClusterSpec) SetProbes() error {
	line := probesLine(p.Probes)
	return p.editConfig(line, func(data []byte) ([]byte, error) {
		if before, after, ok := strings.Cut(string(data), "\n"+probesLine(!p.Probes)); ok {
			return []byte(before + "\n" + line + after), nil
		}
		return withSection(data, line)
	})
}

// editConfig changes the local node's config file, provided that the result is valid. The argument
// setting is the line that the operator must add manually if the change fails.
func (p *ClusterSpec) editConfig(setting string, change func([]byte) ([]byte, error)) error {
	data, err := os.ReadFile(p.ConfigFile())
	if err == nil {
		data, err = change(data)
	}
	if err == nil {
		_, err = node.ParseConfig(p.ConfigFile(), p.Dir, data)
	}
	if err == nil {
		err = overwriteFile(p.ConfigFile(), data)
	}
	if err != nil {
		return fmt.Errorf("cannot change %q, so write %s there yourself: %w", p.ConfigFile(), setting, err)
	}
	return nil
}

// withSection returns the text of a config file with a further top-level section, which is one line.
func withSection(data []byte, section string) ([]byte, error) {
	var file yaml.Node
	if err := yaml.Unmarshal(data, &file); err != nil {
		return nil, err
	}
	if top := file.Content[0]; top.Style == yaml.FlowStyle {
		return withFirstEntry(data, top, section)
	}
	text := string(data)
	if !strings.HasSuffix(text, "\n") {
		text += "\n"
	}
	return []byte(text + section + "\n"), nil
}
