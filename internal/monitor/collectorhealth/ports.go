package collectorhealth

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/internal/line/ports"
	"github.com/tidegate/tidegate/internal/router/telemetry/snmp"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// portPollInterval is the interval at which a node updates the readings of customers' ports. SNMP
// rates are averaged over at least twenty such intervals.
const portPollInterval = 2 * time.Second

// Poller reads outbound interface counters. It is implemented by *snmp.Meter.
type Poller interface {
	Poll(ctx context.Context, ports []snmp.Port)
	Load(p snmp.Port, now time.Time) (snmp.Load, string)
	Close()
}

// lineReading holds the port counters and the sampled traffic of a customer's line at one point in
// time.
type lineReading struct {
	load          *pb.PortLoad // nil if missingReason is set
	missingReason string
	// sampledMax and sampledSum are the maximum and the sum of the bit rates that the collectors
	// derive from flow samples. The true rate lies between them, because collectors may receive the
	// same samples or different ones.
	sampledMax, sampledSum float64
	sampled                bool
}

// WatchPorts periodically reads the ports listed in the customer documents until ctx is done. The
// argument poller is nil if the node has no SNMP credentials. Every node runs WatchPorts, so the
// readings do not depend on a leader.
func (r *Registry) WatchPorts(ctx context.Context, current func() *policy.State, poller Poller) error {
	if poller != nil {
		defer poller.Close()
	}
	for sleep.For(ctx, portPollInterval) == nil {
		r.readPorts(ctx, current(), poller)
	}
	return nil
}

// readPorts updates the reading and the findings of each line that has ports, and starts the next
// SNMP poll.
func (r *Registry) readPorts(ctx context.Context, s *policy.State, poller Poller) {
	now := r.now()
	before := r.allLines()
	lines := map[string]customerLine{}
	hosts := map[inventory.CustomerID]bool{}
	for c := range s.Customers() {
		hosts[c.Within] = true
		if len(c.Ports) > 0 {
			lines[string(c.ID)] = resetLineForPoll(before[string(c.ID)], c)
		}
	}
	r.applyCollectorReadings(lines, s, now)
	var polled []snmp.Port
	for id, l := range lines {
		if own := snmpPorts(l.customer); len(own) > 0 {
			polled = append(polled, own...)
			l.load, l.missingReason = sumPolledLoads(poller, own, r.wall())
		}
		l.updateFindings(now, s.ActiveCountOf(l.customer.ID) > 0, hosts[l.customer.ID])
		lines[id] = l
	}
	if poller != nil {
		poller.Poll(ctx, polled)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lines = lines
}

// applyCollectorReadings stores in each line the newest port reading from a working collector, and
// the traffic rates from the collectors' flow samples. It ignores quarantined detectors.
func (r *Registry) applyCollectorReadings(lines map[string]customerLine, s *policy.State, now time.Time) {
	for _, c := range r.sortedCollectors() {
		if _, quarantined := s.Quarantined(c.GetDetector(), r.logNow()); quarantined || r.collectorState(c, now) != working {
			continue
		}
		for _, view := range c.GetCustomers() {
			l, wanted := lines[view.GetCustomer()]
			if !wanted {
				continue
			}
			l.missingReason = cmp.Or(strings.Join(view.GetPortProblems(), "; "), l.missingReason)
			l.sampled = l.sampled || view.SampledBitsPerSecond != nil
			l.sampledMax = max(l.sampledMax, view.GetSampledBitsPerSecond())
			l.sampledSum += view.GetSampledBitsPerSecond()
			age := view.GetPort().GetAge().AsDuration() + now.Sub(c.GetLastContact().AsTime())
			newest := l.load == nil || age < l.load.GetAge().AsDuration()
			if view.GetPort() != nil && age <= ports.MaxAge && newest {
				l.load = proto.CloneOf(view.GetPort())
				l.load.Age = durationpb.New(age)
			}
			lines[view.GetCustomer()] = l
		}
	}
}

func snmpPorts(c *inventory.Customer) (out []snmp.Port) {
	for _, p := range c.Ports {
		if agent, err := inventory.ParseAgent(p.SNMP); err == nil {
			out = append(out, snmp.Port{Agent: agent, Interface: p.Interface})
		}
	}
	return out
}

// sumPolledLoads returns the sum of the latest SNMP readings of the given ports. If a reading is
// unavailable, it returns nil and the reason.
func sumPolledLoads(poller Poller, all []snmp.Port, now time.Time) (sum *pb.PortLoad, missing string) {
	if poller == nil {
		return nil, "this node's config file has no snmp section"
	}
	var loads []*pb.PortLoad
	var counted []snmp.Port // Ports are deduplicated by the interface name that the router reports.
	for _, p := range all {
		one, problem := poller.Load(p, now)
		if problem != "" {
			return nil, p.Agent.Addr().String() + " " + problem
		}
		p.Interface = one.Name
		if slices.Contains(counted, p) {
			continue
		}
		counted = append(counted, p)
		load := &pb.PortLoad{
			BitsPerSecond: 8 * float64(one.Rate), PacketsPerSecond: one.Packets, SpeedBitsPerSecond: 8 * float64(one.Speed),
			Interval: durationpb.New(one.Over), Age: durationpb.New(max(now.Sub(one.At), 0)),
		}
		if one.HasDiscards {
			load.DiscardsPerSecond = &one.Discards
		}
		if one.Down {
			load.PortsDown = 1
		}
		loads = append(loads, load)
	}
	return ports.Sum(loads), ""
}

func (r *Registry) allLines() map[string]customerLine {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lines
}

// PortLoad returns the load that the counters of a customer's ports show, or nil if there is no fresh
// reading. The caller must not modify the result.
func (r *Registry) PortLoad(customer string) *pb.PortLoad { return r.allLines()[customer].load }

// PolledPorts returns the port loads that were read by SNMP, keyed by customer ID. Collectors need
// them for detection.
func (r *Registry) PolledPorts() map[string]*pb.PortLoad {
	out := map[string]*pb.PortLoad{}
	for id, l := range r.allLines() {
		if l.load != nil && l.customer.Ports[0].SNMP != "" {
			out[id] = l.load
		}
	}
	return out
}

// sendsOnlyCounters reports whether e is an access switch that sends port counters but no packet
// samples. Detection does not depend on such an exporter.
func (j *evaluation) sendsOnlyCounters(c *evaluatedCollector, e *pb.Exporter) bool {
	if e.GetLastFlow() != nil || !slices.ContainsFunc(c.GetExporters(), deliversFlows) {
		return false
	}
	for _, l := range j.lines {
		if slices.Contains(l.agents, e.GetAddress()) {
			return true
		}
	}
	return false
}
