package webhook

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/timestamppb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestMappingReadsValueNotationsLeniently checks that the mapping accepts the notations that real
// senders use, and that an unreadable optional value causes a warning but does not reject the
// signal. Each row adds or replaces one field of a minimal body.
func TestMappingReadsValueNotationsLeniently(t *testing.T) {
	now := time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC)
	type signal = pb.Signal
	// The field value is JSON, and change turns the minimal signal into the expected one.
	rows := []struct {
		name, field, value string
		change             func(*signal)
		caution            string // part of the warning, or empty if there must be none
	}{
		{"a number", fieldBits, `4.2e9`, func(s *signal) { s.BitsPerSecond = 4.2e9 }, ""},
		{"as a text", fieldBits, `" 4200000000 "`, func(s *signal) { s.BitsPerSecond = 4.2e9 }, ""},
		{"as Prometheus humanizes it", fieldBits, `"1.2G"`, func(s *signal) { s.BitsPerSecond = 1.2e9 }, ""},
		{"with a unit", fieldBits, `"4.2 Gbit/s"`, func(s *signal) { s.BitsPerSecond = 4.2e9 }, ""},
		{"with a unit in small letters", fieldBits, `"30mbps"`, func(s *signal) { s.BitsPerSecond = 30e6 }, ""},
		{"with a decimal comma", fieldBits, `"4,2Gbps"`, func(s *signal) { s.BitsPerSecond = 4.2e9 }, ""},
		{"with a comma that may be either", fieldBits, `"4,200"`, func(*signal) {}, `"4,200" is ambiguous: the comma may mark thousands or decimals`},
		{"in octets", fieldBits, `"10 MB/s"`, func(s *signal) { s.BitsPerSecond = 80e6 }, ""},
		{"in packets", fieldPackets, `"350 kpps"`, func(s *signal) { s.PacketsPerSecond = 350e3 }, ""},
		{"in a list", fieldPackets, `[7]`, func(s *signal) { s.PacketsPerSecond = 7 }, ""},
		{"null", fieldBits, `null`, func(*signal) {}, ""},
		{"an empty text", fieldBits, `""`, func(*signal) {}, `bits_per_second: "" is not a rate`},
		{"a text NaN", fieldBits, `"NaN"`, func(*signal) {}, `"NaN" is not a rate`},
		{"a bare NaN, which is no JSON", fieldBits, `NaN`, func(*signal) {}, `"NaN" is not a rate`},
		{"infinite", fieldBits, `-Infinity`, func(*signal) {}, `"-Infinity" is negative`},
		{"below zero", fieldBits, `-1`, func(*signal) {}, `"-1" is negative`},
		{"one thousandth, as humanize writes it", fieldBits, `"500m"`, func(*signal) {}, `"500m" ends in m, which means thousandths`},
		{"an object", fieldBits, `{"a":1}`, func(*signal) {}, "is not a rate"},

		{"a port behind the address", fieldTargets, `"203.0.113.7:9100"`, func(s *signal) { s.Targets = []string{"203.0.113.7/32"} }, ""},
		{"a port behind IPv6", fieldTargets, `"[2001:db8::7]:9100"`, func(s *signal) { s.Targets = []string{"2001:db8::7/128"} }, ""},
		{"brackets", fieldTargets, `"[2001:db8::7]"`, func(s *signal) { s.Targets = []string{"2001:db8::7/128"} }, ""},
		{"a zone", fieldTargets, `"2001:db8::7%eth0"`, func(s *signal) { s.Targets = []string{"2001:db8::7/128"} }, ""},
		{"mapped", fieldTargets, `"::ffff:203.0.113.7"`, func(s *signal) { s.Targets = []string{"203.0.113.7/32"} }, ""},
		{"several in one text", fieldTargets, `"203.0.113.7, 203.0.113.8"`, func(s *signal) { s.Targets = []string{"203.0.113.7/32", "203.0.113.8/32"} }, ""},
		{"host bits", fieldTargets, `"203.0.113.7/24"`, func(s *signal) { s.Targets = []string{"203.0.113.7/32"} }, "has host bits, and is treated as 203.0.113.7"},
		{"one of two is a name", fieldTargets, `["example.net","203.0.113.7"]`, func(s *signal) { s.Targets = []string{"203.0.113.7/32"} }, `"example.net" is not an IP prefix`},
		{"of both families", fieldTargets, `["203.0.113.7","2001:db8::7"]`, func(s *signal) { s.Targets = []string{"203.0.113.7/32"} }, "not in the same address family"},

		{"capitals and a blank", fieldVector, `"DNS Amplification"`, func(s *signal) { s.Vector = "dns_amplification" }, ""},
		{"a vector in a list", fieldVector, `["syn-flood"]`, func(s *signal) { s.Vector = "syn_flood" }, ""},
		{"two vectors", fieldVector, `["syn_flood","udp_flood"]`, func(s *signal) { s.Vector = "syn_flood" }, "only the first is used"},
		{"an unclassified attack", fieldVector, `"Unknown"`, func(s *signal) { s.Vector = "unknown" }, ""},

		{"a protocol by name", fieldProtocols, `"UDP"`, func(s *signal) { s.Protocols = []uint32{17} }, ""},
		{"an invalid protocol", fieldProtocols, `[6,"<9"]`, func(s *signal) { s.Protocols = []uint32{6} }, `"<9" is not a protocol`},
		{"ports in one text", fieldPorts, `"80 123,443/tcp,1000-2000"`, func(s *signal) {
			s.DestinationPorts = []*pb.Range{{Low: 80, High: 80}, {Low: 123, High: 123}, {Low: 443, High: 443}, {Low: 1000, High: 2000}}
		}, ""},
		{"sources of the other family", fieldSources, `["2001:db8::1","198.51.100.7"]`, func(s *signal) { s.SourcePrefixes = []string{"198.51.100.7/32"} }, "not in the same address family"},

		{"signatures in an annotation", fieldSignatures, `"proto gre;proto esp"`, func(s *signal) {
			s.Signatures = []*pb.Signature{{Match: "proto gre"}, {Match: "proto esp"}}
		}, ""},
		{"a measured signature", fieldSignatures, `[{"match":"proto gre","attack_share":"50%","legitimate_share":0}]`, func(s *signal) {
			s.Signatures = []*pb.Signature{{Match: "proto gre", AttackShare: 0.5, LegitimateShare: wrapperspb.Double(0)}}
		}, ""},
		{"a baseline", fieldBaselinePackets, `"3kpps"`, func(s *signal) { s.BaselinePacketsPerSecond = 3000 }, ""},
		{"inseparable", fieldInseparable, `true`, func(s *signal) { s.Inseparable = true }, ""},
		{"an explanation of two lines", fieldExplanation, `"one\r\ntwo"`, func(s *signal) { s.Explanation = "one two" }, ""},

		{"a percentage", fieldConfidence, `"90 %"`, func(s *signal) { s.Confidence = 0.9 }, ""},
		{"a confidence out of range", fieldConfidence, `90`, func(*signal) {}, "not between 0 and 1"},
		{"a time", fieldDetected, `"2026-03-01T02:59:00Z"`, func(s *signal) { s.DetectedAt = timestamppb.New(now.Add(-time.Minute)) }, ""},
		{"an invalid time", fieldDetected, `"yesterday"`, func(*signal) {}, `"yesterday" is not a time`},
		{"a drill as a text", fieldDrill, `"True"`, func(s *signal) { s.Drill = true }, ""},
		{"a time in ns as the number", fieldSeq, `1772334000000000001`, func(s *signal) { s.Seq = 1772334000000000001 }, ""},
		{"a number with decimals", fieldSeq, `1.5`, func(*signal) {}, `"1.5" is not a whole number`},
		{"a long id", fieldAttackID, `"` + strings.Repeat("x", 200) + `"`, func(s *signal) { s.AttackId = strings.Repeat("x", 95) + "-aa20c23e3201834050679e1d88941b9a" }, ""},
	}
	// Map each field of a signal to the optional JSON key of the same name.
	of := map[string]string{}
	for _, field := range mappingFields() {
		of[field] = "body.?" + field
	}
	delete(of, fieldKind)
	m, err := newMapping(Hook{Kind: JSON, Map: of})
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			body := map[string]string{fieldAttackID: `"a"`, fieldTargets: `"203.0.113.9"`, fieldVector: `"udp_flood"`, r.field: r.value}
			var parts []string
			for key, value := range body {
				parts = append(parts, fmt.Sprintf("%q:%s", key, value))
			}
			// The body starts with a byte order mark, which must be ignored.
			things, err := m.mapBody(t.Context(), []byte("\xef\xbb\xbf{"+strings.Join(parts, ",")+"}"), now)
			if err != nil || len(things) != 1 || things[0].malformed != nil {
				t.Fatalf("mapBody() = %v, %v; want one well-formed signal", things, err)
			}
			want := &signal{AttackId: "a", Seq: uint64(now.UnixNano()), Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"203.0.113.9/32"}, Vector: "udp_flood"}
			r.change(want)
			if diff := cmp.Diff(want, things[0].attempts[0], protocmp.Transform()); diff != "" {
				t.Errorf("signal (-want +got):\n%s", diff)
			}
			if got := things[0].caution; (got == "") != (r.caution == "") || !strings.Contains(got, r.caution) {
				t.Errorf("mapping warning = %q, want it to contain %q (and to be empty if that is empty)", got, r.caution)
			}
		})
	}
}

// TestUnreadableValueNeverWidensRule checks that an item whose vector, ports, sources or signatures
// cannot be read is refused, and that its attack is still reported, as one that can get no rule.
func TestUnreadableValueNeverWidensRule(t *testing.T) {
	for _, tt := range []struct{ field, value, want string }{
		{fieldPorts, `["2000-1000"]`, `"2000-1000" ends before it begins`},
		{fieldVector, `"DNS reflection attack"`, "is not a known vector"},
		{fieldPorts, `70000`, `"70000" is neither`},
		{fieldPorts, "[1" + strings.Repeat(",1", 64) + "]", "the list has 65 entries"},
		{fieldSources, `"highly distributed"`, `"highly" is not an IP prefix`},
		{fieldSignatures, `"proto 17;sport 123"`, `write "proto 17 sport 123"`},
	} {
		m, err := newMapping(Hook{Kind: JSON, Map: map[string]string{
			fieldAttackID: `"a"`, fieldTargets: `"203.0.113.9"`, fieldVector: `"udp_flood"`, tt.field: "body.value",
		}})
		if err != nil {
			t.Fatal(err)
		}
		items, err := m.mapBody(t.Context(), []byte(`{"value":`+tt.value+`}`), time.Now())
		if err != nil || len(items) != 1 || len(items[0].attempts) != 1 {
			t.Fatalf("%s %s: mapBody() = %v, %v; want one signal", tt.field, tt.value, items, err)
		}
		if got := items[0].malformed.GetText(); !strings.Contains(got, tt.want) {
			t.Errorf("%s %s: refusal = %q, want it to contain %q", tt.field, tt.value, got, tt.want)
		}
		if s := items[0].attempts[0]; !s.GetRenewOnly() || !strings.Contains(s.GetUnreadable(), tt.want) {
			t.Errorf("%s %s: signal = %v, want it to be marked as unreadable, and to start nothing", tt.field, tt.value, s)
		}
	}
}

// TestMappingEvaluatesArithmeticOnJSONNumbers checks that arithmetic expressions that pass Check
// also work at run time on JSON numbers, which CEL does not treat as integers.
func TestMappingEvaluatesArithmeticOnJSONNumbers(t *testing.T) {
	// In the body, gbps is 4, octets is 10, list has two elements, and text is the string "10.5".
	rows := []struct {
		expression string
		want       float64
	}{
		{"item.gbps * 1e9", 4e9},
		{"item.gbps * 1000000000", 4e9},
		{"8 * item.octets", 80},
		{"item.octets * 8 / 10.0 + 1 - 2", 7},
		{"item.octets / 4", 2.5},
		{"(item.octets + 2) * 8 * 1.5", 144},
		{"size(item.list) * 3 + int(item.octets)", 16},
		{"uint(item.octets)", 10},
		{"item.text * 8", 84},
		{"double(item.text + '1') * 2", 21.02},
	}
	for _, r := range rows {
		t.Run(r.expression, func(t *testing.T) {
			hook := Hook{Kind: JSON, Source: "x", Proof: Certificate, Map: map[string]string{fieldAttackID: "'a'", fieldTargets: "'203.0.113.9'", fieldVector: "'udp_flood'", fieldBits: r.expression}}
			if problems := Check(hook); len(problems) > 0 {
				t.Fatalf("Check() = %v, want no problems", problems)
			}
			m, err := newMapping(hook)
			if err != nil {
				t.Fatal(err)
			}
			things, err := m.mapBody(t.Context(), []byte(`{"gbps":4,"octets":10,"list":[1,2],"text":"10.5"}`), time.Unix(1, 0))
			if err != nil || things[0].caution != "" || things[0].attempts[0].GetBitsPerSecond() != r.want {
				t.Errorf("mapBody() = %v, %v; want %v bits per second and no warning", things, err, r.want)
			}
		})
	}
}

// FuzzMapping checks that mapBody turns any body into complete signals, explanations of why they
// are malformed, or an InvalidArgument error.
func FuzzMapping(f *testing.F) {
	am, err := newMapping(Hook{Kind: Alertmanager})
	if err != nil {
		f.Fatal(err)
	}
	generic, err := newMapping(Hook{Kind: JSON, Each: "body.events", Map: map[string]string{
		fieldAttackID: "item.id", fieldSeq: "item.?seq", fieldKind: "item.kind", fieldTargets: "item.ips", fieldVector: "body.vector",
		fieldBits: "item.?bps.orValue(0)", fieldPorts: "item.?ports", fieldProtocols: "item.?protocols", fieldDetected: "item.?at", fieldDrill: "item.?drill",
	}})
	if err != nil {
		f.Fatal(err)
	}
	f.Add([]byte(`{"version":"4","alerts":[{"status":"firing","labels":{"target":"203.0.113.20","vector":"dns_amplification"},"annotations":{"bits_per_second":"4e9"},"startsAt":"2026-03-01T02:59:00.123Z","endsAt":"0001-01-01T00:00:00Z","fingerprint":"f00d"}]}`))
	f.Add([]byte(`{"version":"4","alerts":[{"status":"resolved","startsAt":"2026-03-01T02:59:00Z","endsAt":"2026-03-01T02:59:01Z","fingerprint":"f"},7,{"labels":[]}]}`))
	f.Add([]byte(`{"vector":"udp_flood","events":[{"id":1,"seq":"2","kind":"start","ips":["203.0.113.20"],"bps":1e9,"ports":[53,"1-2"],"protocols":17,"at":"2026-03-01T02:59:00Z","drill":true}]}`))
	f.Add([]byte(`{"events":[{"id":null,"kind":"end"},[],"x",null,{"id":{},"kind":7,"ips":{}}]}`))
	now := time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC)
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, m := range []*mapping{am, generic} {
			things, err := m.mapBody(t.Context(), data, now)
			if err != nil {
				if status.Code(err) != codes.InvalidArgument || len(things) > 0 {
					t.Fatalf("mapBody() returned error %v with %d signals, want InvalidArgument and none", err, len(things))
				}
				continue
			}
			for _, one := range things {
				if one.malformed == nil && len(one.attempts) == 0 {
					t.Fatalf("mapped signal = %v, want attempts or a malformed verdict", one)
				}
				if one.malformed != nil && (len(one.malformed.GetViolations()) == 0 || one.malformed.GetText() == "") {
					t.Fatalf("malformed verdict = %v, want violations and a text", one.malformed)
				}
				for i, s := range one.attempts {
					if s.GetKind() == 0 || i > 0 && s.GetSeq() != 0 && s.GetSeq() <= one.attempts[i-1].GetSeq() {
						t.Fatalf("attempt %d of %v: want a kind, and a sequence number that is 0 or above the previous one", i, one.attempts)
					}
				}
			}
		}
	})
}
