//go:build root

package topology

import (
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/integration/routers"
)

// smallTopology is a lab of two nodes. One of them is a router that has a container for each line
// card.
const smallTopology = `name: small
mgmt: {network: small, ipv4-subnet: 10.250.1.0/24, ipv4-gw: 10.250.1.254}
topology:
  nodes:
    left: {kind: linux, mgmt-ipv4: 10.250.1.1}
    right: {kind: nokia_srsim, image: "nokia_srsim:25.7.R1"}
`

// TestDeployedFindsContainersOrExplainsWhyNot uses a fake docker command to check that LoadDeployed
// finds a lab's containers, and that its errors explain why a lab cannot be used.
func TestDeployedFindsContainersOrExplainsWhyNot(t *testing.T) {
	if missing := missingRequirements(); len(missing) > 0 {
		routers.Missing(t, missing...)
	}
	file := filepath.Join(t.TempDir(), "small.clab.yml")
	if err := os.WriteFile(file, []byte(smallTopology), 0o600); err != nil {
		t.Fatal(err)
	}
	type labels map[string]string
	node := func(name, kind string, running bool, more labels) map[string]any {
		all := labels{"containerlab": "small", "clab-node-name": name, "clab-node-kind": kind, "clab-topo-file": file}
		maps.Copy(all, more)
		return map[string]any{"Name": "/clab-small-" + name, "State": map[string]any{"Running": running}, "Config": map[string]any{"Labels": all}}
	}
	left := node("left", "linux", true, nil)
	cards := []map[string]any{
		node("right-a", "nokia_srsim", true, labels{"clab-root-node-name": "right"}), node("right-1", "nokia_srsim", true, labels{"clab-root-node-name": "right"}),
	}
	tool := node("graph", "linux", true, labels{"tool-type": "graph"})
	for _, tt := range []struct {
		name string
		lab  string
		ps   string // shell code for "docker ps"; if empty, there is no docker command
		have []map[string]any
		want string // substring of the expected error; empty for success
	}{
		{"deployed", "small", "echo 1", append(cards, left, tool), ""},
		{"no docker", "small", "", nil, "docker is not installed"},
		{"no engine", "small", "echo Is the docker daemon running? >&2; exit 1", nil, "must run here: cannot run docker ps: exit status 1: Is the docker daemon running?"},
		{"nothing deployed", "small", "true", nil, "containerlab deploy -t FILE"},
		{"only a tool", "small", "echo 1", []map[string]any{tool}, "containerlab deploy -t FILE"},
		{"another name", "smal", "echo 1", append(cards, left), "the deployed labs are small"},
		{"a part of it", "small", "echo 1", cards, "no container for node left"},
		{"a stopped node", "small", "echo 1", append(cards, node("left", "linux", false, nil)), "see docker logs clab-small-left"},
		{"the file changed", "small", "echo 1", append(cards, node("left", "cisco_xrd", true, nil)), "redeploy the lab"},
		{"the file is gone", "small", "echo 1", []map[string]any{node("left", "linux", true, labels{"clab-topo-file": "/nowhere/x.yml"})}, "use --topology to give the current path"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			for _, program := range []string{"ip", "nsenter", "nft"} {
				path, err := exec.LookPath(program)
				if err == nil {
					err = os.Symlink(path, filepath.Join(dir, program))
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			if tt.ps != "" {
				answer, err := json.Marshal(tt.have)
				if err != nil {
					t.Fatal(err)
				}
				script := "#!/bin/sh\ncase $1 in\nps) " + tt.ps + " ;;\ninspect) echo '" + string(answer) + "' ;;\nesac\n"
				if err := os.WriteFile(filepath.Join(dir, "docker"), []byte(script), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			t.Setenv("PATH", dir)
			found, err := LoadDeployed(t.Context(), tt.lab, "")
			if tt.want != "" {
				if err == nil || !strings.Contains(err.Error(), tt.want) {
					t.Errorf("LoadDeployed() error = %v, want one containing %q", err, tt.want)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			var names []string
			for _, c := range found.deployed["right"] {
				names = append(names, c.name())
			}
			if diff := cmp.Diff([]string{"clab-small-right-a", "clab-small-right-1"}, names); diff != "" {
				t.Errorf("containers of the router (-want +got):\n%s", diff)
			}
		})
	}
}
