package probes

import (
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// host describes how a simulated address responds to echo requests.
type host struct {
	hops      int // the lowest TTL that reaches the host; 0 for an address of the node
	delay     time.Duration
	burstEach int // every nth reply is delayed by a further 30 ms
	loseEach  int // every nth request is lost
	mtu       int
	policer   time.Duration // the minimum time between two replies

	lastReply time.Time
}

// simulation is a leader's Prober on a simulated network and clock.
type simulation struct {
	testing.TB
	*Prober
	now   time.Time
	state *policy.State
	leads bool

	hosts            map[netip.Addr]*host
	path             time.Duration // added to every round trip
	disconnected     bool
	openErr, sendErr error
	forge            func(*Reply)
	sent             map[netip.Addr][]time.Time
	inFlight         []Reply
	lastSize         map[netip.Addr]int
	noTimeExceeded   bool // true if routers drop expired requests silently
}

func newSimulation(tb testing.TB, customers ...*inventory.Customer) *simulation {
	w := &simulation{
		TB: tb, now: time.Now(), state: policy.NewState(), leads: true, path: 5 * time.Millisecond,
		hosts: map[netip.Addr]*host{}, sent: map[netip.Addr][]time.Time{}, lastSize: map[netip.Addr]int{},
	}
	w.Prober = w.newProber(w)
	w.put(customers...)
	tb.Cleanup(func() {
		for to, times := range w.sent {
			for i := 4; i < len(times); i++ {
				if span := times[i].Sub(times[i-4]); span <= time.Second {
					tb.Fatalf("%s got five requests in %s, want at most four a second", to, span)
				}
			}
		}
	})
	return w
}

func (w *simulation) newProber(network Network) *Prober {
	return New(Deps{
		Network: network, State: func() *policy.State { return w.state }, Leads: func() bool { return w.leads },
		Now: func() time.Time { return w.now }, Logger: slog.New(slog.DiscardHandler),
	})
}

// put stores customers. The second end of each link is the customer's.
func (w *simulation) put(customers ...*inventory.Customer) {
	var changes []policy.Change
	for _, c := range customers {
		changes = append(changes, &policy.PutDocument{Document: c})
		for _, l := range c.Links {
			for i, end := range l.Ends() {
				w.hosts[end] = &host{hops: 3 + i, delay: time.Duration(i) * time.Millisecond}
			}
		}
	}
	w.apply(changes...)
}

func (w *simulation) apply(changes ...policy.Change) {
	var err error
	if w.state, err = w.state.Apply(policy.Entry{Index: w.state.Index() + 1}, changes); err != nil {
		w.Fatal(err)
	}
}

func (w *simulation) host(address string) *host { return w.hosts[netip.MustParseAddr(address)] }

func (w *simulation) Open(bool) error { return w.openErr }

func (w *simulation) Close() {}

func (w *simulation) Source(to netip.Addr) (netip.Addr, bool) {
	return netip.MustParseAddr(nodeAddr), to.Is4()
}

func (w *simulation) Send(r Request) error {
	to := r.To
	w.lastSize[to] = r.Size
	w.sent[to] = append(w.sent[to], w.now)
	nth := func(n int) bool { return n > 0 && len(w.sent[to])%n == 0 }
	h := w.hosts[to]
	if h == nil || w.disconnected || w.sendErr != nil {
		return w.sendErr
	}
	if r.TTL > 0 && r.TTL < h.hops {
		if !w.noTimeExceeded {
			w.inFlight = append(w.inFlight, Reply{From: to, Token: r.Token, Expired: true, At: w.now.Add(w.path)})
		}
		return nil
	}
	if nth(h.loseEach) || (h.mtu > 0 && r.Size > h.mtu) || w.now.Sub(h.lastReply) < h.policer {
		return nil
	}
	h.lastReply = w.now
	reply := Reply{From: to, Token: r.Token, Local: h.hops == 0, At: w.now.Add(w.path + h.delay)}
	if nth(h.burstEach) {
		reply.At = reply.At.Add(30 * time.Millisecond)
	}
	if w.forge != nil {
		w.forge(&reply)
	}
	w.inFlight = append(w.inFlight, reply)
	return nil
}

func (w *simulation) Receive() []Reply {
	arrived := slices.DeleteFunc(slices.Clone(w.inFlight), func(r Reply) bool { return r.At.After(w.now) })
	w.inFlight = slices.DeleteFunc(w.inFlight, func(r Reply) bool { return !r.At.After(w.now) })
	return arrived
}

// run advances the clock by d, while it requests priority probing for the customers in wanted.
func (w *simulation) run(d time.Duration, wanted ...string) {
	for i := range d / tick {
		if i%20 == 0 {
			for _, id := range wanted {
				w.PrioritizeAndGetEchoes(id)
			}
		}
		w.now = w.now.Add(tick)
		w.step()
	}
}

// requests returns the number of echo requests that were sent in the last period.
func (w *simulation) requests(period time.Duration) (n int) {
	for _, times := range w.sent {
		for _, at := range times {
			if w.now.Sub(at) < period {
				n++
			}
		}
	}
	return n
}

// verdict returns a one-word summary of the probe results that a collector receives for a
// customer's last period.
func (w *simulation) verdict(id string, period time.Duration) string {
	probes := probesFromResponse(w.RespondToPoll([]string{id}))[id]
	return verdictOf(probes.RecentStats(period))
}

// reason returns the reason why the line of customer uni is not measured, without any addresses.
func (w *simulation) reason() string {
	_, unprobed := w.Summary("uni")
	return strings.TrimSuffix(unprobed.Reason, " from "+nodeAddr)
}

func verdictOf(s congestion.ProbeStats) string {
	switch {
	case s.Silent:
		return "silent"
	case s.Queue:
		return "queue"
	case s.Lossy:
		return "lossy"
	case s.Clean:
		return "clean"
	}
	return "unknown"
}

func customerWithLinks(id string, links ...string) *inventory.Customer {
	c := &inventory.Customer{ID: inventory.CustomerID(id)}
	for _, l := range links {
		c.Links = append(c.Links, inventory.Link{Prefix: netip.MustParsePrefix(l)})
	}
	return c
}

// manyCustomers returns count customers with loopback links, spread over the given number of
// routers.
func manyCustomers(count, routers int) (customers []*inventory.Customer, ids []string) {
	for i := range count {
		c := customerWithLinks(fmt.Sprint("c", i), fmt.Sprintf("127.77.%d.%d/31", i/100, 2+i%100*2))
		c.Links[0].PE = fmt.Sprint("pe", i%routers)
		customers = append(customers, c)
		ids = append(ids, string(c.ID))
	}
	return customers, ids
}
