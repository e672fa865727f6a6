package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These values repeat those in sample/circuit.yaml.
const (
	circuitName      = "transit-b"
	circuitInterface = 2
	circuitCapacity  = flowspec.BytesPerSecond(40e9 / 8)
	providerASN      = 64510
)

const (
	// floodDelay is the time from the circuit's addition to the inventory until its floods start. It
	// exceeds learnTime, and lets the user sign in and see the other attacks first.
	floodDelay = 30 * time.Second
	// circuitSamplingRate keeps a full circuit at a few hundred samples per second.
	circuitSamplingRate = 10_000
	// frameOverhead is the number of bytes that Ethernet adds to an IP packet on the wire.
	frameOverhead = 38
)

// circuit simulates a transit circuit and its provider. Only one customer uses it, so that the
// demo's other incidents keep their own status and advice while it is full.
type circuit struct {
	collector io.Writer
	random    *rand.Rand
	// requested holds the filters of the last request that the provider has received.
	requested flowspec.RuleSet

	provider *receiver.Router
	// inbox is the path of the file from which the provider reads requests.
	inbox string
	// added is the time at which the circuit was added to the inventory, or nil if it has not been.
	added atomic.Pointer[time.Time]
}

// carry exports samples of the services' traffic that passes the provider's FlowSpec rules, the
// requested filters and the circuit's capacity. It returns the number of bytes on the circuit.
func (c *circuit) carry(interval time.Duration, services []service, rules flowspec.RuleSet) float64 {
	var frames [][]byte
	offered := 0.0
	for _, s := range services {
		for _, r := range sim.Sample(c.random, s.target, circuitSamplingRate, interval.Seconds(), s.streams...) {
			p := signature.FromRecord(r).Packet
			if !rules.Evaluate(&p).Discarded && !c.requested.Evaluate(&p).Discarded {
				offered += circuitSamplingRate * float64(r.Bytes+frameOverhead)
				frames = append(frames, sim.SampleFrame(r))
			}
		}
	}
	// A full circuit loses the same share of every service.
	carried := min(offered, float64(circuitCapacity)*interval.Seconds())
	frames = slices.DeleteFunc(frames, func([]byte) bool { return c.random.Float64()*offered >= carried })
	exportFrames(c.collector, circuitInterface, circuitSamplingRate, frames)
	return carried
}

// acceptRequest replaces the requested filters with those in the output of "tidegate upstream
// request -o json". It returns their number.
func (c *circuit) acceptRequest(text []byte) (int, error) {
	var request pb.AnalyzeTransitResponse
	if err := protojson.Unmarshal(text, &request); err != nil {
		return 0, fmt.Errorf("it is not the output of -o json: %w", err)
	}
	var rules []flowspec.Rule
	for _, f := range request.GetFilters() {
		rule, err := flowspec.ParseRule(f.GetRule())
		if err != nil {
			return 0, err
		}
		rules = append(rules, rule)
	}
	set, err := flowspec.NewRuleSet(rules)
	if err != nil {
		return 0, err
	}
	c.requested = set
	return len(rules), nil
}

// startCircuit simulates the circuit until the returned function is called. Its legitimate traffic
// starts with the demo, because the flow store would mistake a later start for an attack.
func (d *demo) startCircuit(ctx context.Context, fail func(error)) (stop func(), err error) {
	// No two routers may have the same address, and the edge router has 127.0.0.1.
	host := netip.MustParseAddr(loopbackAddress(len(d.lab.members) + 1))
	if host == d.router.Addr().Addr() {
		host = netip.IPv6Loopback()
	}
	reporter, err := client.New(client.Config{Servers: d.lab.apiAddresses(), TLSDir: d.lab.tlsDir(auth.Detector), RetryFor: time.Second})
	if err != nil {
		return nil, err
	}
	provider, err := receiver.NewRouter(receiver.Config{Addr: netip.AddrPortFrom(host, 0), ASN: providerASN})
	if err != nil {
		return nil, errors.Join(err, reporter.Close())
	}
	d.circuit = &circuit{
		collector: d.exporter.collector, random: rand.New(rand.NewPCG(rand.Uint64(), 0)),
		provider: provider, inbox: filepath.Join(d.lab.dir, "request.json"),
	}
	ctx, cancel := context.WithCancel(ctx)
	loads := make(chan flowspec.BytesPerSecond, 1)
	var running sync.WaitGroup
	running.Go(func() {
		if err := provider.Run(ctx); err != nil {
			fail(err)
		}
	})
	running.Go(func() {
		defer close(loads)
		if err := d.circuit.run(ctx, d.screen.w, loads); err != nil {
			fail(err)
		}
	})
	// The reports have their own goroutine, so that a failover does not interrupt the flow export.
	running.Go(func() {
		for load := range loads {
			// A failed report is ignored, because the user may have killed the nodes.
			_, _ = reporter.Upstreams.ReportLoad(ctx, &pb.ReportLoadRequest{Upstream: circuitName, Rate: load.String()})
		}
	})
	return func() {
		cancel()
		running.Wait()
		_ = reporter.Close() // no request is in flight
	}, nil
}

// addCircuit adds the circuit to the inventory. Its floods start floodDelay later.
func (d *demo) addCircuit(ctx context.Context) error {
	provider := d.circuit.provider.Addr()
	parsed, err := manifest.Parse("circuit.yaml", []byte(sampleCircuit))
	if err != nil {
		return err
	}
	docs := manifest.Protos(parsed)
	for _, doc := range docs {
		if r := doc.GetRouter(); r != nil {
			r.Address = provider.Addr().String()
			r.Port = uint32(provider.Port())
		}
	}
	if _, err := d.admin.Inventory.Apply(ctx, &pb.ApplyRequest{RequestId: "demo-circuit", Reason: "a second transit circuit", Documents: docs}); err != nil {
		return fmt.Errorf("cannot add the circuit %s: %w", circuitName, err)
	}
	d.circuit.added.Store(new(time.Now()))
	return nil
}

// run exports the circuit's samples until ctx is done. Once the circuit is in the inventory, run
// offers its load to the channel loads every second, and checks the inbox for a new request. It
// writes the provider's responses to out.
func (c *circuit) run(ctx context.Context, out io.Writer, loads chan<- flowspec.BytesPerSecond) error {
	var measured time.Duration // the period in which the circuit has carried these bytes
	var bytes float64
	var lastRequest []byte
	for last := time.Now(); sleep.For(ctx, exportInterval) == nil; {
		rules, err := installedRules(c.provider.Table())
		if err != nil {
			return fmt.Errorf("cannot apply the provider's rules: %w", err)
		}
		now := time.Now()
		added := c.added.Load()
		services := collegeTraffic()
		if added != nil && now.Sub(*added) >= floodDelay {
			services = append(services, circuitFloods()...)
		}
		interval := min(now.Sub(last), maxCatchUp)
		last = now
		bytes += c.carry(interval, services, rules)
		measured += interval
		if added == nil || measured < time.Second {
			continue
		}
		select {
		case loads <- flowspec.BytesPerSecond(math.Round(bytes / measured.Seconds())):
		default: // The previous report is still waiting for a leader.
		}
		bytes = 0
		measured = 0
		// The file is missing until the user sends a request, and empty while the command runs.
		if request, _ := os.ReadFile(c.inbox); len(request) > 0 && !slices.Equal(request, lastRequest) {
			lastRequest = request
			if n, err := c.acceptRequest(request); err != nil {
				fmt.Fprintf(out, "\nThe provider cannot read %s: %v\n", c.inbox, err)
			} else {
				fmt.Fprintf(out, "\nThe provider has applied the request for %s. Number of filters: %d.\n", circuitName, n)
			}
		}
	}
	return nil
}
