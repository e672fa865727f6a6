package integration_test

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	gnmi "github.com/openconfig/gnmi/proto/gnmi"
	grpccodes "google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/router/enforcer"
)

// The agents in this file serve the counters of the lab's edge router in the formats that the Junos
// and IOS XR manuals describe. They test the transport, but cannot confirm the names that real
// routers use.

// passPersistArgument is the command line argument that makes the test binary run passPersist, as a
// helper of snmpd.
const passPersistArgument = "pass-persist"

// junosCounters maps the destination of each test rule to its counter name on Junos.
var junosCounters = map[string]string{
	"203.0.113.10/32": "203.0.113.10,*,proto=17,dstport>=1024&<=65535",
	"203.0.113.11/32": "203.0.113.11,*,proto=17",
	"203.0.113.12/32": "203.0.113.12,*,proto=17",
	"203.0.113.13/32": "203.0.113.13,*,proto=17,dstport=50", // truncated: the port is 5000
}

type snmpObject struct {
	oid   []int
	value uint64
}

// junosObjects returns the objects of jnxFirewallCounterTable, sorted by OID. As the MIB specifies,
// policers count no bytes.
func junosObjects(s *enforcer.Status) (out []snmpObject) {
	add := func(name string, kind int, packets, bytes uint64) {
		var index []int
		for _, text := range []string{"__flowspec_default_inet__", name} {
			index = append(index, len(text))
			for _, c := range text {
				index = append(index, int(c))
			}
		}
		for column, value := range map[int]uint64{4: packets, 5: bytes} {
			out = append(out, snmpObject{slices.Concat([]int{1, 3, 6, 1, 4, 1, 2636, 3, 5, 2, 1, column}, index, []int{kind}), value})
		}
	}
	for _, r := range s.Rules {
		if name := junosCounters[strings.Fields(r.Rule)[1]]; strings.HasSuffix(r.Rule, "discard") {
			add(name, 2, r.Packets, r.Bytes)
		} else {
			add(name, 2, r.Packets-r.DiscardedPackets, r.Bytes-r.DiscardedBytes)
			add("1000K_"+name, 3, r.DiscardedPackets, 0)
		}
	}
	slices.SortFunc(out, func(a, b snmpObject) int { return slices.Compare(a.oid, b.oid) })
	return out
}

// passPersist implements the pass_persist protocol of snmpd.conf(5) on standard input and output.
// It serves the counters from a cache that it refreshes every second, and returns the exit code.
func passPersist(socket string) int {
	var objects []snmpObject
	var read time.Time
	for in := bufio.NewScanner(os.Stdin); in.Scan() && in.Text() != ""; {
		command := in.Text()
		if command == "PING" {
			fmt.Println("PONG")
			continue
		}
		if time.Since(read) > time.Second {
			s, err := enforcer.ReadStatus(context.Background(), socket)
			if err != nil {
				return 1
			}
			objects, read = junosObjects(&s), time.Now()
		}
		in.Scan()
		var asked []int
		for part := range strings.SplitSeq(strings.TrimPrefix(in.Text(), "."), ".") {
			n, _ := strconv.Atoi(part)
			asked = append(asked, n)
		}
		i := slices.IndexFunc(objects, func(o snmpObject) bool { return slices.Compare(o.oid, asked) > 0 })
		if command != "getnext" || i < 0 {
			fmt.Println("NONE")
			continue
		}
		fmt.Printf("%s\ncounter64\n%d\n", strings.NewReplacer("[", ".", " ", ".", "]", "").Replace(fmt.Sprint(objects[i].oid)), objects[i].value)
	}
	return 0
}

// iosxrAgent is a gNMI server for the model Cisco-IOS-XR-flowspec-oper.
type iosxrAgent struct {
	gnmi.UnimplementedGNMIServer
	socket, password string
}

func (a *iosxrAgent) Subscribe(stream gnmi.GNMI_SubscribeServer) error {
	if got := metadata.ValueFromIncomingContext(stream.Context(), "password"); !slices.Equal(got, []string{a.password}) {
		return status.Errorf(grpccodes.Unauthenticated, "wrong password %s", got)
	}
	req, err := stream.Recv()
	if err != nil {
		return err
	}
	s, err := enforcer.ReadStatus(stream.Context(), a.socket)
	if err != nil {
		return err
	}
	n := &gnmi.Notification{Prefix: &gnmi.Path{Origin: "Cisco-IOS-XR-flowspec-oper", Elem: []*gnmi.PathElem{
		{Name: "flow-spec"},
		{Name: "vrfs"},
		{Name: "vrf", Key: map[string]string{"vrf-name": "default"}},
		{Name: "afs"},
		{Name: "af", Key: map[string]string{"af-name": "IPv4"}},
	}}}
	add := func(json string, path ...*gnmi.PathElem) {
		n.Update = append(n.Update, &gnmi.Update{Path: &gnmi.Path{Elem: path}, Val: &gnmi.TypedValue{Value: &gnmi.TypedValue_JsonIetfVal{JsonIetfVal: []byte(json)}}})
	}
	switch path := req.GetSubscribe().GetSubscription()[0].GetPath().GetElem(); path[len(path)-1].GetName() {
	case "table-summary":
		add(fmt.Sprintf(`{"total-flows":%d,"local-install-enabled":true}`, len(s.Rules)), &gnmi.PathElem{Name: "table-summary"})
	case "nlri":
		for _, r := range s.Rules {
			add(fmt.Sprintf(`{"flow-statistics":{"classified":{"packets":"%d","bytes":"%d"},"dropped":{"packets":"%d","bytes":"%d"}}}`, r.Packets, r.Bytes, r.DiscardedPackets, r.DiscardedBytes),
				&gnmi.PathElem{Name: "nlris"}, &gnmi.PathElem{Name: "nlri", Key: map[string]string{"nlri-bytes": "0x" + strings.ToUpper(r.Key[2:])}})
		}
	default:
		return status.Error(grpccodes.NotFound, "no such path")
	}
	if err := stream.Send(&gnmi.SubscribeResponse{Response: &gnmi.SubscribeResponse_Update{Update: n}}); err != nil {
		return err
	}
	return stream.Send(&gnmi.SubscribeResponse{Response: &gnmi.SubscribeResponse_SyncResponse{SyncResponse: true}})
}
