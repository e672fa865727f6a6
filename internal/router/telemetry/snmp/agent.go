package snmp

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gosnmp/gosnmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy"
)

// Columns of the tables of interfaces (RFC 2863).
const (
	ifIndex         = ".1.3.6.1.2.1.2.2.1.1."
	ifDescr         = ".1.3.6.1.2.1.2.2.1.2."
	ifOperStatus    = ".1.3.6.1.2.1.2.2.1.8."
	ifName          = ".1.3.6.1.2.1.31.1.1.1.1."
	ifHCInOctets    = ".1.3.6.1.2.1.31.1.1.1.6."
	ifHCInUcastPkts = ".1.3.6.1.2.1.31.1.1.1.7."
	ifHCInMcastPkts = ".1.3.6.1.2.1.31.1.1.1.8."
	ifHCInBcastPkts = ".1.3.6.1.2.1.31.1.1.1.9."

	ifOutDiscards    = ".1.3.6.1.2.1.2.2.1.19."
	ifHCOutOctets    = ".1.3.6.1.2.1.31.1.1.1.10."
	ifHCOutUcastPkts = ".1.3.6.1.2.1.31.1.1.1.11."
	ifHCOutMcastPkts = ".1.3.6.1.2.1.31.1.1.1.12."
	ifHCOutBcastPkts = ".1.3.6.1.2.1.31.1.1.1.13."
	ifHighSpeed      = ".1.3.6.1.2.1.31.1.1.1.15." // in Mbit/s
)

// Values of ifOperStatus with which nothing arrives.
const (
	down           = 2
	notPresent     = 6
	lowerLayerDown = 7
)

const (
	// perPacket is how many objects fit into an answer that is not fragmented.
	perPacket = 42
	// seekEvery is the time between two searches for an interface that the router does not have: it may have thousands.
	seekEvery = time.Minute

	justAsked = "has just been asked for the first time; wait two minutes"
)

// agent is a router that answers SNMP.
type agent struct {
	at   netip.AddrPort
	open func(context.Context, netip.AddrPort) (session, error)
	to   session // nil: none. Used while busy only.

	outbound bool

	mu     sync.Mutex       // guards what follows
	busy   bool             // it owes an answer
	silent string           // why it did not answer last; empty: it did
	ports  map[string]*port // by the name in the document
}

// port is an interface. What the mutex of its agent does not guard is used while that is busy only.
type port struct {
	name     string // in the document
	index    string // ifIndex; empty: not known
	label           // after a restart the index may be that of another interface
	numbered bool   // the document has the index
	sought   time.Time

	counters counters // guarded
	problem  string   // guarded
}

// label is how a router names an interface.
type label struct{ column, is string }

// begin has the router owe an answer about these interfaces. It returns false if it owes one already.
func (a *agent) begin(names []string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.busy {
		return false
	}
	a.busy = true
	ports := make(map[string]*port)
	for _, name := range names {
		if ports[name] = a.ports[name]; ports[name] == nil {
			ports[name] = &port{name: name}
		}
	}
	a.ports = ports
	return true
}

// ask reads the counters once.
func (a *agent) ask(ctx context.Context) {
	err := a.read(ctx)
	if err != nil {
		a.close()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.busy = false
	a.silent = unanswered(a.at, err)
}

func (a *agent) close() {
	if a.to != nil {
		a.to.close()
	}
	a.to = nil
}

// load returns what arrives by an interface, or why that is not known.
func (a *agent) load(name string, now time.Time) (l Load, why string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	p := a.ports[name]
	if p == nil {
		return Load{}, justAsked
	}
	l, known := p.counters.load()
	l.Name = strings.TrimSuffix(p.is, ".0") // a port and its unit 0 are one circuit
	cached := p.counters.cacheTime()
	fresh := policy.LoadFreshness
	// Only outbound loads may be older by the cache time. The inbound load of a transit circuit can
	// trigger a blackhole, so it must be recent.
	if a.outbound && a.silent == "" {
		fresh = min(fresh+cached, remembered)
	}
	switch {
	case known && now.Sub(l.At) <= fresh:
		return l, ""
	case a.silent != "":
		return Load{}, a.silent
	case p.problem != "":
		return Load{}, p.problem
	case cached > policy.LoadFreshness && now.Sub(l.At) <= policy.LoadFreshness+cached:
		return Load{}, fmt.Sprintf("caches the counters of %s for %s or more; wait for the next refresh, or shorten that time", name, cached.Round(time.Second))
	case now.Sub(l.At) > policy.LoadFreshness && !l.At.IsZero():
		return Load{}, fmt.Sprintf("has not refreshed the counters of %s for %s", name, now.Sub(l.At).Round(time.Second))
	}
	return Load{}, justAsked
}

func (a *agent) read(ctx context.Context) (err error) {
	if a.to == nil {
		if a.to, err = a.open(ctx, a.at); err != nil {
			return err
		}
	}
	var seek, known []*port
	for _, p := range a.ports {
		switch {
		case p.index != "":
			known = append(known, p)
		case time.Since(p.sought) > seekEvery:
			seek = append(seek, p)
		}
	}
	for some := range slices.Chunk(known, perPacket/(1+len(a.columns()))) {
		if err := a.count(some); err != nil {
			return err
		}
	}
	if len(seek) == 0 {
		return nil
	}
	if len(known) == 0 { // does it answer at all?
		if _, err := a.to.get([]string{ifIndex + "1"}); err != nil {
			return err
		}
	}
	a.seek(seek)
	return nil
}

// columns are what is asked of each interface after its name.
func (a *agent) columns() []string {
	if a.outbound {
		return []string{ifHCOutOctets, ifHCOutUcastPkts, ifHCOutMcastPkts, ifHCOutBcastPkts, ifOperStatus, ifOutDiscards, ifHighSpeed}
	}
	return []string{ifHCInOctets, ifHCInUcastPkts, ifHCInMcastPkts, ifHCInBcastPkts, ifOperStatus}
}

// count reads the counters of interfaces whose index is known.
func (a *agent) count(ports []*port) error {
	var oids []string
	for _, p := range ports {
		oids = append(oids, p.column+p.index)
		for _, column := range a.columns() {
			oids = append(oids, column+p.index)
		}
	}
	sent := time.Now()
	answer, err := a.to.get(oids)
	if err != nil {
		return err
	}
	at := sent.Add(time.Since(sent) / 2)
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, of := range slices.Collect(slices.Chunk(answer, len(oids)/len(ports))) {
		p := ports[i]
		octets, counted := of[1].Value.(uint64)
		unicast, both := of[2].Value.(uint64)
		multicast, _ := of[3].Value.(uint64) // some count no others
		broadcast, _ := of[4].Value.(uint64)
		status, _ := of[5].Value.(int)
		switch is := text(of[0]); {
		case is != p.is && p.numbered:
			p.counters = counters{}
			p.problem = fmt.Sprintf("has other numbers for its interfaces: %s is now %s, and was %s; write the name in the document", p.name, cmp.Or(is, "missing"), p.is)
		case is != p.is:
			*p = port{name: p.name, problem: justAsked} // look for it again
		case !counted || !both:
			p.problem = "has no 64-bit counters for " + p.name + ", and 32-bit counters overflow within seconds: use a flow store"
		default:
			p.problem = ""
			var discards uint
			if a.outbound {
				discards, p.counters.hasDiscards = of[6].Value.(uint)
				mbps, _ := of[7].Value.(uint)
				p.counters.speed = flowspec.BytesPerSecond(mbps) * 1e6 / 8
			}
			p.counters.add(at, octets, unicast+multicast+broadcast, uint32(discards))
			p.counters.down = status == down || status == notPresent || status == lowerLayerDown
		}
	}
	return nil
}

// seek finds the indexes of interfaces by their names.
func (a *agent) seek(ports []*port) {
	labels := make(map[string]label) // by index
	var err error
	for _, column := range [...]string{ifName, ifDescr, ifIndex} {
		var rows []gosnmp.SnmpPDU
		if rows, err = a.to.walk(column); err != nil || a.match(ports, column, rows, labels) {
			break
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, p := range ports {
		p.sought = time.Now()
		switch {
		case p.index != "":
		case err != nil:
			p.problem = fmt.Sprintf("does not tell all its interfaces, and %s is not among the others: %v", p.name, err)
		default:
			p.problem = fmt.Sprintf("has no interface %s: write it in the document as the router's ifName says", p.name)
		}
	}
}

// match looks for the interfaces in a column, and reports whether all are found. It adds to the labels those that are only there.
func (a *agent) match(ports []*port, column string, rows []gosnmp.SnmpPDU, labels map[string]label) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, row := range rows {
		if index := strings.TrimPrefix(row.Name, column); labels[index].is == "" {
			labels[index] = label{column, text(row)}
		}
	}
	all := true
	for _, p := range ports {
		if p.index != "" {
			continue
		}
		best := 0
		for _, row := range rows {
			if rank := similarity(p.name, text(row)); rank > best {
				best, p.index = rank, strings.TrimPrefix(row.Name, column)
			}
		}
		p.label = labels[p.index]
		p.numbered = column == ifIndex
		all = all && best > 0
	}
	return all
}

// similarity ranks a router's interface name against that of a document, which may begin with the flow store's name for the router.
// An exact name ranks highest, and another interface 0.
func similarity(wanted, is string) int {
	_, behind, _ := strings.Cut(wanted, " ")
	switch at := flow.PlaceOf("", is); {
	case is == "" || at != flow.PlaceOf("", wanted) && at != flow.PlaceOf("", behind):
		return 0
	case is == wanted:
		return 4
	case is == behind:
		return 3
	case strings.HasSuffix(is, ".0") == strings.HasSuffix(wanted, ".0"):
		return 2
	}
	return 1
}

// text is the value of an object in words; empty: the router has none.
func text(v gosnmp.SnmpPDU) string {
	switch value := v.Value.(type) {
	case []byte:
		return string(value)
	case int:
		return fmt.Sprint(value)
	}
	return ""
}
