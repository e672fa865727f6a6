package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/config/setup"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/integration/routers"
)

// reflectorDocument is the Router document of a route reflector in the nodes' AS. Its format
// arguments are the profile and the number of clients.
const reflectorDocument = `kind: Router
name: rr1
address: 127.0.0.11
port: 1790
asn: 65001
group: edge
validation: ibgp-9117
profile: %s
max_prefix: 3000
clients: %d
client_profile: gobgp
`

// reflectorProfiles returns the router profile of each daemon that is tested as a route reflector.
func reflectorProfiles() map[setup.Format]string {
	return map[setup.Format]string{setup.FRR: "frr-reflector", setup.BIRD: "bird", setup.GoBGP: "gobgp"}
}

// startReflector starts a route reflector with the configuration that `tidegate router setup`
// prints for it, and n clients. The first result is the path of the reflector's Router document.
func startReflector(t *testing.T, l *routers.Lab, f setup.Format, nodes []netip.Addr, n int) (document string, reflector routers.Router, clients []*receiver.Router) {
	t.Helper()
	document = writeFile(t, l, "rr1.yaml", fmt.Sprintf(reflectorDocument, reflectorProfiles()[f], n))
	args := []string{"router", "setup", "rr1", "--format", string(f), "-f", document, "--asn", fmt.Sprint(nodeASN)}
	for i, a := range nodes {
		args = append(args, "--node", fmt.Sprintf("n%d=%s", i+1, a))
	}
	var addresses []netip.Addr
	for i := range n {
		addresses = append(addresses, netip.AddrFrom4([4]byte{127, 0, 1, byte(i + 1)}))
		args = append(args, "--client", addresses[i].String())
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	at := netip.AddrFrom4([4]byte{127, 0, 0, 11})
	reflector, err := l.StartReflector(ctx, f, (&cli{t: t, lab: l}).mustRun(args...), nodeASN, at)
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range addresses {
		var r *receiver.Router
		if err := l.Namespace().Do(func() (err error) {
			r, err = receiver.NewRouter(receiver.Config{Addr: netip.AddrPortFrom(a, 0), ASN: nodeASN, RouterID: a})
			return err
		}); err != nil {
			t.Fatal(err)
		}
		runWitness(t, r)
		clients = append(clients, r)
	}
	for _, r := range clients {
		eventually(t, "a client has a session", func(ctx context.Context) error {
			if err := l.Namespace().Do(func() error { return r.Dial(ctx, netip.AddrPortFrom(at, routers.Port)) }); err != nil {
				return err
			}
			soon, cancel := context.WithTimeoutCause(ctx, 3*time.Second, errors.New("the reflector does not answer"))
			defer cancel()
			_, err := r.WaitSession(soon, at)
			return err
		})
	}
	return document, reflector, clients
}

// waitClients waits until every client has exactly these rules.
func waitClients(t *testing.T, clients []*receiver.Router, texts ...string) {
	t.Helper()
	want := make([]string, 0, len(texts))
	for _, r := range parseRules(t, texts) {
		want = append(want, routers.Plain(r).String())
	}
	slices.Sort(want)
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout) // a reflector may keep the rules of a dead speaker for 60 s
	defer cancel()
	for i, r := range clients {
		var got []string
		if err := r.WaitRoutes(ctx, func(table receiver.Table) bool {
			got = got[:0]
			for _, k := range table.Keys() {
				best, _ := table.Best(k)
				got = append(got, routers.Plain(best.Rule).String())
			}
			slices.Sort(got)
			return slices.Equal(want, got)
		}); err != nil {
			t.Fatalf("client %d: %v; rules (-want +got):\n%s", i+1, err, cmp.Diff(want, got))
		}
	}
}

// testThroughReflector connects three nodes to 20 routers through one route reflector, and checks
// that:
//   - the clients select the newest action, even while a suspended node still announces the old
//     one;
//   - no client loses a rule when the leader and its speaker are killed;
//   - a rule that one client announces reaches no other client;
//   - withdrawn rules disappear from all clients.
func testThroughReflector(t *testing.T, f setup.Format, speakers string) {
	c := newCluster(t)
	var nodes []netip.Addr
	for _, m := range c.members {
		nodes = append(nodes, m.address)
	}
	c.startNodes(speakers)
	document, reflector, clients := startReflector(t, c.lab, f, nodes, 20)
	c.routers = []routers.Router{reflector}
	c.as("admin").mustRun("apply", "-f", c.write("inventory.yaml", inventory), "-f", document, "--reason", "first inventory")
	c.waitSessions(c.members...)

	const match = "proto udp dport 4500"
	mild, severe := "dst 203.0.113.10/32 "+match+" => rate 8Mbps", "dst 203.0.113.10/32 "+match+" => discard"
	stays := []string{"dst 203.0.113.20/32 proto udp len 1000-1500 => discard", "dst 2001:db8:a:2::/64 => rate 1000pps"}
	operator := c.as("operator")
	id := operator.startMitigation("--target", "203.0.113.10", "--match", match, "--rate", "8Mbps")
	operator.startMitigation("--target", "203.0.113.20", "--match", "proto udp len 1000-1500", "--discard")
	operator.startMitigation("--target", "2001:db8:a:2::/64", "--rate", "1000pps")
	waitClients(t, clients, append(stays, mild)...)
	if err := clients[0].Announce(receiver.Route{Rule: parseRules(t, []string{"dst 203.0.113.99/32 => discard"})[0]}); err != nil {
		t.Fatal(err)
	}

	// A reflector that ignored the MED would select this node, which has the lowest router ID.
	held := c.members[0]
	held.process.Signal(syscall.SIGSTOP)
	t.Cleanup(func() { held.process.Signal(syscall.SIGCONT) })
	c.asOn(remaining(c.members, held), "operator").mustRun("mitigation", "change", id, "--discard", "--reason", "the attack grows")
	waitClients(t, clients, append(stays, severe)...)
	held.process.Signal(syscall.SIGCONT)

	killed := c.leader()
	speaker := c.speaker(killed, "status").Speaker.Pid
	killed.process.Kill()
	if speakers == "supervised" {
		kill(t, speaker)
	}
	later := "dst 203.0.113.201/32 => discard"
	survivors := c.asOn(remaining(c.members, killed), "operator")
	survivors.startMitigation("--target", "203.0.113.201", "--discard")
	waitClients(t, clients, append(stays, severe, later)...)
	for i, r := range clients {
		for _, rule := range parseRules(t, append(stays, severe)) {
			if gaps := r.AbsentIntervals(rule.Match.Key()); len(gaps) > 0 {
				t.Errorf("client %d lost %s during %v, want no gap", i+1, rule, gaps)
			}
		}
	}
	if said := survivors.mustRun("rules", "-o", "wide"); !strings.Contains(said, "through rr1, to 20 clients: sent by") {
		t.Errorf("rules -o wide printed\n%s\nwant it to contain \"through rr1, to 20 clients: sent by\"", said)
	}
	survivors.mustRun("mitigation", "withdraw-all", "--reason", "over")
	waitClients(t, clients)
}

// TestRulesReachClientsOfBIRDReflector runs testThroughReflector with BIRD and in-process speakers.
func TestRulesReachClientsOfBIRDReflector(t *testing.T) {
	t.Parallel()
	testThroughReflector(t, setup.BIRD, "in-process")
}
