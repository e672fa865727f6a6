package fastnetmon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestParseScriptArgumentsAndJSON checks the Call that Parse reads from FastNetMon's arguments or
// JSON, and the error for input that it cannot use.
func TestParseScriptArgumentsAndJSON(t *testing.T) {
	v4, v6 := netip.MustParseAddr("203.0.113.10"), netip.MustParseAddr("2001:db8:203::2")
	// The arguments are VICTIM DIRECTION PPS ACTION, and text is the standard input. A Call lists
	// Victim, Outgoing, PPS and Action. The field says is a part of the expected error.
	rows := []struct {
		name string
		args []string
		text string
		want Call
		says string
	}{
		{"a ban", []string{"203.0.113.10", "incoming", "430", "ban"}, "", Call{v4, false, 430, Ban}, ""},
		{"a manual ban", []string{"203.0.113.10", "other", "0", "ban"}, "", Call{v4, false, 0, Ban}, ""},
		{"within the network", []string{"203.0.113.10", "internal", "7", "ban"}, "", Call{v4, false, 7, Ban}, ""},
		{"IPv6 with zeros", []string{"2001:0db8:0203::0002", "incoming", "444", "unban"}, "", Call{v6, false, 444, Unban}, ""},
		{"outgoing", []string{"203.0.113.10", "outgoing", "0", "attack_details"}, "", Call{v4, true, 0, Details}, ""},
		{"an IPv4-mapped address", []string{"::ffff:203.0.113.10", "incoming", "1", "ban"}, "", Call{v4, false, 1, Ban}, ""},
		{"a negative rate", []string{"203.0.113.10", "incoming", "-1", "ban"}, "", Call{v4, false, 0, Ban}, ""},
		{"a rate that overflows", []string{"203.0.113.10", "incoming", "99999999999999999999", "ban"}, "", Call{v4, false, 0, Ban}, ""},
		{"JSON", nil, `{"ip":"203.0.113.10","action":"ban","alert_scope":"host","attack_details":{"initial_attack_power":430}}`, Call{v4, false, 430, Ban}, ""},
		{"JSON and arguments", []string{"unban", "203.0.113.10"}, ` {"ip":"203.0.113.10","action":"unban"}`, Call{v4, false, 0, Unban}, ""},
		{"JSON attack_status", nil, `{"ip":"2001:0db8:0203::0002","action":"attack_status"}`, Call{v6, false, 0, Details}, ""},
		{"JSON partial_block", nil, `{"ip":"203.0.113.10","action":"partial_block"}`, Call{v4, false, 0, Details}, ""},
		{"JSON partial_unblock", nil, `{"ip":"203.0.113.10","action":"partial_unblock"}`, Call{v4, false, 0, Unban}, ""},
		{"JSON, outgoing", nil, `{"ip":"203.0.113.10","action":"ban","attack_details":{"attack_detection_threshold_direction":"outgoing"}}`, Call{v4, true, 0, Ban}, ""},
		{"JSON with a text for a number", nil, `{"ip":"203.0.113.10","action":"ban","attack_details":{"total_incoming_pps":"many","initial_attack_power":-5}}`, Call{v4, false, 0, Ban}, ""},
		{"truncated JSON with arguments", []string{"ban", "203.0.113.10"}, `{"ip":"203.0.113.10"`, Call{v4, false, 0, Ban}, ""},

		{"JSON about a group", nil, `{"alert_scope":"hostgroup","hostgroup_name":"global","action":"ban"}`, Call{}, "has no victim address"},
		{"truncated JSON without arguments", nil, `{"ip":"203.0.113.10"`, Call{}, "as JSON"},
		{"no input", nil, "", Call{}, "0 arguments"},
		{"too few arguments", []string{"203.0.113.10", "incoming", "430"}, "", Call{}, "3 arguments"},
		{"a prefix", []string{"203.0.113.0/24", "incoming", "430", "ban"}, "", Call{}, "not a valid host address"},
		{"a zone", []string{"fe80::1%eth0", "incoming", "430", "ban"}, "", Call{}, "not a valid host address"},
		{"the unspecified address", []string{"0.0.0.0", "incoming", "430", "ban"}, "", Call{}, "not a valid host address"},
		{"an unknown action", []string{"203.0.113.10", "incoming", "1", "block"}, "", Call{}, `action "block"`},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			got, _, err := Parse(r.args, []byte(r.text))
			if (err != nil) != (r.says != "") || err != nil && !strings.Contains(err.Error(), r.says) {
				t.Fatalf("Parse() error = %v, want %q (empty means no error)", err, r.says)
			}
			if diff := cmp.Diff(r.want, got, cmp.Comparer(func(a, b netip.Addr) bool { return a == b })); err == nil && diff != "" {
				t.Errorf("call (-want +got):\n%s", diff)
			}
		})
	}
}

// packetLines returns the lines of a packet dump in the format of all FastNetMon versions: one
// packet from the victim, and n packets to it.
func packetLines(n int, victim, details string) []string {
	out := []string{"2026-11-24 16:07:43.000000 " + victim + ":80 > 198.51.100.9:4444 protocol: tcp flags: ack frag: 0  packets: 1 size: 60 bytes ttl: 64 sample ratio: 1  "}
	for i := range n {
		out = append(out, fmt.Sprintf("2026-11-24 16:07:43.%06d 198.51.100.%d:%s", i, i+1, fmt.Sprintf(details, victim)))
	}
	return out
}

// TestNewerFastNetMonReportsYieldAttackVectors checks the reports of newer FastNetMon versions and
// of FastNetMon Advanced. The inputs follow their source code and documentation: they have no
// average packet size, and the ban itself includes the packet dump.
func TestNewerFastNetMonReportsYieldAttackVectors(t *testing.T) {
	const ntp = "123 > %s:4000 protocol: udp frag: 0  packets: 1 size: 468 bytes ttl: 60 sample ratio: 1000  "
	community := func(kind, victim string, packets []string) string {
		return "IP: 0.0.0.0\nAttack type: " + kind + "\nInitial attack power: 120000 packets per second\nAttack direction: incoming\nAttack protocol: udp\n" +
			"Total incoming traffic: 1200 mbps\nTotal incoming pps: 120000 packets per second\nIncoming udp traffic: 1200 mbps\nIncoming udp pps: 120000 packets per second\n" +
			"\n\n\nAttack traffic dump\n\n" + strings.Join(packets, "\n") + "\n\n\nFlow dump\n\nUDP flows: 1\n" + victim + ":1 < 198.51.100.1:4444 1 bytes 99 packets\n"
	}
	advanced := func(victim string, packets []string) string {
		dump, err := json.Marshal(packets)
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprintf(`{"ip":%q,"alert_scope":"host","action":"ban","attack_details":{"attack_uuid":"041eb504-2b33-4ff7-a6b7-8235408d5062","attack_severity":"middle",
			"protocol_version":"IPv4","initial_attack_power":120000,"total_incoming_traffic":150000000,"total_incoming_pps":120000,"incoming_udp_pps":119000},"packet_dump":%s}`, victim, dump)
	}
	const v4, v6 = "203.0.113.20", "2001:0db8:0203::0002"
	byHand := "IP: 203.0.113.20\nAttack type: unknown\nAttack direction: other\nAttack protocol: tcp\nTotal incoming traffic: 0 mbps\nTotal incoming pps: 0 packets per second\n\n\nmanually triggered attack"
	// Both formats report 120,000 packets per second and 1.2 Gbit/s, which the JSON gives in bytes.
	// The dumped packets come from UDP port 123.
	rows := []struct {
		name, text string
		args       []string
		want       *pb.Signal
	}{
		{"1.2.9", community("udp_flood", v4, packetLines(20, v4, ntp)), []string{v4, "incoming", "120000", "ban"}, &pb.Signal{Vector: "ntp_amplification", PacketsPerSecond: 120000, BitsPerSecond: 1.2e9}},
		{"1.2.9, IPv6", community("udp_flood", v6, packetLines(20, v6, ntp)), []string{v6, "incoming", "120000", "ban"}, &pb.Signal{Vector: "ntp_amplification", PacketsPerSecond: 120000, BitsPerSecond: 1.2e9}},
		{"a manual ban", byHand, []string{v4, "other", "0", "ban"}, &pb.Signal{Vector: "unknown"}},
		{"Advanced", advanced(v4, packetLines(20, v4, ntp)), nil, &pb.Signal{Vector: "ntp_amplification", PacketsPerSecond: 120000, BitsPerSecond: 1.2e9}},
		{"Advanced without packets", advanced(v6, nil), []string{"ban", v6}, &pb.Signal{Vector: "udp_flood", PacketsPerSecond: 120000, BitsPerSecond: 1.2e9}},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			call, report, err := Parse(r.args, []byte(r.text))
			if err != nil {
				t.Fatal(err)
			}
			r.want.Targets = []string{call.Victim.String()}
			if diff := cmp.Diff([]*pb.Signal{r.want}, VectorSignals(call, report, nil), protocmp.Transform()); diff != "" {
				t.Errorf("signal (-want +got):\n%s", diff)
			}
		})
	}
}

// TestCapturedFastNetMonReportsYieldAttackVectors checks the reports in testdata, which were
// captured from FastNetMon 1.2.4. Each attack sent 1,500 packets per second, but FastNetMon had
// measured less at the time of the ban.
func TestCapturedFastNetMonReportsYieldAttackVectors(t *testing.T) {
	rows := []struct {
		file, victim string
		pps          float64
		want         *pb.Signal
	}{
		{"dns-ban", "203.0.113.10", 430, &pb.Signal{Vector: "dns_amplification", PacketsPerSecond: 430, BitsPerSecond: 3595832}},
		{"dns-attack_details", "203.0.113.10", 430, &pb.Signal{Vector: "dns_amplification", PacketsPerSecond: 430, BitsPerSecond: 3595832}},
		{"syn-ban", "203.0.113.11", 327, &pb.Signal{Vector: "syn_flood", PacketsPerSecond: 327, BitsPerSecond: 141787, DestinationPorts: []*pb.Range{{Low: 443}}}},
		{"syn-attack_details", "203.0.113.11", 327, &pb.Signal{Vector: "syn_flood", PacketsPerSecond: 327, BitsPerSecond: 141787, DestinationPorts: []*pb.Range{{Low: 443}}}},
		{"icmp-ban", "203.0.113.12", 446, &pb.Signal{Vector: "icmp_flood", PacketsPerSecond: 446, BitsPerSecond: 350734}},
		{"icmp-attack_details", "203.0.113.12", 446, &pb.Signal{Vector: "icmp_flood", PacketsPerSecond: 446, BitsPerSecond: 350734}},
		// For fragments, the flow list shows payload bytes as ports. They must not appear in the
		// signal.
		{"fragments-ban", "203.0.113.13", 483, &pb.Signal{Vector: "fragment_flood", Protocols: []uint32{17}, PacketsPerSecond: 483, BitsPerSecond: 4004263}},
		{"fragments-attack_details", "203.0.113.13", 483, &pb.Signal{Vector: "fragment_flood", Protocols: []uint32{17}, PacketsPerSecond: 483, BitsPerSecond: 4004263}},
		// For GRE, the report has "Attack protocol: tcp" but no TCP packets.
		{"gre-ban", "203.0.113.14", 443, &pb.Signal{Vector: "unknown", PacketsPerSecond: 443, BitsPerSecond: 831777}},
		{"gre-attack_details", "203.0.113.14", 443, &pb.Signal{Vector: "unknown", PacketsPerSecond: 443, BitsPerSecond: 831777}},
		// The report of an IPv6 attack has "IP: 0.0.0.0" and no samples.
		{"udp6-ban", "2001:0db8:0203::0002", 444, &pb.Signal{Vector: "udp_flood", PacketsPerSecond: 444, BitsPerSecond: 3062534}},
	}
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) != len(rows) {
		t.Errorf("testdata has %d reports, want %d, one for each row (error: %v)", len(files), len(rows), err)
	}
	for _, r := range rows {
		t.Run(r.file, func(t *testing.T) {
			text, err := os.ReadFile("testdata/" + r.file + ".txt")
			if err != nil {
				t.Fatal(err)
			}
			victim := netip.MustParseAddr(r.victim)
			r.want.Targets = []string{victim.String()}
			got := VectorSignals(Call{Victim: victim, PPS: r.pps, Action: Ban}, ParseReport(text, victim), nil)
			if diff := cmp.Diff([]*pb.Signal{r.want}, got, protocmp.Transform()); diff != "" {
				t.Errorf("signal (-want +got):\n%s", diff)
			}
		})
	}
}

// TestVectorSignals checks the vector, rates and destination port of the signal that VectorSignals
// derives from a report's counters, attack type and samples.
func TestVectorSignals(t *testing.T) {
	victim := netip.MustParseAddr("203.0.113.10")
	packets := func(n int, protocol string, sport, dport uint16, fragment bool) []Sample {
		return []Sample{{Protocol: protocol, SourcePort: sport, DestinationPort: dport, Fragment: fragment, Packets: uint64(n)}}
	}
	many := func(lists ...[]Sample) []Sample {
		var out []Sample
		for _, l := range lists {
			out = append(out, l...)
		}
		return out
	}
	// The counters Total, TCP, UDP and Fragments are packets per second. Samples count only from 10
	// packets on. A vector needs 15 % of the packets, a generic UDP flood 30 %, and a generic TCP
	// flood 65 %. A destination port is reported only if all samples have it.
	rows := []struct {
		name    string
		call    Call
		report  AttackDetails
		renamed map[string]string
		want    *pb.Signal
	}{
		{"an empty report", Call{PPS: 70}, AttackDetails{}, nil, &pb.Signal{Vector: "unknown", PacketsPerSecond: 70}},
		{"megabits only", Call{}, AttackDetails{Type: "udp_flood", Total: 5, Megabits: 2}, nil, &pb.Signal{Vector: "udp_flood", PacketsPerSecond: 5, BitsPerSecond: 2e6}},
		{"a flood of ACKs", Call{}, AttackDetails{Type: "unknown", Protocol: "tcp", Total: 100, TCP: 95}, nil, &pb.Signal{Vector: "tcp_flood", PacketsPerSecond: 100}},
		{"a mixture", Call{}, AttackDetails{Type: "unknown", Protocol: "tcp", Total: 100, TCP: 60, UDP: 40}, nil, &pb.Signal{Vector: "udp_flood", PacketsPerSecond: 100}},
		{"NTP with fragments", Call{}, AttackDetails{Type: "ip_fragmentation", Total: 100, UDP: 100, Fragments: 60, Samples: many(packets(40, "udp", 123, 5000, false), packets(60, "udp", 0, 0, true))}, nil, &pb.Signal{Vector: "ntp_amplification", PacketsPerSecond: 100}},
		{"fragments of many protocols", Call{}, AttackDetails{Type: "ip_fragmentation", Total: 100, UDP: 60, TCP: 40, Fragments: 95}, nil, &pb.Signal{Vector: "fragment_flood", PacketsPerSecond: 100}},
		{"a few fragments", Call{}, AttackDetails{Type: "ip_fragmentation", Total: 100, UDP: 100, Fragments: 60}, nil, &pb.Signal{Vector: "udp_flood", PacketsPerSecond: 100}},
		{"from either port of one service", Call{}, AttackDetails{Type: "udp_flood", Total: 100, UDP: 100, Samples: many(packets(50, "udp", 32410, 1, false), packets(50, "udp", 32414, 2, false))}, nil, &pb.Signal{Vector: "plex_amplification", PacketsPerSecond: 100}},
		{"half of the packets from port 53", Call{}, AttackDetails{Type: "udp_flood", Total: 100, UDP: 100, Samples: many(packets(50, "udp", 53, 1, false), packets(50, "udp", 4444, 2, false))}, nil, &pb.Signal{Vector: "udp_flood", PacketsPerSecond: 100}},
		{"too few samples", Call{}, AttackDetails{Type: "udp_flood", Total: 100, UDP: 100, Samples: packets(9, "udp", 53, 4444, false)}, nil, &pb.Signal{Vector: "udp_flood", PacketsPerSecond: 100}},
		{"TCP from port 53", Call{}, AttackDetails{Type: "syn_flood", Total: 100, TCP: 100, Samples: packets(90, "tcp", 53, 80, false)}, nil, &pb.Signal{Vector: "syn_flood", PacketsPerSecond: 100, DestinationPorts: []*pb.Range{{Low: 80}}}},
		{"UDP to one port", Call{}, AttackDetails{Type: "udp_flood", Total: 100, UDP: 100, Samples: many(packets(20, "udp", 5, 27015, false), packets(20, "udp", 6, 27015, false))}, nil, &pb.Signal{Vector: "udp_flood", PacketsPerSecond: 100, DestinationPorts: []*pb.Range{{Low: 27015}}}},
		{"UDP to two ports", Call{}, AttackDetails{Type: "udp_flood", Total: 100, UDP: 100, Samples: many(packets(99, "udp", 5, 27015, false), packets(1, "udp", 6, 27016, false))}, nil, &pb.Signal{Vector: "udp_flood", PacketsPerSecond: 100}},
		{"a renamed attack type", Call{}, AttackDetails{Type: "ip_fragmentation", Total: 100, UDP: 100}, map[string]string{"ip_fragmentation": "carpet_bombing"}, &pb.Signal{Vector: "carpet_bombing", PacketsPerSecond: 100}},
		{"an outgoing ban is classified by incoming traffic", Call{Outgoing: true, PPS: 900}, AttackDetails{Type: "syn_flood", Total: 100, UDP: 100}, nil, &pb.Signal{Vector: "udp_flood", PacketsPerSecond: 100}},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			r.call.Victim, r.want.Targets = victim, []string{"203.0.113.10"}
			if diff := cmp.Diff([]*pb.Signal{r.want}, VectorSignals(r.call, r.report, r.renamed), protocmp.Transform()); diff != "" {
				t.Errorf("signal (-want +got):\n%s", diff)
			}
		})
	}
}

// fakeCluster is a Reporter that records signals. It fails the test if the sequence numbers of an
// attack do not increase.
type fakeCluster struct {
	t *testing.T

	mu    sync.Mutex // guards the fields below
	last  map[string]uint64
	got   []string
	retry int   // number of calls to answer with a retry verdict
	err   error // if set, returned by every call
	down  int   // number of calls to fail with Unavailable
}

func (c *fakeCluster) Report(_ context.Context, in *pb.ReportRequest, _ ...grpc.CallOption) (*pb.ReportResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return nil, c.err
	}
	if c.down > 0 {
		c.down--
		return nil, status.Error(codes.Unavailable, "no server answers")
	}
	out := &pb.ReportResponse{}
	if c.retry > 0 {
		c.retry--
		for range in.GetSignals() {
			out.Verdicts = append(out.Verdicts, &pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_RETRY, RetryAfter: durationpb.New(time.Millisecond)})
		}
		return out, nil
	}
	for _, s := range in.GetSignals() {
		name := strings.TrimPrefix(s.GetKind().String(), "SIGNAL_KIND_")
		if s.GetSeq() <= c.last[s.GetAttackId()] {
			c.t.Errorf("%s of %s has sequence number %d, want more than %d", name, s.GetAttackId(), s.GetSeq(), c.last[s.GetAttackId()])
		}
		if c.last == nil {
			c.last = map[string]uint64{}
		}
		c.last[s.GetAttackId()] = s.GetSeq()
		c.got = append(c.got, fmt.Sprintf("%s %s %d", name, s.GetAttackId(), s.GetSeq()))
		out.Verdicts = append(out.Verdicts, &pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_MITIGATED})
	}
	return out, nil
}

// popReceived returns the signals recorded since its last call, as "KIND ID SEQ".
func (c *fakeCluster) popReceived() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := c.got
	c.got = nil
	return out
}

// TestNotifyTracksAttacksAcrossCalls checks the kinds, attack IDs and sequence numbers of the
// signals that a series of FastNetMon calls sends. Only the state directory is shared between the
// calls.
func TestNotifyTracksAttacksAcrossCalls(t *testing.T) {
	c := &fakeCluster{t: t}
	dir := t.TempDir()
	seconds, timeout := int64(100), 10*time.Second
	call := func(victim string, a Action) (Outcome, error) {
		t.Helper()
		store, err := OpenStore(dir) // FastNetMon starts a new process for each call.
		if err != nil {
			t.Fatal(err)
		}
		seconds++
		n := &Notifier{Store: store, Reporter: c, Now: func() time.Time { return time.Unix(seconds, 0) }}
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		return n.Notify(ctx, Call{Victim: netip.MustParseAddr(victim), PPS: 1, Action: a}, AttackDetails{})
	}
	// mustSend makes a call and checks its signals, each as "KIND ID SEQ". An attack ID ends with
	// the time of its first call in nanoseconds. The first call is at 101 s, and each takes the
	// next second.
	mustSend := func(victim string, a Action, want ...string) {
		t.Helper()
		if _, err := call(victim, a); err != nil {
			t.Errorf("Notify(%s, %s) = %v, want nil", victim, a, err)
		}
		if diff := cmp.Diff(want, c.popReceived()); diff != "" {
			t.Errorf("signals for %s (-want +got):\n%s", a, diff)
		}
	}
	const v4, v6 = "203.0.113.10", "2001:db8:203::2"
	mustSend(v4, Ban, "START fastnetmon-203.0.113.10-101000000000 1")
	mustSend(v6, Ban, "START fastnetmon-2001:db8:203::2-102000000000 1")
	mustSend(v4, Details, "UPDATE fastnetmon-203.0.113.10-101000000000 2")
	mustSend(v4, Unban, "END fastnetmon-203.0.113.10-101000000000 3")
	mustSend(v6, Unban, "END fastnetmon-2001:db8:203::2-102000000000 2")
	if files, _ := filepath.Glob(dir + "/*.json"); len(files) != 0 {
		t.Errorf("state files after all attacks ended = %v, want none", files)
	}

	t.Run("an unban without a ban", func(t *testing.T) {
		if _, err := call(v4, Unban); !errors.Is(err, ErrUnknownAttack) {
			t.Errorf("Notify(unban) = %v, want ErrUnknownAttack", err)
		}
	})
	t.Run("details without a ban start an attack", func(t *testing.T) {
		mustSend(v4, Details, "START fastnetmon-203.0.113.10-107000000000 1")
	})
	t.Run("a second ban ends the first attack", func(t *testing.T) {
		mustSend(v4, Ban, "START fastnetmon-203.0.113.10-108000000000 1", "END fastnetmon-203.0.113.10-107000000000 2")
	})
	t.Run("the cluster is unavailable", func(t *testing.T) {
		c.err, timeout = status.Error(codes.Unavailable, "nobody"), time.Second
		if _, err := call(v4, Unban); status.Code(err) != codes.Unavailable {
			t.Errorf("Notify(unban) = %v, want Unavailable", err)
		}
		if _, err := call(v4, Ban); status.Code(err) != codes.Unavailable {
			t.Errorf("Notify(ban) = %v, want Unavailable", err)
		}
		c.err, timeout = nil, 10*time.Second
		// The next call makes up for the failed end and the failed start. The start has used
		// sequence number 1, so the new attack is reported as an update.
		mustSend(v4, Details, "UPDATE fastnetmon-203.0.113.10-110000000000 2", "END fastnetmon-203.0.113.10-108000000000 2")
		mustSend(v4, Unban, "END fastnetmon-203.0.113.10-110000000000 3")
	})
	t.Run("retry verdicts", func(t *testing.T) {
		c.retry = 3
		mustSend(v4, Ban, "START fastnetmon-203.0.113.10-113000000000 1")
		mustSend(v4, Unban, "END fastnetmon-203.0.113.10-113000000000 2")
	})
	t.Run("a corrupt state file", func(t *testing.T) {
		mustSend(v4, Ban, "START fastnetmon-203.0.113.10-115000000000 1")
		if err := os.WriteFile(dir+"/203.0.113.10.json", []byte(`{"victim":"203.0.113.11"`), 0o600); err != nil {
			t.Fatal(err)
		}
		o, err := call(v4, Unban)
		if !errors.Is(err, ErrUnknownAttack) || len(o.Notices) != 1 {
			t.Errorf("Notify(unban) = %v, %v; want one notice and ErrUnknownAttack", o, err)
		}
	})
}

// TestNotifyWaitsForTheLock checks that Notify waits while another call holds the victim's lock,
// and fails if its context ends first.
func TestNotifyWaitsForTheLock(t *testing.T) {
	store, err := OpenStore(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	victim := netip.MustParseAddr("203.0.113.10")
	held, err := store.lockAndLoad(t.Context(), victim)
	if err != nil {
		t.Fatal(err)
	}
	n := &Notifier{Store: store, Reporter: &fakeCluster{t: t}, Now: time.Now}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := n.Notify(ctx, Call{Victim: victim, Action: Ban}, AttackDetails{}); err == nil || !strings.Contains(err.Error(), "timed out waiting for another call") {
		t.Errorf("Notify() while the lock is held = %v, want an error that the other call takes too long", err)
	}
	done := make(chan error, 1)
	go func() {
		_, err := n.Notify(t.Context(), Call{Victim: victim, Action: Ban}, AttackDetails{})
		done <- err
	}()
	if err := held.close(); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Errorf("Notify() after the lock was released = %v, want nil", err)
	}
}

// TestNotifyStopsRetryingAtDeadline checks that Notify returns the retry verdict when its context
// ends, and that the next call sends the unacknowledged end signal again.
func TestNotifyStopsRetryingAtDeadline(t *testing.T) {
	store, err := OpenStore(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	// The cluster answers every signal with a retry verdict until retry is reset.
	c := &fakeCluster{t: t, retry: 1 << 30}
	n := &Notifier{Store: store, Reporter: c, Now: func() time.Time { return time.Unix(1, 0) }}
	victim := netip.MustParseAddr("203.0.113.10")
	for _, a := range []Action{Ban, Unban} {
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		o, err := n.Notify(ctx, Call{Victim: victim, Action: a}, AttackDetails{})
		cancel()
		if err != nil || len(o.Verdicts) != 1 || o.Verdicts[0].GetKind() != pb.VerdictKind_VERDICT_KIND_RETRY {
			t.Errorf("Notify(%s) = %v, %v; want one retry verdict and no error", a, o, err)
		}
	}
	c.retry = 0
	if _, err := n.Notify(t.Context(), Call{Victim: victim, Action: Unban}, AttackDetails{}); err != nil {
		t.Error(err)
	}
	if diff := cmp.Diff([]string{"END fastnetmon-203.0.113.10-1000000000 2"}, c.popReceived()); diff != "" {
		t.Errorf("signals after the cluster recovered (-want +got):\n%s", diff)
	}
}

// TestNotifyRetriesWhileClusterIsDown checks that Notify retries until its deadline while no node
// responds, as during a restart. FastNetMon does not repeat a failed call.
func TestNotifyRetriesWhileClusterIsDown(t *testing.T) {
	store, err := OpenStore(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	faketime.Test(t, func(t *testing.T) {
		// The first eight attempts fail with Unavailable.
		c := &fakeCluster{t: t, down: 8}
		n := &Notifier{Store: store, Reporter: c, Now: time.Now}
		call := Call{Victim: netip.MustParseAddr("203.0.113.10"), Action: Ban}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		_, err := n.Notify(ctx, call, AttackDetails{})
		if got := c.popReceived(); err != nil || len(got) != 1 {
			t.Errorf("Notify() after an outage of 8s = %v with signals %q, want nil and one signal", err, got)
		}
		c.down = 1 << 30
		short, end := context.WithTimeout(t.Context(), 3*time.Second)
		defer end()
		if _, err := n.Notify(short, call, AttackDetails{}); status.Code(err) != codes.Unavailable {
			t.Errorf("Notify() during a permanent outage = %v, want Unavailable", err)
		}
	})
}

// FuzzParseReport checks that any report yields a signal for the victim with a vector, finite
// non-negative rates, and at most one non-zero destination port.
func FuzzParseReport(f *testing.F) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil {
		f.Fatal(err)
	}
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}
	f.Add([]byte("Total incoming pps: NaN x\nUDP flows: 1\n203.0.113.10:1 < 198.51.100.1:53 1 bytes 18446744073709551615 packets\n"))
	f.Add([]byte(`{"ip":"203.0.113.10","action":"ban","attack_details":{"total_incoming_pps":1e300},"packet_dump":["x"]}`))
	victim := netip.MustParseAddr("203.0.113.10")
	f.Fuzz(func(t *testing.T, text []byte) {
		c, r, err := Parse([]string{"ban", "203.0.113.10"}, text)
		if err != nil || c.Victim != victim { // The JSON may name another victim.
			c, r = Call{Victim: victim, PPS: 1}, ParseReport(text, victim)
		}
		s := VectorSignals(c, r, nil)[0]
		if len(s.GetTargets()) != 1 || s.GetTargets()[0] != "203.0.113.10" || s.GetVector() == "" {
			t.Fatalf("signal = %v, want a vector and the single target 203.0.113.10", s)
		}
		for _, n := range []float64{s.GetBitsPerSecond(), s.GetPacketsPerSecond()} {
			if !(n >= 0 && n < 1e40) {
				t.Fatalf("rate = %v, want at least 0 and below 1e40", n)
			}
		}
		if len(s.GetDestinationPorts()) > 1 || len(s.GetDestinationPorts()) == 1 && s.GetDestinationPorts()[0].GetLow() == 0 {
			t.Fatalf("destination ports = %v, want none or one non-zero port", s.GetDestinationPorts())
		}
	})
}
