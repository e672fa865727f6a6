package integration_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/traffic"
)

// trafficLab is three network namespaces in a row: a visitor on the Internet, the edge router, and
// a customer. The customer's office network is masqueraded behind the link address. The route from
// the edge to the visitor has an MTU of 1400.
type trafficLab struct {
	t                       *testing.T
	visitor, edge, customer *routers.Lab
}

func newTrafficLab(t *testing.T) *trafficLab {
	t.Helper()
	routers.Require(t)
	open := func() (*routers.Lab, error) { return routers.New(routers.Config{}) }
	s := &trafficLab{t: t, visitor: newLab(t, open), edge: newLab(t, open), customer: newLab(t, open)}
	v, c := s.visitor.Namespace().Name(), s.customer.Namespace().Name()
	s.run(s.edge, fmt.Sprintf(`
		ip link add upstream type veth peer name eth0 netns %[1]s
		ip link add customer type veth peer name eth0 netns %[2]s
		ip addr add 198.18.0.254/24 dev upstream
		ip addr add 192.0.2.0/31 dev customer
		ip link set upstream up
		ip route add 198.18.0.1/32 dev upstream mtu 1400
		ip link set customer up
		ip -n %[1]s addr add 198.18.0.1/24 dev eth0
		ip -n %[1]s link set eth0 up
		ip -n %[1]s route add default via 198.18.0.254
		ip -n %[2]s addr add 192.0.2.1/31 dev eth0
		ip -n %[2]s addr add 203.0.113.10/24 dev lo
		ip -n %[2]s addr add 10.0.0.7/24 dev lo
		ip -n %[2]s link set eth0 up
		ip -n %[2]s route add default via 192.0.2.0
		ip route add 203.0.113.0/24 via 192.0.2.1
		sysctl -qw net.ipv4.ip_forward=1`, v, c))
	s.run(s.customer, `
		nft add table ip office
		nft add chain ip office out { type nat hook postrouting priority srcnat; }
		nft add rule ip office out ip saddr 10.0.0.0/8 masquerade`)
	return s
}

// run runs one command per line, and fails the test unless each exits with 0.
func (s *trafficLab) run(on *routers.Lab, commands string) {
	s.t.Helper()
	for line := range strings.Lines(commands) {
		if argv := strings.Fields(line); len(argv) > 0 {
			if r := s.command(on, argv...); r.Code != 0 {
				s.t.Fatalf("%s: exit code %d, want 0: %s", strings.TrimSpace(line), r.Code, r.Stderr)
			}
		}
	}
}

func (s *trafficLab) command(on *routers.Lab, argv ...string) routers.Result {
	s.t.Helper()
	ctx, cancel := context.WithTimeoutCause(context.Background(), waitTimeout, errors.New("timed out waiting for the process to exit"))
	defer cancel()
	r, err := on.Run(ctx, nil, argv...)
	if err != nil {
		s.t.Fatal(err)
	}
	return r
}

// receive starts a traffic receiver on a machine. The returned function stops it and returns its
// totals.
func (s *trafficLab) receive(on *routers.Lab, name, spec string) func() map[string]uint64 {
	s.t.Helper()
	p, err := on.Start(name, binary, "lab", "traffic", "receive", "--totals", "--interface", "eth0", writeFile(s.t, on, name+".yaml", spec))
	if err != nil {
		s.t.Fatal(err)
	}
	s.waitCapturing(on, p)
	return func() map[string]uint64 {
		s.t.Helper()
		ctx, cancel := context.WithTimeoutCause(context.Background(), waitTimeout, errors.New("timed out waiting for the process to exit"))
		defer cancel()
		if code, err := p.Stop(ctx); err != nil || code != 0 {
			s.t.Errorf("%s after SIGTERM: exit code %d, error %v; want 0 and no error", name, code, err)
		}
		return totals(s.t, strings.Join(p.Tail(1000), "\n"))
	}
}

// waitCapturing waits until the machine has a packet socket, which the process p is expected to
// open, and checks that p is still running.
func (s *trafficLab) waitCapturing(on *routers.Lab, p *routers.Process) {
	s.t.Helper()
	eventually(s.t, p.Name()+" is capturing packets", func(context.Context) error {
		if r := s.command(on, "cat", "/proc/net/packet"); strings.Count(r.Stdout, "\n") < 2 {
			return errors.New("no packet socket is open")
		}
		return p.Check()
	})
}

// send sends the traffic in spec from a machine, and returns the totals.
func (s *trafficLab) send(on *routers.Lab, spec string) map[string]uint64 {
	s.t.Helper()
	r := s.command(on, binary, "lab", "traffic", "send", "--totals", writeFile(s.t, on, "send.yaml", spec))
	if r.Code != 0 {
		s.t.Fatalf("lab traffic send: exit code %d, want 0: %s", r.Code, r.Stderr)
	}
	return totals(s.t, r.Stdout)
}

// totals parses the final summary of "lab traffic" into packet counts, keyed by "CLASS EVENT".
func totals(t *testing.T, text string) map[string]uint64 {
	t.Helper()
	out := map[string]uint64{}
	for lines := bufio.NewScanner(strings.NewReader(text)); lines.Scan(); {
		var s traffic.Sample
		if err := json.Unmarshal(lines.Bytes(), &s); err != nil || !s.Total {
			t.Fatalf("want a JSON sample of totals, got error %v for the line %q", err, lines.Text())
		}
		out[s.Class+" "+string(s.Event)] = s.Packets
	}
	return out
}

// TestLabTrafficCountsSentAndReceived checks the traffic generator "lab traffic". Attack packets
// and replayed packets must be counted under their class at the receiver, every kind of legitimate
// request must be answered, and requests over a link that is down must count as lost.
func TestLabTrafficCountsSentAndReceived(t *testing.T) {
	s := newTrafficLab(t)

	t.Run("attacks and legitimate traffic", func(t *testing.T) {
		atCustomer := s.receive(s.customer, "customer", `
classes: [attack, carpet]
watches: [{class: link, match: dst 192.0.2.1/32}]
answers:
  - {kind: tcp, at: "203.0.113.10:80"}
  - {kind: dns, at: "203.0.113.10:53"}
  - {kind: bgp, at: "192.0.2.1:179"}`)
		atVisitor := s.receive(s.visitor, "visitor", `{answers: [{kind: tcp, at: "198.18.0.1:443"}]}`)
		office := make(chan map[string]uint64)
		go func() {
			defer close(office)
			office <- s.send(s.customer, `
trips:
  - {class: office, kind: tcp, from: 10.0.0.7, to: 198.18.0.1, port: 443, duration: 1s, patience: 10s}
  - {class: pmtud, kind: pmtud, from: 203.0.113.10, to: 198.18.0.1, duration: 1s, patience: 10s}`)
		}()
		sent := s.send(s.visitor, `
flows:
  - {class: attack, vector: dns_amplification, destinations: [203.0.113.10], pps: 2000, duration: 1s}
  - {class: carpet, vector: syn_flood, destinations: [203.0.113.0/24], pps: 1000, duration: 1s, pulse: {on: 100ms, off: 100ms}}
trips:
  - {class: web, kind: tcp, to: 203.0.113.10, duration: 1s, patience: 10s}
  - {class: names, kind: dns, to: 203.0.113.10, duration: 1s, patience: 10s}
  - {class: ping, kind: ping, to: 203.0.113.10, duration: 1s, patience: 10s}
  - {class: session, kind: bgp, to: 192.0.2.1, duration: 1s, patience: 10s}
  - {class: hop, kind: traceroute, hops: 1, to: 192.0.2.1, duration: 1s, patience: 10s}
  - {class: end, kind: traceroute, hops: 9, to: 192.0.2.1, duration: 1s, patience: 10s}`)
		maps.Copy(sent, <-office)
		got := atCustomer()
		atVisitor()
		for _, class := range []string{"attack", "carpet"} {
			if n := sent[class+" sent"]; n < 100 || got[class+" received"] != n {
				t.Errorf("%s: %d packets sent and %d received, want equal numbers of at least 100", class, n, got[class+" received"])
			}
			delete(sent, class+" sent")
		}
		if got["link received"] < 20 {
			t.Errorf("the customer's totals = %v, want at least 20 for \"link received\"", got)
		}
		// Each traceroute is one round trip. The other kinds make ten round trips per second.
		want := map[string]uint64{"hop sent": 1, "hop answered": 1, "end sent": 1, "end answered": 1}
		for _, class := range []string{"web", "names", "ping", "session", "office", "pmtud"} {
			want[class+" sent"], want[class+" answered"] = 10, 10
		}
		if diff := cmp.Diff(want, sent); diff != "" {
			t.Errorf("round trips sent and answered, by class (-want +got):\n%s", diff)
		}
	})

	t.Run("a recording", func(t *testing.T) {
		path := writeFile(t, s.visitor, "updates.pcap", "")
		file, err := os.Create(path)
		if err != nil {
			t.Fatal(err)
		}
		c, err := routers.NewCapture(file)
		for range 50 {
			err = errors.Join(err, c.Update([]byte{0x40, 1, 1, 0}))
		}
		if err := errors.Join(err, file.Close()); err != nil {
			t.Fatal(err)
		}
		got := s.receive(s.customer, "recording", fmt.Sprintf("watches: [{class: replayed, match: dst 203.0.113.20/32 proto tcp dport %d}]", routers.Port))
		r := s.command(s.visitor, binary, "lab", "traffic", "replay", path, "--to", "203.0.113.20", "--from", "198.18.0.0/24", "--speed", "100", "--totals")
		if sent := totals(t, r.Stdout)["attack sent"]; r.Code != 0 || sent != 50 {
			t.Errorf("lab traffic replay: exit code %d and %d packets sent, want 0 and 50: %s", r.Code, sent, r.Stderr)
		}
		if n := got()["replayed received"]; n != 50 {
			t.Errorf("the customer received %d replayed packets, want 50", n)
		}
	})

	t.Run("a link is down", func(t *testing.T) {
		s.run(s.edge, "ip link set customer down")
		sent := s.send(s.visitor, `trips: [{class: web, kind: tcp, to: 203.0.113.10, duration: 300ms, patience: 200ms}]`)
		if diff := cmp.Diff(map[string]uint64{"web sent": 3, "web lost": 3}, sent); diff != "" {
			t.Errorf("round trips sent and lost (-want +got):\n%s", diff)
		}
	})
}

// TestLabTrafficRejectsBadInput checks that "lab traffic" explains why it cannot send, receive or
// replay, and exits with the expected code.
func TestLabTrafficRejectsBadInput(t *testing.T) {
	routers.Require(t)
	l := newLab(t, func() (*routers.Lab, error) { return routers.New(routers.Config{}) })
	s := &trafficLab{t: t}
	flow := "flows: [{class: attack, vector: udp_flood, destinations: [203.0.113.10], pps: 10, duration: 1s}]"
	rows := []struct {
		name, spec string
		code       int
		want       string
		argv       []string
	}{
		{"unknown key", "flowz: []", 2, "flowz", []string{"send"}},
		{"rate above the limit", strings.Replace(flow, "pps: 10", "pps: 50000", 1), 2, "from 1 to 20000", []string{"send"}},
		{"no route", flow, 1, "there is no route to 203.0.113.10", []string{"send"}},
		{"nothing to send", "duration: 1s", 1, "add flows or trips to the spec", []string{"send"}},
		{"not an address of this node", "trips: [{class: a, kind: ping, from: 203.0.113.7, to: 127.0.0.1, duration: 1s}]", 1, "is it an address of this node?", []string{"send"}},
		{"no such interface", "duration: 1s", 1, `there is no interface "eth7"; the interfaces are lo`, []string{"receive", "--interface", "eth7"}},
		{"service on a foreign address", `{interfaces: [lo], answers: [{kind: tcp, at: "203.0.113.7:80"}]}`, 1, "cannot serve tcp", []string{"receive"}},
		{"file is not a capture", "this is none", 1, "cannot read the recording: not a valid pcap or pcapng capture", []string{"replay", "--to", "127.0.0.1"}},
		{"invalid replay destination", "", 2, "--to", []string{"replay", "--to", "home"}},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			file := writeFile(t, l, "spec.yaml", r.spec)
			got := s.command(l, append(append([]string{binary, "lab", "traffic"}, r.argv...), file)...)
			if got.Code != r.code || !strings.Contains(oneLine(got), r.want) {
				t.Errorf("exit code %d, output %q; want %d and %q", got.Code, oneLine(got), r.code, r.want)
			}
		})
	}
	t.Run("no capabilities", func(t *testing.T) {
		file := writeFile(t, l, "spec.yaml", flow)
		for _, argv := range [][]string{{"send"}, {"receive", "--interface", "lo"}} {
			argv = append([]string{"setpriv", "--bounding-set=-all", "--inh-caps=-all", binary, "lab", "traffic"}, argv...)
			got := s.command(l, append(argv, file)...)
			if got.Code != 1 || !strings.Contains(oneLine(got), "run it as root") {
				t.Errorf("%s: exit code %d, output %q; want 1 and \"run it as root\"", argv, got.Code, oneLine(got))
			}
		}
	})
}

// TestLabTrafficDocsCoverEveryKey checks that the example traffic file in docs/contributing/lab.md
// loads, and that every key appears either in the example or in the page's text.
func TestLabTrafficDocsCoverEveryKey(t *testing.T) {
	text := docsExample(t, "contributing/lab.md", "yaml traffic")
	if _, err := traffic.Load("the page", []byte(text)); err != nil {
		t.Error(err)
	}
	for _, of := range []any{traffic.Spec{}, traffic.Flow{}, traffic.Pulse{}, traffic.Trip{}, traffic.Answer{}, traffic.Watch{}} {
		for f := range reflect.TypeOf(of).Fields() {
			key, _, _ := strings.Cut(f.Tag.Get("yaml"), ",")
			if !strings.Contains(text, key+":") && !strings.Contains(docsPage(t, "contributing/lab.md"), "`"+key+"`") {
				t.Errorf("docs/contributing/lab.md does not mention the key %s of %T", key, of)
			}
		}
	}
}
