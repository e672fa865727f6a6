package faults

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/routers"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// history holds everything that is recorded during one run: client calls, router events and faults.
type history struct {
	// mu guards the fields below and the contents of each routerLog.
	mu         sync.Mutex
	routerLogs []*routerLog
	writes     []*write
	// linkWrites holds the Apply calls that added a link. Each entry has the ID of the mitigation
	// whose target was narrowed to exclude the link, and the keys of the remaining rules.
	linkWrites []*write
	reads      []readResult
	// impaired lists the periods in which a node was killed, partitioned, stopped or without a BGP
	// session.
	impaired []faultPeriod
	// outages lists the periods in which the injected fault left no speaker running.
	outages  []faultPeriod
	problems []string
	// upgradedAt is the end of the rolling upgrade. Before that time, the previous build was
	// running.
	upgradedAt time.Time
}

// faultPeriod is the time during which a fault affected a node. Its end is zero while the fault
// lasts.
type faultPeriod struct {
	description string
	node        netip.Addr // zero if all nodes are affected
	start, end  time.Time
}

// routerLog holds the BGP events that one router has recorded.
type routerLog struct {
	history *history
	name    string
	// clearsOnSessionDown is true if the router drops a peer's rules when the session ends, without
	// recording an event for each rule.
	clearsOnSessionDown bool
	events              []routers.Heard
	sessionUp           map[netip.Addr]bool
}

// write is one mutating API call of a client, from its first attempt to its definitive response.
type write struct {
	client       int
	isWithdrawal bool // false for a start
	slot         string
	id           string
	keys         []flowspec.Key
	index        uint64
	// lifetime is the lifetime that a start requested.
	lifetime time.Duration
	// renewed is true if a detector started the mitigation and keeps renewing it.
	renewed bool
	// refusalReason is the reason for which the call was refused. It is empty if the call
	// succeeded.
	refusalReason         string
	calledAt, respondedAt time.Time
	attempts              int
	// link is the prefix of the link that an Apply call added.
	link netip.Prefix
	// carriers lists the nodes that, according to the response, may still advertise the old rules.
	carriers []*pb.Carrier
}

// readResult holds the IDs of the active mitigations that one node returned, and the log index that
// the node had applied.
type readResult struct {
	node   string
	index  uint64
	at     time.Time
	active map[string]bool
}

func newHistory() *history { return &history{} }

// addRouterLog creates the event log for one router and adds it to the history.
func (b *history) addRouterLog(name string, clears bool) *routerLog {
	v := &routerLog{history: b, name: name, clearsOnSessionDown: clears, sessionUp: make(map[netip.Addr]bool)}
	b.routerLogs = append(b.routerLogs, v)
	return v
}

// record appends a router event to the log and updates the state of the sender's session.
func (v *routerLog) record(h routers.Heard) {
	v.history.mu.Lock()
	defer v.history.mu.Unlock()
	v.events = append(v.events, h)
	switch h.Kind {
	case routers.SessionUp:
		v.sessionUp[h.From] = true
	case routers.SessionDown:
		v.sessionUp[h.From] = false
	case routers.Announced, routers.Withdrawn, routers.Lost:
	}
}

// checkSessions returns an error unless every router has a BGP session with each of the nodes.
func (b *history) checkSessions(nodes []*node) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, v := range b.routerLogs {
		for _, n := range nodes {
			if !v.sessionUp[n.address] {
				return fmt.Errorf("%s has no session with %s", v.name, n.id)
			}
		}
	}
	return nil
}

func (b *history) recordWrite(x *write) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.writes = append(b.writes, x)
}

// recordProblem records a timestamped failure, which becomes a finding of the run.
func (b *history) recordProblem(format string, args ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.problems = append(b.problems, time.Now().Format(time.StampMicro)+" "+fmt.Sprintf(format, args...))
}

// beginPeriod appends a fault period that starts now to the given list, and returns a function that
// ends the period.
func (b *history) beginPeriod(periods *[]faultPeriod, description string, at netip.Addr) (end func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := len(*periods)
	*periods = append(*periods, faultPeriod{description: description, node: at, start: time.Now()})
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		(*periods)[i].end = time.Now()
	}
}

// firstWriteAfter returns the earliest response time among the writes that were called after t and
// produced a log entry, or zero if there is none yet. Other writes do not count, because a leader
// whose disk hangs still answers calls that need no log entry, such as those that it refuses.
func (b *history) firstWriteAfter(t time.Time) time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	var first time.Time
	for _, x := range slices.Backward(b.writes) {
		if x.respondedAt.Before(t) {
			break // The writes are ordered by response time.
		}
		committedAfter := x.index != 0 && x.calledAt.After(t)
		if committedAfter && (first.IsZero() || x.respondedAt.Before(first)) {
			first = x.respondedAt
		}
	}
	return first
}

// format returns the writes, router events and faults as a readable timeline, followed by the
// recorded problems.
func (b *history) format() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	type line struct {
		at   time.Time
		text string
	}
	var lines []line
	for _, x := range slices.Concat(b.writes, b.linkWrites) {
		what := "start"
		if x.isWithdrawal {
			what = "withdraw"
		}
		lines = append(lines, line{x.calledAt, fmt.Sprintf("client %d: %s %s %s: call", x.client, what, x.slot, x.id)})
		lines = append(lines, line{x.respondedAt, fmt.Sprintf("client %d: %s %s %s: %q, index %d, %d attempts, carriers %v", x.client, what, x.slot, x.id, x.refusalReason, x.index, x.attempts, x.carriers)})
	}
	for _, v := range b.routerLogs {
		for _, h := range v.events {
			kind := [...]string{"announced", "withdrawn", "lost", "session up", "session down"}[h.Kind]
			lines = append(lines, line{h.At, fmt.Sprintf("%s from %s: %s %x", v.name, h.From, kind, string(h.Key))})
		}
	}
	for _, s := range slices.Concat(b.impaired, b.outages) {
		lines = append(lines, line{s.start, "begins: " + s.description})
		if !s.end.IsZero() {
			lines = append(lines, line{s.end, "ended: " + s.description})
		}
	}
	slices.SortStableFunc(lines, func(a, b line) int { return a.at.Compare(b.at) })
	var out strings.Builder
	for _, l := range lines {
		fmt.Fprintln(&out, l.at.Format("15:04:05.000000"), l.text)
	}
	for _, p := range b.problems {
		fmt.Fprintln(&out, p)
	}
	return out.String()
}
