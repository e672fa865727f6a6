package snmp

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/gosnmp/gosnmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/testing/faketime"
)

// fakeAgent is an in-memory SNMP agent. Its interface ae20 receives 1 GB and a million packets per
// second. The interfaces ae20.0 and xe-0/0/1 receive a thousandth of that.
type fakeAgent struct {
	begin time.Time
	// refresh is the interval at which the counters are refreshed, or 0 for live counters.
	refresh time.Duration
	// onDemand is true if the counters are refreshed only on the first request after the interval.
	onDemand  bool
	lost      func(after time.Duration) bool // reports whether a response is lost
	restartAt time.Duration                  // when the counters reset and the indexes change
	// bundle is true if a quarter of the traffic uses a second line card, which refreshes 9 s
	// later.
	bundle bool
	// If idle is true, the counters never change. If only32Bit is true, there are no 64-bit
	// counters.
	idle, only32Bit bool
	down            bool // all ports are down
	descrWalkFails  bool // a walk of ifDescr times out

	refreshedAt time.Duration
}

func (r *fakeAgent) names(after time.Duration) []string {
	if r.restartAt > 0 && after > r.restartAt {
		return []string{"xe-0/0/1", "ae20.0", "ae20"}
	}
	return []string{"ae20.0", "ae20", "xe-0/0/1"}
}

func (r *fakeAgent) get(oids []string) (out []gosnmp.SnmpPDU, err error) {
	after := time.Since(r.begin)
	if r.lost != nil && r.lost(after) {
		time.Sleep(responseTimeout)
		return nil, gosnmp.ErrMaxRetriesExceeded
	}
	switch {
	case r.refresh == 0 || r.onDemand && after-r.refreshedAt >= r.refresh:
		r.refreshedAt = after
	case !r.onDemand:
		r.refreshedAt = after.Truncate(r.refresh)
	}
	counted := r.refreshedAt + time.Hour
	if r.restartAt > 0 && after > r.restartAt {
		counted = max(0, r.refreshedAt-r.restartAt)
	}
	for _, oid := range oids {
		dot := strings.LastIndex(oid, ".") + 1
		var index int
		if _, err := fmt.Sscan(oid[dot:], &index); err != nil {
			return nil, err
		}
		name, v := r.names(after)[index-1], gosnmp.SnmpPDU{Name: oid}
		busy := counted.Seconds()
		if r.bundle {
			late := (after - 9*time.Second).Truncate(r.refresh) + 9*time.Second
			busy += (late - r.refreshedAt).Seconds() / 4
		}
		if name != "ae20" {
			busy /= 1000
		}
		switch column := oid[:dot]; {
		case column == ifName:
			v.Value = []byte(name)
		case column == ifIndex:
			v.Value = index
		case column == ifOperStatus && r.down:
			v.Value = 2
		case column == ifOperStatus:
			v.Value = 1
		case r.only32Bit || column == ifDescr:
		case r.idle:
			v.Value = uint64(5)
		case column == ifHCInOctets:
			v.Value = uint64(1e9 * busy)
		case column == ifHCOutOctets:
			v.Value = uint64(98e6 * busy)
		case column == ifHCOutUcastPkts:
			v.Value = uint64(1e5 * busy)
		case column == ifOutDiscards: // it wraps after 30 s
			v.Value = uint(uint32(int64(25e3 * (busy - 3630))))
		case column == ifHighSpeed:
			v.Value = uint(1000)
		case column == ifHCInUcastPkts:
			v.Value = uint64(1e6 * busy)
		}
		out = append(out, v)
	}
	return out, nil
}

func (r *fakeAgent) walk(column string) ([]gosnmp.SnmpPDU, error) {
	if r.descrWalkFails && column == ifDescr {
		time.Sleep(3 * responseTimeout)
		return nil, gosnmp.ErrMaxRetriesExceeded
	}
	return r.get([]string{column + "1", column + "2", column + "3"})
}

func (r *fakeAgent) close() {}

// TestMeterLoad checks, for many kinds of router behaviour, that Load reports a rate in time, that
// every reported rate is within about 5% of the true rate, and that Load otherwise returns a
// reason.
func TestMeterLoad(t *testing.T) {
	t.Parallel()
	// every returns a function for fakeAgent.lost that loses the responses of every nth second.
	every := func(n int) func(time.Duration) bool {
		return func(after time.Duration) bool { return int(after/time.Second)%n == n-1 }
	}
	for _, row := range []struct {
		name   string
		router fakeAgent
		iface  string        // default: ae20
		within time.Duration // deadline for the first rate, or 0 if there must be none
		why    string        // substring of the reason why the rate is unknown at the end
	}{
		{name: "live counters", within: 25 * time.Second},
		{name: "refreshed every 1.3 s", router: fakeAgent{refresh: 1300 * time.Millisecond}, within: 25 * time.Second},
		{name: "refreshed every 4.9 s", router: fakeAgent{refresh: 4900 * time.Millisecond}, within: 32 * time.Second},
		{name: "refreshed every 30 s", router: fakeAgent{refresh: 30 * time.Second}, within: 92 * time.Second},
		{name: "refreshed on demand", router: fakeAgent{refresh: 15 * time.Second, onDemand: true}, within: 77 * time.Second},
		{name: "answers are lost", router: fakeAgent{lost: every(4)}, within: 60 * time.Second},
		{name: "answers are lost, and counters refreshed every 5 s", router: fakeAgent{lost: every(7), refresh: 5 * time.Second}, within: 60 * time.Second},
		{name: "a restart", router: fakeAgent{restartAt: 50 * time.Second}, within: 25 * time.Second},
		{name: "in uppercase", iface: "AE20", within: 25 * time.Second},
		{name: "with the router's name in a flow store", iface: "core7 ae20", within: 25 * time.Second},
		{name: "by ifIndex", iface: "2", within: 25 * time.Second},
		{name: "by an ifIndex that is another interface after a restart", router: fakeAgent{restartAt: 50 * time.Second}, iface: "2", within: 25 * time.Second, why: "2 is now ae20.0"},
		{name: "a bundle over two line cards", router: fakeAgent{refresh: 15 * time.Second, bundle: true}, within: 62 * time.Second},
		{name: "the port is down", router: fakeAgent{idle: true, down: true}, within: 5 * time.Second},
		{name: "counters never change", router: fakeAgent{idle: true}, why: "has not refreshed the counters of ae20"},
		{name: "the search for another interface fails", router: fakeAgent{descrWalkFails: true}, within: 35 * time.Second},
		{name: "the list of interfaces breaks off", router: fakeAgent{descrWalkFails: true}, iface: "ae21", why: "returned an incomplete interface list"},
		{name: "no such interface", iface: "ae21", why: "has no interface ae21: write it"},
		{name: "32-bit counters", router: fakeAgent{only32Bit: true}, why: "has no 64-bit counters for ae20"},
		{name: "silent from the beginning", router: fakeAgent{lost: every(1)}, why: "does not answer SNMP at 192.0.2.1:161"},
		{name: "silent after a minute", router: fakeAgent{lost: func(after time.Duration) bool { return after > time.Minute }}, within: 25 * time.Second, why: "does not answer SNMP"},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			faketime.Test(t, func(t *testing.T) {
				row.router.begin = time.Now()
				if row.iface == "" {
					row.iface = "ae20"
				}
				silent := &fakeAgent{begin: time.Now(), lost: every(1)}
				m := New(Config{})
				m.open = func(_ context.Context, at netip.AddrPort) (session, error) {
					if at.Addr() == netip.MustParseAddr("192.0.2.2") {
						return silent, nil
					}
					return &row.router, nil
				}
				defer m.Close()
				port := Port{netip.MustParseAddrPort("192.0.2.1:161"), row.iface}
				// Includes 20 bytes of Ethernet overhead per packet, which the counters omit.
				want := 1.02e9
				if row.router.idle {
					want = 0
				}
				var known time.Duration
				var why string
				for range 120 {
					// A silent agent and a missing interface are polled too, and must not affect
					// port.
					m.Poll(t.Context(), []Port{{netip.MustParseAddrPort("192.0.2.2:161"), "ae20"}, {port.Agent, "ae21"}, port})
					time.Sleep(time.Second)
					var l Load
					if l, why = m.Load(port, time.Now()); why != "" {
						continue
					}
					if l.Name != "ae20" {
						t.Errorf("Load().Name = %q, want ae20", l.Name)
					}
					if known == 0 {
						known = time.Since(row.router.begin)
					}
					if rate := float64(l.Rate); rate < 0.949*want || rate > 1.051*want {
						t.Errorf("after %s: rate = %s, averaged over %s; want about %s", time.Since(row.router.begin), l.Rate, l.Over, flowspec.BytesPerSecond(want))
					}
				}
				if known > row.within || (known == 0) != (row.within == 0) {
					t.Errorf("first rate after %s, want within %s (0s means never)", known, row.within)
				}
				if !strings.Contains(why, row.why) || (why == "") != (row.why == "") {
					t.Errorf("final reason = %q, want substring %q", why, row.why)
				}
			})
		})
	}
}

// TestMeterExplainsUnreachableAgent uses real sockets to check the reasons that Load returns for an
// agent that does not respond and for a closed port.
func TestMeterExplainsUnreachableAgent(t *testing.T) {
	t.Parallel()
	mute, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { mute.Close() })
	closed, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	closed.Close()
	for _, row := range []struct{ at, want string }{
		{mute.LocalAddr().String(), "does not answer SNMP"}, {closed.LocalAddr().String(), "has no SNMP agent at 127.0.0.1"},
	} {
		for _, c := range []Config{{Community: "public"}, {User: "tidegate", Password: "a long password", Privacy: "a long password"}} {
			t.Run(row.want+" "+c.Community, func(t *testing.T) {
				t.Parallel()
				m, port := New(c), Port{netip.MustParseAddrPort(row.at), "ae20"}
				m.Poll(t.Context(), []Port{port})
				m.Close()
				if _, why := m.Load(port, time.Now()); !strings.Contains(why, row.want) {
					t.Errorf("Load() reason = %q, want substring %q", why, row.want)
				}
			})
		}
	}
}

// TestInterfaceLookupPrefersExactName checks that each configured interface resolves to the ifName
// that equals it, even if the router has other interfaces with similar names.
func TestInterfaceLookupPrefersExactName(t *testing.T) {
	t.Parallel()
	names := []string{"to-core1", "to-provider1", "ae1", "ae1.0", "et1", "eth1", "Ethernet1", "transit", "to transit"}
	var rows []gosnmp.SnmpPDU
	var ports []*port
	for i, name := range names {
		rows, ports = append(rows, gosnmp.SnmpPDU{Name: fmt.Sprint(ifName, i), Value: []byte(name)}), append(ports, &port{name: name})
	}
	new(agent).resolveIndexesInColumn(ports, ifName, rows, map[string]label{})
	for _, p := range ports {
		if p.value != p.name {
			t.Errorf("resolveIndexesInColumn selected interface %q, want the exact match %q", p.value, p.name)
		}
	}
}

// TestOutboundLoad checks the rate, packet rate, port speed and discard rate that an outbound Meter
// reports, while the 32-bit discard counter wraps.
func TestOutboundLoad(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		m := NewOutbound(Config{})
		defer m.Close()
		m.open = func(context.Context, netip.AddrPort) (session, error) { return &fakeAgent{begin: time.Now()}, nil }
		p := Port{Agent: netip.MustParseAddrPort("192.0.2.1:161"), Interface: "ae20"}
		for range 25 {
			m.Poll(t.Context(), []Port{p})
			time.Sleep(2 * time.Second)
		}
		got, why := m.Load(p, time.Now())
		// The agent sends 98e6 bytes in 1e5 packets per second on a port of 1000 Mbit/s. With 20
		// bytes of Ethernet overhead per packet, that is 1e8 bytes/s.
		want := Load{Name: "ae20", Rate: 1e8, At: got.At, Over: 40 * time.Second, Packets: 1e5, Speed: 125e6, Index: "2", Discards: 25e3, HasDiscards: true}
		if got != want {
			t.Errorf("Load() = %+v (reason %q), want %+v", got, why, want)
		}
	})
}
