//go:build slow

package drill_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tidegate/tidegate/internal/lab/drill"
	"github.com/tidegate/tidegate/internal/lab/topology"
)

// ownScenario uses the kinds of fault that a deployed lab supports.
const ownScenario = `
title: A router of our own
lasts: 9s
detector: threshold
timeline:
  - at: 1s
    attack: {name: flood, vector: dns_amplification, to: [203.0.113.10], rate: 2kpps, lasts: 8s}
  - at: 4s
    fault: {kill: follower, lasts: 2s}
  - at: 5s
    fault: {cut: edge2 upstream, lasts: 1s}
  - at: 5s
    fault: {partition: n1 n2, lasts: 1s}
  - at: 7s
    fault: {pause: edge2, lasts: 1s}
expect:
  effect: 4s
  install: 1s
  shut: {from: 6s, until: 8s}
  loss: {web: 1%, office: 0%, link: 0%}
  mitigations: 1
  false_triggers: 0
`

// TestDrillRunsInDeployedContainerlab runs a scenario in a lab that appears to have been deployed
// by containerlab, with edge1 declared as another vendor's router. The scenario must meet its
// objectives, an interrupted drill must repair its faults, and unsupported scenarios must be
// refused. A script replaces the docker command, because the drill uses containers only as network
// namespaces of processes.
func TestDrillRunsInDeployedContainerlab(t *testing.T) {
	requireLab(t)
	where, remove, err := drill.Topology("")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = remove() }()
	made, err := topology.Up(t.Context(), where, topology.Options{Dir: where.LabDir(), Binary: tidegateBinary(t)})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := made.Close(); err != nil {
			t.Error(err)
		}
	}()
	file := filepath.Join(where.Dir, "own.clab.yml")
	containers := fakeContainers(t, made, file)
	// Write a copy of the topology file in which edge1 is a Cisco XRd router.
	text, err := os.ReadFile(filepath.Join(where.Dir, "tidegate.clab.yml"))
	if err != nil {
		t.Fatal(err)
	}
	before, rest, _ := strings.Cut(string(text), "    edge1:\n")
	_, after, _ := strings.Cut(rest, "    edge2:\n")
	own := before + "    edge1: {kind: cisco_xrd, mgmt-ipv4: 10.250.0.11, image: 'ios-xr/xrd-control-plane:7.8.1', startup-config: edge1.cfg}\n    edge2:\n" + after
	if err := os.WriteFile(file, []byte(own), 0o600); err != nil {
		t.Fatal(err)
	}

	found, _, err := drill.FindLab(t.Context(), "tidegate", "")
	if err != nil {
		t.Fatal(err)
	}
	// An interrupted drill must leave the lab running, with its faults repaired.
	t.Run("interrupted", func(t *testing.T) {
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		testbed, err := drill.Open(ctx, found, drill.Config{Binary: tidegateBinary(t), OnEvent: func(e drill.Event) {
			if e.Kind == drill.FaultInjected {
				interrupt()
			}
		}})
		if err != nil {
			t.Fatal(err)
		}
		pause, err := drill.Read("pause.yaml", []byte("title: A pause\nlasts: 9s\ndetector: none\ntimeline: [{at: 1s, fault: {pause: edge2}}]\nexpect: {mitigations: 0}\n"), drill.LabOf(found))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := testbed.RunScenario(ctx, pause); !errors.Is(err, context.Canceled) {
			t.Errorf("RunScenario() error = %v, want context.Canceled", err)
		}
		if err := testbed.Close(); err != nil {
			t.Error(err)
		}
		if calls, err := os.ReadFile(filepath.Join(containers, "calls")); err != nil || !strings.HasSuffix(string(calls), "\npause clab-tidegate-edge2\nunpause clab-tidegate-edge2\n") {
			t.Errorf("want the docker calls to end with a pause and an unpause of edge2; read error %v, calls:\n%s", err, calls)
		}
	})

	// The scenario must run to its end and meet its objectives.
	scenario, err := drill.Read("own.yaml", []byte(ownScenario), drill.LabOf(found))
	if err != nil {
		t.Fatal(err)
	}
	s := drill.Session{Config: drill.Config{Binary: tidegateBinary(t)}, Store: drill.Store{Dir: t.TempDir()}, Scenarios: []*drill.Scenario{scenario}, Screen: &drill.Screen{W: t.Output()}}
	r, _, err := s.Run(t.Context(), found)
	if err != nil {
		t.Fatal(err)
	}
	run := r.Runs[0]
	if run.Record.Broken != "" || !strings.Contains(run.Record.Where, "containerlab") {
		t.Errorf("record has Where = %q, Broken = %q; want containerlab and an empty Broken", run.Record.Where, run.Record.Broken)
	}
	for _, o := range run.Result.Outcomes {
		if !o.Met || o.Measure == drill.Install {
			t.Errorf("objective %q: got %s, Met = %t; want it met, and no Install objective in a deployed lab", o.Text, o.Got, o.Met)
		}
	}
	if e, there := r.Evidence()["edge1"]; !there || !e.Enforced || e.Software != "of-edge1" {
		t.Errorf("Evidence() for edge1 = %+v, want Enforced and Software of-edge1", e)
	}
	calls, err := os.ReadFile(filepath.Join(containers, "calls"))
	for _, verb := range []string{"kill", "start", "pause", "unpause"} {
		if err != nil || !strings.Contains(string(calls), "\n"+verb+" clab-tidegate-") {
			t.Errorf("want a call of docker %s; read error %v, calls:\n%s", verb, err, calls)
		}
	}

	// An unknown lab, and faults that a deployed lab does not support, must be refused.
	hangs := filepath.Join(where.Dir, "hangs.yaml")
	if err := os.WriteFile(hangs, []byte("title: A pause\nlasts: 9s\ndetector: threshold\ntimeline: [{at: 1s, fault: {pause: detector}}]\nexpect: {mitigations: 0}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ name, lab, scenario, want string }{
		{"no such lab", "other", "dns-amplification", "the deployed labs are tidegate"},
		{"a full disk", "tidegate", "disk-full", "filling a disk"},
		{"a detector that hangs", "tidegate", hangs, "pausing the detector"},
		{"an edge router is killed", "tidegate", "router-flap", "has links"},
		{"a link is limited", "tidegate", "link-full", "limiting a link"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			found, _, err := drill.FindLab(t.Context(), tt.lab, file)
			if err == nil {
				if s.Scenarios, err = drill.Find([]string{tt.scenario}, drill.LabOf(found)); err == nil {
					_, _, err = s.Run(t.Context(), found)
				}
			}
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("drill in the deployed lab: error = %v, want one that contains %q", err, tt.want)
			}
		})
	}
}

// fakeContainers puts a fake docker command into PATH. It reports a container for each node of the
// lab, labelled as containerlab would. fakeContainers returns the directory with the command's
// state.
func fakeContainers(t *testing.T, made *topology.Network, file string) string {
	t.Helper()
	dir := t.TempDir()
	script, err := filepath.Abs("../../../integration/lab/testdata/docker")
	if err != nil {
		t.Fatal(err)
	}
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var all []map[string]any
	for _, n := range made.Nodes() {
		inside := n.Command(t.Context(), "sleep", "600")
		if err := inside.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = inside.Wait() }) // The process is killed with the lab.
		name, kind := "clab-tidegate-"+n.Name(), "linux"
		if n.Name() == "edge1" {
			kind = "cisco_xrd"
		}
		write(name+".net", filepath.Base(inside.Args[1])) // nsenter --net=/run/netns/…
		all = append(all, map[string]any{
			"Id": n.Name(), "Name": "/" + name, "State": map[string]any{"Status": "running", "Running": true, "Paused": false, "Pid": inside.Process.Pid},
			"Config": map[string]any{"Image": "of-" + n.Name(), "Labels": map[string]string{"containerlab": "tidegate", "clab-node-name": n.Name(), "clab-node-kind": kind, "clab-topo-file": file}},
		})
	}
	text, err := json.Marshal(all)
	if err != nil {
		t.Fatal(err)
	}
	write("inspect.json", string(text))
	write("ids", "id1\nid2\n")
	pipe := filepath.Join(dir, "started")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	started, err := os.OpenFile(pipe, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = started.Close() })
	go func() {
		for lines := bufio.NewScanner(started); lines.Scan(); {
			if err := made.Node(strings.TrimPrefix(lines.Text(), "clab-tidegate-")).Start(); err != nil {
				t.Error(err)
			}
		}
	}()
	path := t.TempDir()
	if err := os.Symlink(script, filepath.Join(path, "docker")); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", path+":"+os.Getenv("PATH"))
	t.Setenv("CONTAINERS", dir)
	return dir
}
