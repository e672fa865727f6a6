// Package ports measures customers' lines in a collector. It turns the sFlow counter samples of the ports that the inventory names
// into rates, and hands them to the detector, as well as those that nodes poll by SNMP. It keeps nothing of other interfaces.
// `tidegate flows --detect` and internal/replay use it; internal/monitor/collectorhealth judges the readings on the nodes.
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

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/flow/decode"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// MaxAge is how long a reading counts.
const MaxAge = congestion.MaxAge

// Sink takes the reading of a customer's line for an interval that ended at a time. The intervals of a customer do not overlap.
type Sink func(customer string, at time.Time, reading congestion.Reading)

// key names an interface as a document does: by its name or its ifIndex.
type key struct {
	agent netip.Addr
	name  string
}

// Meter follows the ports of all customers. It is safe for concurrent use.
type Meter struct {
	sink Sink

	mu        sync.Mutex // guards the fields below
	ports     map[key]*port
	lines     map[string][]*port   // by customer
	delivered map[string]time.Time // when the sink last got a customer's reading; it has every customer
}

// New returns a meter that knows no ports.
func New(sink Sink) *Meter { return &Meter{sink: sink} }

// SetInventory replaces the ports. Those that stay keep their counters.
func (m *Meter) SetInventory(inventory *pb.ListTargetsResponse) {
	m.mu.Lock()
	defer m.mu.Unlock()
	ports := map[key]*port{}
	delivered := map[string]time.Time{}
	m.lines = map[string][]*port{}
	for _, target := range inventory.GetTargets() {
		customer := target.GetCustomer()
		delivered[customer] = m.delivered[customer]
		for _, named := range target.GetPorts() {
			agent, _ := netip.ParseAddr(named.GetSflow()) // the node has checked it
			k := key{agent, named.GetInterface()}
			if ports[k] == nil {
				ports[k] = cmp.Or(m.ports[k], &port{key: k})
				ports[k].customers = nil
			}
			ports[k].customers = append(ports[k].customers, customer)
			m.lines[customer] = append(m.lines[customer], ports[k])
		}
	}
	m.ports = ports
	m.delivered = delivered
}

// Add takes a counter sample. The sink gets a customer's reading when each of its ports has a new one.
func (m *Meter) Add(at time.Time, c decode.Counters) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, name := range []string{c.Name, strconv.FormatUint(uint64(c.Index), 10)} {
		p := m.ports[key{c.Agent, name}]
		if p == nil {
			continue
		}
		p.add(at, c)
		for _, customer := range p.customers {
			waiting := slices.ContainsFunc(m.lines[customer], func(p *port) bool { return !p.measured.After(m.delivered[customer]) })
			if load, _ := m.load(customer, at); load != nil && !waiting {
				m.deliver(customer, at, load)
			}
		}
	}
}

// AddPolled takes a node's readings, which are moving averages.
func (m *Meter) AddPolled(now time.Time, loads map[string]*pb.PortLoad) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for customer, load := range loads {
		end := now.Add(-load.GetAge().AsDuration())
		if last, known := m.delivered[customer]; known && end.Sub(last) >= load.GetInterval().AsDuration() {
			m.deliver(customer, end, load)
		}
	}
}

func (m *Meter) deliver(customer string, at time.Time, load *pb.PortLoad) {
	m.delivered[customer] = at
	m.sink(customer, at, Reading(load))
}

// Reading converts the sum of a customer's ports.
func Reading(load *pb.PortLoad) congestion.Reading {
	return congestion.Reading{
		Speed:    load.GetSpeedBitsPerSecond(),
		Load:     load.GetBitsPerSecond(),
		Discards: load.GetDiscardShare(),
		Counted:  load.DiscardShare != nil && (load.GetPortsDown() == 0 || load.GetSpeedBitsPerSecond() > 0),
		Down:     load.GetPortsDown() > 0 && load.GetSpeedBitsPerSecond() == 0 && load.GetPacketsPerSecond() == 0,
	}
}

// Load returns the sum of a customer's sFlow ports, or why there is none. Both are empty if it has no such ports.
func (m *Meter) Load(customer string, now time.Time) (load *pb.PortLoad, problem string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.load(customer, now)
}

func (m *Meter) load(customer string, now time.Time) (load *pb.PortLoad, problem string) {
	var loads []*pb.PortLoad
	for i, p := range m.lines[customer] {
		if problem := p.problem(now); problem != "" {
			return nil, fmt.Sprintf("%s %s interface %.64q", p.agent, problem, p.name)
		}
		same := func(other *port) bool { return other.agent == p.agent && other.last.Index == p.last.Index }
		if !slices.ContainsFunc(m.lines[customer][:i], same) { // listed by name and by ifIndex
			p.load.Age = durationpb.New(max(now.Sub(p.measured), 0))
			loads = append(loads, p.load)
		}
	}
	return Sum(loads), ""
}

// Sum adds up the readings of single ports, and sets the share of discards. It returns nil for none.
// Speed and discards are unknown if they are unknown for a port that is up.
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
