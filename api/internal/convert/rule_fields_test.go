package convert

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func TestRuleFields(t *testing.T) {
	discard := attack.Action{Kind: attack.Discard}
	for _, row := range []struct {
		name   string
		action attack.Action
		rules  []string
		want   *pb.Mitigation
	}{
		{"all packets", discard, []string{"dst 192.0.2.1/32 => discard"}, &pb.Mitigation{Offline: []string{"192.0.2.1/32"}}},
		{
			"one match for two destinations", discard,
			[]string{"dst 2001:db8::1/128 proto udp => discard", "dst 2001:db8::9/128 proto udp => discard"},
			&pb.Mitigation{Matches: []string{"proto udp"}},
		},
		{"a blackhole", attack.AskUpstream("a/ntp", "b"), []string{"dst 192.0.2.1/32 => accept"}, &pb.Mitigation{Offline: []string{"192.0.2.1/32"}}},
		{"a class of packets", attack.AskUpstream("a/ntp"), []string{"dst 192.0.2.1/32 => accept"}, &pb.Mitigation{}},
		{"a whole limit", attack.Action{Kind: attack.RateLimit, Rate: 1e6}, []string{"dst 192.0.2.1/32 => rate 8Mbps"}, &pb.Mitigation{}},
		{
			"a shared limit",
			attack.Action{Kind: attack.RateLimitPackets, Packets: 300},
			[]string{"dst 192.0.2.1/32 => rate 100pps, sample", "dst 192.0.2.2/31 => rate 200pps, sample"},
			&pb.Mitigation{RateShares: []*pb.RateShare{{Match: "dst 192.0.2.1/32", Rate: "100pps"}, {Match: "dst 192.0.2.2/31", Rate: "200pps"}}},
		},
	} {
		m := &record.Mitigation{Action: row.action}
		for _, text := range row.rules {
			rule, err := flowspec.ParseRule(text)
			if err != nil {
				t.Fatal(err)
			}
			m.Rules = append(m.Rules, rule)
		}
		got := &pb.Mitigation{}
		setRuleFields(got, m)
		if diff := cmp.Diff(row.want, got, protocmp.Transform()); diff != "" {
			t.Errorf("%s: fields (-want +got):\n%s", row.name, diff)
		}
	}
}
