package delivery

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/controller"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestWarnOfDuplicateBGPIdentities checks that a node that shares a BGP source address or router ID
// with another node gets a warning in its status and on its sessions, because routers cannot
// distinguish the two.
func TestWarnOfDuplicateBGPIdentities(t *testing.T) {
	const (
		address = "shares the BGP address 192.0.2.1 with n2: a router keeps a session with only one of them; give each node its own bgp.%s"
		id      = "shares the BGP router ID 192.0.2.1 with n2: a router may treat them as one peer; give each node its own bgp.router_id"
	)
	// The field first describes n1, and want is its expected warning. The node n2 uses 192.0.2.1 as
	// its address and router ID, and 2001:db8::1 toward providers.
	for _, tt := range []struct {
		name  string
		first *pb.Node
		want  string
	}{
		{"they differ", &pb.Node{BgpAddress: "192.0.2.2", RouterId: "192.0.2.2"}, ""},
		{"the kernel chooses the address", &pb.Node{RouterId: "192.0.2.2"}, ""},
		{"an older node reports neither", &pb.Node{}, ""},
		{"one address", &pb.Node{BgpAddress: "192.0.2.1", RouterId: "192.0.2.1"}, fmt.Sprintf(address, "local_address")},
		{"one address, for blackholes", &pb.Node{BgpAddress: "192.0.2.2", RtbhAddress: "192.0.2.1", RouterId: "192.0.2.2"}, fmt.Sprintf(address, "rtbh_address")},
		{"one address, for providers", &pb.Node{BgpAddress: "192.0.2.2", UpstreamAddress: "192.0.2.1", RouterId: "192.0.2.2"}, fmt.Sprintf(address, "upstream_address")},
		{"one IPv6 address, for providers", &pb.Node{UpstreamAddressIpv6: "2001:db8::1"}, strings.Replace(fmt.Sprintf(address, "upstream_address_ipv6"), "192.0.2.1", "2001:db8::1", 1)},
		{"one router ID", &pb.Node{BgpAddress: "192.0.2.2", RouterId: "192.0.2.1"}, id},
		{"appended to another detail", &pb.Node{RouterId: "192.0.2.1", Detail: "disk full"}, "disk full; " + id},
	} {
		t.Run(tt.name, func(t *testing.T) {
			peer := &pb.Peer{}
			nodes := []NodeStatus{
				{Member: controller.Member{ID: "n1"}, Node: tt.first, Speaker: &pb.SpeakerStatus{Peers: []*pb.Peer{peer}}},
				{Member: controller.Member{ID: "n2"}, Node: &pb.Node{BgpAddress: "192.0.2.1", RouterId: "192.0.2.1", UpstreamAddressIpv6: "2001:db8::1"}},
				{Member: controller.Member{ID: "n3"}},
			}
			WarnOfDuplicateBGPIdentities(nodes)
			if diff := cmp.Diff(tt.want, nodes[0].Node.GetDetail()); diff != "" {
				t.Errorf("detail of n1 (-want +got):\n%s", diff)
			}
			if (peer.GetCaution() == "") != (tt.want == "") {
				t.Errorf("session caution = %q, want non-empty = %v", peer.GetCaution(), tt.want != "")
			}
		})
	}
}
