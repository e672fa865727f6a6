package enforcer_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
)

const (
	waitTimeout  = 30 * time.Second
	pollInterval = 50 * time.Millisecond
	apiAddr      = "127.0.0.1:7400"
)

const nodeFile = `node: n1
data_dir: n1
api: 127.0.0.1:7400
http: 127.0.0.1:7401
bgp: {asn: 65001, router_id: 192.0.2.251, local_address: 127.0.0.1}
speaker: {process: in-process}
`

// inventory has a customer whose link lies inside its official prefix, and one router.
const inventory = `kind: Customer
id: uni-a
name: University A
official: [203.0.113.0/24]
links: [{prefix: 203.0.113.4/30, pe: edge1, interface: customer1, state: in-use}]
contacts: [noc@uni-a.example]
---
kind: Router
name: edge1
address: 127.0.0.1
port: 1790
asn: 65010
group: edge
families: [ipv4, ipv6]
validation: disabled-by-import-policy
profile: gobgp
max_prefix: 3000
`

// tidegateBinary returns the path in $TIDEGATE_BIN, or builds tidegate if the variable is not set.
func tidegateBinary(t *testing.T) string {
	t.Helper()
	if path := os.Getenv("TIDEGATE_BIN"); path != "" {
		abs, err := filepath.Abs(path)
		if err != nil {
			t.Fatal(err)
		}
		return abs
	}
	path := filepath.Join(t.TempDir(), "tidegate")
	build := exec.CommandContext(t.Context(), "go", "build", "-o", path, "github.com/tidegate/tidegate/cmd/tidegate")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("cannot build tidegate: %v\n%s", err, out)
	}
	return path
}

// clusterLab runs a node and the edge router that it announces rules to. Both run in the router
// namespace of a testbed.
type clusterLab struct {
	*testbed
	t      *testing.T
	binary string
}

func (s *clusterLab) writeFile(name, text string) string {
	s.t.Helper()
	path := filepath.Join(s.router.Dir(), name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
	return path
}

// runAsAdmin runs tidegate with the certificate of the node's first admin and returns its standard
// output.
func (s *clusterLab) runAsAdmin(ctx context.Context, args ...string) (string, error) {
	env := []string{"TIDEGATE_SERVER=" + apiAddr, "TIDEGATE_TLS_DIR=" + filepath.Join(s.router.Dir(), "n1/pki/admin")}
	r, err := s.router.Run(ctx, env, append([]string{s.binary}, args...)...)
	if err == nil && r.Code != 0 {
		err = fmt.Errorf("tidegate %s: exit code %d: %s%s", strings.Join(args, " "), r.Code, r.Stderr, r.Stdout)
	}
	return r.Stdout, err
}

func (s *clusterLab) waitFor(what string, cond func(context.Context) error) {
	s.t.Helper()
	ctx, cancel := context.WithTimeoutCause(s.t.Context(), waitTimeout, errors.New("not in time: "+what))
	defer cancel()
	if err := routers.Until(ctx, pollInterval, cond); err != nil {
		s.t.Fatal(err)
	}
}

// rulesOutput is the part of the output of "tidegate rules -o json" that the tests read.
type rulesOutput struct {
	Rules []struct {
		Rule     string `json:"rule"`
		Evidence []struct {
			Router    string      `json:"router"`
			State     string      `json:"state"`
			Packets   json.Number `json:"packets"`
			Discarded json.Number `json:"discarded_packets"`
		} `json:"evidence"`
	} `json:"rules"`
}

// waitForEvidence waits until there is exactly one rule, and edge1 reports the given state and
// number of matched and discarded packets for it.
func (s *clusterLab) waitForEvidence(state string, packets json.Number) {
	s.t.Helper()
	s.waitFor("the rules are "+state, func(ctx context.Context) error {
		out, err := s.runAsAdmin(ctx, "rules", "-o", "json")
		if err != nil {
			return err
		}
		var r rulesOutput
		if err := json.Unmarshal([]byte(out), &r); err != nil {
			return err
		}
		if len(r.Rules) != 1 || len(r.Rules[0].Evidence) != 1 {
			return fmt.Errorf("want one rule with the evidence of one router: %s", out)
		}
		if e := r.Rules[0].Evidence[0]; e.Router != "edge1" || e.State != state || e.Packets != packets || e.Discarded != packets {
			return fmt.Errorf("want %s with %s packets: %s", state, packets, out)
		}
		return nil
	})
}

// start starts tidegate with args. The end of its output is logged if the test fails.
func (s *clusterLab) start(name string, args ...string) *routers.Process {
	s.t.Helper()
	p, err := s.router.Start(name, append([]string{s.binary}, args...)...)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() {
		if s.t.Failed() {
			s.t.Logf("%s:\n%s", name, strings.Join(p.Tail(30), "\n"))
		}
	})
	return p
}

// retryAsAdmin runs a tidegate command repeatedly until it succeeds.
func (s *clusterLab) retryAsAdmin(args ...string) {
	s.t.Helper()
	s.waitFor(strings.Join(args, " "), func(ctx context.Context) error { _, err := s.runAsAdmin(ctx, args...); return err })
}

// startNodeAndEdge starts the node, applies the inventory and issues a router certificate for each
// name. It then starts the edge router with the configuration in file and returns its process.
func (s *clusterLab) startNodeAndEdge(inventory, file string, names ...string) *routers.Process {
	s.t.Helper()
	s.start("n1", "serve", "--config", s.writeFile("n1.yaml", nodeFile))
	s.retryAsAdmin("apply", "-f", s.writeFile("inventory.yaml", inventory), "--reason", "first inventory")
	for _, name := range names {
		s.retryAsAdmin("pki", "issue", "router/"+name, "--dir", filepath.Join(s.router.Dir(), "n1/pki/authority"), "--out", filepath.Join(s.router.Dir(), name))
	}
	return s.start("edge1", "lab", "edge", "--config", s.writeFile("edge1.yaml", file))
}
