package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/integration/routers"
)

// initLab follows a new user's steps: it runs `tidegate init` and then the commands that init
// prints.
type initLab struct {
	t       *testing.T
	lab     *routers.Lab
	witness *receiver.Router
	dir     string
	admin   *cli
}

// noProbes is the flag for every node of `tidegate init` that runs in the host's network, where
// probes of the inventory's links would leave the machine.
const noProbes = "--probes=false"

// ownLoopback returns a loopback address derived from the process ID, which no other test run uses.
// Nodes created by `tidegate init` need one because they listen on the default ports.
func ownLoopback(node byte) string {
	pid := os.Getpid()
	return netip.AddrFrom4([4]byte{127, byte(100 + pid>>8%100), byte(pid), node}).String()
}

func newInitLab(t *testing.T) *initLab {
	t.Helper()
	b := &initLab{t: t, lab: newLab(t, routers.NewLocal)}
	b.dir = filepath.Join(b.lab.Dir(), "tidegate")
	var err error
	if b.witness, err = receiver.NewRouter(receiver.Config{ASN: 65010, ExtendedMessages: true}); err != nil {
		t.Fatal(err)
	}
	runWitness(t, b.witness)
	return b
}

// tidegate runs a command. It returns the output, and the arguments of the commands that the output
// suggests as next steps.
func (b *initLab) tidegate(args ...string) (printed string, next [][]string) {
	b.t.Helper()
	printed = (&cli{t: b.t, lab: b.lab}).mustRun(args...)
	for line := range strings.Lines(printed) {
		if words, ok := strings.CutPrefix(line, "  tidegate "); ok {
			next = append(next, strings.Fields(words))
		}
	}
	return printed, next
}

// serve starts a node in the background.
func (b *initLab) serve(name string, args ...string) *routers.Process {
	b.t.Helper()
	p, err := b.lab.Start(name, append([]string{binary}, args...)...)
	if err != nil {
		b.t.Fatal(err)
	}
	return p
}

// mitigate applies the inventory, starts a mitigation for one address, and waits until the witness
// router has its rule.
func (b *initLab) mitigate() {
	b.t.Helper()
	eventually(b.t, "the node is the leader", func(context.Context) error {
		if r := b.admin.run("cluster", "status"); r.Code != 0 {
			return errors.New(oneLine(r))
		}
		return nil
	})
	router := fmt.Sprintf(routerDocument, "edge1", "127.0.0.1", b.witness.Addr().Port(), 65010)
	b.admin.mustRun("apply", "-f", writeFile(b.t, b.lab, "inventory.yaml", inventory+router))
	b.admin.startMitigation("--target", "203.0.113.10", "--discard")
	b.waitAnnounced(1)
}

// waitAnnounced waits until exactly the given number of nodes announce oneRule to the witness
// router.
func (b *initLab) waitAnnounced(nodes int) {
	b.t.Helper()
	key := parseRules(b.t, []string{oneRule})[0].Match.Key()
	ctx, cancel := context.WithTimeoutCause(b.t.Context(), waitTimeout, errors.New("timed out"))
	defer cancel()
	if err := b.witness.WaitRoutes(ctx, func(t receiver.Table) bool { return len(t.Paths(key)) == nodes }); err != nil {
		b.t.Fatalf("waiting until %d nodes announce the rule: %v; sessions: %+v", nodes, err, b.witness.Sessions())
	}
}

// TestInit checks that the files and commands that `tidegate init` produces lead to a first
// announced rule and to a sign-in URL for the web UI.
func TestInit(t *testing.T) {
	t.Parallel()
	b := newInitLab(t)
	_, next := b.tidegate("init", "--dir", b.dir, "--name", "n1", "--asn", "65001", "--address", ownLoopback(1), noProbes)
	// The suggested commands are, in order: the one that starts the node, a client command with the
	// server address at index 1 and the TLS directory at index 3, and the one that signs in.
	if len(next) != 3 {
		t.Fatalf("init suggested the commands %q, want three", next)
	}
	b.tidegate("check", "--config", filepath.Join(b.dir, "node.yaml"))
	b.serve("n1", next[0]...)
	b.admin = &cli{t: t, lab: b.lab, servers: []string{next[1][1]}, tlsDir: next[1][3]}
	b.mitigate()
	if out, _ := b.tidegate(next[2]...); !strings.Contains(out, "https://"+ownLoopback(1)+":7443/") {
		t.Errorf("tidegate %q printed %q, want a sign-in URL on the node's address and port 7443", next[2], out)
	}
}

// TestFromOneNodeToThree grows a single node into a cluster of three and then stops the first node.
// The router must have the rule at all times.
func TestFromOneNodeToThree(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		one  func(b *initLab) *routers.Process // starts the first node
		more []string                          // further arguments for init
	}{
		{"made by init", func(b *initLab) *routers.Process {
			_, next := b.tidegate("init", "--dir", b.dir, "--name", "n1", "--asn", "65001", "--address", ownLoopback(11), noProbes)
			b.admin = &cli{t: b.t, lab: b.lab, servers: []string{next[1][1]}, tlsDir: next[1][3]}
			return b.serve("n1", next[0]...)
		}, nil},
		{"a file without a cluster section", func(b *initLab) *routers.Process {
			file := filepath.Join(b.dir, "node.yaml")
			text := fmt.Sprintf("node: n1\ndata_dir: data\nhttp: %s:7401\nbgp: {asn: 65001, router_id: 192.0.2.251, local_address: %[1]s}\n", ownLoopback(11))
			if err := errors.Join(os.Mkdir(b.dir, 0o700), os.WriteFile(file, []byte(text+"api: "+ownLoopback(11)+":7400\n"), 0o600)); err != nil {
				b.t.Fatal(err)
			}
			b.admin = &cli{t: b.t, lab: b.lab, servers: []string{ownLoopback(11) + ":7400"}, tlsDir: filepath.Join(b.dir, "data", "pki", "admin")}
			return b.serve("n1", "serve", "--config", file)
		}, []string{"--address", ownLoopback(11)}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := newInitLab(t)
			n1 := tt.one(b)
			b.mitigate()

			printed, next := b.tidegate(append([]string{"init", "--dir", b.dir, "--member", ownLoopback(12) + "," + ownLoopback(13)}, tt.more...)...)
			if _, lines, ok := strings.Cut(printed, "\napi: "); ok {
				// As the guide describes, put the printed lines into the configuration file, and
				// restart the node but not its speaker.
				lines, _, _ = strings.Cut("api: "+lines, "\n\n")
				file := filepath.Join(b.dir, "node.yaml")
				old, err := os.ReadFile(file)
				if err != nil {
					t.Fatal(err)
				}
				kept, _, _ := strings.Cut(string(old), "api: ")
				if err := os.WriteFile(file, []byte(kept+lines+"\n"), 0o600); err != nil {
					t.Fatal(err)
				}
				n1.Kill()
				n1 = b.serve("n1-again", "serve", "--config", file)
			}
			for _, name := range []string{"n2", "n3"} {
				b.serve(name, "serve", "--config", filepath.Join(b.dir, name, "node.yaml"))
			}
			// The last two commands that init suggests join n2 and n3 to the cluster.
			for _, join := range next[len(next)-2:] {
				eventually(t, strings.Join(join, " ")+" succeeds", func(context.Context) error {
					if r := b.admin.run(append(join[:4:4], "--reason", "test")...); r.Code != 0 {
						return errors.New(oneLine(r))
					}
					return nil
				})
			}
			b.waitAnnounced(3)
			// After n1 stops, n2 and n3 still announce the rule.
			ctx, cancel := context.WithTimeoutCause(t.Context(), waitTimeout, errors.New("timed out waiting for the process to exit"))
			defer cancel()
			if code, err := n1.Stop(ctx); err != nil || code != 0 {
				t.Errorf("n1 after SIGTERM: exit code %d, error %v; want 0 and no error", code, err)
			}
			b.waitAnnounced(2)
			if gaps := b.witness.AbsentIntervals(parseRules(t, []string{oneRule})[0].Match.Key()); len(gaps) > 0 {
				t.Errorf("the router lost the rule during %v, want no gap", gaps)
			}
		})
	}
}
