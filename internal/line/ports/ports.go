// Package ports measures the load on customers' lines in a collector. A Meter converts the sFlow
// counter samples of the ports in the inventory into rates, and ignores all other interfaces. It
// passes these readings, and those that nodes poll by SNMP, to the detector through a Sink.
//
// `tidegate flows --detect` and internal/collector/replay run a Meter. On the nodes,
// internal/monitor/collectorhealth and internal/incident/analyzer evaluate the readings.
package ports

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/line/congestion"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// MaxAge is the age up to which a reading is valid.
const MaxAge = congestion.MaxAge

// Sink receives the reading of a customer's line for an interval that ended at the given time. The
// intervals of one customer do not overlap.
type Sink func(customer string, at time.Time, reading congestion.Reading)

// portKey identifies an interface in the same way as configuration documents do: by its sFlow
// agent, and by its name or ifIndex.
type portKey struct {
	agent netip.Addr
	name  string
}

// Meter tracks the load on the ports of all customers. It is safe for concurrent use.
type Meter struct {
	sink Sink

	mu    sync.Mutex // guards the fields below
	ports map[portKey]*port
	lines map[string][]*port // ports by customer
	// lastDelivered holds the end time of each customer's last reading that was passed to the sink.
	// It has an entry for every customer in the inventory.
	lastDelivered map[string]time.Time
}

// New returns a Meter with an empty inventory that passes its readings to sink.
func New(sink Sink) *Meter { return &Meter{sink: sink} }

// SetInventory replaces the set of monitored ports. Ports that remain in the inventory keep their
// counters.
func (m *Meter) SetInventory(inventory *pb.ListTargetsResponse) {
	m.mu.Lock()
	defer m.mu.Unlock()
	ports := map[portKey]*port{}
	delivered := map[string]time.Time{}
	m.lines = map[string][]*port{}
	for _, target := range inventory.GetTargets() {
		customer := target.GetCustomer()
		delivered[customer] = m.lastDelivered[customer]
		for _, named := range target.GetPorts() {
			agent, _ := netip.ParseAddr(named.GetSflow()) // The node has validated the address.
			k := portKey{agent, named.GetInterface()}
			if ports[k] == nil {
				ports[k] = cmp.Or(m.ports[k], &port{portKey: k})
				ports[k].customers = nil
			}
			ports[k].customers = append(ports[k].customers, customer)
			m.lines[customer] = append(m.lines[customer], ports[k])
		}
	}
	m.ports = ports
	m.lastDelivered = delivered
}

// Add processes an sFlow counter sample. It passes a customer's reading to the sink once each of
// the customer's ports has a new measurement.
func (m *Meter) Add(at time.Time, c decode.Counters) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, name := range []string{c.Name, strconv.FormatUint(uint64(c.Index), 10)} {
		p := m.ports[portKey{c.Agent, name}]
		if p == nil {
			continue
		}
		p.addSample(at, c)
		for _, customer := range p.customers {
			waiting := slices.ContainsFunc(m.lines[customer], func(p *port) bool { return !p.measured.After(m.lastDelivered[customer]) })
			if load, _ := m.loadLocked(customer, at); load != nil && !waiting {
				m.deliverReading(customer, at, load)
			}
		}
	}
}

// AddPolled passes the loads that a node has polled, keyed by customer, to the sink. The loads are
// moving averages, so it skips a load whose interval overlaps the previously delivered one.
func (m *Meter) AddPolled(now time.Time, loads map[string]*pb.PortLoad) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for customer, load := range loads {
		end := now.Add(-load.GetAge().AsDuration())
		if last, known := m.lastDelivered[customer]; known && end.Sub(last) >= load.GetInterval().AsDuration() {
			m.deliverReading(customer, end, load)
		}
	}
}

func (m *Meter) deliverReading(customer string, at time.Time, load *pb.PortLoad) {
	m.lastDelivered[customer] = at
	m.sink(customer, at, ReadingFromLoad(load))
}

// ReadingFromLoad converts the combined load of a customer's ports to a congestion.Reading.
func ReadingFromLoad(load *pb.PortLoad) congestion.Reading {
	return congestion.Reading{
		Speed:    load.GetSpeedBitsPerSecond(),
		Load:     load.GetBitsPerSecond(),
		Discards: load.GetDiscardShare(),
		Counted:  load.DiscardShare != nil && (load.GetPortsDown() == 0 || load.GetSpeedBitsPerSecond() > 0),
		Down:     load.GetPortsDown() > 0 && load.GetSpeedBitsPerSecond() == 0 && load.GetPacketsPerSecond() == 0,
	}
}

// Load returns the combined load of a customer's sFlow ports, or else the reason why it is
// unavailable. Both results are empty if the customer has no such ports.
func (m *Meter) Load(customer string, now time.Time) (load *pb.PortLoad, problem string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.loadLocked(customer, now)
}

func (m *Meter) loadLocked(customer string, now time.Time) (load *pb.PortLoad, problem string) {
	var loads []*pb.PortLoad
	for i, p := range m.lines[customer] {
		if problem := p.missingReadingReason(now); problem != "" {
			return nil, fmt.Sprintf("%s %s interface %.64q", p.agent, problem, p.name)
		}
		same := func(other *port) bool { return other.agent == p.agent && other.last.Index == p.last.Index }
		// A port may be listed both by name and by ifIndex, and must count only once.
		if !slices.ContainsFunc(m.lines[customer][:i], same) {
			p.load.Age = durationpb.New(max(now.Sub(p.measured), 0))
			loads = append(loads, p.load)
		}
	}
	return Sum(loads), ""
}

// Sum combines the loads of individual ports, and computes the share of discarded packets. It
// returns nil if loads is empty. The combined speed or discard rate is unknown if it is unknown for
// any port that is up.
func Sum(loads []*pb.PortLoad) *pb.PortLoad {
	if len(loads) == 0 {
		return nil
	}
	sum := &pb.PortLoad{}
	discards := 0.0
	hasSpeed := true
	hasDiscards := true
	for _, load := range loads {
		sum.BitsPerSecond += load.GetBitsPerSecond()
		sum.PacketsPerSecond += load.GetPacketsPerSecond()
		sum.Age = durationpb.New(max(sum.GetAge().AsDuration(), load.GetAge().AsDuration()))
		sum.Interval = durationpb.New(max(sum.GetInterval().AsDuration(), load.GetInterval().AsDuration()))
		if load.GetPortsDown() > 0 {
			sum.PortsDown++
			continue
		}
		sum.SpeedBitsPerSecond += load.GetSpeedBitsPerSecond()
		discards += load.GetDiscardsPerSecond()
		hasSpeed = hasSpeed && load.GetSpeedBitsPerSecond() > 0
		hasDiscards = hasDiscards && load.DiscardsPerSecond != nil
	}
	if !hasSpeed {
		sum.SpeedBitsPerSecond = 0
	}
	if hasDiscards {
		sum.DiscardsPerSecond = &discards
		sum.DiscardShare = new(discards / max(discards+sum.GetPacketsPerSecond(), 1))
	}
	return sum
}
