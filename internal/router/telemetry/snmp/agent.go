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
	"github.com/tidegate/tidegate/policy/record"
)

// These are the OIDs of columns in ifTable and ifXTable (RFC 2863).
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
	ifHighSpeed      = ".1.3.6.1.2.1.31.1.1.1.15." // Mbit/s
)

// These are the values of ifOperStatus in which an interface carries no traffic.
const (
	operDown           = 2
	operNotPresent     = 6
	operLowerLayerDown = 7
)

const (
	// objectsPerPacket is the number of objects that fit into an unfragmented SNMP response.
	objectsPerPacket = 42
	// indexSearchInterval is the time between searches for an interface that was not found. A
	// search is expensive, because a router may have thousands of interfaces.
	indexSearchInterval = time.Minute

	reasonWarmingUp = "has just been polled for the first time; wait two minutes"
)

// agent holds the polling state for the SNMP agent of one router.
type agent struct {
	addr netip.AddrPort
	open func(context.Context, netip.AddrPort) (session, error)
	// session is nil if no session is open. Only the goroutine that has set the field busy may use
	// it.
	session session

	outbound bool

	mu        sync.Mutex       // guards the fields below
	busy      bool             // a poll is in progress
	pollError string           // why the last poll failed, or ""
	ports     map[string]*port // keyed by configured interface name
}

// port holds the polling state of one interface. Fields that agent.mu does not guard are used only
// during a poll.
type port struct {
	name              string // as written in the policy document
	index             string // ifIndex, or "" if unknown
	label                    // last reported name, to detect renumbering
	configuredByIndex bool   // name is an ifIndex
	searchedAt        time.Time

	counters counterHistory // guarded by agent.mu
	problem  string         // guarded by agent.mu
}

// label is the name that a router reports for an interface, with the OID of the column that holds
// it.
type label struct{ column, value string }

// tryBeginPoll marks the agent as busy and sets the interfaces to poll. It returns false if a poll
// is already in progress.
func (a *agent) tryBeginPoll(names []string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.busy {
		return false
	}
	a.busy = true
	ports := make(map[string]*port)
	for _, name := range names {
		ports[name] = a.ports[name]
		if ports[name] == nil {
			ports[name] = &port{name: name}
		}
	}
	a.ports = ports
	return true
}

// poll reads the counters once, records any failure, and clears the busy flag that tryBeginPoll
// set.
func (a *agent) poll(ctx context.Context) {
	err := a.readPorts(ctx)
	if err != nil {
		a.close()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.busy = false
	a.pollError = describePollError(a.addr, err)
}

func (a *agent) close() {
	if a.session != nil {
		a.session.close()
	}
	a.session = nil
}

// load returns the load of the named interface, or the reason why it is unknown.
func (a *agent) load(name string, now time.Time) (l Load, reason string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	p := a.ports[name]
	if p == nil {
		return Load{}, reasonWarmingUp
	}
	l, known := p.counters.load()
	l.Name = strings.TrimSuffix(p.value, ".0") // A port and its unit 0 are one circuit.
	l.Index = p.index
	cached := p.counters.cacheTime()
	fresh := record.LoadFreshness
	// For outbound loads, the maximum age is extended by the time for which the router caches its
	// counters. The inbound load of a transit circuit can trigger a blackhole, so it must be
	// recent.
	if a.outbound && a.pollError == "" {
		fresh = min(fresh+cached, maxRateWindow)
	}
	switch {
	case known && now.Sub(l.At) <= fresh:
		return l, ""
	case a.pollError != "":
		return Load{}, a.pollError
	case p.problem != "":
		return Load{}, p.problem
	case cached > record.LoadFreshness && now.Sub(l.At) <= record.LoadFreshness+cached:
		return Load{}, fmt.Sprintf("caches the counters of %s for %s or more; wait for the next refresh, or shorten the router's cache time", name, cached.Round(time.Second))
	case now.Sub(l.At) > record.LoadFreshness && !l.At.IsZero():
		return Load{}, fmt.Sprintf("has not refreshed the counters of %s for %s", name, now.Sub(l.At).Round(time.Second))
	}
	return Load{}, reasonWarmingUp
}

// readPorts reads the counters of the interfaces whose index is known, and searches for the other
// interfaces when due. It opens a session if necessary.
func (a *agent) readPorts(ctx context.Context) (err error) {
	if a.session == nil {
		if a.session, err = a.open(ctx, a.addr); err != nil {
			return err
		}
	}
	var seek, known []*port
	for _, p := range a.ports {
		switch {
		case p.index != "":
			known = append(known, p)
		case time.Since(p.searchedAt) > indexSearchInterval:
			seek = append(seek, p)
		}
	}
	for some := range slices.Chunk(known, objectsPerPacket/(1+len(a.columns()))) {
		if err := a.readCounters(some); err != nil {
			return err
		}
	}
	if len(seek) == 0 {
		return nil
	}
	if len(known) == 0 { // Check that the router responds at all.
		if _, err := a.session.get([]string{ifIndex + "1"}); err != nil {
			return err
		}
	}
	a.resolveIndexes(seek)
	return nil
}

// columns returns the OIDs of the counter and status columns that are read for each interface, in
// addition to its name.
func (a *agent) columns() []string {
	if a.outbound {
		return []string{ifHCOutOctets, ifHCOutUcastPkts, ifHCOutMcastPkts, ifHCOutBcastPkts, ifOperStatus, ifHighSpeed, ifOutDiscards}
	}
	return []string{ifHCInOctets, ifHCInUcastPkts, ifHCInMcastPkts, ifHCInBcastPkts, ifOperStatus, ifHighSpeed}
}

// readCounters reads and records the counters of ports, whose indexes must be known. It also
// detects that an index now belongs to another interface.
func (a *agent) readCounters(ports []*port) error {
	var oids []string
	for _, p := range ports {
		oids = append(oids, p.column+p.index)
		for _, column := range a.columns() {
			oids = append(oids, column+p.index)
		}
	}
	sent := time.Now()
	answer, err := a.session.get(oids)
	if err != nil {
		return err
	}
	at := sent.Add(time.Since(sent) / 2)
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, objects := range slices.Collect(slices.Chunk(answer, len(oids)/len(ports))) {
		p := ports[i]
		octets, hasOctets := objects[1].Value.(uint64)
		unicast, hasUnicast := objects[2].Value.(uint64)
		multicast, _ := objects[3].Value.(uint64) // Some routers count only unicast.
		broadcast, _ := objects[4].Value.(uint64)
		status, _ := objects[5].Value.(int)
		switch current := valueText(objects[0]); {
		case current != p.value && p.configuredByIndex:
			p.counters = counterHistory{}
			p.problem = fmt.Sprintf("has renumbered its interfaces: %s is now %s, and was %s; write the interface name in the document", p.name, cmp.Or(current, "missing"), p.value)
		case current != p.value:
			*p = port{name: p.name, problem: reasonWarmingUp} // Search for its new index.
		case !hasOctets || !hasUnicast:
			p.problem = "has no 64-bit counters for " + p.name + ", and 32-bit counters overflow within seconds: use a flow store"
		default:
			p.problem = ""
			var discards uint
			if a.outbound {
				discards, p.counters.hasDiscards = objects[7].Value.(uint)
			}
			mbps, _ := objects[6].Value.(uint)
			p.counters.speed = flowspec.BytesPerSecond(mbps) * 1e6 / 8
			p.counters.add(at, octets, unicast+multicast+broadcast, uint32(discards))
			p.counters.down = status == operDown || status == operNotPresent || status == operLowerLayerDown
		}
	}
	return nil
}

// resolveIndexes finds the ifIndex of each port by looking for its name in ifName, ifDescr and
// ifIndex, in that order. It records a problem for each port that is not found.
func (a *agent) resolveIndexes(ports []*port) {
	labels := make(map[string]label) // keyed by ifIndex
	var err error
	for _, column := range [...]string{ifName, ifDescr, ifIndex} {
		var rows []gosnmp.SnmpPDU
		if rows, err = a.session.walk(column); err != nil || a.resolveIndexesInColumn(ports, column, rows, labels) {
			break
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, p := range ports {
		p.searchedAt = time.Now()
		switch {
		case p.index != "":
		case err != nil:
			p.problem = fmt.Sprintf("returned an incomplete interface list that lacks %s: %v", p.name, err)
		default:
			p.problem = fmt.Sprintf("has no interface %s: write it in the document exactly as in the router's ifName", p.name)
		}
	}
}

// resolveIndexesInColumn searches the rows of one SNMP column for the name of each port that has no
// ifIndex yet, and assigns the index of the best match. It reports whether all ports now have an
// index. It also adds each row to the map labels, unless its index already has a label.
func (a *agent) resolveIndexesInColumn(ports []*port, column string, rows []gosnmp.SnmpPDU, labels map[string]label) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, row := range rows {
		if index := strings.TrimPrefix(row.Name, column); labels[index].value == "" {
			labels[index] = label{column, valueText(row)}
		}
	}
	all := true
	for _, p := range ports {
		if p.index != "" {
			continue
		}
		best := 0
		for _, row := range rows {
			if rank := rankNameMatch(p.name, valueText(row)); rank > best {
				best, p.index = rank, strings.TrimPrefix(row.Name, column)
			}
		}
		p.label = labels[p.index]
		p.configuredByIndex = column == ifIndex
		all = all && best > 0
	}
	return all
}

// rankNameMatch rates how well the interface name reported by a router matches the configured name,
// from 0 (a different interface) to 4 (identical). The configured name may start with the flow
// store's name for the router, followed by a space.
func rankNameMatch(configured, reported string) int {
	_, withoutRouter, _ := strings.Cut(configured, " ")
	switch at := flow.PlaceOf("", reported); {
	case reported == "" || at != flow.PlaceOf("", configured) && at != flow.PlaceOf("", withoutRouter):
		return 0
	case reported == configured:
		return 4
	case reported == withoutRouter:
		return 3
	case strings.HasSuffix(reported, ".0") == strings.HasSuffix(configured, ".0"):
		return 2
	}
	return 1
}

// valueText returns a string or integer SNMP value as text. It returns "" for a missing value or
// another type.
func valueText(v gosnmp.SnmpPDU) string {
	switch value := v.Value.(type) {
	case []byte:
		return string(value)
	case int:
		return fmt.Sprint(value)
	}
	return ""
}
