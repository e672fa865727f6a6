package snmp

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/gosnmp/gosnmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/telemetry"
)

func mustMatch(t testing.TB, text string) flowspec.Match {
	t.Helper()
	m, err := flowspec.ParseMatch(text)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func sameMeaning(a, b flowspec.Match) bool { return a.Inside(b) && b.Inside(a) }

// junosNames maps Junos counter names to the equivalent match. The match is empty for names that
// must be rejected.
var junosNames = map[string]string{
	"203.0.113.7,*":                                        "dst 203.0.113.7/32",
	"203.0.113/24,198.51/16,proto=6,=17":                   "dst 203.0.113.0/24 src 198.51.0.0/16 proto tcp|udp",
	"0/0,*,proto=17,port=123":                              "dst 0.0.0.0/0 proto udp port 123",
	"203.0.113.7,*,proto=6,dstport=40,=50,>=70&<=80":       "dst 203.0.113.7/32 proto tcp dport 40|50|70-80",
	"203.0.113.8,*,dstport>=1024&<=65535,srcport=53,=123":  "dst 203.0.113.8/32 dport >=1024 sport 53|123",
	"203.0.113.9,*,proto=17,frag:02":                       "dst 203.0.113.9/32 proto udp frag any:is-fragment",
	"203.0.113.9,*,frag!:02":                               "dst 203.0.113.9/32 frag !is-fragment",
	"203.0.113.9,*,tcp-flag=02&!:10,len=60":                "dst 203.0.113.9/32 tcp-flags syn&!ack len 60",
	"203.0.113.9,*,tcp-flag:0a":                            "dst 203.0.113.9/32 tcp-flags syn|psh",
	"203.0.113.9,*,icmp-type=3,icmp-code=1,dscp=46":        "dst 203.0.113.9/32 icmp-type 3 icmp-code 1 dscp 46",
	"2001:db8:1::7/128,2001:db8:2::/48,proto=17,srcport=0": "dst 2001:db8:1::7/128 src 2001:db8:2::/48 proto udp sport 0",

	"": "", "ssh-packets": "", "203.0.113.7": "", "203.0.113,*": "", "203.0.113.7/24,*": "", "*,*": "", "203.0.113.7,*,": "", "203.0.113.7,*,=6": "",
	"203.0.113.7,*,dstpo": "", "203.0.113.7,*,dstport>=70&": "", "203.0.113.7,*,dstport=70000": "", "203.0.113.7,*,tcp-flag:1": "",
	"203.0.113.7,*,dstport=4...": "", "203.0.113.7,*,colour=3": "", "203.0.113.7,*,proto=6,proto=17": "",
}

func familyOf(name string) flowspec.Family {
	if strings.Contains(name, "::") {
		return flowspec.IPv6
	}
	return flowspec.IPv4
}

func parseRuleName(name string) telemetry.Rule {
	components, err := parseJunosName(familyOf(name), name)
	return telemetry.NewRule(name, familyOf(name), components, err)
}

// TestParseJunosName checks that Junos counter names are parsed into equivalent matches, and that
// malformed or truncated names are rejected.
func TestParseJunosName(t *testing.T) {
	for name, want := range junosNames {
		if got := parseRuleName(name); (got.Problem != "") != (want == "") || want != "" && !sameMeaning(got.Match, mustMatch(t, want)) {
			t.Errorf("parseJunosName(%q) = %q (problem %q), want %q", name, got.Match, got.Problem, want)
		}
	}
}

// FuzzJunosName checks that a name is either rejected or yields a match that keeps its meaning in a
// round trip through junosName.
func FuzzJunosName(f *testing.F) {
	for name := range junosNames {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		r := parseRuleName(name)
		if r.Problem != "" || r.Match.Empty() {
			return
		}
		components, err := parseJunosName(r.Match.Family, junosName(r.Match))
		again := telemetry.NewRule("", r.Match.Family, components, err)
		if _, hasLength := r.Match.Component(flowspec.PacketLength); hasLength && r.Match.Family == flowspec.IPv6 {
			return // a name cannot express "longer than 65535"
		}
		if again.Problem != "" || !sameMeaning(r.Match, again.Match) {
			t.Errorf("name %q parses to %q, but its name %q parses to %q (problem %q); want an equivalent match", name, r.Match, junosName(r.Match), again.Match, again.Problem)
		}
	})
}

const inet, inet6 = "__flowspec_default_inet__", "__flowspec_default_inet6__"

// mib is a router's list of SNMP objects, sorted by OID.
type mib []object

type object struct {
	oid   []uint32
	value any
}

// add adds the packet and byte counts of a counter or policer in the named firewall filter.
func (m *mib) add(filter, name string, kind int, packets, bytes uint64) {
	index := ""
	for _, text := range []string{filter, name} {
		index += fmt.Sprintf(".%d", len(text))
		for _, c := range []byte(text) {
			index += fmt.Sprintf(".%d", c)
		}
	}
	for column, value := range map[string]uint64{jnxPackets: packets, jnxBytes: bytes} {
		m.put(fmt.Sprintf("%s%s.%d", column, index, kind), value)
	}
}

func (m *mib) put(oid string, value any) {
	o := object{parseOID(oid[1:]), value}
	i, _ := slices.BinarySearchFunc(*m, o.oid, compareOID)
	*m = slices.Insert(*m, i, o)
}

func compareOID(o object, oid []uint32) int { return slices.Compare(o.oid, oid) }

// get answers a GetBulk request. Like gosnmp, it rejects an OID that is too long.
func (m mib) get(oids ...string) (out []gosnmp.SnmpPDU, err error) {
	for n := range jnxRowsPerPacket {
		for _, oid := range oids {
			if strings.Count(oid, ".") > 128 {
				return nil, errors.New("invalid object identifier")
			}
			i, found := slices.BinarySearchFunc(m, parseOID(oid[1:]), compareOID)
			if found {
				i++
			}
			if i += n; i >= len(m) {
				out = append(out, gosnmp.SnmpPDU{Name: oid, Type: gosnmp.EndOfMibView})
			} else if text, ok := m[i].value.(string); ok {
				out = append(out, gosnmp.SnmpPDU{Name: formatOID(m[i].oid), Type: gosnmp.OctetString, Value: text})
			} else {
				out = append(out, gosnmp.SnmpPDU{Name: formatOID(m[i].oid), Type: gosnmp.Counter64, Value: m[i].value})
			}
		}
	}
	return out, nil
}

func readMIB(t *testing.T, get getBulk) *telemetry.Table {
	t.Helper()
	table, err := NewJunos(Config{}, netip.AddrPort{}, "").walkFilters(get)
	if err != nil {
		t.Fatal(err)
	}
	return table
}

// TestJunosSumsCountersAndPolicersPerRule checks that a rule's counter and policers are added up,
// and that other filters and routing instances are ignored. A policer without a counter must be
// reported as a problem.
func TestJunosSumsCountersAndPolicersPerRule(t *testing.T) {
	var m mib
	m.add("protect-re", "ssh", jnxCounter, 1, 1)
	m.add("__flowspec_blue_inet__", "203.0.113.9,*", jnxCounter, 1, 1)
	m.add(inet, "203.0.113.1,*", jnxCounter, 10, 1000)
	m.add(inet, "203.0.113.2,*", jnxCounter, 10, 1000)
	m.add(inet, "40K_203.0.113.2,*", jnxPolicer, 20, 2000)
	m.add(inet, "-294967296K_203.0.113.2,*", jnxPolicer, 30, 3000)
	m.add(inet, "1M_203.0.113.3,*", jnxPolicer, 5, 0)
	m.add(inet6, "2001:db8::7/128,*", jnxCounter, 7, 700)
	table := readMIB(t, m.get)
	var got []string
	for _, r := range table.Rules {
		got = append(got, fmt.Sprintf("%s %v %v %d %s", r.Match, r.Matched, r.Dropped, r.Policers, r.Problem))
	}
	// A line has the match, the matched and the dropped {packets bytes}, the number of policers and
	// the problem. Policers count what is dropped, and the counter counts the rest.
	want := []string{
		"dst 203.0.113.1/32 {10 1000} {0 0} 0 ", "dst 203.0.113.2/32 {60 6000} {50 5000} 2 ",
		"dst 203.0.113.3/32 {5 0} {5 0} 1 the router lists the rule's policer without its counter", "dst 2001:db8::7/128 {7 700} {0 0} 0 ",
	}
	if diff := cmp.Diff(want, got); diff != "" || table.Incomplete != "" {
		t.Errorf("Incomplete = %q, want empty; rules (-want +got):\n%s", table.Incomplete, diff)
	}
}

func mibWithHostRules(n int) (m mib) {
	for i := range n {
		m.add(inet, fmt.Sprintf("203.0.113.%d,*,proto=17", i), jnxCounter, uint64(i), uint64(100*i))
	}
	return m
}

// TestJunosInterruptedWalkIsIncomplete checks that a walk that ends early is marked as incomplete
// and keeps the rows read so far, wherever and however it ends.
func TestJunosInterruptedWalkIsIncomplete(t *testing.T) {
	m := mibWithHostRules(23)
	for name, broken := range map[string]getBulk{
		"timeout":                 func(...string) ([]gosnmp.SnmpPDU, error) { return nil, errors.New("timeout") },
		"the end of the MIB view": mib{}.get,
		"a dead subagent":         mib{{parseOID("1.3.6.1.6.3.1.1.6.1.0"), uint64(1)}}.get,
		"an empty answer":         func(...string) ([]gosnmp.SnmpPDU, error) { return nil, nil },
		"a loop":                  func(...string) ([]gosnmp.SnmpPDU, error) { return m.get(jnxPackets, jnxBytes) },
	} {
		// The agent answers this many requests correctly before it breaks. It would need five
		// responses of five rows for all 23 rules.
		for good := 1; good < 5; good++ {
			left := good
			table := readMIB(t, func(oids ...string) ([]gosnmp.SnmpPDU, error) {
				if left--; left < 0 {
					return broken(oids...)
				}
				return m.get(oids...)
			})
			if table.Incomplete == "" || len(table.Rules) != good*jnxRowsPerPacket {
				t.Errorf("%s after %d responses: got %d rules, Incomplete = %q; want %d rules and a reason", name, good, len(table.Rules), table.Incomplete, good*jnxRowsPerPacket)
			}
		}
	}
}

// TestJunosWalkAcceptsShortResponses checks that a walk is complete when the agent returns fewer
// objects than requested (RFC 3416 section 4.2.3).
func TestJunosWalkAcceptsShortResponses(t *testing.T) {
	m, random := mibWithHostRules(100), rand.New(rand.NewPCG(1, 2))
	table := readMIB(t, func(oids ...string) ([]gosnmp.SnmpPDU, error) {
		answer, err := m.get(oids...)
		return answer[:2+random.IntN(len(answer)-1)], err
	})
	if len(table.Rules) != 100 || table.Incomplete != "" {
		t.Fatalf("got %d rules, Incomplete = %q; want 100 rules and a complete table", len(table.Rules), table.Incomplete)
	}
	for _, r := range table.Rules {
		if n := uint64(r.Destination.Addr().As4()[3]); r.Problem != "" || r.Matched != (telemetry.Count{Packets: n, Bytes: 100 * n}) {
			t.Errorf("got rule %+v, want no problem, %d packets and %d bytes", r, n, 100*n)
		}
	}
}

// TestJunosWalkContinuesPastTruncatedNames checks that an SNMP walk gets past counter names that
// are too long for an OID, and marks the table as incomplete. A name that may be truncated must
// yield only a destination and no match.
func TestJunosWalkContinuesPastTruncatedNames(t *testing.T) {
	const long = "2001:db8:1111:2222:3333:4444:5555:6666/128,*,proto=17,dstport>=1024&<=65535,srcport=53,len="
	var m mib
	for i := range 12 { // these names differ only beyond the maximum OID length
		m.add(inet6, fmt.Sprint(long, 100+i), jnxCounter, 1, 100)
	}
	m.add(inet6, long+"1000,=2000", jnxCounter, 1, 100)
	// A name of 87 characters fills the OID and so may be truncated. One of 86 is known to be
	// whole.
	m.add(inet6, long[:87], jnxCounter, 1, 100)
	m.add(inet6, long[:86], jnxCounter, 1, 100)
	table := readMIB(t, m.get)
	if table.Incomplete == "" || table.Rules[len(table.Rules)-1].Name != long+"1000,=2000" {
		t.Errorf("got table %+v, want it incomplete with %q as the last rule", table, long+"1000,=2000")
	}
	if fits, cut := table.Rules[0], table.Rules[1]; fits.Problem != "" || !strings.Contains(cut.Problem, "truncated") || len(cut.Match.Components) > 0 || !cut.Destination.IsValid() {
		t.Errorf("name that fits: got %+v, want no problem; name that fills the OID: got %+v, want a truncated rule with only a destination", fits, cut)
	}
}

// TestJunosTableExplainsWhyRuleMayBeMissing checks that Table.Omits gives a reason if a rule's name
// may be truncated or is too long, or if its family has no counters. For other missing rules it
// must give none.
func TestJunosTableExplainsWhyRuleMayBeMissing(t *testing.T) {
	var m mib
	// The only counter ends in "dstport=5", which could be a truncation of port 53 but not of 63.
	m.add(inet, "203.0.113.7,*,proto=17,dstport=5", jnxCounter, 0, 0)
	omits := readMIB(t, m.get).Omits
	for match, want := range map[string]string{
		"dst 203.0.113.8/32 proto udp":          "",
		"dst 203.0.113.7/32 proto udp dport 63": "",
		"dst 203.0.113.7/32 proto udp dport 53": "truncated",
		"dst 2001:db8::7/128":                   "no-per-route-accounting",
		"dst 203.0.113.8/32 proto udp dport >=1024 sport 19|53|123|389|1900|11211 len 400-1500": "too long",
	} {
		if got := omits(mustMatch(t, match)); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("Omits(%s) = %q, want substring %q", match, got, want)
		}
	}
}

// serveUDP answers each UDP request with the result of reply until the test ends. It sends nothing
// if reply returns nil.
func serveUDP(t *testing.T, reply func(request []byte) []byte) netip.AddrPort {
	t.Helper()
	conn, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.MustParseAddrPort("127.0.0.1:0")))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	go func() {
		for buf := make([]byte, 2000); ; {
			n, from, err := conn.ReadFromUDPAddrPort(buf)
			if err != nil {
				return
			}
			if answer := reply(buf[:n]); answer != nil {
				_, _ = conn.WriteToUDPAddrPort(answer, from) // the client retries after a loss
			}
		}
	}()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort()
}

// TestJunosRecordingHidesSNMPCommunity checks that a recording contains the counters, and that
// neither the recording nor the error contains the community, even if the router returns it.
func TestJunosRecordingHidesSNMPCommunity(t *testing.T) {
	const community = "s3cret-community"
	m := mibWithHostRules(2)
	m.put(".1.3.6.1.6.3.18.1.1.1.2.1", community)
	at := serveUDP(t, func(request []byte) []byte {
		p, err := (&gosnmp.GoSNMP{Version: gosnmp.Version2c}).SnmpDecodePacket(request)
		if err != nil || p.Community != community {
			return request[:len(request)-3]
		}
		p.PDUType, p.NonRepeaters, p.MaxRepetitions = gosnmp.GetResponse, 0, 0
		p.Variables, _ = m.get(p.Variables[0].Name, p.Variables[1].Name)
		answer, _ := p.MarshalMsg()
		return answer
	})
	for secret, want := range map[string]string{community: `# "203.0.113.1,*,proto=17": dst 203.0.113.1/32 proto udp: matched 1 packets, 100 bytes`, "s3cret-wrong": "# failed"} {
		var text strings.Builder
		err := telemetry.Record(t.Context(), NewJunos(Config{Community: secret}, at, ""), &text)
		if all := fmt.Sprint(text.String(), err); !strings.Contains(all, want) || strings.Contains(all, "s3cret") || strings.Contains(all, fmt.Sprintf("%x", "s3cret")) {
			t.Errorf("Record() output and error:\n%s\nwant %q and no community", all, want)
		}
	}
}

// TestJunosReadFailsWhenCancelled checks that Read reports a timeout if its context is cancelled
// while it waits for a response.
func TestJunosReadFailsWhenCancelled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	at := serveUDP(t, func([]byte) []byte { cancel(); return nil })
	if table, err := NewJunos(Config{Community: "c"}, at, "").Read(ctx, nil); err == nil || !strings.Contains(err.Error(), "timed out") {
		t.Errorf("Read() = %+v, %v; want an error containing \"timed out\"", table, err)
	}
}
