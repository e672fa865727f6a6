package admin

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/tidegate/tidegate/internal/cli/daemon"
	"github.com/tidegate/tidegate/internal/cli/newnode"
	"github.com/tidegate/tidegate/internal/cli/routers"
	"github.com/tidegate/tidegate/internal/node"
	"github.com/tidegate/tidegate/internal/router/enforcer"
)

// isServiceFile reports whether file has the name of the collector's or the enforcer's file, and is
// therefore not a node's config file.
func isServiceFile(file string) bool {
	name := filepath.Base(file)
	return name == newnode.FlowsFile || name == filepath.Base(enforcer.DefaultServiceFile)
}

// checkServices checks the files of the collector and the enforcer that are in the same directory
// as the given file. Each may be absent, unless it is that file.
func checkServices(given string) (found []node.Finding) {
	for _, service := range []struct {
		what, name string
		check      func(file string) (caution string, err error)
	}{
		{"collector", newnode.FlowsFile, checkCollectorFile},
		{"enforcer", filepath.Base(enforcer.DefaultServiceFile), checkEnforcerFile},
	} {
		file := filepath.Join(filepath.Dir(given), service.name)
		if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) && service.name != filepath.Base(given) {
			continue
		}
		finding := node.Finding{Grade: node.Good, What: service.what, Text: file}
		if caution, err := service.check(file); err != nil {
			finding.Grade = node.Bad
			finding.Text = "it would not start with " + file + ": " + err.Error()
		} else if caution != "" {
			finding.Grade = node.Caution
			finding.Text = file + ": " + caution
		}
		found = append(found, finding)
	}
	return found
}

func checkCollectorFile(file string) (caution string, err error) {
	data, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrPermission) { // systemd reads the file as root.
		return "this user cannot read it; run the check as root", nil
	}
	if err != nil {
		return "", err
	}
	return daemon.CheckFlowsArgs(newnode.CollectorArgs(string(data)), filepath.Dir(file))
}

func checkEnforcerFile(file string) (caution string, err error) {
	return "", routers.CheckEnforcerFile(file)
}
