package integration_test

import (
	"context"
	"os"
	"slices"
	"testing"

	"go.yaml.in/yaml/v4"
)

// TestComposeCommandsKeepRulesWhileNodeRestarts runs the commands of the Compose file's services
// without containers. Stopping the node's service, as Docker does, must withdraw nothing.
func TestComposeCommandsKeepRulesWhileNodeRestarts(t *testing.T) {
	t.Parallel()
	data, err := os.ReadFile("../cmd/packaging/compose.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Services map[string]struct{ Command, Volumes []string }
	}
	if err := yaml.Unmarshal(data, &file); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(file.Services["speaker"].Volumes, file.Services["node"].Volumes) {
		t.Fatalf("services = %+v, want a speaker with the node's volumes, which hold its socket", file.Services)
	}
	s := startSingle(t)
	s.stopGracefully()
	start := func(service, name string) {
		t.Helper()
		argv := append([]string{binary}, file.Services[service].Command...)
		argv[slices.Index(argv, "/etc/tidegate/node.yaml")] = s.file
		if s.process, err = s.lab.Start(name, argv...); err != nil {
			t.Fatal(err)
		}
	}
	startNode := func(name string) {
		t.Helper()
		start("node", name)
		eventually(t, "the node is ready", func(ctx context.Context) error { return monitor(s.lab).Ready(ctx, s.http) })
	}
	start("speaker", "speaker")
	startNode("node")
	s.discard("203.0.113.10")
	s.waitTable(oneRule)
	before := len(s.witness.Updates())

	s.stopGracefully()
	s.waitTable(oneRule)
	startNode("node-again")
	s.discard("203.0.113.12")
	s.waitTable(oneRule, thirdRule)
	if updates := s.witness.Updates()[before:]; len(updates) != 1 {
		t.Errorf("the router received %+v after the restart, want only the new rule", updates)
	}
}
