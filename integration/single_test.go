package integration_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/integration/routers"
)

// single is one node without a cluster section, with an in-process witness router as its BGP peer.
// It does not need root.
type single struct {
	t           *testing.T
	lab         *routers.Lab
	file        string
	api         string
	http        string
	source      string // the source address of its BGP sessions
	extraConfig string // appended to the node's configuration file
	process     *routers.Process
	witness     *receiver.Router
}

// sources counts the addresses that newSource has returned.
var sources atomic.Uint32

// newSource returns a loopback address that no other running test uses. Each single node needs one,
// because a network namespace allows only one speaker process per node name and source address.
func newSource() string {
	const first = 64 // Tests choose the lower numbers by hand.
	return ownLoopback(byte(first + sources.Add(1)%128))
}

// startSingle starts a node and its witness router, applies the documents in the constant
// inventory, and waits for the BGP session.
func startSingle(t *testing.T) *single {
	t.Helper()
	return startSingleWith(t, func(*single) string { return "" })
}

// startSingleWith is like startSingle, but appends the result of the function more to the node's
// configuration.
func startSingleWith(t *testing.T, more func(*single) string) *single {
	t.Helper()
	s := &single{t: t, api: freePort(t), http: freePort(t), source: newSource(), lab: newLab(t, routers.NewLocal)}
	s.extraConfig = more(s)
	s.file = writeFile(t, s.lab, "n1.yaml", s.config("n1"))
	s.start("n1")
	var err error
	s.witness, err = receiver.NewRouter(receiver.Config{ASN: 65010, KeepUpdates: true, ExtendedMessages: true})
	if err != nil {
		t.Fatal(err)
	}
	runWitness(t, s.witness)
	router := fmt.Sprintf(routerDocument, "edge1", "127.0.0.1", s.witness.Addr().Port(), 65010)
	s.as("admin").mustRun("apply", "-f", writeFile(t, s.lab, "inventory.yaml", inventory+router))
	ctx, cancel := context.WithTimeoutCause(context.Background(), waitTimeout, errors.New("timed out waiting for the BGP session"))
	defer cancel()
	if err := s.witness.Wait(ctx, func(_ receiver.Table, all []receiver.Session) bool { return len(all) > 0 }); err != nil {
		t.Fatal(err)
	}
	return s
}

// config returns a minimal node configuration with the given data directory, followed by
// s.extraConfig.
func (s *single) config(data string) string {
	return fmt.Sprintf("node: n1\ndata_dir: %s\napi: %s\nhttp: %s\nbgp: {asn: 65001, router_id: 192.0.2.251, local_address: %s}\n", data, s.api, s.http, s.source) + s.extraConfig
}

// start runs the node and waits until it is ready.
func (s *single) start(name string) {
	s.t.Helper()
	p, err := s.lab.Start(name, binary, "serve", "--config", s.file)
	if err != nil {
		s.t.Fatal(err)
	}
	s.process = p
	eventually(s.t, "the node is ready", func(ctx context.Context) error { return monitor(s.lab).Ready(ctx, s.http) })
}

// as returns a command line client with the certificate that the node created for role.
func (s *single) as(role string) *cli {
	return &cli{t: s.t, lab: s.lab, servers: []string{s.api}, tlsDir: filepath.Join(s.lab.Dir(), "n1", "pki", role)}
}

// waitTable waits until the witness has exactly these rules.
func (s *single) waitTable(texts ...string) {
	s.t.Helper()
	w := witnessRouter{s.witness}
	var want []routers.Seen
	for _, r := range parseRules(s.t, texts) {
		want = append(want, routers.Seen{Rule: routers.Plain(r)})
	}
	eventually(s.t, "the router has the expected rules", func(ctx context.Context) error {
		got, err := w.Table(ctx)
		for i := range got {
			// Ignore the sender, since there is only one node.
			got[i].From = [1]routers.Seen{}[0].From
		}
		if diff := cmp.Diff(want, got, anyOrder()...); diff != "" {
			return fmt.Errorf("router's table (-want +got):\n%s", diff)
		}
		return err
	})
}

// TestSingleNodeKeepsRulesAcrossRestart checks that a node without a cluster section turns a signal
// into rules on the router, exits with 0 on SIGTERM, and announces the rules again after a restart.
func TestSingleNodeKeepsRulesAcrossRestart(t *testing.T) {
	t.Parallel()
	s := startSingle(t)
	s.as("detector").signal("send", "--attack", "a", "--target", "203.0.113.10", "--vector", "dns_amplification")
	rules := []string{
		"dst 203.0.113.10/32 proto udp sport 53 => discard",
		"dst 203.0.113.10/32 proto udp frag any:is-fragment => discard",
	}
	s.waitTable(rules...)

	ctx, cancel := context.WithTimeoutCause(context.Background(), waitTimeout, errors.New("timed out waiting for the process to exit"))
	defer cancel()
	code, err := s.process.Stop(ctx)
	if err != nil || code != 0 {
		t.Fatalf("after SIGTERM: exit code %d, error %v; want 0 and no error", code, err)
	}
	s.waitTable() // the rules end with the session

	s.start("n1-again")
	s.waitTable(rules...)
	s.as("detector").signal("end", "--attack", "a", "--seq", "2")
	s.waitTable()
}

// TestServeExplainsWhyItCannotStart checks that "tidegate serve" exits with the documented code if
// the data directory is in use or the configuration is invalid, and that the message locates the
// problem.
func TestServeExplainsWhyItCannotStart(t *testing.T) {
	t.Parallel()
	s := startSingle(t)
	same := strings.Replace(strings.Replace(s.config("n1"), s.api, freePort(t), 1), s.http, freePort(t), 1)
	for _, tt := range []struct {
		name, config string
		code         int
		says         []string
	}{
		{"second process on one data directory", same, 1, []string{"data directory", "another process"}},
		{"unknown key", strings.Replace(s.config("n2"), "http:", "htpp:", 1), 2, []string{"refused.yaml:4", "htpp", "unknown key"}},
		{"unknown key below another", strings.Replace(s.config("n2"), "asn:", "as:", 1), 2, []string{"refused.yaml:5", "bgp.as", "unknown key"}},
		{"truncated", s.config("n2")[:len(s.config("n2"))-4], 2, []string{"refused.yaml", "YAML"}},
		{"cluster without certificates", s.config("n2") + "cluster:\n  name: x\n  raft: 127.0.0.1:1\n  members:\n    - {id: n1, raft: 127.0.0.1:1, api: 127.0.0.1:2}\n    - {id: n2, raft: 127.0.0.1:3, api: 127.0.0.1:4}\n", 2, []string{"tls", "is missing"}},
		{"no such file", "", 2, []string{"no such file"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			file := filepath.Join(s.lab.Dir(), "absent.yaml")
			if tt.config != "" {
				file = writeFile(t, s.lab, "refused.yaml", tt.config)
			}
			r := (&cli{t: t, lab: s.lab}).run("serve", "--config", file)
			if r.Code != tt.code {
				t.Errorf("exit code %d, want %d", r.Code, tt.code)
			}
			for _, want := range tt.says {
				if !strings.Contains(oneLine(r), want) {
					t.Errorf("output = %q, want it to contain %q", oneLine(r), want)
				}
			}
		})
	}
	s.as("admin").mustRun("cluster", "status") // the first process is unaffected
}

// oneLine returns a command's standard output and standard error as a single line.
func oneLine(r routers.Result) string {
	return strings.Join(strings.Fields(r.Stdout+" "+r.Stderr), " ")
}
