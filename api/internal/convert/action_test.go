package convert

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestActionRoundTrip checks that ActionProto encodes each kind of action as expected, and that
// parseAction restores it.
func TestActionRoundTrip(t *testing.T) {
	v4, v6 := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")
	for _, row := range []struct {
		want   string // the message in text format
		action attack.Action
	}{
		{"discard:true", attack.Action{Kind: attack.Discard}},
		{"discard:true sample:true", attack.Action{Kind: attack.Discard, Sample: true}},
		{`rate:"10Mbps"`, attack.Action{Kind: attack.RateLimit, Rate: 1.25e6}},
		{`rate:"5kpps" continue:true`, attack.Action{Kind: attack.RateLimitPackets, Packets: 5000, Continue: true}},
		{`redirect:"65001:666"`, attack.Action{Kind: attack.Redirect, Target: flowspec.RouteTargetAS(65001, 666)}},
		{`redirect:"4200000000:666"`, attack.Action{Kind: attack.Redirect, Target: flowspec.RouteTargetAS(4200000000, 666)}},
		{`redirect:"65001L:666"`, attack.Action{Kind: attack.Redirect, Target: flowspec.RouteTarget{Form: flowspec.RTFormAS4, ASN: 65001, Local: 666}}},
		{`redirect:"192.0.2.1:666"`, attack.Action{Kind: attack.Redirect, Target: flowspec.RouteTargetAddress(v4, 666)}},
		{`redirect:"[2001:db8::1]:666"`, attack.Action{Kind: attack.Redirect, Target: flowspec.RouteTargetAddress(v6, 666)}},
		{`redirect_ip:"192.0.2.1"`, attack.Action{Kind: attack.RedirectIP, Address: v4}},
		{`redirect_ip:"2001:db8::1" copy:true`, attack.Action{Kind: attack.RedirectIP, Address: v6, Copy: true}},
		{`mark:"0"`, attack.Action{Kind: attack.Mark}},
		{`mark:"46" sample:true continue:true`, attack.Action{Kind: attack.Mark, DSCP: 46, Sample: true, Continue: true}},
		{"rtbh:true", attack.Action{Kind: attack.RTBH}},
		{`upstream:"transit-a"`, attack.AskUpstream("transit-a")},
		{`upstream:"transit-a,transit-b/ntp"`, attack.AskUpstream("transit-b/ntp", "transit-a", "transit-a")},
	} {
		p := ActionProto(row.action)
		// The protobuf text format varies its whitespace, so normalize it.
		if got := strings.Join(strings.Fields(p.String()), " "); got != row.want {
			t.Errorf("ActionProto(%+v) = %s, want %s", row.action, got, row.want)
		}
		v := &Violations{}
		if got := v.parseAction(p); got != row.action || len(v.List) > 0 {
			t.Errorf("parseAction(%s) = %+v with violations %v, want %+v and none", p, got, v.List, row.action)
		}
	}
}

// TestParseActionRejectsInvalidActions checks that a missing, conflicting or malformed action
// yields exactly one violation, which names the field and the problem and suggests a fix.
func TestParseActionRejectsInvalidActions(t *testing.T) {
	for _, row := range []struct {
		name   string
		action *pb.Action
		want   string
	}{
		{"none", nil, "action: no action is specified"},
		{"sample alone", &pb.Action{Sample: true}, "action: sample and continue require an action, but none is set"},
		{"copy alone", &pb.Action{Copy: true}, "action: no action is specified"},
		{"copy of a discard", &pb.Action{Discard: true, Copy: true}, "action.copy: there is no address to copy to"},
		{"three actions", &pb.Action{Discard: true, Mark: "1", Rtbh: true}, "action: discard and mark and rtbh are mutually exclusive"},
		{"rate without a unit", &pb.Action{Rate: "10"}, `action.rate: "10" has no unit`},
		{"no packets", &pb.Action{Rate: "0pps"}, `action.rate: "0pps" would drop all traffic`},
		{"half a packet", &pb.Action{Rate: "0.5pps"}, "action.rate: 0.5 packets/s is below 1 packet/s"},
		{"no unit of packets", &pb.Action{Rate: "5xpps"}, `action.rate: "5xpps" has an unknown unit`},
		{"no route target", &pb.Action{Redirect: "scrubber"}, `action.redirect: "scrubber" is not a valid route target`},
		{"route target without a number", &pb.Action{Redirect: "65001:"}, `action.redirect: "65001:" is not a valid route target`},
		{"route target that is too great", &pb.Action{Redirect: "4200000000:70000"}, `action.redirect: "4200000000:70000" is not a valid route target`},
		{"two route targets", &pb.Action{Redirect: "65001:1 65001:2"}, `action.redirect: "65001:1 65001:2" is not a valid route target`},
		{"prefix as address", &pb.Action{RedirectIp: "192.0.2.0/24"}, `action.redirect_ip: "192.0.2.0/24" is not an IP address`},
		{"blackhole here and upstream", &pb.Action{Rtbh: true, Upstream: "transit-a"}, "action: rtbh and upstream are mutually exclusive"},
		{"upstream by a sentence", &pb.Action{Upstream: "transit a"}, `action.upstream: "transit a" is not a valid list of upstreams`},
		{"upstream and nothing", &pb.Action{Upstream: "transit-a,"}, `action.upstream: "transit-a," is not a valid list of upstreams`},
		{"class of a class", &pb.Action{Upstream: "transit-a/ntp/v4"}, `action.upstream: "transit-a/ntp/v4" is not a valid list of upstreams`},
		{"class without a name", &pb.Action{Upstream: "transit-a/"}, `action.upstream: "transit-a/" is not a valid list of upstreams`},
		{"DSCP by a wrong name", &pb.Action{Mark: "af44"}, `action.mark: "af44" is not a DSCP`},
		{"DSCP with a sign", &pb.Action{Mark: "+4"}, `action.mark: "+4" is not a DSCP`},
		{"DSCP 300", &pb.Action{Mark: "300"}, `action.mark: "300" is not a DSCP`},
	} {
		v := &Violations{}
		v.parseAction(row.action)
		if len(v.List) != 1 {
			t.Errorf("%s: got %d violations, want 1", row.name, len(v.List))
			continue
		}
		if got := v.List[0].Field + ": " + v.List[0].Problem; !strings.HasPrefix(got, row.want) || v.List[0].Fix == "" {
			t.Errorf("%s: violation = %q with fix %q, want the prefix %q and a fix", row.name, got, v.List[0].Fix, row.want)
		}
	}
}

// TestParseDSCPMatchesIANARegistry checks parseDSCP against IANA's registry of Differentiated
// Services Field Codepoints.
func TestParseDSCPMatchesIANARegistry(t *testing.T) {
	want := map[string]uint8{
		"cs0": 0, "cs1": 8, "cs2": 16, "cs3": 24, "cs4": 32, "cs5": 40, "cs6": 48, "cs7": 56, "af11": 10, "af12": 12, "af13": 14,
		"af21": 18, "af22": 20, "af23": 22, "af31": 26, "af32": 28, "af33": 30, "af41": 34, "af42": 36, "af43": 38, "EF": 46, "va": 44, "le": 1, "be": 0, "63": 63,
	}
	got := map[string]uint8{}
	for name := range want {
		if n, ok := parseDSCP(name); ok {
			got[name] = n
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("DSCP values by name (-want +got):\n%s", diff)
	}
}
