package bench_test

import (
	"cmp"
	wire "encoding/binary"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	flowSampling = 1000
	// flowLearning is how long ordinary traffic is sent before the measurement, so that the
	// detector has its baselines.
	flowLearning = 10 * time.Second
	// floodRate is the number of samples a second of the SYN flood, which represents 2 Mpps.
	floodRate = 2000
	// hostThreshold is FastNetMon's ban threshold in packets a second. It is above every host's
	// ordinary traffic.
	hostThreshold = 500_000
	// maxTape is the maximum number of flows in a flowTape, which are encoded in advance and then
	// repeated.
	maxTape = 500_000
)

// flowLoad describes the load that both collectors receive.
type flowLoad struct {
	protocol        string // sflow or ipfix
	customers, rate int    // rate is in flows a second
	duration        time.Duration
	largestGbps     float64 // the capacity of the largest customer, if their sizes differ
	queried         bool    // whether the node uses the collector as its flow store

	// The fields inventory and networks describe further customers besides the numbered ones, as
	// documents for tidegate and as prefixes for FastNetMon.
	inventory []string
	networks  []netip.Prefix
}

// flowCollector is a running collector under test.
type flowCollector struct {
	pid      int
	defended func() bool
}

// BenchmarkFlows compares `tidegate flows --detect` with FastNetMon. TIDEGATE_CUSTOMERS,
// TIDEGATE_FLOWS (flows a second, at the lower of two rates) and TIDEGATE_SECONDS change the load.
// It then runs bursty traffic, and three overload scenarios that TIDEGATE_PERCENT scales.
func BenchmarkFlows(b *testing.B) {
	setting := func(name, usual string) int {
		n, err := strconv.Atoi(cmp.Or(os.Getenv(name), usual))
		if err != nil || n < 1 {
			b.Fatalf("%s must be a positive number", name)
		}
		return n
	}
	load := flowLoad{
		customers: setting("TIDEGATE_CUSTOMERS", "2000"), rate: setting("TIDEGATE_FLOWS", "40000"),
		duration: time.Duration(setting("TIDEGATE_SECONDS", "30")) * time.Second,
	}
	for _, load.protocol = range []string{"sflow", "ipfix"} {
		b.Run(load.protocol, load.compare)
	}
	b.Run("bursty", func(b *testing.B) {
		compareBursty(b, setting("TIDEGATE_CUSTOMERS", "1000"), setting("TIDEGATE_SECONDS", "120"))
	})
	benchmarkScenarios(b, setting("TIDEGATE_PERCENT", "100"))
}

// measure reports the CPU and memory use of tidegate's collector alone for customers of equal size,
// and the time from the start of a flood to its rule.
func (load flowLoad) measure(b *testing.B) {
	address := netip.MustParseAddrPort(freePort(b))
	c := load.startTidegate(b, address)
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(address))
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	sender := &flowSender{conn: conn}
	random := rand.New(rand.NewPCG(1, 2))
	ordinary := sender.encodeTape(load.rate, func() sim.Flow { return ordinaryFlow(random, load.customers) })
	flood := sender.encodeTape(floodRate, func() sim.Flow { return synFlow(random, 0) })
	sender.play(b, flowLearning, nil, ordinary)

	sentBefore := sender.datagrams
	flowsBefore := sender.flows
	droppedBefore, _ := socketDrops(b, address)
	usedBefore := processorSeconds(b, c.pid)
	sender.play(b, load.duration/2, nil, ordinary)
	onset := time.Now()
	var toRule time.Duration
	sender.play(b, load.duration/2, func() {
		if toRule == 0 && c.defended() {
			toRule = time.Since(onset)
		}
	}, ordinary, flood)
	dropped, _ := socketDrops(b, address)
	lost := float64(dropped-droppedBefore) / float64(sender.datagrams-sentBefore)
	perSecond := float64(sender.flows-flowsBefore) * (1 - lost) / (processorSeconds(b, c.pid) - usedBefore)

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(perSecond, "flows/cpu-s")
	b.ReportMetric(100*lost, "lost-%")
	b.ReportMetric(peakMiB(b, c.pid), "peak-MiB")
	if toRule > 0 {
		b.ReportMetric(toRule.Seconds(), "s-to-rule")
	} else {
		b.Logf("no rule within %v", load.duration/2)
	}
}

func customerPrefix(customer int) netip.Prefix {
	return netip.PrefixFrom(sim.CustomerHost(customer, 0), 24)
}

// ordinaryFlow returns a packet of a download, or a packet to a web server.
func ordinaryFlow(random *rand.Rand, customers int) sim.Flow {
	peer := random.Uint32N(100_000) * 2654435761
	f := sim.Flow{
		Source: sim.RemoteHost(peer), Destination: sim.CustomerHost(random.IntN(customers), 1+random.IntN(8)), Protocol: 6, TCPFlags: 16,
		SourcePort: 443, DestinationPort: uint16(32768 + peer%28_000), Bytes: 1500,
	}
	if random.IntN(2) == 0 {
		f.SourcePort = f.DestinationPort
		f.DestinationPort = 443
		f.Bytes = []uint32{52, 52, 52, 600}[random.IntN(4)]
	}
	return f
}

// synFlow returns a spoofed SYN to a customer's web server.
func synFlow(random *rand.Rand, customer int) sim.Flow {
	return sim.Flow{
		Source: sim.RemoteHost(random.Uint32()), Destination: sim.CustomerHost(customer, 1), Protocol: 6, TCPFlags: 2,
		SourcePort: uint16(1024 + random.IntN(60_000)), DestinationPort: 443, Bytes: 40,
	}
}

// flowSender is an IPFIX exporter that is fast enough to overload a collector.
type flowSender struct {
	conn             *net.UDPConn
	datagrams, flows int
}

// flowTape is a sequence of datagrams that is sent in a loop.
type flowTape struct {
	datagrams [][]byte
	rate      int // flows a second
	next      int
}

func (t *flowTape) nextDatagram() []byte {
	datagram := t.datagrams[t.next%len(t.datagrams)]
	t.next++
	return datagram
}

// perDatagram is the number of flows in one datagram.
const perDatagram = 30

func (s *flowSender) encodeTape(rate int, draw func() sim.Flow) *flowTape {
	t := &flowTape{rate: rate}
	template := sim.Set(2, sim.Template(256, append(sim.FlowFields(false), sim.Field{Element: 34, Length: 4})...))
	for i := range min(60*rate, maxTape)/perDatagram + 1 {
		var records [][]byte
		for range perDatagram {
			f := draw()
			f.Packets = 1
			f.Input = 1
			records = append(records, wire.BigEndian.AppendUint32(sim.Record(f), flowSampling))
		}
		if i%100 == 0 {
			t.datagrams = append(t.datagrams, sim.IPFIX(time.Now(), 1, template, sim.Set(256, records...)))
		} else {
			t.datagrams = append(t.datagrams, sim.IPFIX(time.Now(), 1, sim.Set(256, records...)))
		}
	}
	return t
}

// play sends the tapes at their rates. After each millisecond's datagrams it calls the function
// look, unless that is nil.
func (s *flowSender) play(b *testing.B, duration time.Duration, look func(), tapes ...*flowTape) {
	ticker := time.NewTicker(time.Millisecond)
	defer ticker.Stop()
	sent := make([]int, len(tapes))
	for start := time.Now(); time.Since(start) < duration; <-ticker.C {
		for i, t := range tapes {
			for due := int(time.Since(start).Seconds() * float64(t.rate)); sent[i] < due; sent[i] += perDatagram {
				s.send(b, t.nextDatagram())
			}
		}
		if look != nil {
			look()
		}
	}
}

func (s *flowSender) send(b *testing.B, datagram []byte) {
	if err := s.write(datagram); err != nil {
		b.Fatal(err)
	}
}

func (s *flowSender) write(datagram []byte) error {
	wire.BigEndian.PutUint32(datagram[4:], uint32(time.Now().Unix()))
	wire.BigEndian.PutUint32(datagram[8:], uint32(s.flows))
	if _, err := s.conn.Write(datagram); err != nil {
		return err
	}
	s.datagrams++
	s.flows += perDatagram
	return nil
}

func (load flowLoad) startTidegate(b *testing.B, address netip.AddrPort) flowCollector {
	r := newRouter(b, 1)
	_, pid := load.startDetection(b, address, r)
	return flowCollector{pid, func() bool { return len(r.arrivals) > 0 }}
}

// startDetection starts a node that announces to r, and a collector. It returns the lab and the
// collector's process ID.
func (load flowLoad) startDetection(b *testing.B, address netip.AddrPort, r *router) (*lab, int) {
	l := newLab(b, &suite{ctx: b.Context(), binary: binary(b)}, 1)
	answer := freePort(b)
	if load.queried {
		l.more = fmt.Sprintf("flows: {collector: {url: %q}}\n", "http://"+answer)
		l.writeNodes()
	}
	l.start()
	leader := l.leader()
	documents := []string{string(must(exec.Command(l.binary, "policy", "defaults").Output())), routerYAML(r.Addr())}
	for i := range load.customers {
		capacity := max(10, load.largestGbps*sim.RelativeSize(i))
		documents = append(documents, fmt.Sprintf("{kind: Customer, id: c%d, official: [%s], links: [{prefix: %s/31}], capacity: %.0fGbps}",
			i, customerPrefix(i), sim.CustomerHost(i, 252), capacity))
	}
	l.apply(leader, strings.Join(append(documents, load.inventory...), "\n---\n"))
	pid := startCollector(b, address, l.binary, "flows", "--detect", "--detect-config", l.write("detect.yaml", "learn: 10s\n"),
		"--server", leader.api, "--tls-dir", l.tls(auth.Detector, "flowmon"), "--data", filepath.Join(l.dir, "flows"),
		"--listen", address.String(), "--answer", answer)
	return l, pid
}

// startFastNetMon starts Debian's FastNetMon Community without connection tracking, which is its
// fastest setting.
func (load flowLoad) startFastNetMon(b *testing.B, address netip.AddrPort) flowCollector {
	l := &lab{b: b, dir: b.TempDir()}
	prefixes := slices.Clone(load.networks)
	for i := range load.customers {
		prefixes = append(prefixes, customerPrefix(i))
	}
	var networks strings.Builder
	for _, prefix := range space.Fewest(prefixes) {
		// FastNetMon is much slower with one line per customer.
		fmt.Fprintln(&networks, prefix)
	}
	banned := filepath.Join(l.dir, "banned")
	script := l.write("notify.sh", "#!/bin/sh\ntouch "+banned+"\ncat >/dev/null\n")
	if err := os.Chmod(script, 0o700); err != nil {
		b.Fatal(err)
	}
	input := map[string]string{"sflow": "sflow", "ipfix": "netflow"}[load.protocol]
	config := l.write("fastnetmon.conf", strings.Join([]string{
		"disable_usage_report = on", "enable_api = off", "prometheus = off", "monitor_local_ip_addresses = off",
		"networks_list_path = " + l.write("networks", networks.String()), "white_list_path = /dev/null",
		"cli_stats_file_path = " + l.dir + "/stats4", "cli_stats_ipv6_file_path = " + l.dir + "/stats6",
		input + " = on", input + "_host = 127.0.0.1", fmt.Sprint(input, "_port = ", address.Port()),
		// FastNetMon ignores the sampling rate in the records.
		fmt.Sprint("netflow_sampling_ratio = ", int(sim.BackbonePackets)/load.rate),
		"average_calculation_time = 5", "enable_connection_tracking = off", "process_outgoing_traffic = off", "notify_script_path = " + script,
		"enable_ban = on", "ban_for_pps = on", fmt.Sprint("threshold_pps = ", hostThreshold), "",
	}, "\n"))
	// FastNetMon writes to /var/log regardless of its configuration, so it gets a private mount
	// there.
	const isolated = `mount --bind "$1" /var/log && mkdir /var/log/fastnetmon_attacks && exec fastnetmon --disable_pid_logic --configuration_file "$2"`
	pid := startCollector(b, address, "unshare", "--map-root-user", "--mount", "sh", "-c", isolated, "sh", l.dir, config)
	return flowCollector{pid, func() bool {
		_, err := os.Stat(banned)
		return err == nil
	}}
}

// startCollector starts a collector process, waits until it listens on address, and returns its ID.
// The process is killed when the benchmark ends.
func startCollector(b *testing.B, address netip.AddrPort, argv ...string) int {
	l := &lab{b: b, ctx: b.Context(), dir: b.TempDir(), nodes: []*node{{id: "collector"}}}
	log := must(os.Create(filepath.Join(l.dir, "collector.log")))
	defer log.Close()
	cmd := exec.CommandContext(b.Context(), argv[0], argv[1:]...)
	cmd.Stdout = log
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = cmd.Wait() }) // The context has killed it.
	l.until("the collector listens", func() bool {
		_, listening := socketDrops(b, address)
		return listening
	})
	return cmd.Process.Pid
}

func procFile(b *testing.B, name string) string {
	text, err := os.ReadFile("/proc/" + name)
	if err != nil {
		b.Fatal(err)
	}
	return string(text)
}

// socketDrops returns how many datagrams the kernel has dropped at a port.
func socketDrops(b *testing.B, address netip.AddrPort) (drops int, listening bool) {
	for line := range strings.Lines(procFile(b, "net/udp")) {
		if f := strings.Fields(line); strings.HasSuffix(f[1], fmt.Sprintf(":%04X", address.Port())) {
			return must(strconv.Atoi(f[len(f)-1])), true
		}
	}
	return 0, false
}

// processorSeconds returns the user and system time of a process (proc_pid_stat(5), fields 14 and
// 15).
func processorSeconds(b *testing.B, pid int) float64 {
	const ticksPerSecond = 100
	_, afterName, _ := strings.Cut(procFile(b, fmt.Sprint(pid, "/stat")), ") ")
	f := strings.Fields(afterName)
	return float64(must(strconv.Atoi(f[11]))+must(strconv.Atoi(f[12]))) / ticksPerSecond
}

func peakMiB(b *testing.B, pid int) float64 {
	_, rest, _ := strings.Cut(procFile(b, fmt.Sprint(pid, "/status")), "VmHWM:")
	return float64(must(strconv.Atoi(strings.Fields(rest)[0]))) / 1024
}
