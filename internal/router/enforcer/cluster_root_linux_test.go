//go:build root

package enforcer_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

const edgeFile = `listen: 127.0.0.1:1790
asn: 65010
router_id: 192.0.2.11
interfaces: [in]
report: {servers: ["127.0.0.1:7400"], tls_dir: edge1}
`

// TestEdgeEnforcesMitigationAndSparesLink checks that a mitigation started on a node makes the edge
// router discard packets, except those to the customer's link addresses, and that the router
// reports its counters to the node.
func TestEdgeEnforcesMitigationAndSparesLink(t *testing.T) {
	s := &clusterLab{testbed: newTestbed(t), t: t, binary: tidegateBinary(t)}
	router := s.startNodeAndEdge(inventory, edgeFile, "edge1")
	s.retryAsAdmin("mitigation", "start", "--target", "203.0.113.0/29", "--discard", "--reason", "a test", "--request-id", "one")
	s.waitForEvidence("installed", "") // a count of 0 is omitted from the JSON

	var packets []flowspec.Packet
	for host := range byte(8) {
		packets = append(packets, flowspec.Packet{
			Src: netip.MustParseAddr("198.51.100.7"), Dst: netip.AddrFrom4([4]byte{203, 0, 113, host}), Protocol: 17, HasPorts: true, SrcPort: 53, DstPort: 4242, Length: 100,
		})
	}
	through, err := s.sendPackets(packets)
	if err != nil {
		t.Fatal(err)
	}
	for i := range packets {
		_, ok := through[uint64(i)]
		// The addresses .4 to .7 are the customer's link, 203.0.113.4/30.
		if link := i >= 4; ok != link {
			t.Errorf("packet to %s: forwarded = %t, want %t", packets[i].Dst, ok, link)
		}
	}
	s.waitForEvidence("hitting", "4")

	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if code, err := router.Stop(ctx); err != nil || code != 0 {
		t.Errorf("stopping the edge router: exit code %d, error %v; want 0, nil", code, err)
	}
	left, err := s.router.Run(ctx, nil, "nft", "list", "tables")
	if err != nil || strings.Contains(left.Stdout, "tidegate") {
		t.Errorf("after the edge router stopped: nft list tables = %q, %v; want no tidegate table", left.Stdout, err)
	}
}

// TestEdgeReportsBlackholesUnderSecondName checks that a router whose RTBH session has a separate
// Router document reports its blackhole routes under the name of that document.
func TestEdgeReportsBlackholesUnderSecondName(t *testing.T) {
	s := &clusterLab{testbed: newTestbed(t), t: t, binary: tidegateBinary(t)}
	s.startNodeAndEdge(inventory+`---
kind: Router
name: edge1-blackholes
address: 127.0.0.2
port: 1790
asn: 65010
group: edge
carries: rtbh
discard_ipv4: 192.0.2.66
max_prefix: 100
`, strings.NewReplacer("127.0.0.1:1790", "0.0.0.0:1790", "tls_dir: edge1", "tls_dir: edge1, further: [edge1-blackholes]").Replace(edgeFile), "edge1", "edge1-blackholes")
	s.retryAsAdmin("mitigation", "start", "--target", "203.0.113.9", "--rtbh", "--reason", "a test", "--request-id", "one")
	s.waitFor("the blackhole route is proven", func(ctx context.Context) error {
		out, err := s.runAsAdmin(ctx, "rules", "-o", "json")
		if err != nil {
			return err
		}
		var r rulesOutput
		if err := json.Unmarshal([]byte(out), &r); err != nil {
			return err
		}
		if len(r.Rules) != 1 || len(r.Rules[0].Evidence) != 1 || r.Rules[0].Evidence[0].Router != "edge1-blackholes" || r.Rules[0].Evidence[0].State != "installed" {
			return fmt.Errorf("want one route, installed on edge1-blackholes: %s", out)
		}
		return nil
	})
}
