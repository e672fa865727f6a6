package api_test

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func violationLines(list []*pb.FieldViolation) []string {
	var out []string
	for _, f := range list {
		out = append(out, strings.TrimPrefix(f.GetDocument()+": ", ": ")+f.GetField()+": "+f.GetProblem()+"; "+f.GetFix())
	}
	return out
}

// TestStartRejectsInvalidRequests checks that a malformed Start request returns InvalidArgument
// with the field, the problem and a fix, and that a request refused by policy returns
// FailedPrecondition with a reason code. Neither changes the state.
func TestStartRejectsInvalidRequests(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	before := l.fake.State().Index()
	good := func() *pb.StartRequest {
		return &pb.StartRequest{
			RequestId: "r", Reason: "flood", Targets: []string{"203.0.113.77"}, Match: "proto udp sport 53",
			Action: &pb.Action{Discard: true}, Lifetime: durationpb.New(time.Hour),
		}
	}
	for _, row := range []struct {
		name   string
		change func(*pb.StartRequest)
		want   string // the violations, or the reason code of the refusal
	}{
		{"no request id", func(r *pb.StartRequest) { r.RequestId = "" }, "request_id: it is missing; choose a new ID, such as a UUID, and reuse it only to retry the same request"},
		{"long request id", func(r *pb.StartRequest) { r.RequestId = strings.Repeat("x", 129) }, "request_id: the value is 129 bytes long; use at most 128"},
		{"no reason", func(r *pb.StartRequest) { r.Reason = " " }, "reason: it is missing; give a reason for the audit log"},
		{"long reason", func(r *pb.StartRequest) { r.Reason = strings.Repeat("ü", 1001) }, "reason: the text is 1001 characters long; use at most 1000"},
		{"reason of two lines", func(r *pb.StartRequest) { r.Reason = "a\nb" }, "reason: the text contains control characters; write one line of plain text"},
		{"no target", func(r *pb.StartRequest) { r.Targets = nil }, "targets: there is none; name at least one prefix or address"},
		{"host bits", func(r *pb.StartRequest) { r.Targets = []string{"203.0.113.1/30"} }, `targets[0]: 203.0.113.1/30 has host bits; write 203.0.113.0/30`},
		{"no prefix", func(r *pb.StartRequest) { r.Targets = []string{"203.0.113"} }, `targets[0]: "203.0.113" is not an IP prefix; write a prefix such as 203.0.113.0/24 or 2001:db8::/32`},
		{"empty prefix", func(r *pb.StartRequest) { r.Targets = []string{""} }, `targets[0]: it is empty; write a prefix such as 203.0.113.0/24 or 2001:db8::/32`},
		{"length 33", func(r *pb.StartRequest) { r.Targets = []string{"203.0.113.0/33"} }, `targets[0]: "203.0.113.0/33" has no valid prefix length; write a length from 0 to 32 after the /`},
		{"length +24", func(r *pb.StartRequest) { r.Targets = []string{"203.0.113.0/+24"} }, `targets[0]: "203.0.113.0/+24" has no valid prefix length; write a length from 0 to 32 after the /`},
		{"mapped, wider than IPv4", func(r *pb.StartRequest) { r.Targets = []string{"::ffff:0.0.0.0/90"} }, `targets[0]: "::ffff:0.0.0.0/90" is an IPv4-mapped IPv6 prefix; write it as an IPv4 prefix`},
		{"zone", func(r *pb.StartRequest) { r.Targets = []string{"fe80::1%eth0"} }, `targets[0]: "fe80::1%eth0" has an IPv6 zone, which is valid only on one host; leave out the % and what follows`},
		{"two families", func(r *pb.StartRequest) { r.Targets = []string{"203.0.113.77", "2001:db8:a::1"} }, `targets[1]: 2001:db8:a::1/128 is IPv6, but 203.0.113.77/32 is IPv4; send one request per address family`},
		{"v4 target and v6 source", func(r *pb.StartRequest) { r.Match = "src 2001:db8::/32" }, `match: the match is IPv6, but 203.0.113.77/32 is IPv4; write an IPv4 match`},
		{"destination in the match", func(r *pb.StartRequest) { r.Match = "dst 203.0.113.77/32 proto udp" }, `match: the match must not contain a destination, but has "dst 203.0.113.77/32"; move the destination to the targets`},
		{"port 70000", func(r *pb.StartRequest) { r.Match = "proto udp dport 70000" }, `match: column 17: "70000": destination port is above 65535; write conditions such as "proto udp sport 53", without a destination`},
		{"a list with a comma", func(r *pb.StartRequest) { r.Match = "proto udp sport 53,54" }, `match: column 19: ",": a comma joins nothing here; use | for a list, such as sport 53|123, and a space between conditions`},
		{"an accept rule", func(r *pb.StartRequest) { r.Match = "proto udp => accept" }, `match: column 11: "=>": a match must not contain an action; give the action separately; accept rules are not supported`},
		{"another word for len", func(r *pb.StartRequest) { r.Match = "proto udp lengths 100" }, `match: column 11: "lengths": unknown condition; did you mean len?`},
		{"length 70000", func(r *pb.StartRequest) { r.Match = "len 70000" }, `match: column 5: "70000": packet length is above 65535; write conditions such as "proto udp sport 53", without a destination`},
		{"no action", func(r *pb.StartRequest) { r.Action = nil }, "action: no action is specified; write discard: true, a rate such as 10Mbps or 5kpps, redirect, redirect_ip, mark, rtbh: true, or upstream or scrubber with a document name"},
		{"two actions", func(r *pb.StartRequest) { r.Action = &pb.Action{Discard: true, Rate: "1Mbps"} }, "action: discard and rate are mutually exclusive; specify only one action"},
		{"mark 64", func(r *pb.StartRequest) { r.Action = &pb.Action{Mark: "64"} }, "action.mark: DSCP 64 is above 63; write a DSCP from 0 to 63, or a name such as ef, cs1 or af31"},
		{"blackhole with a match", func(r *pb.StartRequest) { r.Action = &pb.Action{Rtbh: true} }, `match: a blackhole route discards every packet to its destination, regardless of the match "ipv4 proto udp sport 53"; leave the match out, or discard with a FlowSpec rule`},
		{"blackhole of a /24", func(r *pb.StartRequest) {
			r.Action, r.Match, r.Targets = &pb.Action{Rtbh: true}, "", []string{"203.0.113.0/24"}
		}, "rtbh_too_wide"},
		{"blackhole that no router takes", func(r *pb.StartRequest) { r.Action, r.Match = &pb.Action{Rtbh: true}, "" }, "no_router"},
		{"redirect to the other family", func(r *pb.StartRequest) { r.Action = &pb.Action{RedirectIp: "2001:db8::1"} }, "action.redirect_ip: IPv4 packets cannot be redirected to 2001:db8::1, which is of the other family; write an IPv4 address"},
		{"rate 0", func(r *pb.StartRequest) { r.Action = &pb.Action{Rate: "0bps"} }, `action.rate: "0bps" would drop all traffic; write discard: true if that is intended`},
		{"negative lifetime", func(r *pb.StartRequest) { r.Lifetime = durationpb.New(-time.Hour) }, "lifetime: the lifetime -1h is negative; send a positive duration"},
		{"lifetime 0", func(r *pb.StartRequest) { r.Lifetime = durationpb.New(0) }, "lifetime: it is zero; write a duration such as 30m or 2h, or leave it out for the default"},
		{"lifetime overflows", func(r *pb.StartRequest) { r.Lifetime = &durationpb.Duration{Seconds: math.MaxInt64} }, "lifetime: it is not a valid duration; write a duration such as 30m or 2h"},

		{"no customer's address", func(r *pb.StartRequest) { r.Targets = []string{"8.8.8.8"} }, "target_not_official"},
		{"link", func(r *pb.StartRequest) { r.Targets = []string{"203.0.113.5"} }, "target_protected"},
		{"multicast", func(r *pb.StartRequest) { r.Targets = []string{"224.0.0.1"} }, "target_built_in"},
		{"everything", func(r *pb.StartRequest) { r.Targets = []string{"0.0.0.0/0"} }, "target_everything"},
		{"everything of IPv6", func(r *pb.StartRequest) { r.Targets = []string{"::/0"}; r.Match = "" }, "target_everything"},
		{"too wide", func(r *pb.StartRequest) { r.Targets = []string{"203.0.0.0/16"} }, "too_wide"},
		{"lifetime too long", func(r *pb.StartRequest) { r.Lifetime = durationpb.New(1000 * time.Hour) }, "lifetime_too_long"},
	} {
		for _, at := range []string{"n1", "n2"} {
			t.Run(row.name+" at "+at, func(t *testing.T) {
				req := good()
				row.change(req)
				_, err := pb.NewMitigationServiceClient(l.dial(at, auth.Operator, "alice")).Start(t.Context(), req)
				// A violation has the form "field: problem; fix". Any other value is a reason code.
				if strings.Contains(row.want, "; ") {
					if got := strings.Join(violationLines(apierror.FieldViolations(err)), "\n"); status.Code(err) != codes.InvalidArgument || got != row.want {
						t.Errorf("Start() error = %v with violations:\n%s\nwant InvalidArgument with:\n%s", err, got, row.want)
					}
					return
				}
				if status.Code(err) != codes.FailedPrecondition || apierror.ErrorReason(err) != row.want || len(status.Convert(err).Message()) < 20 {
					t.Errorf("Start() error = %v, reason %q; want FailedPrecondition, reason %q and a message of at least 20 bytes", err, apierror.ErrorReason(err), row.want)
				}
			})
		}
	}
	// The messages for invalid rates come from package flowspec, so only the status code and the
	// field are checked here.
	for _, rate := range []string{"0.1bps", "7bps", "-1Mbps", "10", "1e400Gbps", "NaNbps", "fast", "10 apples"} {
		req := good()
		req.Action = &pb.Action{Rate: rate}
		_, err := pb.NewMitigationServiceClient(l.dial("n1", auth.Operator, "alice")).Start(t.Context(), req)
		if list := apierror.FieldViolations(err); status.Code(err) != codes.InvalidArgument || len(list) != 1 || list[0].GetField() != "action.rate" {
			t.Errorf("Start(rate %q) error = %v, want InvalidArgument with one violation of action.rate", rate, err)
		}
	}
	if after := l.fake.State().Index(); after != before {
		t.Errorf("log index changed from %d to %d, want no change", before, after)
	}
	req := good()
	if _, err := pb.NewMitigationServiceClient(l.dial("n2", auth.Operator, "alice")).Start(t.Context(), req); err != nil {
		t.Errorf("Start(valid request) error = %v, want nil", err)
	}
}

// TestInvalidSignalDoesNotFailItsBatch checks that a malformed or refused signal gets its own
// REFUSED verdict, and that the other signals in the batch are processed normally.
func TestInvalidSignalDoesNotFailItsBatch(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	client := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fnm"))
	for _, row := range []struct {
		name   string
		change func(*pb.Signal)
		want   string // a prefix of the violations, or the verdict's code
	}{
		{"host bits", func(s *pb.Signal) { s.Targets = []string{"203.0.113.1/30"} }, `targets[0]: 203.0.113.1/30 has host bits; write 203.0.113.0/30`},
		{"two families", func(s *pb.Signal) { s.SourcePrefixes = []string{"2001:db8::/32"} }, `source_prefixes: they are IPv6, the targets are IPv4; send one signal per address family`},
		{"no attack id", func(s *pb.Signal) { s.AttackId = "" }, `attack_id: it is missing; name the attack, as in later signals about it`},
		{"long attack id", func(s *pb.Signal) { s.AttackId = strings.Repeat("x", 129) }, `attack_id: it has 129 bytes; use at most 128`},
		{"no kind", func(s *pb.Signal) { s.Kind = 0 }, `kind: it is missing; say start, update or end`},
		{"unknown kind", func(s *pb.Signal) { s.Kind = 17 }, `kind: 17 is not a kind of signal; say start, update or end`},
		{"no target", func(s *pb.Signal) { s.Targets = nil }, `targets: there is none; name at least one prefix or address`},
		{"too many targets", func(s *pb.Signal) { s.Targets = slices.Repeat(s.GetTargets(), 1025) }, `targets: there are 1025; send at most 1024`},
		{"no vector", func(s *pb.Signal) { s.Vector = "" }, `vector: it is missing; write one of dns_amplification, `},
		{"unknown vector", func(s *pb.Signal) { s.Vector = "bad_vibes" }, `vector: "bad_vibes" is not a known vector; write one of dns_amplification, `},
		{"protocol 256", func(s *pb.Signal) { s.Protocols = []uint32{17, 256} }, `protocols[1]: protocol 256 is above 255; write an IP protocol number, such as 17 for UDP`},
		{"port 70000", func(s *pb.Signal) { s.DestinationPorts = []*pb.Range{{Low: 70000}} }, `destination_ports[0].low: port 70000 is above 65535; write a number from 0 to 65535`},
		{"port range to 70000", func(s *pb.Signal) { s.SourcePorts = []*pb.Range{{Low: 1, High: 70000}} }, `source_ports[0].high: port 70000 is above 65535; write a number from 0 to 65535`},
		{"backwards", func(s *pb.Signal) { s.SourcePorts = []*pb.Range{{Low: 9, High: 3}} }, `source_ports[0]: the range 9-3 ends before it begins; write 3-9`},
		{"packet length 99971", func(s *pb.Signal) { s.PacketLengths = []*pb.Range{{Low: 99971, High: 99985}} }, `packet_lengths[0].low: packet length 99971 is above 65535; write a number from 0 to 65535`},
		{"confidence 2", func(s *pb.Signal) { s.Confidence = 2 }, `confidence: 2 is not between 0 and 1; write a number from 0 to 1, or 0 for not stated`},
		{"confidence NaN", func(s *pb.Signal) { s.Confidence = math.NaN() }, `confidence: NaN is not between 0 and 1; write a number from 0 to 1, or 0 for not stated`},
		{"negative rate", func(s *pb.Signal) { s.BitsPerSecond = -1 }, `bits_per_second: -1 is not a rate; write a number from 0, or 0 for not measured`},
		{"infinite rate", func(s *pb.Signal) { s.PacketsPerSecond = math.Inf(1) }, `packets_per_second: +Inf is not a rate; write a number from 0, or 0 for not measured`},
		{"time before time", func(s *pb.Signal) { s.DetectedAt = &timestamppb.Timestamp{Seconds: math.MinInt64} }, `detected_at: it is not a valid time; write a time between the years 1 and 9999`},
		{"nobody's", func(s *pb.Signal) { s.Targets = []string{"8.8.8.8"} }, "target_not_official"},
		{"link", func(s *pb.Signal) { s.Targets = []string{"203.0.113.5"} }, "target_protected"},
		{"multicast", func(s *pb.Signal) { s.Targets = []string{"ff02::1"} }, "target_built_in"},
		{"everything", func(s *pb.Signal) { s.Targets = []string{"0.0.0.0/0"} }, "target_everything"},
		{"same seq, other body", func(s *pb.Signal) { s.AttackId = "good"; s.Targets = []string{"203.0.113.79"} }, "seq_conflict"},
	} {
		t.Run(row.name, func(t *testing.T) {
			s := signal(row.name, 1, pb.SignalKind_SIGNAL_KIND_START)
			row.change(s)
			good := signal("good", 1, pb.SignalKind_SIGNAL_KIND_START)
			// The invalid signal lies between two copies of a valid one.
			resp, err := client.Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{good, s, good}})
			if err != nil {
				t.Fatal(err)
			}
			v := resp.GetVerdicts()
			if v[0].GetKind() == pb.VerdictKind_VERDICT_KIND_REFUSED || v[2].GetCode() != "repetition" {
				t.Errorf("verdicts of the valid signals = %v and %v, want no refusal and then a repetition", v[0], v[2])
			}
			if v[1].GetKind() != pb.VerdictKind_VERDICT_KIND_REFUSED || v[1].GetText() == "" {
				t.Errorf("verdict = %v, want REFUSED with a text", v[1])
			}
			if strings.Contains(row.want, "; ") {
				if got := strings.Join(violationLines(v[1].GetViolations()), "\n"); v[1].GetCode() != "malformed" || !strings.HasPrefix(got, row.want) {
					t.Errorf("got code %s with violations:\n%s\nwant code malformed with the prefix:\n%s", v[1].GetCode(), got, row.want)
				}
			} else if v[1].GetCode() != row.want {
				t.Errorf("verdict = %v, want code %s", v[1], row.want)
			}
		})
	}
	if got := l.fake.State().ActiveCount(); got != 1 {
		t.Errorf("got %d active mitigations, want 1 for the valid signal", got)
	}
}

// TestAllDocumentViolationsAreReported checks that Plan and Apply report all violations in all
// documents at once, each with its document, field, problem and fix.
func TestAllDocumentViolationsAreReported(t *testing.T) {
	l := newLab(t, "n1")
	client := pb.NewInventoryServiceClient(l.dial("n1", auth.Admin, "root"))
	customer := &pb.Customer{
		Id: "c", Name: "C", Official: []string{"203.0.113.1/24", "203.0.113.0"}, Links: []*pb.Link{{Prefix: "x"}, {Prefix: "198.51.100.0/31", State: "gone"}},
	}
	router := &pb.Router{
		Name: "r", Address: "192.0.2.1:179", Port: 70000, Asn: 65010, Group: "g", Families: []string{"ipv5"}, Validation: "none", MaxPrefix: 100, Multihop: 300,
	}
	pol := &pb.Policy{Name: "p", Vectors: []string{"x"}, Action: &pb.Action{Rate: "0.1bps"}, Lifetime: durationpb.New(-time.Second)}
	widest := uint32(300)
	docs := []*pb.Document{
		{Document: &pb.Document_Customer{Customer: customer}},
		{Document: &pb.Document_Customer{Customer: &pb.Customer{Id: "c", Official: []string{"192.0.2.0/24"}}}},
		{Document: &pb.Document_Router{Router: router}},
		{Document: &pb.Document_Policy{Policy: pol}},
		{Document: &pb.Document_ProtectedBlock{ProtectedBlock: &pb.ProtectedBlock{Name: "b", Purpose: "x", Prefixes: []string{"198.18.0.0/24"}}}},
		{Document: &pb.Document_Safeguards{Safeguards: &pb.Safeguards{Name: "other", WidestIpv4: &widest, MaxLifetime: durationpb.New(-1)}}},
		{},
	}
	for _, call := range []func() error{
		func() error {
			_, err := client.Plan(t.Context(), &pb.PlanRequest{Documents: docs})
			return err
		},
		func() error {
			_, err := client.Apply(t.Context(), &pb.ApplyRequest{RequestId: "r", Reason: "r", Documents: docs})
			return err
		},
	} {
		err := call()
		var got []string
		for _, f := range apierror.FieldViolations(err) {
			got = append(got, f.GetDocument()+" "+f.GetField())
			if f.GetProblem() == "" || f.GetFix() == "" {
				t.Errorf("violation = %v, want both a problem and a fix", f)
			}
		}
		// Each entry is a document and a field. The last two are for the empty document and for the
		// second customer with the ID c.
		want := []string{
			"Customer/c official[1]", "Customer/c links[0].prefix", "Customer/c official[0]", "Customer/c links[1].state",
			"Router/r address", "Router/r port", "Router/r multihop", "Router/r families[0]", "Router/r validation", "Router/r profile",
			"Policy/p action.rate", "Policy/p vectors[0]", "Policy/p lifetime",
			"ProtectedBlock/b purpose",
			"Safeguards/other widest_ipv4", "Safeguards/other name", "Safeguards/other max_lifetime", "Safeguards/other default_lifetime",
			" documents[6]", "Customer/c ",
		}
		if diff := cmp.Diff(want, got); diff != "" || status.Code(err) != codes.InvalidArgument {
			t.Errorf("error = %v, want InvalidArgument; violations (-want +got):\n%s", err, diff)
		}
	}
	if got := l.fake.State().Index(); got != 0 {
		t.Errorf("log index = %d, want 0", got)
	}
}

// TestBadArgumentsReturnInvalidArgumentOrNotFound checks that malformed arguments return
// InvalidArgument and that unknown mitigations return NotFound.
func TestBadArgumentsReturnInvalidArgumentOrNotFound(t *testing.T) {
	l := newLab(t, "n1")
	conn := l.dial("n1", auth.Operator, "alice")
	m, inv, rules := pb.NewMitigationServiceClient(conn), pb.NewInventoryServiceClient(conn), pb.NewRuleServiceClient(conn)
	signals := pb.NewSignalServiceClient(conn)
	ctx := t.Context()
	for _, row := range []struct {
		name string
		call func() error
		want codes.Code
	}{
		{"id with X", func() error { _, err := m.Get(ctx, &pb.GetRequest{Id: "X17"}); return err }, codes.InvalidArgument},
		{"id M0", func() error { _, err := m.Get(ctx, &pb.GetRequest{Id: "M0"}); return err }, codes.InvalidArgument},
		{"id M017", func() error { _, err := m.Get(ctx, &pb.GetRequest{Id: "M017"}); return err }, codes.InvalidArgument},
		{"id beyond 64 bits", func() error {
			_, err := m.Get(ctx, &pb.GetRequest{Id: "M99999999999999999999"})
			return err
		}, codes.InvalidArgument},
		{"no such mitigation", func() error { _, err := m.Get(ctx, &pb.GetRequest{Id: "M9"}); return err }, codes.NotFound},
		{"withdraw what is not there", func() error {
			_, err := m.Withdraw(ctx, &pb.WithdrawRequest{RequestId: "a", Reason: "b", Id: "M9"})
			return err
		}, codes.NotFound},
		{"extend without a lifetime", func() error {
			_, err := m.Extend(ctx, &pb.ExtendRequest{RequestId: "a", Reason: "b", Id: "M9"})
			return err
		}, codes.InvalidArgument},
		{"limit", func() error { _, err := m.List(ctx, &pb.ListRequest{Limit: 10001}); return err }, codes.InvalidArgument},
		{"kind", func() error {
			_, err := inv.ListDocuments(ctx, &pb.ListDocumentsRequest{Kind: "customer"})
			return err
		}, codes.InvalidArgument},
		{"no kind", func() error { _, err := inv.GetDocument(ctx, &pb.GetDocumentRequest{}); return err }, codes.InvalidArgument},
		{"lookup of a prefix", func() error {
			_, err := inv.Lookup(ctx, &pb.LookupRequest{Address: "203.0.113.0/24"})
			return err
		}, codes.InvalidArgument},
		{"lookup of a name", func() error {
			_, err := inv.Lookup(ctx, &pb.LookupRequest{Address: "localhost"})
			return err
		}, codes.InvalidArgument},
		{"rules of no mitigation", func() error {
			_, err := rules.ListRules(ctx, &pb.ListRulesRequest{Mitigation: "M9"})
			return err
		}, codes.NotFound},
		{"plan of nothing", func() error { _, err := inv.Plan(ctx, &pb.PlanRequest{}); return err }, codes.InvalidArgument},
		{"preview of nothing", func() error { _, err := m.Preview(ctx, &pb.PreviewRequest{}); return err }, codes.InvalidArgument},
		{"preview of no signal", func() error {
			_, err := signals.Preview(ctx, &pb.SignalServicePreviewRequest{})
			return err
		}, codes.InvalidArgument},
		{"preview for a strange source", func() error {
			_, err := signals.Preview(ctx, &pb.SignalServicePreviewRequest{Source: "a/b", Signal: signal("a", 1, 1)})
			return err
		}, codes.InvalidArgument},
	} {
		t.Run(row.name, func(t *testing.T) {
			if err := row.call(); status.Code(err) != row.want {
				t.Errorf("error = %v, want code %v", err, row.want)
			}
		})
	}
}

// TestSignalPreviewAuthorizesSource checks that a detector may preview signals only under its own
// name, while an operator may preview those of any source.
func TestSignalPreviewAuthorizesSource(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	for _, row := range []struct {
		name   string
		role   auth.Role
		source string
		want   codes.Code
	}{
		{"detector for itself", auth.Detector, "", codes.OK},
		{"detector by its name", auth.Detector, "someone", codes.OK},
		{"detector for another", auth.Detector, "other", codes.PermissionDenied},
		{"operator for a detector", auth.Operator, "other", codes.OK},
	} {
		t.Run(row.name, func(t *testing.T) {
			client := pb.NewSignalServiceClient(l.dial("n2", row.role, "someone"))
			resp, err := client.Preview(t.Context(), &pb.SignalServicePreviewRequest{Source: row.source, Signal: signal("a", 1, pb.SignalKind_SIGNAL_KIND_START)})
			if status.Code(err) != row.want {
				t.Errorf("Preview() error = %v, want code %v", err, row.want)
			}
			if err == nil && (len(resp.GetMitigations()) != 1 || resp.GetVerdict().GetKind() != pb.VerdictKind_VERDICT_KIND_MITIGATED) {
				t.Errorf("Preview() = %v, want verdict MITIGATED with 1 mitigation", resp)
			}
		})
	}
	if got := l.fake.State().ActiveCount(); got != 0 {
		t.Errorf("after the previews: got %d active mitigations, want 0", got)
	}
}

// TestDrillSignalIsPreviewedButChangesNoState checks that the preview of a drill (a test signal)
// shows the effect that a real signal would have, and that neither Preview nor Report changes the
// state.
func TestDrillSignalIsPreviewedButChangesNoState(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	client := pb.NewSignalServiceClient(l.dial("n2", auth.Detector, "someone"))
	drill := signal("a", 1, pb.SignalKind_SIGNAL_KIND_START)
	drill.Drill = true
	before := l.fake.State().Index()
	preview, err := client.Preview(t.Context(), &pb.SignalServicePreviewRequest{Signal: drill})
	if err != nil {
		t.Fatal(err)
	}
	if code := preview.GetVerdict().GetCode(); code != string(reason.Drill) {
		t.Errorf("Preview(drill) code = %s, want %s", code, reason.Drill)
	}
	if preview.GetWould().GetKind() != pb.VerdictKind_VERDICT_KIND_MITIGATED || len(preview.GetMitigations()) != 1 {
		t.Errorf("Preview(drill) = %v, want would = MITIGATED with 1 mitigation", preview)
	}
	report, err := client.Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{drill}})
	if err != nil || len(report.GetVerdicts()) != 1 || report.GetVerdicts()[0].GetCode() != string(reason.Drill) {
		t.Errorf("Report(drill) = %v, %v; want one verdict with code %s", report, err, reason.Drill)
	}
	if s := l.fake.State(); s.ActiveCount() != 0 || s.Index() != before {
		t.Errorf("after the drill: %d active mitigations, log index %d -> %d; want 0 and no change", s.ActiveCount(), before, s.Index())
	}
}

// TestMatchTakesFamilyFromTargets checks that a match has the address family of the targets,
// whether or not its text names the family.
func TestMatchTakesFamilyFromTargets(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	client := pb.NewMitigationServiceClient(l.dial("n1", auth.Operator, "alice"))
	for _, row := range []struct{ name, target, match, want string }{
		{"empty", "203.0.113.77", "", "dst 203.0.113.77/32 => discard"},
		{"conditions", "203.0.113.77", "proto udp sport 53", "dst 203.0.113.77/32 proto udp sport 53 => discard"},
		{"explicit family", "203.0.113.77", "ipv4 proto udp", "dst 203.0.113.77/32 proto udp => discard"},
		{"source", "203.0.113.77", "src 192.0.2.0/24 proto udp", "dst 203.0.113.77/32 src 192.0.2.0/24 proto udp => discard"},
		{"source last", "203.0.113.77", "proto udp src 192.0.2.0/24", "dst 203.0.113.77/32 src 192.0.2.0/24 proto udp => discard"},
		{"IPv6", "2001:db8:a::1", "proto tcp dport 443", "dst 2001:db8:a::1/128 proto tcp dport 443 => discard"},
		{"IPv6 source", "2001:db8:a::1", "src 2001:db8:ffff::/48", "dst 2001:db8:a::1/128 src 2001:db8:ffff::/48 => discard"},
	} {
		t.Run(row.name, func(t *testing.T) {
			resp, err := client.Preview(t.Context(), &pb.PreviewRequest{Start: &pb.StartRequest{
				Targets: []string{row.target}, Match: row.match, Action: &pb.Action{Discard: true},
			}})
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff([]string{row.want}, resp.GetMitigation().GetRules()); diff != "" {
				t.Errorf("%v: rules (-want +got):\n%s", resp.GetVerdict(), diff)
			}
		})
	}
}
