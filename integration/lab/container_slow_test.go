//go:build slow

package lab

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/lab/topology"
)

// TestComposeNodesFormCluster builds the image as `make images` does, and starts the three nodes of
// the compose file. It checks that they elect a leader and accept an inventory, and that each node
// responds to queries.
func TestComposeNodesFormCluster(t *testing.T) {
	e := startEngine(t)
	e.must(t, "docker", "build", "--quiet", "--tag", "tidegate:latest", buildContext(t))

	shape, err := topology.Load(labDir + "/tidegate.clab.yml")
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(e.dir, "lab")
	if err := topology.Prepare(shape, dir); err != nil {
		t.Fatal(err)
	}
	e.must(t, "docker-compose", "--file", labDir+"/compose.yml", "up", "--detach")
	tidegate := func(ctx context.Context, server string, words ...string) (string, error) {
		argv := append([]string{program(t), "--server", server, "--tls-dir", filepath.Join(dir, "pki", "admin")}, words...)
		return e.run(ctx, argv...)
	}
	e.until(t, time.Minute, func(ctx context.Context) error {
		out, err := tidegate(ctx, "10.250.0.1:7400", "cluster", "status")
		if err == nil && strings.Count(out, "serving") != 3 {
			err = fmt.Errorf("not all three nodes serve:\n%s", out)
		}
		return err
	})
	if out, err := tidegate(t.Context(), "10.250.0.2:7400", "apply", "-f", labDir+"/inventory", "--reason", "test"); err != nil {
		t.Fatalf("tidegate apply: %v\n%s", err, out)
	}
	for _, server := range []string{"10.250.0.1:7400", "10.250.0.2:7400", "10.250.0.3:7400"} {
		e.until(t, 10*time.Second, func(ctx context.Context) error {
			out, err := tidegate(ctx, server, "customer", "lookup", "192.0.2.1")
			if err == nil && !strings.Contains(out, "customer1") {
				err = fmt.Errorf("customer lookup of a link at %s = %s, want customer1", server, out)
			}
			return err
		})
	}
	e.must(t, "docker-compose", "--file", labDir+"/compose.yml", "down")
	checkContainerlabNode(t, e, shape)
}

// checkContainerlabNode starts the topology's customer1 as containerlab would, as far as that is
// possible without containerlab. The container gets only the capabilities and settings in the
// topology file.
func checkContainerlabNode(t *testing.T, e *engine, shape *topology.Topology) {
	i := slices.IndexFunc(shape.Nodes, func(n topology.Spec) bool { return n.Name == "customer1" })
	node := shape.Nodes[i]
	argv := []string{"docker", "run", "--detach", "--name", node.Name, "--cap-add", "NET_ADMIN", "--cap-add", "NET_RAW"}
	for _, s := range node.Sysctls {
		argv = append(argv, "--sysctl", s.Key+"="+s.Value)
	}
	argv = append(argv, "--entrypoint", node.Entrypoint[0], "tidegate:latest")
	e.must(t, append(argv, node.Cmd...)...)
	e.must(t, "docker", "exec", node.Name, "/tidegate", "lab", "net", "eth0=192.0.2.1/31", "eth0=2001:db8:ffff::1/127",
		"lo=203.0.113.10/24", "--route", "2001:db8:113::/48=local", "--route", "0.0.0.0/0=192.0.2.0", "--nat", "eth0", "--mirror", "eth0=lo")
	e.must(t, "docker", "rm", "--force", node.Name)

	e.must(t, labDir+"/witness.sh")
	if out := e.must(t, "docker", "run", "--rm", "--entrypoint", "bird", "tidegate-witness:latest", "--version"); !strings.Contains(out, "BIRD version 2") {
		t.Errorf("bird --version in the witness image = %q, want \"BIRD version 2\"", out)
	}
}

// buildContext returns a directory that holds only the Dockerfile and the binary.
func buildContext(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for from, to := range map[string]string{"../../Dockerfile": "Dockerfile", program(t): "bin/tidegate"} {
		to = filepath.Join(dir, to)
		in, err := os.Open(from)
		if err != nil {
			t.Fatal(err)
		}
		defer in.Close()
		if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
			t.Fatal(err)
		}
		out, err := os.OpenFile(to, os.O_CREATE|os.O_WRONLY, 0o755)
		if err != nil {
			t.Fatal(err)
		}
		_, err = io.Copy(out, in)
		if err := errors.Join(err, out.Close()); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}
