package lab

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/network"
	"github.com/tidegate/tidegate/internal/lab/topology"
)

// frrImage is a script that builds an image from this machine's bgpd, as witness.sh does for BIRD.
const frrImage = `b=/usr/lib/frr/bgpd; { ldd $b | grep -o '/[^ ]*' | sort -u; echo $b; } | tar -chf - -T - 2>/dev/null | docker import - tidegate-frr:latest`

// frrEdge is a topology node that replaces edge2 with FRR, as docs/contributing/lab.md describes.
// Its image has no tool to configure addresses, so it mounts the tidegate binary.
const frrEdge = `    edge2:
      mgmt-ipv4: 10.250.0.12
      image: tidegate-frr:latest
      entrypoint: /usr/lib/frr/bgpd
      cmd: -S -Z -n -f /lab/frr.conf --vty_socket /lab/data -i /lab/data/bgpd.pid -P 0 --log stdout
      binds: ["frr.conf:/lab/frr.conf:ro", "tidegate:/lab/tidegate:ro", "__clabNodeDir__/data:/lab/data"]
      exec:
        - >-
          /lab/tidegate lab net eth1=192.0.2.67/31 eth1=2001:db8:fffe::3/127 eth2=192.0.2.2/31 eth2=2001:db8:ffff::2/127
          --route 0.0.0.0/0=192.0.2.66 --route ::/0=2001:db8:fffe::2
          --route 198.51.100.0/24=192.0.2.3 --route 2001:db8:100::/48=2001:db8:ffff::3

`

// bothEdges is a drill that attacks a customer behind each edge router. FRR accepts rules but does
// not enforce them.
const bothEdges = `
title: One edge router of ours, and FRR
lasts: 14s
detector: threshold
timeline:
  - at: 1s
    attack: {name: ours, vector: dns_amplification, to: [203.0.113.10], rate: 1kpps, lasts: 12s}
  - at: 1s
    attack: {name: frr, vector: ntp_amplification, to: [198.51.100.10], rate: 1kpps, lasts: 12s}
expect:
  shut: {from: 10s, until: 12s, attack: ours}
  mitigations: 2
  false_triggers: 0
`

// TestContainerDrillRecordsThatFRRDoesNotEnforce is like TestDrillRunsInContainers, but one edge
// router is FRR with the configuration that "tidegate router setup" prints. FRR accepts rules but
// does not enforce them, so the drill must write a profile record with a failed enforcement step.
func TestContainerDrillRecordsThatFRRDoesNotEnforce(t *testing.T) {
	routers.Require(t)
	e := startEngine(t)
	e.must(t, labDir+"/witness.sh")
	e.must(t, "sh", "-c", frrImage)
	dir := copyLabWithFRR(t, e)
	deploy(t, e, filepath.Join(dir, network.TopologyFile), map[string]string{"witness": "tidegate-witness:latest", "edge2": "tidegate-frr:latest"})

	drills := filepath.Join(e.dir, "drills")
	scenario := filepath.Join(dir, "both.yaml")
	write(t, scenario, bothEdges)
	out, err := e.inside(t.Context(), program(t), "drill", "run", scenario, "--deployed", "tidegate", "--dir", drills)
	t.Log(out)
	if err != nil {
		t.Error(err)
	}
	found, err := filepath.Glob(filepath.Join(drills, "*", "*.profile.json"))
	if err != nil || len(found) != 1 || filepath.Base(found[0]) != "edge2.profile.json" {
		t.Fatalf("profile records = %v, %v; want only edge2.profile.json", found, err)
	}
	text, err := os.ReadFile(found[0])
	if err != nil {
		t.Fatal(err)
	}
	var record profile.Evidence
	if err := json.Unmarshal(text, &record); err != nil {
		t.Fatal(err)
	}
	i := slices.IndexFunc(record.Steps, func(s profile.Step) bool { return s.Name == "enforcement" })
	if record.Profile != "frr" || record.Software != "tidegate-frr:latest" || record.Enforced || i < 0 || record.Steps[i].Result != profile.Failed {
		t.Errorf("FRR's record = %s, want profile frr, software tidegate-frr:latest, and a failed enforcement step", text)
	}

	// A mistyped lab name must be rejected with a list of the deployed labs.
	if out, err := e.inside(t.Context(), program(t), "drill", "run", scenario, "--deployed", "tidegat"); err == nil || !strings.Contains(out, "the deployed labs are tidegate") {
		t.Errorf("drill in an unknown lab: error %v, want a failure with \"the deployed labs are tidegate\"\n%s", err, out)
	}
}

// copyLab returns the directory of a copy of the lab.
func copyLab(t *testing.T, e *engine) string {
	t.Helper()
	dir := filepath.Join(e.dir, "own")
	if err := os.CopyFS(dir, network.Files); err != nil {
		t.Fatal(err)
	}
	return dir
}

// copyLabWithFRR is like copyLab, but replaces edge2 with FRR.
func copyLabWithFRR(t *testing.T, e *engine) string {
	t.Helper()
	dir := copyLab(t, e)
	if err := os.Symlink(program(t), filepath.Join(dir, "tidegate")); err != nil {
		t.Fatal(err)
	}
	file, documents := filepath.Join(dir, network.TopologyFile), filepath.Join(dir, "inventory", "routers.yaml")
	text := read(t, file)
	before, rest, _ := strings.Cut(text, "    edge2:\n")
	_, after, _ := strings.Cut(rest, "    # The witness runs")
	after = strings.NewReplacer(
		`["edge2:eth3", "detector:eth2"]`, `["upstream:eth5", "detector:eth2"]`,
		"--route 2001:db8:100::/48=2001:db8:fffe::3 ", "--mirror eth3=eth5 --mirror eth4=eth5 --route 2001:db8:100::/48=2001:db8:fffe::3 ",
	).Replace(after)
	write(t, file, strings.ReplaceAll(before, " --mirror eth1=eth3", "")+frrEdge+"    # The witness runs"+after)
	edge1, edge2, _ := strings.Cut(read(t, documents), "name: edge2")
	write(t, documents, edge1+"name: edge2"+strings.Replace(edge2, "profile: linux-edge-pbr", "profile: frr", 1))
	side := e.must(t, program(t), "router", "setup", "edge2", "--format", "frr", "-f", documents, "--asn", "65001",
		"--node", "n1=10.250.0.1", "--node", "n2=10.250.0.2", "--node", "n3=10.250.0.3")
	write(t, filepath.Join(dir, "frr.conf"), "router bgp 65010\n bgp router-id 10.250.0.12\n"+side)
	return dir
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// deploy does the work of containerlab for a topology file: it creates the network, a container for
// each node and the links, and runs the exec lines. The argument images maps node names to images,
// and the other nodes get an empty image. The tidegate binary is mounted in every container.
func deploy(t *testing.T, e *engine, file string, images map[string]string) {
	t.Helper()
	shape, err := topology.Load(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := topology.Prepare(shape, shape.LabDir()); err != nil {
		t.Fatal(err)
	}
	e.must(t, "sh", "-c", "tar -cf - -T /dev/null | docker import - tidegate:latest")
	e.must(t, "docker", "network", "create", "--subnet", shape.Management.String(), "--gateway", shape.Gateway.String(), "tidegate")
	var g errgroup.Group
	g.SetLimit(3)
	for _, n := range shape.Nodes {
		g.Go(func() error {
			argv := []string{
				"docker", "run", "--detach", "--name", "clab-tidegate-" + n.Name, "--network", "tidegate", "--ip", n.Management.String(),
				"--cap-add", "NET_ADMIN", "--cap-add", "NET_RAW", "--volume", program(t) + ":/tidegate:ro", "--entrypoint", n.Entrypoint[0],
			}
			for key, value := range map[string]string{"containerlab": shape.Name, "clab-node-name": n.Name, "clab-node-kind": "linux", "clab-topo-file": file} {
				argv = append(argv, "--label", key+"="+value)
			}
			for _, s := range n.Sysctls {
				argv = append(argv, "--sysctl", s.Key+"="+s.Value)
			}
			for _, b := range n.Binds {
				argv = append(argv, "--volume", strings.Replace(b.Source, "__clabNodeDir__", filepath.Join(shape.LabDir(), n.Name), 1)+":"+b.Target)
			}
			_, err := e.run(t.Context(), slices.Concat(argv, []string{cmp.Or(images[n.Name], "tidegate:latest")}, n.Entrypoint[1:], n.Cmd)...)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
	inspect := []string{"docker", "inspect", "--format", "{{.State.Pid}}"}
	for _, n := range shape.Nodes {
		inspect = append(inspect, "clab-tidegate-"+n.Name)
	}
	pids := strings.Fields(e.must(t, inspect...))
	pid := func(node string) string {
		return pids[slices.IndexFunc(shape.Nodes, func(n topology.Spec) bool { return n.Name == node })]
	}
	script := []string{"set -e"}
	for _, l := range shape.Links {
		script = append(script, fmt.Sprintf("ip link add %s netns %s type veth peer name %s netns %s", l.A.Interface, pid(l.A.Node), l.B.Interface, pid(l.B.Node)))
		for _, end := range []topology.Endpoint{l.A, l.B} {
			script = append(script, fmt.Sprintf("nsenter --target %s --net ip link set %s up", pid(end.Node), end.Interface))
		}
	}
	for _, n := range shape.Nodes {
		for _, line := range n.Exec {
			// This is equivalent to docker exec, which takes twice as long.
			script = append(script, fmt.Sprintf("nsenter --target %s --net --mount -- %s", pid(n.Name), strings.Join(line, " ")))
		}
	}
	if out, err := e.inside(t.Context(), "sh", "-c", strings.Join(script, "\n")); err != nil {
		t.Fatalf("creating the links and running the exec lines: %v\n%s", err, out)
	}
}

// inside runs a program in the engine's PID and mount namespaces, where the containers' process IDs
// are valid.
func (e *engine) inside(ctx context.Context, argv ...string) (string, error) {
	pid, err := e.pid()
	if err != nil {
		return "", err
	}
	return e.run(ctx, append([]string{"nsenter", "--target", fmt.Sprint(pid), "--pid", "--mount", "--"}, argv...)...)
}
