package bench_test

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gosnmp/gosnmp"
	gnmi "github.com/openconfig/gnmi/proto/gnmi"
	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const polledRules = 2000

func polledTarget(i int) netip.Prefix { return target(i%1000, 500*(i/1000)) }

// BenchmarkPolling measures the time from a signal to its UPDATE with 2,000 active rules, first
// without polling and then while the node polls 50 routers every 10 s. Of these routers, 20 respond
// to SNMP, 20 to gNMI, and 10 never respond. All counters keep changing. The agents run in this
// process.
func BenchmarkPolling(b *testing.B) {
	s := &suite{ctx: b.Context(), binary: binary(b)}
	b.Run("off", func(b *testing.B) { measurePolling(b, s, "") })
	b.Run("on", func(b *testing.B) {
		config := "secrets: {s: secret}\nsnmp: {community_secret: s}\ngnmi: {user: u, password_secret: s, plaintext: true}\ncounters:\n  routers:\n"
		oids := junosOIDs()
		for i := range 25 {
			// Every fifth router of each kind never responds.
			alive := i%5 != 0
			config += fmt.Sprintf("    - {name: mx%d, via: edge1, reader: junos-snmp, address: %q}\n", i, serveJunos(b, oids, alive))
			config += fmt.Sprintf("    - {name: xr%d, via: edge1, reader: iosxr-gnmi, address: %q}\n", i, serveIOSXR(b, alive))
		}
		measurePolling(b, s, config)
	})
}

func measurePolling(b *testing.B, s *suite, config string) {
	r, l := newRouter(b, 4096), newLab(b, s, 1)
	l.write("secret", "a secret")
	l.write("n1.yaml", l.file(l.nodes[0])+config)
	l.start()
	leader := l.leader()
	l.apply(leader, yamlOf(nationalInventory())+"---\n"+routerYAML(r.Addr()))
	detector := must(openStream(s.ctx, l.client(auth.Detector, "flowmon", leader)))
	startBaseMitigations(b, s, detector, r, polledRules/2, 1)
	var more []*pb.Signal
	for i := polledRules / 2; i < polledRules; i++ {
		more = append(more, floodSignal(fmt.Sprint("more-", i), 1, pb.SignalKind_SIGNAL_KIND_START, polledTarget(i)))
	}
	must(detector.report(more...))
	r.waitForRules(s.ctx, b, polledRules, 1)
	r.dropArrivals()
	var took []time.Duration
	pace := time.NewTicker(200 * time.Millisecond) // The samples span six polling intervals.
	defer pace.Stop()
	for n := range latencySamples {
		<-pace.C
		id, to := fmt.Sprint("sample-", n), sampleTarget(n)
		key, began := floodRule(b, to).Match.Key(), time.Now()
		detector.mustReport(b, pb.VerdictKind_VERDICT_KIND_MITIGATED, floodSignal(id, 1, pb.SignalKind_SIGNAL_KIND_START, to))
		took = append(took, must(r.await(s.ctx, key, false)).Sub(began))
		detector.mustReport(b, pb.VerdictKind_VERDICT_KIND_ENDED, floodSignal(id, 2, pb.SignalKind_SIGNAL_KIND_END, to))
		must(r.await(s.ctx, key, true))
	}
	whole := 0
	for _, source := range must(l.client(auth.Admin, "root", leader).Rules.ListPeers(s.ctx, &pb.ListPeersRequest{})).GetCounterSources() {
		if source.GetRulesListed() == polledRules {
			whole++
		}
	}
	if config != "" && whole != 40 {
		b.Errorf("%d routers list all rules, want 40\n%s", whole, l.logs())
	}
	metrics := must(leader.metrics())
	b.ReportMetric(milli(quantile(took, 0.5)), "p50-ms")
	b.ReportMetric(milli(quantile(took, 0.99)), "p99-ms")
	b.ReportMetric(metrics["process_cpu_seconds_total"], "node-cpu-s")
	b.ReportMetric(metrics["process_resident_memory_bytes"]/(1<<20), "node-MiB")
	b.ReportMetric(0, "ns/op")
}

// junosTable holds the OIDs of jnxFirewallCounterTable in order. The field next maps each OID that
// may be requested to the index of its successor.
type junosTable struct {
	oids []string
	next map[string]int
}

func junosOIDs() junosTable {
	index := func(text string) string {
		return fmt.Sprintf(".%d.%s", len(text), strings.ReplaceAll(strings.Trim(fmt.Sprint([]byte(text)), "[]"), " ", "."))
	}
	var names []string
	for i := range polledRules {
		names = append(names, polledTarget(i).Addr().String()+",*,proto=17")
	}
	slices.SortFunc(names, func(x, y string) int { return 2*(len(x)-len(y)) + strings.Compare(x, y) })
	t := junosTable{next: map[string]int{}}
	for _, column := range []string{"4", "5", "6"} {
		prefix := ".1.3.6.1.4.1.2636.3.5.2.1." + column
		t.next[prefix+index("__flowspec_default_inet__")] = len(t.oids)
		for _, name := range names {
			t.oids = append(t.oids, prefix+index("__flowspec_default_inet__")+index(name)+".2")
			t.next[t.oids[len(t.oids)-1]] = len(t.oids)
		}
		t.next[prefix+index("__flowspec_default_inet6__")] = len(t.oids)
	}
	return t
}

func serveJunos(b *testing.B, t junosTable, alive bool) string {
	conn := must(net.ListenPacket("udp", "127.0.0.1:0"))
	var serving sync.WaitGroup
	b.Cleanup(func() { conn.Close(); serving.Wait() })
	serving.Go(func() {
		for buf := make([]byte, 2000); alive; {
			n, from, err := conn.ReadFrom(buf)
			if err != nil {
				return
			}
			p := must((&gosnmp.GoSNMP{Version: gosnmp.Version2c}).SnmpDecodePacket(buf[:n]))
			var answer []gosnmp.SnmpPDU
			for row := range 5 {
				for _, asked := range p.Variables {
					answer = append(answer, gosnmp.SnmpPDU{Name: t.oids[t.next[asked.Name]+row], Type: gosnmp.Counter64, Value: uint64(time.Now().UnixMilli())})
				}
			}
			p.PDUType, p.MaxRepetitions, p.Variables = gosnmp.GetResponse, 0, answer
			_, _ = conn.WriteTo(must(p.MarshalMsg()), from) // The poller retries after a loss.
		}
	})
	return conn.LocalAddr().String()
}

type iosxr struct {
	gnmi.UnimplementedGNMIServer
	alive bool
	nlris []string
}

func serveIOSXR(b *testing.B, alive bool) string {
	l, g, x := must(net.Listen("tcp", "127.0.0.1:0")), grpc.NewServer(), &iosxr{alive: alive}
	for i := range polledRules {
		x.nlris = append(x.nlris, "0x"+floodRule(b, polledTarget(i)).Match.Key().String()[2:])
	}
	gnmi.RegisterGNMIServer(g, x)
	go func() { _ = g.Serve(l) }() // Stop ends it.
	b.Cleanup(g.Stop)
	return l.Addr().String()
}

func (x *iosxr) Subscribe(stream gnmi.GNMI_SubscribeServer) error {
	req, err := stream.Recv()
	if err != nil || !x.alive {
		<-stream.Context().Done()
		return err
	}
	family := &gnmi.Path{Elem: []*gnmi.PathElem{{Name: "vrf", Key: map[string]string{"vrf-name": "default"}}, {Name: "af", Key: map[string]string{"af-name": "IPv4"}}}}
	send := func(elem *gnmi.PathElem, json []byte) {
		update := &gnmi.Update{Path: &gnmi.Path{Elem: []*gnmi.PathElem{elem}}, Val: &gnmi.TypedValue{Value: &gnmi.TypedValue_JsonIetfVal{JsonIetfVal: json}}}
		// After an error, the final Send fails too.
		_ = stream.Send(&gnmi.SubscribeResponse{Response: &gnmi.SubscribeResponse_Update{Update: &gnmi.Notification{Prefix: family, Update: []*gnmi.Update{update}}}})
	}
	if path := req.GetSubscribe().GetSubscription()[0].GetPath().GetElem(); path[len(path)-1].GetName() == "table-summary" {
		send(path[len(path)-1], fmt.Appendf(nil, `{"total-flows":%d}`, polledRules))
	} else {
		counters := fmt.Appendf(nil, `{"flow-statistics":{"classified":{"packets":"%[1]d","bytes":"%[1]d"},"dropped":{"packets":"%[1]d","bytes":"%[1]d"}}}`, time.Now().UnixMilli())
		for _, nlri := range x.nlris {
			send(&gnmi.PathElem{Name: "nlri", Key: map[string]string{"nlri-bytes": nlri}}, counters)
		}
	}
	return stream.Send(&gnmi.SubscribeResponse{Response: &gnmi.SubscribeResponse_SyncResponse{SyncResponse: true}})
}
