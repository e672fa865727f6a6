package bench_test

import (
	"context"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/client"
	"github.com/tidegate/tidegate/controller"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// failovers is the number of leader failures of each kind.
const failovers = 10

// measureFailover kills or freezes the leader of three nodes, and reports an attack within the next
// second. A killed process closes its connections. A frozen one does not, like a machine that lost
// power.
func measureFailover(b *testing.B, s *suite) {
	l, r := newLab(b, s, 3), newRouter(b, 64)
	l.timing = controller.TimingLAN
	l.writeNodes()
	l.start()
	const size = 10
	l.apply(l.leader(), yamlOf(makeInventory(customers*size, links*size, blocks*size))+unusedDocuments(size)+"---\n"+routerYAML(r.Addr()))
	st, err := openStream(s.ctx, l.client(auth.Detector, "flowmon", l.leader()))
	if err != nil {
		b.Fatal(err)
	}
	startAll(b, st, customers*size)
	r.waitForRules(s.ctx, b, customers*size, 1)
	r.dropArrivals()
	attacks := 0
	for _, way := range []struct {
		name   string
		signal syscall.Signal
	}{{"killed", syscall.SIGKILL}, {"frozen", syscall.SIGSTOP}} {
		var took []time.Duration
		for i := range failovers {
			took = append(took, failover(l, r, way.signal, attacks, time.Duration(i)*time.Second/failovers))
			attacks++
		}
		for _, f := range []struct {
			name string
			q    float64
			most float64
		}{{"p50", 0.5, 0}, {"longest", 1, 1.5}} {
			s.report.add(figure{
				Chapter: "A new attack in the second after a leader was " + way.name + ", three nodes, timing lan, 20,000 mitigations",
				Name:    "until the router has its rule, " + f.name, Value: quantile(took, f.q).Seconds(), Unit: "s", AtMost: f.most,
				Definition: fmt.Sprintf("from the call of api/client until the first UPDATE; %d leaders, the attacks begin 0 to 0.9 s later", failovers),
			})
		}
	}
}

// failover kills or freezes the leader, reports attack number n after a delay, and returns how long
// its rule took. Then it restarts that node.
func failover(l *lab, r *router, signal syscall.Signal, n int, delay time.Duration) time.Duration {
	b := l.b
	ctx, cancel := context.WithTimeout(l.ctx, waitTimeout)
	defer cancel()
	leader := l.leader()
	var servers []string
	for _, node := range l.nodes {
		if _, err := r.WaitSession(ctx, node.address); err != nil {
			b.Fatalf("waiting for the BGP session with %s: %v\n%s", node.address, err, l.logs())
		}
		if node != leader {
			servers = append(servers, node.api)
		}
	}
	// The detector alternates between trying the leader second and first.
	servers = slices.Insert(servers, 1-n%2, leader.api)
	detector, err := client.New(client.Config{Servers: servers, TLSDir: l.tls(auth.Detector, "flowmon")})
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = detector.Close() }()
	if _, err := detector.Attack(fmt.Sprint("connect-", n), 0).End(ctx); err != nil {
		// The call above only opens the connections, before the measurement.
		b.Fatal(err)
	}
	if err := leader.cmd.Process.Signal(signal); err != nil {
		b.Fatal(err)
	}
	time.Sleep(delay) // The attack may begin at any time during the election.
	began := time.Now()
	v, err := detector.Attack(fmt.Sprint("failover-", n), 0).Start(ctx, floodSignal("", 0, 0, sampleTarget(n)))
	if err != nil || v.GetKind() != pb.VerdictKind_VERDICT_KIND_MITIGATED {
		b.Fatalf("Start() = %v, %v; want MITIGATED\n%s", v, err, l.logs())
	}
	at, err := r.await(ctx, floodRule(b, sampleTarget(n)).Match.Key(), false)
	if err != nil {
		b.Fatal(err)
	}
	leader.kill()
	l.start()
	return at.Sub(began)
}
