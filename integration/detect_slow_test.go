//go:build slow

package integration_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/detector"
	"github.com/tidegate/tidegate/internal/lab/traffic"
	"github.com/tidegate/tidegate/policy/attack"
)

// mitigationJSON is one entry in the JSON output of "mitigation list".
type mitigationJSON struct {
	ID, Vector, Phase string
	Targets, Rules    []string
	Created           time.Time
}

// runAttack sends an attack from the visitor until the node has an active mitigation for it. It
// then stops the attack and waits until the detector has reported its end. It logs the time from
// the first packet to the mitigation.
func (s *trafficLab) runAttack(n *single, vector attack.Vector, target string) {
	s.t.Helper()
	var m mitigationJSON
	find := func(phase string) func(context.Context) error {
		return func(context.Context) error {
			var list struct{ Mitigations []mitigationJSON }
			n.as("operator").readJSON(&list, "mitigation", "list")
			i := slices.IndexFunc(list.Mitigations, func(m mitigationJSON) bool {
				return m.Vector == string(vector) && m.Phase == phase && slices.Contains(m.Targets, target)
			})
			if i < 0 {
				return fmt.Errorf("no mitigation of %s to %s is %s: %+v", vector, target, phase, list.Mitigations)
			}
			m = list.Mitigations[i]
			return nil
		}
	}
	file := writeFile(s.t, s.visitor, "attack.yaml", fmt.Sprintf("flows: [{class: attack, vector: %s, destinations: [%q], pps: 3000, duration: 1m}]", vector, target))
	p, err := s.visitor.Start("attack", binary, "lab", "traffic", "send", "--totals", file)
	if err != nil {
		s.t.Fatal(err)
	}
	eventually(s.t, "the attack has an active mitigation", find("active"))
	created := m.Created
	ctx, cancel := context.WithTimeoutCause(context.Background(), waitTimeout, errors.New("timed out waiting for the process to exit"))
	defer cancel()
	code, err := p.Stop(ctx)
	var first traffic.Sample
	if err := errors.Join(err, json.Unmarshal([]byte(strings.Join(p.Tail(1), "")), &first)); err != nil || code != 0 {
		s.t.Fatalf("lab traffic send: exit code %d, error %v; want 0 and no error", code, err)
	}
	eventually(s.t, "the mitigation is ending", find("ending"))
	s.t.Logf("%s to %s: %s from the first packet to %s: %q", vector, target, created.Sub(first.At).Round(time.Millisecond), m.ID, m.Rules)
}

// TestDetectorsStartAndEndMitigations checks that attack packets at the edge lead to a mitigation,
// which begins to end when the packets stop. It tests the lab's own detector, and FastNetMon with
// its notify script. The logged times are for a whole lab on one machine.
func TestDetectorsStartAndEndMitigations(t *testing.T) {
	s := newTrafficLab(t)
	if _, err := exec.LookPath("fastnetmon"); err != nil {
		routers.Missing(t, "the Debian package fastnetmon")
	}
	n := s.startNode()
	keys := filepath.Join(s.edge.Dir(), "n1", "pki", "detector")

	s.testLabDetector(n, keys)
	s.testFastNetMon(n, keys)
}

// testLabDetector runs two attacks past "tidegate lab detect" and checks its first log record. The
// argument keys is the directory of the detector's certificate.
func (s *trafficLab) testLabDetector(n *single, keys string) {
	s.t.Helper()
	p, err := s.edge.Start("detect", binary, "lab", "detect", "--interface", "upstream", "--inside", "203.0.113.0/24", "--threshold", "500",
		"--quiet", "1s", "--server", n.api, "--tls-dir", keys)
	if err != nil {
		s.t.Fatal(err)
	}
	s.waitCapturing(s.edge, p)
	s.runAttack(n, attack.VectorDNSAmplification, "203.0.113.20/32")
	s.runAttack(n, attack.VectorSYNFlood, "203.0.113.21/32")
	ctx, cancel := context.WithTimeoutCause(context.Background(), waitTimeout, errors.New("timed out waiting for the process to exit"))
	defer cancel()
	if code, err := p.Stop(ctx); err != nil || code != 0 {
		s.t.Errorf("lab detect after SIGTERM: exit code %d, error %v; want 0 and no error", code, err)
	}
	var line detector.LogRecord
	if err := json.NewDecoder(strings.NewReader(strings.Join(p.Tail(100), "\n"))).Decode(&line); err != nil || line.Kind != "start" || line.Verdict != "mitigated" {
		s.t.Errorf("the detector's first log record = %+v (error %v), want kind \"start\" and verdict \"mitigated\"", line, err)
	}
}

// testFastNetMon runs two attacks past FastNetMon. The argument keys is the directory of the
// detector's certificate.
func (s *trafficLab) testFastNetMon(n *single, keys string) {
	s.t.Helper()
	f := detector.FastNetMon{
		Dir: filepath.Join(s.edge.Dir(), "fastnetmon"), Interfaces: []string{"upstream"}, Inside: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")},
		Threshold: 500, Program: binary, Servers: []string{n.api}, TLSDir: keys,
	}
	argv, err := f.Write()
	if err != nil {
		s.t.Fatal(err)
	}
	p, err := s.edge.Start("fastnetmon", argv...)
	if err != nil {
		s.t.Fatal(err)
	}
	defer p.Kill()
	s.waitCapturing(s.edge, p)
	// The first attack arrives while FastNetMon is starting. FastNetMon reports no attack for about
	// three seconds after its start.
	s.runAttack(n, attack.VectorNTPAmplification, "203.0.113.30/32")
	s.runAttack(n, attack.VectorSYNFlood, "203.0.113.31/32")
}
