package drill

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"sync"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/tidegate/tidegate/internal/lab/topology"
	"github.com/tidegate/tidegate/internal/lab/traffic"
)

// packetCounter aggregates the samples of the sender and receiver processes into one Series per
// traffic class.
type packetCounter struct {
	began  time.Time
	lasted time.Duration

	mu     sync.Mutex // guards began and series
	series []*Series
}

func (a *Testbed) newPacketCounter(s *Scenario, standard []TrafficSource) *packetCounter {
	c := &packetCounter{lasted: s.Lasts}
	add := func(f TrafficSource) {
		n := int(Offset(s.Lasts)/Bucket) + 1
		x := &Series{Class: f.class(), Side: f.Side, What: f.description(), Asks: f.Trip != nil, Sent: make([]uint32, n), Arrived: make([]uint32, n)}
		if f.Trip != nil {
			x.Packets = examplePackets(f.Trip)
		}
		if node := a.nodeWithAddress(f.destination()); slices.Contains(customerNodeNames(), node) {
			x.Customer = node
		}
		c.series = append(c.series, x)
	}
	for _, step := range s.Steps {
		if step.Attack != nil {
			add(TrafficSource{From: step.Attack.From, Side: Attack, Flow: &step.Attack.Flow})
		}
	}
	for _, f := range slices.Concat(standard, s.Wanted) {
		add(f)
	}
	return c
}

// setStart sets the start time of the run. Samples that are added before this call are ignored.
func (c *packetCounter) setStart(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.began = now
}

// add counts a sample in the bucket for its time. Samples from after the end of the run go into the
// last bucket.
func (c *packetCounter) add(s *traffic.Sample) {
	if s.Total {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.IndexFunc(c.series, func(x *Series) bool { return x.Class == s.Class })
	if i < 0 || c.began.IsZero() {
		return
	}
	x := c.series[i]
	bucket := min(max(int(Offset(s.At.Sub(c.began))/Bucket), 0), len(x.Sent)-1)
	switch {
	case s.Event == traffic.Sent:
		x.Sent[bucket] += uint32(s.Packets)
	case s.Event == traffic.Answered && x.Asks, s.Event == traffic.Received && !x.Asks:
		x.Arrived[bucket] += uint32(s.Packets)
	default:
	}
}

// finalSeries returns the series. They share their slices with c, so no samples may be added
// afterwards.
func (c *packetCounter) finalSeries() []Series {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := make([]Series, len(c.series))
	for i, s := range c.series {
		out[i] = *s
	}
	return out
}

// Progress is a snapshot of a running scenario for display, with the packet counts of a recent
// second.
type Progress struct {
	At, Lasts Offset
	Sides     []TrafficProgress
}

// TrafficProgress holds the number of packets of one kind of traffic that were sent and that
// arrived in one second.
type TrafficProgress struct {
	Side          TrafficKind
	Sent, Arrived int
}

// progress returns the packet counts of the one-second interval that ended 300 ms before now. The
// delay gives responses time to arrive.
func (c *packetCounter) progress(now time.Time) Progress {
	const behind = Offset(300 * time.Millisecond)
	c.mu.Lock()
	defer c.mu.Unlock()
	out := Progress{At: Offset(now.Sub(c.began)), Lasts: Offset(c.lasted)}
	until := max(int((out.At-behind)/Bucket), 0)
	from := max(until-int(Offset(time.Second)/Bucket), 0)
	for _, side := range []TrafficKind{Attack, Wanted, Link} {
		l := TrafficProgress{Side: side}
		for _, s := range c.series {
			if s.Side == side {
				l.Sent += int(sum(s.Sent[min(from, len(s.Sent)):min(until, len(s.Sent))]))
				l.Arrived += int(sum(s.Arrived[min(from, len(s.Arrived)):min(until, len(s.Arrived))]))
			}
		}
		out.Sides = append(out.Sides, l)
	}
	return out
}

// getOrCreateSpec returns the traffic specification of a node from the map, and adds an empty one
// if the map has none yet.
func getOrCreateSpec(all map[string]*traffic.Spec, node string) *traffic.Spec {
	if all[node] == nil {
		all[node] = &traffic.Spec{}
	}
	return all[node]
}

// senderSpecs returns the traffic specification of each sending node, by node name.
func senderSpecs(s *Scenario, standard []TrafficSource) map[string]*traffic.Spec {
	out := map[string]*traffic.Spec{}
	for _, step := range s.Steps {
		if step.Attack != nil {
			sender := getOrCreateSpec(out, step.Attack.From)
			sender.Flows = append(sender.Flows, step.Attack.Flow)
		}
	}
	for _, f := range slices.Concat(standard, s.Wanted) {
		sender := getOrCreateSpec(out, f.From)
		if f.Flow != nil {
			flow := *f.Flow
			flow.Duration = min(flow.Duration, s.Lasts-flow.Start)
			sender.Flows = append(sender.Flows, flow)
			continue
		}
		trip := *f.Trip
		// Stop a second early, so that the last responses can arrive.
		trip.Duration = s.Lasts - trip.Start - time.Second
		sender.Trips = append(sender.Trips, trip)
	}
	return out
}

// receiverSpecs returns, by node name, the traffic specifications of the nodes that count the
// senders' packets or respond to their requests.
func (a *Testbed) receiverSpecs(senders map[string]*traffic.Spec) map[string]*traffic.Spec {
	out := map[string]*traffic.Spec{}
	var classes []string
	for _, sender := range senders {
		for _, f := range sender.Flows {
			classes = append(classes, f.Class)
		}
		for _, t := range sender.Trips {
			at, needed := responderFor(t)
			if node := a.nodeWithAddress(t.To); needed && node != "" {
				if r := getOrCreateSpec(out, node); !slices.Contains(r.Answers, at) {
					r.Answers = append(r.Answers, at)
				}
			}
		}
	}
	for _, customer := range customerNodeNames() {
		getOrCreateSpec(out, customer).Classes = classes
	}
	return out
}

// customerNodeNames returns the names of the customer nodes, where the attack packets that get
// through are counted.
func customerNodeNames() []string { return []string{"customer1", "customer2"} }

// responderFor returns the service that must run at the destination of the round trip t. It returns
// false if none is needed because the kernel responds.
func responderFor(t traffic.Trip) (traffic.Answer, bool) {
	port := t.Port
	switch {
	case t.UsesTLS():
		return traffic.Answer{Kind: traffic.HTTPS, At: netip.AddrPortFrom(t.To, cmp.Or(port, traffic.HTTPSPort))}, true
	case t.Kind == traffic.TCP && port == 0:
		port = 80
	case t.Kind == traffic.BGP && port == 0:
		port = 179
	case t.Kind == traffic.DNS && port == 0:
		port = 53
	case t.Kind != traffic.TCP && t.Kind != traffic.BGP && t.Kind != traffic.DNS:
		return traffic.Answer{}, false
	}
	return traffic.Answer{Kind: t.Kind, At: netip.AddrPortFrom(t.To, port)}, true
}

// process is a command that runs on a lab node, such as a traffic sender, a receiver, a detector or
// a BGP daemon.
type process struct {
	cmd    *exec.Cmd
	stdin  *os.File
	stderr *tailBuffer
	ended  chan error
}

// startTrafficProcess starts `tidegate lab traffic` with the given subcommand on a node, and adds
// the samples that it prints to c.
func (a *Testbed) startTrafficProcess(ctx context.Context, node, subcommand string, spec *traffic.Spec, c *packetCounter) (*process, error) {
	text, err := yaml.Dump(spec)
	if err != nil {
		return nil, fmt.Errorf("cannot encode the traffic specification of %s: %w", node, err)
	}
	n := a.net.Node(node)
	if n == nil {
		return nil, fmt.Errorf("cannot send from %s: there is no such node", node)
	}
	return a.startProcess(ctx, n, text, func(line []byte) error {
		var s traffic.Sample
		if err := json.Unmarshal(line, &s); err != nil {
			return err
		}
		c.add(&s)
		return nil
	}, n.Path(binaryPath), "lab", "traffic", subcommand, "-")
}

// startProcess starts a command on a node, writes input to its standard input and calls onLine for
// each line that it prints. Standard input stays open until closeInput is called. A command that
// reads its input to the end therefore begins its work only at that call, however long it took to
// start. When ctx is done, the process receives SIGINT, so that it can still print its final
// output.
func (a *Testbed) startProcess(ctx context.Context, n *topology.Node, input []byte, onLine func([]byte) error, argv ...string) (*process, error) {
	p := &process{cmd: n.Command(ctx, argv...), stderr: &tailBuffer{}, ended: make(chan error, 1)}
	p.cmd.Cancel = func() error { return p.cmd.Process.Signal(os.Interrupt) }
	p.cmd.WaitDelay = 5 * time.Second
	p.cmd.Stderr = p.stderr
	in, stdin, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("cannot start %v on %s: %w", argv[1:], n.Name(), err)
	}
	p.stdin, p.cmd.Stdin = stdin, in
	out, err := p.cmd.StdoutPipe()
	if err == nil {
		err = n.StartCommand(p.cmd)
	}
	err = errors.Join(err, in.Close())
	if err == nil {
		_, err = stdin.Write(input)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("cannot start %v on %s: %w", argv[1:], n.Name(), err), stdin.Close())
	}
	go func() {
		lines := bufio.NewScanner(out)
		var err error
		for lines.Scan() {
			err = errors.Join(err, onLine(lines.Bytes()))
		}
		err = errors.Join(err, lines.Err())
		err = errors.Join(err, exitError(ctx, p.cmd.Wait()))
		if err != nil {
			err = fmt.Errorf("%v on %s: %w: %s", argv[1:min(len(argv), 4)], n.Name(), err, p.stderr)
		}
		p.ended <- err
	}()
	return p, nil
}

// shutdownError is the error of a process that exited with a failure status after it was asked to
// stop. A receiver exits in this way if it has dropped packets, which makes its counts invalid.
type shutdownError struct{ error }

// exitError interprets the error from waiting for a process. If ctx is not done, it returns err.
// Otherwise it returns a shutdownError if the process exited with a failure status, and nil if it
// simply stopped.
func exitError(ctx context.Context, err error) error {
	if ctx.Err() == nil {
		return err
	}
	if code, failed := errors.AsType[*exec.ExitError](err); failed && code.Exited() {
		return shutdownError{err}
	}
	return nil
}

// waitInputRead waits until the process has read all the data written to its standard input.
func (p *process) waitInputRead(ctx context.Context) error {
	t := time.NewTicker(pollInterval / 5)
	defer t.Stop()
	for {
		left, err := unreadPipeBytes(p.stdin)
		if err != nil || left == 0 {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case err := <-p.ended:
			p.ended <- err
			return errors.Join(errors.New("a lab process exited before it read its input"), err)
		case <-t.C:
		}
	}
}

// closeInput closes the standard input of the process, which makes a traffic process start its
// work.
func (p *process) closeInput() error { return p.stdin.Close() }

// tailBuffer is an io.Writer that keeps the last 1000 bytes written to it.
type tailBuffer struct {
	mu   sync.Mutex // guards text
	text []byte
}

// Write implements io.Writer.
func (t *tailBuffer) Write(b []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.text = append(t.text, b...)
	t.text = t.text[max(0, len(t.text)-1000):]
	return len(b), nil
}

// String returns the buffered text.
func (t *tailBuffer) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.text)
}
