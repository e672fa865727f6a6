package gnmi

import (
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	pb "github.com/openconfig/gnmi/proto/gnmi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/telemetry"
)

// notations maps IOS XR rule names to the equivalent match. The match is empty for names that must
// be rejected.
var notations = map[string]string{
	"Dest:203.0.113.7/32,Proto:=17,SPort:=123":                            "dst 203.0.113.7/32 proto udp sport 123",
	"Dest:203.0.113.0/24,Source:198.51.100.0/25,DPort:=53|>=100&<=200":    "dst 203.0.113.0/24 src 198.51.100.0/25 dport 53|100-200",
	"Dest:203.0.113.7/32,TCPFlags:=0x02&!~0x10,Length:>=400,Frag:!~IsF":   "dst 203.0.113.7/32 tcp-flags syn&!ack len >=400 frag !is-fragment",
	"Dest:203.0.113.7/32,ICMPType:=3,ICMPCode:=1|=2,DSCP:=46":             "dst 203.0.113.7/32 icmp-type 3 icmp-code 1|2 dscp 46",
	"Dest:203.0.113.7/32,Frag:~IsF:FF":                                    "dst 203.0.113.7/32 frag is-fragment|first-fragment",
	"Dest:2001:DB8:1::7/0-128,Source:2001:DB8:2::/0-48,NH:=17,Port:!=443": "dst 2001:db8:1::7/128 src 2001:db8:2::/48 proto udp port !=443",

	"": "", "Dest:203.0.113.7": "", "Dest:203.0.113.7/3": "", "Dest:203.0.113.7/32,": "", "Dest:203.0.113.7/32,DPort:": "", "Dest:203.0.113.7/32,Frag:~Is": "",
	"Dest:203.0.113.7/32,TCPFlags:=0x1": "", "Dest:203.0.113.7/32,DPort:=1|": "", "Dest:203.0.113.7/32,Colour:=1": "",
}

func parseRuleName(name string, parse func(flowspec.Family, string) ([]flowspec.Component, error)) telemetry.Rule {
	f := flowspec.IPv4
	if strings.Contains(name, "::") {
		f = flowspec.IPv6
	}
	components, err := parse(f, name)
	return telemetry.NewRule(name, f, components, err)
}

// TestParseFlowNotation checks that IOS XR's textual rule names are parsed into equivalent matches,
// and that malformed or truncated names are rejected.
func TestParseFlowNotation(t *testing.T) {
	for name, text := range notations {
		got := parseRuleName(name, parseFlowNotation)
		want, err := flowspec.ParseMatch(text)
		if (got.Problem != "") != (text == "") || text != "" && (err != nil || !got.Match.Inside(want) || !want.Inside(got.Match)) {
			t.Errorf("parseFlowNotation(%q) = %q (problem %q), want %q (ParseMatch error: %v)", name, got.Match, got.Problem, text, err)
		}
	}
}

// FuzzIOSXRName checks that a rule name is either rejected or yields a match that survives a round
// trip through its NLRI.
func FuzzIOSXRName(f *testing.F) {
	for name := range notations {
		f.Add(name)
	}
	f.Add("0x0120CB007107038111068135")
	f.Fuzz(func(t *testing.T, name string) {
		for _, r := range []telemetry.Rule{parseRuleName(name, parseFlowNotation), parseRuleName(name, parseNLRI)} {
			if r.Problem != "" {
				continue
			}
			components, err := parseNLRI(r.Match.Family, r.Match.Key().String()[2:])
			if again := telemetry.NewRule("", r.Match.Family, components, err); again.Match.Key() != r.Match.Key() {
				t.Errorf("name %q parses to %q, but its NLRI parses to %q (problem %q); want the same match", name, r.Match, again.Match, again.Problem)
			}
		}
	})
}

// FuzzSubscriptionResult checks that, for any JSON from a router, every rule without a Problem has
// a valid match.
func FuzzSubscriptionResult(f *testing.F) {
	f.Add(wholeTree)
	f.Fuzz(func(t *testing.T, text string) {
		a := &subscriptionResult{vrf: "default", entries: map[entryKey]*entry{}}
		if a.addNotification(update("flow-spec", text)) != nil {
			return
		}
		for _, r := range a.toTable(a, parseNLRI).Rules {
			if err := r.Match.Validate(); r.Problem == "" && err != nil {
				t.Errorf("rule %+v has no Problem, but Match.Validate() = %v, want nil", r, err)
			}
		}
	})
}

const (
	password   = `s3cret"word`
	ipv4       = "flow-spec vrfs vrf,vrf-name,default afs af,af-name,IPv4 "
	dns        = "0x0120CB007107038111068135" // port 53 in one octet
	statistics = `"flow-statistics":{"classified":{"packets":"10","bytes":"1000"},"dropped":{"packets":"4","bytes":"400"}}`
	wholeTree  = `{"Cisco-IOS-XR-flowspec-oper:vrfs":{"vrf":[{"vrf-name":"default","afs":{"af":[{"af-name":"IPv4","nlris":{"nlri":[{"nlri-bytes":"` + dns + `",` + statistics + `}]}}]}}]}}`
)

// update returns a notification with one update. The path consists of space-separated elements of
// the form NAME or NAME,KEY,VALUE. The value is an int or JSON text.
func update(path string, value any) *pb.Notification {
	var elems []*pb.PathElem
	for text := range strings.FieldsSeq(path) {
		parts := strings.SplitN(text, ",", 3)
		if elems = append(elems, &pb.PathElem{Name: parts[0]}); len(parts) == 3 {
			elems[len(elems)-1].Key = map[string]string{parts[1]: parts[2]}
		}
	}
	u := &pb.Update{Path: &pb.Path{Elem: elems[1:]}, Val: &pb.TypedValue{Value: &pb.TypedValue_JsonIetfVal{JsonIetfVal: fmt.Append(nil, value)}}}
	if n, ok := value.(int); ok {
		u.Val.Value = &pb.TypedValue_UintVal{UintVal: uint64(n)}
	}
	return &pb.Notification{Prefix: &pb.Path{Elem: elems[:1]}, Update: []*pb.Update{u}}
}

// fakeRouter is a gNMI server. It answers a subscription with the notifications that paths lists
// for the last element of the subscribed path. An error in the list ends the stream.
type fakeRouter struct {
	pb.UnimplementedGNMIServer
	paths map[string][]any
}

func (r *fakeRouter) Subscribe(stream pb.GNMI_SubscribeServer) error {
	if got := metadata.ValueFromIncomingContext(stream.Context(), "password"); len(got) != 1 || got[0] != password {
		return status.Errorf(codes.Unauthenticated, "wrong password %q", got)
	}
	req, err := stream.Recv()
	if err != nil {
		return err
	}
	path := req.GetSubscribe().GetSubscription()[0].GetPath()
	answers, ok := r.paths[path.GetElem()[len(path.GetElem())-1].GetName()]
	if !ok || path.GetOrigin() != "Cisco-IOS-XR-flowspec-oper" || req.GetSubscribe().GetMode() != pb.SubscriptionList_ONCE {
		return status.Error(codes.NotFound, "no such path")
	}
	for _, a := range answers {
		n, ok := a.(*pb.Notification)
		if a == io.EOF { //nolint:errorlint // a marker in a list
			return nil
		} else if !ok {
			return a.(error)
		}
		if err := stream.Send(&pb.SubscribeResponse{Response: &pb.SubscribeResponse_Update{Update: n}}); err != nil {
			return err
		}
	}
	return stream.Send(&pb.SubscribeResponse{Response: &pb.SubscribeResponse_SyncResponse{SyncResponse: true}})
}

// certificate returns a certificate issued by parent, or a self-signed CA certificate if parent is
// nil.
func certificate(t *testing.T, parent *tls.Certificate, names ...string) tls.Certificate {
	t.Helper()
	public, key, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: fmt.Sprint("router", names)}, NotAfter: time.Now().Add(time.Hour), DNSNames: names,
		IsCA: parent == nil, BasicConstraintsValid: true,
	}
	if parent == nil {
		parent = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	der, err := x509.CreateCertificate(nil, template, parent.Leaf, public, parent.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	leaf, _ := x509.ParseCertificate(der)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
}

func serve(t *testing.T, cert tls.Certificate, c Config, paths map[string][]any) *IOSXR {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer(grpc.Creds(credentials.NewServerTLSFromCert(&cert)))
	pb.RegisterGNMIServer(g, &fakeRouter{paths: paths})
	go func() { _ = g.Serve(l) }() // it ends with Stop
	x := NewIOSXR(c, netip.MustParseAddrPort(l.Addr().String()), "")
	t.Cleanup(func() { x.Close(); g.Stop() })
	return x
}

// summary returns the router's IPv4 table summary, which states the number of rules and whether
// local-install is enabled.
func summary(total int, install bool) []any {
	return []any{update(ipv4+"table-summary", fmt.Sprintf(`{"total-flows":%d,"local-install-enabled":%t}`, total, install))}
}

// TestIOSXRRead checks the rules and counters that Read returns for the different forms of gNMI
// response. Read must fall back to the flow list if the NLRI list is unusable, and must mark a
// partial response as incomplete.
func TestIOSXRRead(t *testing.T) {
	// A rule is printed as its match and the {packets bytes} that it has matched and dropped.
	const rule, leaf = "dst 203.0.113.7/32 proto udp sport 53 {10 1000} {4 400}", ipv4 + "nlris nlri,nlri-bytes," + dns + " flow-statistics "
	nlri := update(ipv4+"nlris nlri,nlri-bytes,"+dns, "{"+statistics+"}")
	flow := update(ipv4+"flows flow,flow-notation,Dest:203.0.113.7/32,Proto:=17,SPort:=53", "{"+statistics+"}")
	// This rule is in another VRF, and must be ignored.
	other := update(strings.Replace(ipv4, "default", "blue", 1)+"nlris nlri,nlri-bytes,0x0120CB007108", "{"+statistics+"}")
	cert := certificate(t, nil)
	for _, row := range []struct {
		name             string
		paths            map[string][]any
		want, incomplete string
	}{
		{"JSON for each rule", map[string][]any{"table-summary": summary(1, true), "nlri": {nlri, other}}, rule, ""},
		{"one tree", map[string][]any{"table-summary": summary(1, true), "nlri": {update("flow-spec", wholeTree)}}, rule, ""},
		{"leaves", map[string][]any{"table-summary": summary(1, true), "nlri": {
			update(leaf+"classified packets", 10), update(leaf+"classified bytes", 1000), update(leaf+"dropped packets", 4), update(leaf+"dropped bytes", `"400"`),
		}}, rule, ""},
		{"no rules", map[string][]any{"table-summary": summary(0, true), "nlri": {}}, "", ""},
		{"no NLRI path", map[string][]any{"table-summary": summary(1, true), "flow": {flow}}, rule, ""},
		{"an empty NLRI path", map[string][]any{"table-summary": summary(1, true), "nlri": {}, "flow": {flow}}, rule, ""},
		{"an unreadable NLRI", map[string][]any{"table-summary": summary(1, true), "nlri": {update(ipv4+"nlris nlri,nlri-bytes,xyz", "{}")}, "flow": {flow}}, rule, ""},
		{"no local-install", map[string][]any{"table-summary": summary(1, false), "nlri": {nlri}}, rule + "local-install is off for IPv4", ""},
		{"no summary", map[string][]any{"nlri": {nlri}}, rule, "no FlowSpec table summary"},
		{"fewer than counted", map[string][]any{"table-summary": summary(2, true), "nlri": {nlri}}, rule, "but it lists 1"},
		{"a broken stream", map[string][]any{"table-summary": summary(1, true), "nlri": {nlri, status.Error(codes.Internal, "crash")}}, rule, "crash"},
		{"no sync_response", map[string][]any{"table-summary": summary(1, true), "nlri": {nlri, io.EOF}}, rule, "sync_response"},
		{
			"a missing counter",
			map[string][]any{"table-summary": summary(1, true), "nlri": {update(leaf+"classified packets", 10)}},
			"dst 203.0.113.7/32 proto udp sport 53 {10 0} {0 0}the router lists the rule without the counter classified/bytes", "",
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			table, err := serve(t, cert, Config{User: "u", Password: password, Trusted: []*x509.Certificate{cert.Leaf}}, row.paths).Read(t.Context(), nil)
			if err != nil {
				t.Fatal(err)
			}
			got := ""
			for _, r := range table.Rules {
				got += fmt.Sprintf("%s %v %v%s%s", r.Match, r.Matched, r.Dropped, r.Problem, r.Disabled)
			}
			if diff := cmp.Diff(row.want, got); diff != "" {
				t.Errorf("rules, as match, matched and dropped counters, and problems (-want +got):\n%s", diff)
			}
			if !strings.Contains(table.Incomplete, row.incomplete) || (table.Incomplete == "") != (row.incomplete == "") {
				t.Errorf("Incomplete = %q, want substring %q", table.Incomplete, row.incomplete)
			}
			if six, _ := flowspec.ParseMatch("dst 2001:db8::/32"); table.Omits(six) == "" {
				t.Errorf("Omits(%s) is empty, want a reason because the router sent no IPv6 summary", six)
			}
		})
	}
}

// TestRecordVerifiesRouterAndHidesPassword checks that the router's certificate is verified, and
// that neither the recording nor the error contains the password, even if the router echoes it.
func TestRecordVerifiesRouterAndHidesPassword(t *testing.T) {
	// The router presents the certificate issued, and echoes the password in a leaf named "note".
	ca, stranger := certificate(t, nil), certificate(t, nil)
	issued := certificate(t, &ca, "edge1.example")
	paths := map[string][]any{"table-summary": append(summary(0, true), update(ipv4+"note", `"`+password[:6]+`\"word"`)), "nlri": {}}
	for _, row := range []struct {
		name, serverName, password string
		trusted                    tls.Certificate
		want                       string
	}{
		{"by a CA", "edge1.example", password, ca, "# rules: 0"},
		{"by its own certificate", "", password, issued, "total-flows"},
		{"another name", "edge2.example", password, ca, "cannot verify the certificate"},
		{"not for its address", "", password, ca, "cannot verify the certificate"},
		{"another CA", "edge1.example", password, stranger, "cannot verify the certificate"},
		{"a wrong password", "", `s3cret"other`, issued, "refuses the gNMI user"},
	} {
		t.Run(row.name, func(t *testing.T) {
			var text strings.Builder
			x := serve(t, issued, Config{User: "u", Password: row.password, ServerName: row.serverName, Trusted: []*x509.Certificate{row.trusted.Leaf}}, paths)
			err := telemetry.Record(t.Context(), x, &text)
			if all := fmt.Sprint(text.String(), err); !strings.Contains(all, row.want) || strings.Contains(all, "s3cret") {
				t.Errorf("Record() output and error:\n%s\nwant %q and no password", all, row.want)
			}
		})
	}
}
