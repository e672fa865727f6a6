package bench_test

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/integration/harness"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// installationSize describes an installation of BenchmarkCalls.
type installationSize struct {
	name      string
	customers int
	incidents int           // in the history, spread evenly over the customers and over a year
	attacks   int           // ongoing and mitigated, on different customers
	target    time.Duration // for a call that shows one screen
}

// installation is one node with a router, a collector, an inventory, a history and ongoing attacks.
type installation struct {
	size                installationSize
	l                   *lab
	rest, desk          string // the addresses of the REST gateway and the web UI
	asAdmin, asDetector *http.Client
	environment         []string // of the commands
	admin               *client.Client
	signals             *stream
	// placeholders holds pairs of a placeholder and its constant value.
	placeholders []string
	lastCustomer string // the document of the last customer
	runs         int    // the number of calls so far
	// commandTime is the CPU time that the commands of the current measurement have used.
	commandTime time.Duration
}

const (
	// approvalAddresses is the number of addresses above which a mitigation needs approval.
	approvalAddresses = 512
	providerYAML      = `---
{kind: Router, name: border, address: %s, port: %d, asn: 65001, families: [ipv4], carries: upstream, discard_ipv4: 192.0.2.66, max_prefix: 100}
---
{kind: Upstream, name: transit, asn: 64510, capacity: 100Gbps, routers: [{router: border, neighbour: 198.51.100.1}], tag: "65001:9001", communities: ["65535:666"]}
`
)

func newInstallation(b *testing.B, s *suite, size installationSize) *installation {
	b.Helper()
	l := newLab(b, s, 1)
	n := l.nodes[0]
	in := &installation{
		size: size, l: l, rest: freePort(b), desk: freePort(b),
		asAdmin: l.httpClient(auth.Admin, "root"), asDetector: l.httpClient(auth.Detector, "flowmon"),
		environment: []string{"TIDEGATE_SERVER=" + n.api, "TIDEGATE_TLS_DIR=" + l.tls(auth.Admin, "root")},
	}
	collector := freePort(b)
	l.more = fmt.Sprintf("rest: {listen: %q}\ndesk: {listen: %q, drills: %q}\nflows: {collector: {url: %q}}\n", in.rest, in.desk, b.TempDir(), "http://"+collector)
	l.write(n.id+".yaml", strings.Replace(l.file(n), "local_address:", "upstream_address: 127.0.0.201, local_address:", 1))
	past, circuit := writeHistory(b, filepath.Join(l.dir, n.id, "data"), size)
	l.start()

	r := newRouter(b, 0)
	scale := float64(size.customers) / customers
	docs := makeInventory(size.customers, int(links*scale), int(blocks*scale))
	text := yamlOf(docs) + unusedDocuments(scale) + "---\n" + routerYAML(r.Addr())
	text = strings.Replace(text, "operator_share:", fmt.Sprintf("approval_addresses: %d\noperator_share:", approvalAddresses), 1)
	border := netip.MustParseAddrPort(harness.FreePort(b, netip.MustParseAddr("127.0.0.31")))
	text += fmt.Sprintf(providerYAML, border.Addr(), border.Port())
	l.apply(n, text)
	in.lastCustomer = yamlOf(docs[len(docs)-1:])
	in.startFlows(collector)

	in.admin = l.client(auth.Admin, "root", n)
	in.signals = must(openStream(s.ctx, l.client(auth.Detector, "flowmon", n)))
	startAll(b, in.signals, size.attacks)
	r.waitForRules(s.ctx, b, size.attacks, 1)
	var attacked *pb.Attack
	l.until("the attacks have incidents", func() bool {
		attacked = must(in.admin.Traffic.ListAttacks(s.ctx, &pb.ListAttacksRequest{Customer: customerID(0)})).GetAttacks()[0]
		return attacked.GetIncident() != ""
	})
	mitigation := must(in.admin.Mitigations.List(s.ctx, &pb.ListRequest{Customer: customerID(0)})).GetMitigations()[0]
	first, _ := docs[len(docs)-size.customers].(*inventory.Customer)
	link := first.Links[0].Prefix.String()
	in.placeholders = []string{
		"{customer}", customerID(0), "{target}", target(0, 0).Addr().String(), "{link}", link, "{escaped-link}", url.PathEscape(link),
		"{mitigation}", mitigation.GetId(), "{incident}", attacked.GetIncident(), "{past}", past, "{circuit}", circuit,
		"{approval}", in.requestApproval(), "{inventory}", l.write("inventory.yaml", text), "{dir}", b.TempDir(),
		"{config}", filepath.Join(l.dir, n.id+".yaml"), "{as-detector}", "--tls-dir " + l.tls(auth.Detector, "flowmon"),
		"{mail-config}", l.write("mail.yaml", l.file(n)+"mail: {server: \"mail.example.net:25\", from: noc@example.net}\n"),
	}
	return in
}

func (l *lab) httpClient(r auth.Role, name string) *http.Client {
	l.b.Helper()
	cfg, _, _, err := auth.ClientTLS(auth.FilesIn(l.tls(r, name)))
	if err != nil {
		l.b.Fatal(err)
	}
	transport := &http.Transport{TLSClientConfig: cfg, ForceAttemptHTTP2: true}
	l.b.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// startFlows runs a collector that answers queries at an address, and sends it the flows of all
// customers and of the flood on the first one, until the benchmark ends.
func (in *installation) startFlows(answer string) {
	const ordinaryRate, attackRate = 1200, 120 // flows a second; the attack has about 1 Gbit/s
	l := in.l
	l.issue(auth.Detector, "flows")
	address := netip.MustParseAddrPort(freePort(l.b))
	startCollector(l.b, address, l.binary, "flows", "--detect", "--listen", address.String(), "--answer", answer, "--data", l.b.TempDir(),
		"--server", l.nodes[0].api, "--tls-dir", l.tls(auth.Detector, "flows"))
	sender := &flowSender{conn: must(net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(address)))}
	random := rand.New(rand.NewPCG(1, 2))
	ordinary := sender.encodeTape(ordinaryRate, func() sim.Flow {
		f := ordinaryFlow(random, 1)
		f.Destination = target(random.IntN(in.size.customers), random.IntN(8)).Addr()
		return f
	})
	flood := sender.encodeTape(attackRate, func() sim.Flow {
		return sim.Flow{
			Source: sim.RemoteHost(random.Uint32N(1000)), Destination: target(0, 0).Addr(), Protocol: 17,
			SourcePort: 123, DestinationPort: uint16(1024 + random.IntN(60_000)), Bytes: 1000,
		}
	})
	var sending sync.WaitGroup
	sending.Go(func() {
		defer sender.conn.Close()
		for sleep.For(l.b.Context(), time.Second*perDatagram/attackRate) == nil {
			// A write fails only when the collector has stopped, which the calls then show.
			_ = sender.write(flood.nextDatagram())
			for range ordinaryRate / attackRate {
				_ = sender.write(ordinary.nextDatagram())
			}
		}
	})
	l.b.Cleanup(sending.Wait)
	admin := l.client(auth.Admin, "root", l.nodes...)
	l.until("the collector has reported", func() bool {
		got, _ := admin.Detection.GetDetection(l.ctx, &pb.GetDetectionRequest{Limit: 1})
		return len(got.GetCollectors()) > 0
	})
}

// requestApproval requests a mitigation that needs a second person, and returns the approval's ID.
func (in *installation) requestApproval() string {
	l := in.l
	_, err := in.admin.Mitigations.Start(l.ctx, &pb.StartRequest{
		RequestId: "wide", Reason: "test", Targets: []string{official(in.size.customers - 1).String()}, Match: "proto udp", Action: &pb.Action{Discard: true},
	})
	pending := must(in.admin.Approvals.ListApprovals(l.ctx, &pb.ListApprovalsRequest{})).GetApprovals()
	if err != nil || len(pending) != 1 {
		l.b.Fatalf("Start() of a whole prefix: error %v and %d approvals, want 1", err, len(pending))
	}
	return pending[0].GetId()
}

// expand replaces the placeholders in a call. Besides those in in.placeholders, these get a new value
// for each call:
//
//   - {fresh} is an address without a mitigation;
//   - {spare} and {spare-attack} are the IDs of a new mitigation and of its attack;
//   - {renamed} is a file that renames one customer.
func (in *installation) expand(c call) call {
	in.runs++
	// The attacked customers and the last one are left out.
	others := in.size.customers - in.size.attacks - 1
	fresh := target(in.size.attacks+in.runs%others, in.runs/others)
	pairs := []string{"{fresh}", fresh.Addr().String()}
	if strings.Contains(c.id+c.args, "{spare") {
		id := fmt.Sprint("spare-", in.runs)
		v := must(in.signals.report(floodSignal(id, 1, pb.SignalKind_SIGNAL_KIND_START, fresh)))
		pairs = append(pairs, "{spare}", v[0].GetMitigation(), "{spare-attack}", id)
	}
	if strings.Contains(c.args, "{renamed}") {
		renamed := strings.Replace(in.lastCustomer, "name: Customer", fmt.Sprint("name: Renamed ", in.runs), 1)
		pairs = append(pairs, "{renamed}", in.l.write("renamed.yaml", renamed))
	}
	replacer := strings.NewReplacer(append(pairs, in.placeholders...)...)
	c.id = replacer.Replace(c.id)
	c.args = replacer.Replace(c.args)
	c.body = replacer.Replace(c.body)
	return c
}
